//! Fetch sessions of followers. Like the real broker's sessions, they read only partitions that
//! have changed on the leader or the follower.

use crate::cluster_simulation::broker::{Broker, Process};
use crate::cluster_simulation::cluster::broker_id;
use crate::cluster_simulation::network::{Host, Network, text};
use async_trait::async_trait;
use millstream_partition::{
    ChangedPartitions, Controller, Error, FetchPosition, FollowerFetch, FollowerRead,
    LeaderSession, Leaders, ReplicaFetch, ReplicaFetched, ReplicaRecords, ReplicaRefused,
};
use millstream_replica::Error as Refused;
use millstream_runtime::Clock;
use millstream_types::{BrokerEpoch, BrokerId};
use std::sync::Arc;

/// Limit of the records of a partition in one answer: a few batches, so that a follower catches up
/// in several steps.
const PARTITION_BYTES: usize = 1_000;

#[derive(Clone)]
struct Session {
    network: Arc<Network>,
    follower: Arc<Host>,
    broker_epoch: BrokerEpoch,
    leader: Arc<Broker>,
    changes: ChangedPartitions,
    /// Positions at which the last fetch found no records.
    idle: Vec<FetchPosition>,
}

#[async_trait]
impl Leaders for Process {
    async fn connect(&self, leader: BrokerId) -> Result<Box<dyn LeaderSession>, String> {
        Ok(Box::new(Session {
            leader: self.cluster.broker(leader)?,
            network: self.cluster.network.clone(),
            follower: self.host.clone(),
            broker_epoch: self.broker_epoch(),
            changes: ChangedPartitions::default(),
            idle: Vec::new(),
        }))
    }
}

#[async_trait]
impl LeaderSession for Session {
    async fn fetch(&mut self, request: ReplicaFetch) -> Result<Vec<ReplicaFetched>, String> {
        let mut idle = request.partitions.clone();
        let fetched = self
            .network
            .call(
                (&self.follower, &self.leader.host),
                self.clone().serve(request),
            )
            .await?;
        idle.retain(|position| {
            !fetched
                .iter()
                .any(|one| one.partition == position.partition && is_urgent(one))
        });
        self.idle = idle;
        Ok(fetched)
    }
}

impl Session {
    async fn serve(self, request: ReplicaFetch) -> Result<Vec<ReplicaFetched>, String> {
        let mut fetched = Vec::new();
        self.read_changed(&request, &self.idle, &mut fetched).await;
        if !fetched.iter().any(is_urgent) {
            tokio::select! {
                biased;
                () = self.changes.woken() => self.read_changed(&request, &request.partitions, &mut fetched).await,
                () = self.leader.host.sleep(request.max_wait) => {}
            }
        }
        Ok(fetched)
    }

    async fn read_changed(
        &self,
        request: &ReplicaFetch,
        idle: &[FetchPosition],
        fetched: &mut Vec<ReplicaFetched>,
    ) {
        let changed = self.changes.take();
        for position in &request.partitions {
            if changed.contains(&position.partition) || !idle.contains(position) {
                fetched.retain(|earlier| earlier.partition != position.partition);
                fetched.push(ReplicaFetched {
                    partition: position.partition,
                    result: self.read(*position).await,
                });
            }
        }
    }

    async fn read(&self, position: FetchPosition) -> Result<ReplicaRecords, ReplicaRefused> {
        let broker = broker_id(self.follower.host_index);
        let broker_epoch = self.broker_epoch;
        let fetch = FollowerFetch {
            broker,
            broker_epoch,
            position,
            max_bytes: PARTITION_BYTES,
            at_least_one: true,
        };
        let replica = self
            .leader
            .partitions
            .get(position.partition)
            .map_err(refusal)?;
        replica.observe(&self.changes);
        match replica.fetch_as_replica(&fetch).await.map_err(refusal)? {
            FollowerRead::Diverged(end) => Err(ReplicaRefused::Diverged {
                epoch: end.epoch,
                end_offset: end.end_offset,
            }),
            FollowerRead::Tiered { .. } => unreachable!("the nodes have no object store"),
            FollowerRead::Records(read) => Ok(ReplicaRecords {
                records: match read.records.first() {
                    Some(chunk) => chunk
                        .read()
                        .await
                        .map_err(|error| truncated_range(&error))?,
                    None => bytes::Bytes::new(),
                },
                high_watermark: read.bounds.high_watermark,
                log_start: read.bounds.log_start,
                local_start: read.bounds.local_start,
            }),
        }
    }
}

fn is_urgent(fetched: &ReplicaFetched) -> bool {
    !fetched
        .result
        .as_ref()
        .is_ok_and(|found| found.records.is_empty())
}

/// A former leader can truncate its log while a range is being sent. The real broker then closes
/// the connection.
fn truncated_range(error: &std::io::Error) -> ReplicaRefused {
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof, "{error}");
    ReplicaRefused::Other(error.to_string())
}

fn refusal(error: Error) -> ReplicaRefused {
    match error {
        Error::NotHere { .. } | Error::NotOpen { .. } => ReplicaRefused::NotLeader,
        Error::Replica {
            source: Refused::NotLeader { .. },
            ..
        } => ReplicaRefused::NotLeader,
        Error::Replica {
            source: Refused::FencedEpoch { .. },
            ..
        } => ReplicaRefused::Fenced,
        Error::Replica {
            source: Refused::UnknownEpoch { .. },
            ..
        } => ReplicaRefused::UnknownEpoch,
        Error::Replica {
            source: Refused::OffsetOutOfRange { start, .. },
            ..
        } => ReplicaRefused::OutOfRange { log_start: start },
        error => ReplicaRefused::Other(text(error)),
    }
}
