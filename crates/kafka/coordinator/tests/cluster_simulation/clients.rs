//! Clients: idempotent and transactional producers, readers of committed records, and a group that
//! commits offsets.

use crate::cluster_simulation::DURATION;
use crate::cluster_simulation::broker::Broker;
use crate::cluster_simulation::cluster::{CLIENTS, Cluster, DATA, OFFSETS, TOPIC, TRANSACTIONS};
use crate::cluster_simulation::history::{History, entries, transaction_value};
use crate::cluster_simulation::network::{Host, text};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use millstream_coordinator::TransactionalProducer;
use millstream_coordinator::group::{ByTopic, OffsetCommit};
use millstream_metadata::Image;
use millstream_partition::{AppendOptions, Origin};
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::{Clock, Random, SeededRandom};
use millstream_txn::{Identity, Outcome, Partition, VerificationRequest, Version};
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId, TopicPartition};
use std::sync::Arc;
use std::time::Duration;

pub const GROUP: &str = "readers";
/// The id of a client, and that of a task, whose commits are chained. A cluster uses one of them.
const TRANSACTIONAL_IDS: [&str; 2] = ["writer", "millstream-stream-writer"];
const RETRY_PAUSE: Duration = Duration::from_millis(400);
/// Maximum attempts of a request in a transaction. After the last attempt, the producer restarts
/// with a new epoch.
const ATTEMPTS: usize = 8;

struct Client<'a> {
    cluster: &'a Cluster,
    history: &'a History,
    host: Arc<Host>,
    random: SeededRandom,
    writer: &'static str,
    /// Refreshed only after an error.
    metadata: Arc<Image>,
}

/// Runs all clients for [`DURATION`], and until their last requests have succeeded.
pub async fn run(cluster: &Cluster, history: &History, chains: bool) {
    let client = || Client {
        cluster,
        history,
        writer: TRANSACTIONAL_IDS[usize::from(chains)],
        random: SeededRandom::new(cluster.random.next_u64()),
        host: cluster.network.host(CLIENTS),
        metadata: cluster.controller.image(),
    };
    let mut all = FuturesUnordered::new();
    all.extend([
        client().transact().boxed_local(),
        client().commit_offsets().boxed_local(),
    ]);
    for index in 0..DATA.len() {
        all.extend([
            client().produce(index).boxed_local(),
            client().consume(index).boxed_local(),
        ]);
    }
    all.count().await;
}

