//! Fetch of a follower: other brokers copy the partitions that this one leads. Only the listener
//! `CLUSTER` accepts it.

use crate::codes::Failure;
use crate::fetch::followers::{
    COPIES_TIERED_TAG, FollowerPosition, FollowerRequest, FollowerSession, Reported,
};
use crate::fetch::pass::PartitionRead;
use crate::fetch::response::FetchResponseBuilder;
use crate::fetch::session::TopicKey;
use crate::service::{Broker, Call};
use kafka_protocol::messages::fetch_request::FetchRequest;
use millstream_partition::{Bounds, FetchPosition, FollowerFetch, FollowerRead, Isolation};
use millstream_protocol::{FetchAnswer, ResponseError};
use millstream_telemetry::catalogue::REPLICATION_BYTES_OUT;
use millstream_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// First version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 13;
/// Longest time that a fetch with new records waits for Produce requests that are being written.
const APPENDS_WAIT_MAX: Duration = Duration::from_millis(1);

/// Result of one partition with its offsets, if they are known.
struct Outcome {
    found: PartitionRead,
    bounds: Option<Bounds>,
}

impl Outcome {
    fn reported(&self) -> Reported {
        let offsets = self.bounds.map_or((Offset::NONE, Offset::NONE), |bounds| {
            (bounds.high_watermark, bounds.log_start)
        });
        let error_code = match &self.found {
            PartitionRead::Failed(failure) => failure.code.code(),
            PartitionRead::Read(_)
            | PartitionRead::Diverges(..)
            | PartitionRead::Redirected(..) => 0,
        };
        Reported {
            high_watermark: offsets.0,
            log_start: offsets.1,
            local_start: self
                .bounds
                .map_or(Offset::NONE, |bounds| bounds.local_start),
            error_code,
        }
    }

    /// Returns whether the follower has to act on the result.
    const fn needs_answer(&self) -> bool {
        !matches!(&self.found, PartitionRead::Read(read) if read.len == 0)
    }
}

impl Broker {
    pub(crate) async fn replica_fetch(
        &self,
        call: &Call<'_>,
        request: FetchRequest,
    ) -> FetchResponseBuilder {
        let refused = |code: ResponseError| {
            FetchResponseBuilder::new(
                FetchAnswer {
                    error_code: code.code(),
                    ..FetchAnswer::default()
                },
                Isolation::LogEnd,
            )
        };
        if call.version < TOPIC_IDS_SINCE {
            return refused(ResponseError::UnsupportedVersion);
        }
        let positive = |number: i32| usize::try_from(number).unwrap_or(0);
        let max_wait = Duration::from_millis(positive(request.max_wait_ms) as u64);
        let min_bytes = positive(request.min_bytes);
        let max_bytes = positive(request.max_bytes);
        let is_first = request.session_epoch <= 0;
        let Some(mut session) = self
            .follower_sessions
            .take(call.connection, follower_request(request))
        else {
            return refused(ResponseError::FetchSessionIdNotFound);
        };
        let deadline = self.runtime.clock.elapsed() + max_wait;
        let mut outcomes = BTreeMap::new();
        loop {
            session.note_changes();
            self.read_due(&mut session, max_bytes, &mut outcomes).await;
            let bytes: usize = outcomes.values().map(|outcome| outcome.found.bytes()).sum();
            let has_news = outcomes
                .iter()
                .any(|(id, outcome): (&TopicPartition, &Outcome)| {
                    let reported = outcome.reported();
                    let is_mandatory = !matches!(outcome.found, PartitionRead::Read(_));
                    (is_mandatory && session.has_changed(*id, reported))
                        || session.has_deleted(*id, reported.log_start)
                });
            let left = deadline.saturating_sub(self.runtime.clock.elapsed());
            if bytes >= min_bytes.max(1)
                || has_news
                || left.is_zero()
                || !self.has_changes(&session, left).await
            {
                break;
            }
            self.wait_for_appends().await;
        }
        let mut builder = FetchResponseBuilder::new(
            FetchAnswer {
                session_id: session.id(),
                ..FetchAnswer::default()
            },
            Isolation::LogEnd,
        );
        for (id, outcome) in outcomes {
            let reported = outcome.reported();
            let needs_answer = outcome.needs_answer();
            if is_first || needs_answer || session.has_changed(id, reported) {
                Self::add_outcome(&mut builder, id, outcome);
            }
            session.record_response(id, reported, needs_answer);
        }
        self.follower_sessions.put(call.connection, session);
        self.metrics
            .counter(&REPLICATION_BYTES_OUT, &[])
            .add(builder.records_len() as u64);
        builder
    }

