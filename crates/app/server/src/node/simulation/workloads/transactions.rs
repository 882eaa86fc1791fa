//! Transactions (KIP-890) that write their number to two partitions, and as a group's offset.

use super::Workload;
use crate::node::simulation::cluster::Cluster;
use crate::node::simulation::kafka::{Client, Consumer, Role, record, text};
use crate::node::simulation::world::{self, eventually, one_in};
use async_trait::async_trait;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest,
    TxnOffsetCommitRequest,
};
use millstream_types::{ProducerEpoch, ProducerId};
use serde_json::json;

/// The topic, the group and the transactional id.
const NAME: &str = "transfers";
/// No fault or wrong clock reaches this timeout, so nothing may fence the producer.
const TIMEOUT_MS: i32 = 900_000;

pub struct Transactions {
    cluster: &'static Cluster,
    coordinator: Client,
    group: Client,
    leaders: [Client; 2],
    consumers: [Consumer; 2],
    id: i64,
    epoch: i16,
    number: i64,
    committed: Vec<i64>,
}

impl Transactions {
    pub async fn new(cluster: &'static Cluster) -> Self {
        cluster
            .create_topic(NAME, 2, json!({"segment.ms": "4000"}))
            .await;
        let mut workload = Self {
            cluster,
            coordinator: Client::new(cluster, NAME, Role::TransactionCoordinator),
            group: Client::new(cluster, NAME, Role::GroupCoordinator),
            leaders: [0, 1].map(|index| Client::new(cluster, NAME, Role::Leader(index))),
            consumers: consumers(cluster),
            id: -1,
            epoch: -1,
            number: 0,
            committed: Vec::new(),
        };
        workload.bump_epoch().await;
        workload
    }

    /// Asks for the next epoch (KIP-360).
    async fn bump_epoch(&mut self) {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(NAME)))
            .with_transaction_timeout_ms(TIMEOUT_MS)
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch);
        let response = self.coordinator.call(&request, 4, |it| it.error_code).await;
        let response = response.expect("the next epoch of the only producer");
        self.id = response.producer_id.0;
        self.epoch = response.producer_epoch;
    }

    async fn write(&mut self) -> Result<(), ResponseError> {
        for leader in &mut self.leaders {
            let batch = record(self.number, None).producer(
                ProducerId(self.id),
                ProducerEpoch(self.epoch),
                0,
            );
            let request = ProduceRequest::default()
                .with_acks(-1)
                .with_transactional_id(Some(text(NAME)));
            leader.produce(request, batch.transactional()).await?;
        }
        let offset = TxnOffsetCommitRequestPartition::default().with_committed_offset(self.number);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(text(NAME))
            .with_partitions(vec![offset]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(text(NAME))
            .with_group_id(text(NAME))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic]);
        self.group
            .call(&request, 5, |it| it.topics[0].partitions[0].error_code)
            .await
            .map(drop)
    }

    async fn end(&mut self, commits: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(NAME))
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        let response = self.coordinator.call(&request, 5, |it| it.error_code).await;
        self.epoch = response.expect("the end of a transaction").producer_epoch;
        self.committed.extend(commits.then_some(self.number));
        world::count(if commits { "commit" } else { "abort" });
    }
}

#[async_trait(?Send)]
impl Workload for Transactions {
    async fn step(&mut self) {
        if one_in(2) {
            self.bump_epoch().await;
        }
        self.number += 1;
        self.write().await.expect("a write in a transaction");
        let read = self.consumers[world::pick(&[0, 1])].poll().await;
        assert!(
            self.committed.starts_with(&read),
            "{read:?} were read, and {:?} committed",
            self.committed
        );
        self.end(!one_in(3)).await;
    }

    async fn check(&mut self) {
        for consumer in &mut self.consumers {
            assert_eq!(
                consumer.read(self.committed.len() as i64).await,
                self.committed
            );
        }
        expect_offset(self.cluster, &self.committed).await;
    }

    async fn check_history(&mut self) {
        self.consumers = consumers(self.cluster);
        self.check().await;
    }

    async fn check_restored(&mut self, restored: &'static Cluster) {
        let [mut first, mut second] = consumers(restored);
        let numbers = first.poll().await;
        assert!(self.committed.starts_with(&numbers), "{numbers:?}");
        assert_eq!(second.poll().await, numbers, "restored transactions");
        expect_offset(restored, &numbers).await;
    }
}

fn consumers(cluster: &'static Cluster) -> [Consumer; 2] {
    [0, 1].map(|index| Consumer::new(cluster, NAME, index))
}

async fn expect_offset(cluster: &'static Cluster, committed: &[i64]) {
    let expected = committed.last().copied().unwrap_or(-1);
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text(NAME))
        .with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(text(NAME))
        .with_topics(Some(vec![topic]));
    eventually(async || {
        let mut group = Client::new(cluster, NAME, Role::GroupCoordinator);
        let response = group.call(&request, 7, |it| it.error_code).await.unwrap();
        let offset = response.topics[0].partitions[0].committed_offset;
        (offset == expected)
            .then_some(())
            .ok_or(format!("the group's offset is {offset}, not {expected}"))
    })
    .await;
}
