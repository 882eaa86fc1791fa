//! Progress of the moves of replicas, from the leaders of their partitions.

use crate::report::Probe;
use crate::{Failure, Router};
use millstream_metadata::reassignment::Origin;
use millstream_metadata::throttles::{self, FOLLOWER_RATE, LEADER_RATE};
use millstream_metadata::{Image, Partition};
use millstream_operations::MoveStatus;
use millstream_peer::Api;
use millstream_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Request for the progress of the slowest of some followers.
#[derive(Serialize, Deserialize)]
pub(crate) struct CatchUp {
    partition: TopicPartition,
    followers: Vec<BrokerId>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Progress {
    percent: u64,
    bytes_left: u64,
    time_left: Option<Duration>,
}

impl Router {
    /// Describes the partitions whose replicas are moving.
    pub async fn moves(&self) -> Vec<MoveStatus> {
        let image = self.quorum.image();
        let mut moving = Vec::new();
        let mut probes = Vec::new();
        for topic in image.topics() {
            for (index, state) in topic.partitions() {
                let Some(reassignment) = &state.reassignment else {
                    continue;
                };
                moving.push((topic, index, state, reassignment));
                probes.push(CatchUp {
                    partition: TopicPartition::new(topic.id, index),
                    followers: state.awaited().collect(),
                });
            }
        }
        let answers = self.probe(probes).await;
        let mut rows = Vec::new();
        for ((topic, index, state, reassignment), answer) in moving.into_iter().zip(answers) {
            let progress = answer.ok().filter(|_| state.leader != BrokerId::NONE);
            let obstacle = obstacle(&image, state);
            let time_left = progress
                .and_then(|one| one.time_left)
                .filter(|_| obstacle.is_none());
            rows.push(MoveStatus {
                topic: topic.name.to_string(),
                partition: index.0,
                adding: reassignment.adding().map(|node| node.0).collect(),
                removing: state.removing().map(|node| node.0).collect(),
                manual: reassignment.origin == Origin::Manual,
                percent: progress.map(|one| one.percent),
                bytes_left: progress.map(|one| one.bytes_left),
                seconds_left: time_left.map(|time| time.as_secs()),
                state: obstacle.unwrap_or_else(|| step(&image, state)),
            });
        }
        rows
    }
}

/// Describes why a move makes no progress.
fn obstacle(image: &Image, state: &Partition) -> Option<String> {
    if state.leader == BrokerId::NONE {
        return Some("waits for a leader of the partition".to_owned());
    }
    state.awaited().find_map(|node| {
        if !image.is_alive(node) {
            return Some(format!("waits for node {node}, which is down"));
        }
        let is_offline = state.offline.contains(&node);
        is_offline.then(|| format!("waits for node {node}, whose disk is full or has failed"))
    })
}

fn step(image: &Image, state: &Partition) -> String {
    match state.awaited().next() {
        None => format!("node {} hands over the leadership", state.leader),
        Some(node) if state.adding.contains(&node) => {
            let sent = throttles::rate(image, state.leader, LEADER_RATE);
            let rate = match sent.min(throttles::rate(image, node, FOLLOWER_RATE)) {
                rate if rate < 10 << 20 => format!("{} KiB/s", rate >> 10),
                rate => format!("{} MiB/s", rate >> 20),
            };
            format!(
                "copies from node {}, which shares {rate} among its moves",
                state.leader
            )
        }
        Some(node) => format!("waits until node {node} is in sync"),
    }
}

impl Probe for CatchUp {
    const API: Api = Api::CatchUp;
    type Answer = Progress;

    fn partition(&self) -> TopicPartition {
        self.partition
    }

    async fn run(&self, node: &Router, _: Duration) -> Result<Progress, Failure> {
        let handle = node.partitions.get(self.partition)?;
        let followers = handle.followers().into_iter();
        let slowest = followers
            .filter(|one| self.followers.contains(&one.broker))
            .max_by_key(|one| one.lag_bytes);
        let bytes_left = slowest.as_ref().map_or(0, |one| one.lag_bytes);
        let percent_left = (bytes_left * 100).div_ceil(handle.size().max(1));
        Ok(Progress {
            percent: 100_u64.saturating_sub(percent_left),
            bytes_left,
            time_left: slowest.and_then(|one| handle.catch_up_time(one.broker, bytes_left)),
        })
    }
}
