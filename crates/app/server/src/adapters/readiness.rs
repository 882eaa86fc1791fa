//! Readiness of a node after its start: it leads its partitions, its replicas are in sync, its
//! coordinators have loaded their state, and its deployments run or have an error. After that,
//! readiness depends only on the disks and the quorum, until the node begins to stop.

use millstream_partition::Error as PartitionError;
use millstream_router::Router;
use millstream_task::{Host, State};
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{BrokerId, PartitionIndex, TopicId, TopicPartition};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Longest time for which deployments that do not start keep the node from being ready.
const DEPLOYMENTS_TIMEOUT: Duration = Duration::from_secs(60);

/// Progress of a node's start.
pub struct Startup {
    host: Host,
    /// Time of the start on the monotonic clock.
    started_at: Duration,
    is_complete: AtomicBool,
}

impl Startup {
    /// Begins to observe the start of a node with these deployments.
    pub fn new(host: Host, log: &Router) -> Self {
        Self {
            host,
            started_at: log.runtime.clock.elapsed(),
            is_complete: AtomicBool::new(false),
        }
    }

    /// Returns success if the start is complete, otherwise what it waits for.
    pub fn check(&self, log: &Router) -> Result<(), String> {
        let image = log.quorum.image();
        let local = log.quorum.node_id();
        if image.broker(local).is_some_and(|broker| broker.draining) {
            return Err("the node is stopping".to_owned());
        }
        if self.is_complete.load(Ordering::Acquire) {
            return Ok(());
        }
        check_partitions(log)?;
        super::nodes::check_in_sync(&image, local)?;
        check_coordinators(log)?;
        self.check_deployments(log)?;
        self.is_complete.store(true, Ordering::Release);
        Ok(())
    }

    fn check_deployments(&self, log: &Router) -> Result<(), String> {
        if log.runtime.clock.elapsed().saturating_sub(self.started_at) >= DEPLOYMENTS_TIMEOUT {
            return Ok(());
        }
        match self
            .host
            .status()
            .into_iter()
            .find(|status| status.state == State::Starting)
        {
            Some(status) => Err(format!(
                "the {} {:?} is still starting",
                status.key.kind.as_str(),
                status.key.name
            )),
            None => Ok(()),
        }
    }
}

/// Returns an error for a partition that this node is about to open or lead. A partition whose log
/// can't be opened does not count, because waiting does not help it.
fn check_partitions(log: &Router) -> Result<(), String> {
    let image = log.quorum.image();
    let local = log.quorum.node_id();
    if image.broker(local).is_none_or(|broker| broker.fenced) {
        return Err("the controller has not admitted the broker yet".to_owned());
    }
    for topic in image.topics() {
        for (index, state) in topic.partitions() {
            let is_elected = state.leader == local
                || state.leader == BrokerId::NONE && state.isr.contains(&local);
            if !is_elected {
                continue;
            }
            let is_waiting = match log.partitions.get(TopicPartition::new(topic.id, index)) {
                Ok(handle) => !handle.bounds().is_leader,
                Err(error) => matches!(
                    error,
                    PartitionError::NotOpen { .. } | PartitionError::NotHere { .. }
                ),
            };
            if is_waiting {
                return Err(format!("{}-{index} is not open or not led yet", topic.name));
            }
        }
    }
    Ok(())
}

/// Returns an error while a coordinator has not loaded its part of an internal topic.
fn check_coordinators(log: &Router) -> Result<(), String> {
    let image = log.quorum.image();
    let local = log.quorum.node_id();
    let coordinator = &log.coordinator;
    let coordinates: [(&str, &dyn Fn(PartitionIndex) -> bool); 3] = [
        (OFFSETS_TOPIC, &|index| coordinator.coordinates(index)),
        (TRANSACTIONS_TOPIC, &|index| {
            coordinator.txn_coordinates(index)
        }),
        (SHARE_STATE_TOPIC, &|index| {
            coordinator.share_coordinates(index)
        }),
    ];
    let is_open = |topic: TopicId, index| {
        log.partitions
            .get(TopicPartition::new(topic, index))
            .is_ok()
    };
    let waiting = coordinates.iter().find(|(name, coordinates)| {
        let topic = image.topic_named(name);
        let led = topic.into_iter().flat_map(|topic| {
            topic
                .partitions()
                .map(move |(index, state)| (topic.id, index, state))
        });
        let mut led = led.filter(|(_, _, state)| state.leader == local);
        led.any(|(topic, index, _)| is_open(topic, index) && !coordinates(index))
    });
    match waiting
        .map(|(name, _)| *name)
        .or_else(|| coordinator.loading())
    {
        Some(name) => Err(format!("the state in {name} is still being loaded")),
        None => Ok(()),
    }
}