    /// Waits until there may be new records. Returns `false` when the wait time is over.
    async fn has_changes(&self, session: &FollowerSession, limit: Duration) -> bool {
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            () = session.changes.woken() => true,
            () = self.runtime.clock.sleep(limit) => false,
            () = shutdown.requested() => false,
        }
    }

    /// Waits until the Produce requests that have woken this fetch are written completely.
    async fn wait_for_appends(&self) {
        tokio::select! {
            biased;
            () = self.append_gate.wait_until_open() => {}
            () = async { self.runtime.clock.sleep(APPENDS_WAIT_MAX).await } => {}
        }
    }

    /// Reads the due partitions until the response is full.
    async fn read_due(
        &self,
        session: &mut FollowerSession,
        max_bytes: usize,
        outcomes: &mut BTreeMap<TopicPartition, Outcome>,
    ) {
        let used: usize = outcomes.values().map(|outcome| outcome.found.bytes()).sum();
        let mut left = max_bytes.saturating_sub(used);
        let mut at_least_one = used == 0;
        while left > 0 || at_least_one {
            let Some(wanted) = session.next_due() else {
                return;
            };
            let max_bytes = left.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
            let outcome = self
                .read_for(session, wanted, max_bytes, at_least_one)
                .await;
            at_least_one &= outcome.found.bytes() == 0;
            left = left.saturating_sub(outcome.found.bytes());
            outcomes.insert(wanted.position.partition, outcome);
        }
        // Record the follower's position in the remaining partitions now, so that producers need
        // not wait for a later response.
        for wanted in session.rest() {
            if let Ok(replica) = self.partitions.get(wanted.position.partition) {
                // The read for the next response reports any error.
                let _ = replica.update_follower_position(&fetch(session, wanted, 0, false));
            }
        }
    }

    async fn read_for(
        &self,
        session: &FollowerSession,
        wanted: FollowerPosition,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Outcome {
        let replica = match self.partitions.get(wanted.position.partition) {
            Ok(replica) => replica,
            Err(error) => {
                return Outcome {
                    found: PartitionRead::Failed(error.into()),
                    bounds: None,
                };
            }
        };
        // This must happen before the read, so that no later change is missed.
        replica.observe(&session.changes);
        match replica
            .fetch_as_replica(&fetch(session, wanted, max_bytes, at_least_one))
            .await
        {
            Ok(FollowerRead::Records(read)) => Outcome {
                bounds: Some(read.bounds),
                found: PartitionRead::Read(read),
            },
            Ok(FollowerRead::Diverged(end)) => {
                let bounds = replica.bounds();
                Outcome {
                    found: PartitionRead::Diverges(end, bounds),
                    bounds: Some(bounds),
                }
            }
            Ok(FollowerRead::Tiered {
                log_start,
                tiered_to,
            }) => Outcome {
                found: PartitionRead::Failed(Failure::new(
                    ResponseError::OffsetMovedToTieredStorage,
                    format!("the object store has the records before {tiered_to}"),
                )),
                bounds: Some(Bounds {
                    log_start,
                    local_start: tiered_to,
                    ..replica.bounds()
                }),
            },
            Err(error) => Outcome {
                found: PartitionRead::Failed(error.into()),
                bounds: Some(replica.bounds()),
            },
        }
    }

    /// Adds a partition to the response. An error includes the log start offset, where a follower
    /// restarts if the leader has deleted the records that it needs. Followers need no last stable
    /// offset, so that field carries the first offset on the leader's disk: followers delete the
    /// records that the leader keeps only in the object store. With OFFSET_MOVED_TO_TIERED_STORAGE,
    /// it carries the end of the uploaded records.
    fn add_outcome(builder: &mut FetchResponseBuilder, id: TopicPartition, outcome: Outcome) {
        let bounds = outcome.bounds;
        builder.add(&(TopicKey::Id(id.topic), id.partition.0), outcome.found);
        let partition = builder
            .answer
            .topics
            .last_mut()
            .and_then(|topic| topic.partitions.last_mut());
        if let Some(partition) = partition {
            partition.log_start = bounds.map_or(Offset::NONE, |bounds| bounds.log_start);
            partition.last_stable = bounds.map_or(Offset::NONE, |bounds| bounds.local_start);
        }
    }
}

const fn fetch(
    session: &FollowerSession,
    wanted: FollowerPosition,
    max_bytes: usize,
    at_least_one: bool,
) -> FollowerFetch {
    let FollowerSession {
        broker,
        broker_epoch,
        ..
    } = *session;
    FollowerFetch {
        broker,
        broker_epoch,
        position: wanted.position,
        max_bytes,
        at_least_one,
    }
}

fn follower_request(request: FetchRequest) -> FollowerRequest {
    let id = |topic, index| TopicPartition::new(TopicId(topic), PartitionIndex(index));
    let wanted = request.topics.into_iter().flat_map(|topic| {
        let wanted = topic
            .partitions
            .into_iter()
            .map(move |partition| FollowerPosition {
                position: FetchPosition {
                    partition: id(topic.topic_id, partition.partition),
                    offset: Offset(partition.fetch_offset),
                    log_start: Offset(partition.log_start_offset),
                    leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                    last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
                    copies_tiered: partition
                        .unknown_tagged_fields
                        .contains_key(&COPIES_TIERED_TAG),
                },
                max_bytes: partition.partition_max_bytes,
            });
        wanted.collect::<Vec<_>>()
    });
    let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
        let partitions = topic
            .partitions
            .into_iter()
            .map(move |index| id(topic.topic_id, index));
        partitions.collect::<Vec<_>>()
    });
    FollowerRequest {
        // Versions below 15 have the id in another field and no epoch.
        broker: BrokerId(request.replica_id.0.max(request.replica_state.replica_id.0)),
        broker_epoch: BrokerEpoch(request.replica_state.replica_epoch),
        epoch: request.session_epoch,
        wanted: wanted.collect(),
        forgotten: forgotten.collect(),
    }
}