impl Client<'_> {
    /// Pauses, and returns whether there is time for another request.
    async fn pause_and_continue(&self, pause_max_ms: u64) -> bool {
        tokio::time::sleep(Duration::from_millis(self.random.below(pause_max_ms))).await;
        self.host.elapsed() < DURATION
    }

    /// Sends a request to the leader of a partition until it succeeds, at most `attempts` times.
    async fn ask<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        &mut self,
        id: TopicPartition,
        attempts: usize,
        request: impl Fn(Arc<Broker>, LeaderEpoch) -> F,
    ) -> Option<T> {
        for _ in 0..attempts {
            let state = self.metadata.partition(id).unwrap();
            if let Ok(broker) = self.cluster.broker(state.leader) {
                let request = request(broker.clone(), state.leader_epoch);
                if let Ok(answer) = self
                    .cluster
                    .network
                    .call((&self.host, &broker.host), request)
                    .await
                {
                    return Some(answer);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            self.metadata = self.cluster.controller.image();
        }
        None
    }

    fn batch(&self, mut builder: BatchBuilder, value: &str) -> Batch {
        builder.push(self.host.now(), None, Some(value.as_bytes()), []);
        builder.build(Offset::ZERO, LeaderEpoch::NONE).unwrap()
    }

    async fn produce(mut self, index: usize) {
        let mut sequence = 0;
        while self.pause_and_continue(1_400).await {
            let value = format!("record {sequence}");
            let builder = BatchBuilder::new(Codec::None).producer(
                ProducerId(1 << 40),
                ProducerEpoch::FIRST,
                sequence,
            );
            let batch = self.batch(builder, &value);
            let send = |broker, _| append(broker, DATA[index], batch.clone(), "");
            let offset = self.ask(DATA[index], usize::MAX, send).await.unwrap();
            self.history.partitions[index]
                .borrow_mut()
                .acknowledged
                .push((offset, value));
            sequence += 1;
        }
    }

    async fn consume(mut self, index: usize) {
        let mut from = Offset::ZERO;
        while self.pause_and_continue(2_000).await {
            let fetch = |broker: Arc<Broker>, epoch| async move {
                let replica = broker.partitions.get(DATA[index]).map_err(text)?;
                replica.check_leads(epoch).map_err(text)?;
                let latest = replica
                    .check_high_watermark()
                    .ok()
                    .map(|()| replica.bounds().high_watermark);
                Ok((
                    replica.read_committed(from, 1 << 20).await.map_err(text)?.0,
                    latest,
                ))
            };
            let (batches, latest) = self.ask(DATA[index], usize::MAX, fetch).await.unwrap();
            from = batches.last().map_or(from, Batch::next_offset);
            let mut seen = self.history.partitions[index].borrow_mut();
            seen.read.extend(entries(&batches));
            seen.latest.extend(latest);
        }
    }

    /// Commits each offset to a different partition, because a delayed commit may overwrite a newer
    /// commit, as in Kafka.
    async fn commit_offsets(mut self) {
        let mut partition = 0;
        while self.pause_and_continue(4_000).await {
            let offset = Offset(partition.into());
            let commit = |broker: Arc<Broker>, _| async move {
                let leader_epoch = LeaderEpoch::NONE;
                let metadata = String::new();
                let topic_id = TopicId::ZERO;
                let partitions = vec![OffsetCommit {
                    partition,
                    offset,
                    leader_epoch,
                    metadata,
                    topic_id,
                }];
                let topics = vec![ByTopic {
                    topic: TOPIC.into(),
                    partitions,
                }];
                broker
                    .coordinator
                    .commit_as_admin(GROUP, topics)
                    .await
                    .map_err(text)
            };
            self.ask(OFFSETS, usize::MAX, commit).await.unwrap();
            self.history.offsets.borrow_mut().push(offset);
            partition += 1;
        }
    }

    async fn transact(mut self) {
        let mut identity = self.init().await;
        while self.pause_and_continue(2_000).await {
            identity = match self.transaction(identity).await {
                Some(next) => next,
                None => self.init().await,
            };
        }
    }

    async fn init(&mut self) -> Identity {
        let writer = self.writer;
        let init = |broker: Arc<Broker>, _| async move {
            if writer == TRANSACTIONAL_IDS[1] {
                return broker
                    .coordinator
                    .init_as_admin(writer, 10_000)
                    .await
                    .map_err(text);
            }
            broker
                .coordinator
                .init_transactional(writer, 10_000, None)
                .await
                .map_err(text)
        };
        self.ask(TRANSACTIONS, usize::MAX, init).await.unwrap()
    }

    /// Writes one record to each partition, and commits or aborts. Returns the identity for the
    /// next transaction.
    async fn transaction(&mut self, identity: Identity) -> Option<Identity> {
        let writer = self.writer;
        let outcomes = &self.history.transactions;
        let number = outcomes.borrow().len();
        outcomes.borrow_mut().push(Some(Outcome::Abort));
        let builder = BatchBuilder::new(Codec::None)
            .producer(identity.producer, identity.epoch, 0)
            .transactional();
        let batch = self.batch(builder, &transaction_value(number));
        for id in DATA {
            self.ask(id, ATTEMPTS, |broker, _| {
                append(broker, id, batch.clone(), writer)
            })
            .await?;
        }
        let outcome = if self.random.below(3) == 0 {
            Outcome::Abort
        } else {
            Outcome::Commit
        };
        let end = |broker: Arc<Broker>, _| async move {
            broker
                .coordinator
                .end_transaction(&transactional_producer(writer, identity), outcome)
                .await
                .map_err(text)
        };
        let next = self.ask(TRANSACTIONS, ATTEMPTS, end).await;
        outcomes.borrow_mut()[number] =
            (next.is_some() || outcome == Outcome::Abort).then_some(outcome);
        next
    }
}

fn transactional_producer(id: &str, identity: Identity) -> TransactionalProducer {
    TransactionalProducer {
        id: id.to_owned(),
        identity,
        version: Version::EpochBump,
    }
}

/// The broker's part of a produce request with acks=all (KIP-890).
async fn append(
    broker: Arc<Broker>,
    id: TopicPartition,
    batch: Batch,
    writer: &'static str,
) -> Result<Offset, String> {
    let replica = broker.partitions.get(id).map_err(text)?;
    replica.check_leads(LeaderEpoch::NONE).map_err(text)?;
    let producer = batch.producer_id();
    let epoch = batch.producer_epoch();
    let unverified = VerificationRequest {
        producer,
        epoch,
        first_sequence: batch.base_sequence(),
        bumps: true,
    };
    let guard = if batch.is_transactional() {
        replica.verify(&unverified).map_err(text)?
    } else {
        None
    };
    if guard.is_some() {
        let partitions = [Partition {
            topic: TOPIC.to_owned(),
            index: id.partition.0,
        }]
        .into();
        broker
            .coordinator
            .join_transaction(
                &transactional_producer(writer, Identity { producer, epoch }),
                &partitions,
            )
            .await
            .map_err(text)?;
    }
    let options = AppendOptions {
        guard,
        ..AppendOptions::new(Origin::Client)
    };
    Ok(replica
        .append(vec![batch], options)
        .await
        .map_err(text)?
        .base_offset)
}
