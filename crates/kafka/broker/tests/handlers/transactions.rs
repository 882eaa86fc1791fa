//! Tests of transactions, with the protocol of Kafka 4 (`transaction.version=2`) and that of older
//! clients.

use crate::node::{Node, fill, produce, topic_name, whole};
use kafka_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeProducersRequest,
    DescribeTransactionsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, ListTransactionsRequest, OffsetCommitRequest, OffsetDeleteRequest,
    OffsetFetchRequest, ProducerId as WireProducer, TransactionalId, TxnOffsetCommitRequest,
    WriteTxnMarkersRequest, describe_producers_request,
};
use kafka_protocol::protocol::StrBytes;
use millstream_net::Answer;
use millstream_protocol::{ResponseError as E, decode_response};
use millstream_record::{BatchBuilder, Codec, Limits, split};
use millstream_runtime::SimDisk;
use millstream_types::{ProducerEpoch, ProducerId};
use std::sync::Arc;
use std::time::Duration;

const ID: &str = "copier";
const GROUP: &str = "readers";
/// First version of Produce in which brokers add partitions to the transaction.
const PRODUCE_BUMPING: i16 = 12;
const PRODUCE_CLASSIC: i16 = 11;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ProducerIdentity {
    id: i64,
    epoch: i16,
}

fn id() -> TransactionalId {
    TransactionalId(StrBytes::from_static_str(ID))
}

impl Node {
    async fn ready(disk: &Arc<SimDisk>) -> Self {
        let node = Self::on(3, disk.clone(), &[]).await;
        node.find().await;
        node
    }

    /// Requests both coordinators, which creates their topics.
    async fn find(&self) {
        for (kind, key) in [(0, GROUP), (1, ID)] {
            let request = FindCoordinatorRequest::default()
                .with_key_type(kind)
                .with_coordinator_keys(vec![key.to_owned().into()]);
            loop {
                let code = self.ask(4, &request).await.coordinators[0].error_code;
                if code == 0 {
                    break;
                }
                assert_eq!(
                    code,
                    E::CoordinatorNotAvailable.code(),
                    "{key}: only this error is retried"
                );
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// Retries until the coordinator is loaded and the previous transaction is complete.
    async fn init(&self, expected: Option<ProducerIdentity>) -> Result<ProducerIdentity, i16> {
        let expected = expected.unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id()))
            .with_transaction_timeout_ms(60_000)
            .with_producer_id(WireProducer(expected.id))
            .with_producer_epoch(expected.epoch);
        loop {
            let given = self.ask(4, &request).await;
            let again = [
                E::ConcurrentTransactions.code(),
                E::CoordinatorLoadInProgress.code(),
                E::NotCoordinator.code(),
            ];
            if !again.contains(&given.error_code) {
                let producer = ProducerIdentity {
                    id: given.producer_id.0,
                    epoch: given.producer_epoch,
                };
                return if given.error_code == 0 {
                    Ok(producer)
                } else {
                    Err(given.error_code)
                };
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Produces one transactional record to partition `partition` of "t".
    async fn write(
        &self,
        producer: ProducerIdentity,
        version: i16,
        (partition, sequence): (i32, i32),
        value: &str,
    ) -> i16 {
        let builder = BatchBuilder::new(Codec::None)
            .producer(
                ProducerId(producer.id),
                ProducerEpoch(producer.epoch),
                sequence,
            )
            .transactional();
        let mut request = produce("t", partition, Some(fill(builder, &[value])), -1);
        request.transactional_id = Some(id());
        let response = self.ask(version, &request).await;
        response.responses[0].partition_responses[0].error_code
    }

    async fn end(
        &self,
        producer: ProducerIdentity,
        version: i16,
        committed: bool,
    ) -> Result<ProducerIdentity, i16> {
        let request = EndTxnRequest::default()
            .with_transactional_id(id())
            .with_producer_id(WireProducer(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_committed(committed);
        loop {
            let ended = self.ask(version, &request).await;
            match ended.error_code {
                0 if version >= 5 => {
                    return Ok(ProducerIdentity {
                        id: ended.producer_id.0,
                        epoch: ended.producer_epoch,
                    });
                }
                0 => return Ok(producer),
                code if code == E::ConcurrentTransactions.code() => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                code => return Err(code),
            }
        }
    }

    async fn commit_offset(&self, producer: ProducerIdentity, version: i16, offset: i64) -> i16 {
        self.commit_offset_of(id(), producer, version, offset).await
    }

    async fn commit_offset_of(
        &self,
        id: TransactionalId,
        producer: ProducerIdentity,
        version: i16,
        offset: i64,
    ) -> i16 {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(id)
            .with_group_id(GroupId(GROUP.into()))
            .with_producer_id(WireProducer(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        self.ask(version, &request).await.topics[0].partitions[0].error_code
    }

    /// Returns the group's committed offset and error code for a reader that requires stable
    /// offsets.
    async fn offset(&self) -> (i64, i16) {
        let topic = OffsetFetchRequestTopics::default()
            .with_name(topic_name("t"))
            .with_partition_indexes(vec![0]);
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(GROUP.into()))
            .with_topics(Some(vec![topic]));
        let request = OffsetFetchRequest::default()
            .with_groups(vec![group])
            .with_require_stable(true);
        let fetched = self.ask(9, &request).await;
        let partition = &fetched.groups[0].topics[0].partitions[0];
        (partition.committed_offset, partition.error_code)
    }

    /// Returns the values in a partition as a read-committed consumer sees them: it drops the
    /// aborted transactions that the response lists.
    async fn committed(&self, partition: i32) -> Vec<String> {
        let wanted = FetchPartition::default()
            .with_partition(partition)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(topic_name("t"))
            .with_partitions(vec![wanted]);
        let request = FetchRequest::default()
            .with_max_wait_ms(0)
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_isolation_level(1)
            .with_topics(vec![topic]);
        let Answer::Reply(parts) = self.send(12, &request).await else {
            panic!("a fetch is answered")
        };
        let (_, response) = decode_response::<FetchRequest>(whole(parts).await, 12).unwrap();
        let data = &response.responses[0].partitions[0];
        let aborted = data.aborted_transactions.clone().unwrap();
        let mut open: Vec<i64> = Vec::new();
        let mut values = Vec::new();
        for batch in split(data.records.clone().unwrap_or_default()).unwrap() {
            open.extend(
                aborted
                    .iter()
                    .filter(|txn| {
                        (batch.base_offset().0..=batch.last_offset().0).contains(&txn.first_offset)
                    })
                    .map(|txn| txn.producer_id.0),
            );
            if batch.is_control() {
                open.retain(|producer| *producer != batch.producer_id().0);
            } else if !open.contains(&batch.producer_id().0) {
                let columns = batch.records(&Limits::default()).unwrap();
                values.extend((0..columns.len()).map(|at| {
                    String::from_utf8(columns.values.get(at).unwrap().to_vec()).unwrap()
                }));
            }
        }
        values
    }

    /// Waits until every partition has its marker.
    async fn wait_for_markers(&self) {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
        let settle = async {
            while self.ask(0, &request).await.transaction_states[0]
                .transaction_state
                .starts_with("Prepare")
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), settle)
            .await
            .expect("the markers are written in time");
    }
}

#[tokio::test(start_paused = true)]
async fn records_and_offsets_commit_atomically() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 2, &[]).await;
    let mut producer = node.init(None).await.unwrap();
    for (round, commits) in [(0, true), (1, false), (2, true)] {
        let value = format!("r{round}");
        assert_eq!(
            node.write(producer, PRODUCE_BUMPING, (0, 0), &value).await,
            0
        );
        assert_eq!(
            node.write(producer, PRODUCE_BUMPING, (1, 0), &value).await,
            0
        );
        assert_eq!(
            node.write(producer, PRODUCE_BUMPING, (1, 0), &value).await,
            0,
            "a retry of the same"
        );
        assert_eq!(node.commit_offset(producer, 5, 10 + round).await, 0);
        assert_eq!(node.offset().await, (-1, E::UnstableOffsetCommit.code()));
        let next = node.end(producer, 5, commits).await.unwrap();
        assert_eq!(
            node.end(producer, 5, commits).await,
            Ok(next),
            "the same request again"
        );
        assert_eq!((next.id, next.epoch), (producer.id, producer.epoch + 1));
        assert_ne!(
            node.write(producer, PRODUCE_BUMPING, (0, 1), "late").await,
            0,
            "a late record must be rejected"
        );
        node.wait_for_markers().await;
        producer = next;
    }
    for partition in [0, 1] {
        assert_eq!(node.committed(partition).await, ["r0", "r2"]);
    }
    assert_eq!(node.offset().await, (12, 0));
}

#[tokio::test(start_paused = true)]
async fn older_clients_add_partitions_and_offsets_themselves() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 2, &[]).await;
    let producer = node.init(None).await.unwrap();
    assert_eq!(
        node.write(producer, PRODUCE_CLASSIC, (0, 0), "x").await,
        E::TransactionAbortable.code(),
        "not added"
    );
    assert_eq!(
        node.write(producer, 9, (0, 0), "x").await,
        E::InvalidTxnState.code(),
        "error code for old clients"
    );
    let producer = node.init(Some(producer)).await.unwrap();
    add_partitions_explicitly(&node, producer).await;
    let offsets = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(WireProducer(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_group_id(GroupId(GROUP.into()));
    assert_eq!(
        node.commit_offset(producer, 4, 7).await,
        E::TransactionAbortable.code(),
        "the group was not added"
    );
    assert_eq!(
        node.commit_offset(producer, 3, 7).await,
        E::InvalidTxnState.code(),
        "error code for old clients"
    );
    let nobody = TransactionalId::default;
    assert_eq!(
        node.commit_offset_of(nobody(), producer, 3, 6).await,
        E::InvalidRequest.code(),
        "no transactional id"
    );
    assert_eq!(node.ask(3, &offsets).await.error_code, 0);
    assert_eq!(node.commit_offset(producer, 3, 6).await, 0);
    assert_eq!(
        node.commit_offset_of(nobody(), producer, 3, 7).await,
        0,
        "the transaction is already verified"
    );
    assert_eq!(
        node.end(producer, 4, true).await,
        Ok(producer),
        "the epoch stays"
    );
    node.wait_for_markers().await;
    assert_eq!(
        (node.committed(0).await, node.offset().await),
        (vec!["x".to_owned()], (7, 0))
    );
    let old = ProducerIdentity {
        epoch: producer.epoch - 1,
        ..producer
    };
    let strange = TransactionalId(StrBytes::from_static_str("another"));
    let code = node.commit_offset_of(strange.clone(), old, 3, 8).await;
    assert_eq!(
        code,
        E::InvalidProducerEpoch.code(),
        "the epoch is checked before the transactional id"
    );
    assert_eq!(
        node.commit_offset_of(strange, producer, 3, 8).await,
        E::InvalidProducerIdMapping.code()
    );
}

async fn add_partitions_explicitly(node: &Node, producer: ProducerIdentity) {
    let add = |topics: &[(&str, i32)]| {
        let topics = topics.iter().map(|(name, partition)| {
            AddPartitionsToTxnTopic::default()
                .with_name(topic_name(name))
                .with_partitions(vec![*partition])
        });
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id())
            .with_v3_and_below_producer_id(WireProducer(producer.id))
            .with_v3_and_below_producer_epoch(producer.epoch)
            .with_v3_and_below_topics(topics.collect())
    };
    let refused = node
        .ask(3, &add(&[("t", 0), ("nope", 0)]))
        .await
        .results_by_topic_v3_and_below;
    let codes: Vec<i16> = refused
        .iter()
        .map(|topic| topic.results_by_partition[0].partition_error_code)
        .collect();
    assert_eq!(
        codes,
        [
            E::OperationNotAttempted.code(),
            E::UnknownTopicOrPartition.code()
        ]
    );
    let added = node
        .ask(3, &add(&[("t", 0)]))
        .await
        .results_by_topic_v3_and_below;
    assert_eq!(added[0].results_by_partition[0].partition_error_code, 0);
    assert_eq!(node.write(producer, PRODUCE_CLASSIC, (0, 0), "x").await, 0);
    assert_eq!(
        node.write(producer, PRODUCE_CLASSIC, (1, 0), "x").await,
        E::TransactionAbortable.code()
    );
}

/// Ends a transaction in partitions of "t" without its coordinator. Returns their error codes.
async fn write_abort_markers(
    node: &Node,
    producer: ProducerIdentity,
    partitions: &[i32],
) -> Vec<i16> {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(partitions.to_vec());
    let marker = WritableTxnMarker::default()
        .with_producer_id(WireProducer(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_coordinator_epoch(0)
        .with_topics(vec![topic]);
    let written = node
        .ask(
            1,
            &WriteTxnMarkersRequest::default().with_markers(vec![marker]),
        )
        .await;
    written.markers[0].topics[0]
        .partitions
        .iter()
        .map(|partition| partition.error_code)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_lost_verification_is_repeated() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 1, &[]).await;
    let old = node.init(None).await.unwrap();
    let producer = node.init(None).await.unwrap();
    let write = || node.write(producer, PRODUCE_BUMPING, (0, 0), "x");
    // A late marker arrives while the leader waits for the coordinator.
    let mut first = std::pin::pin!(write());
    assert!(futures::poll!(first.as_mut()).is_pending());
    assert_eq!(write_abort_markers(&node, old, &[0]).await, [0]);
    assert_eq!(first.await, E::NotEnoughReplicas.code());
    assert_eq!(write().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_fences_the_old_one() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 1, &[]).await;
    let old = node.init(None).await.unwrap();
    assert_eq!(node.write(old, PRODUCE_BUMPING, (0, 0), "old").await, 0);
    let new = node.init(None).await.unwrap();
    assert_eq!(
        node.write(old, PRODUCE_BUMPING, (0, 1), "old").await,
        E::InvalidProducerEpoch.code()
    );
    assert_eq!(node.end(old, 5, true).await, Err(E::ProducerFenced.code()));
    assert_eq!(
        node.end(old, 1, true).await,
        Err(E::InvalidProducerEpoch.code()),
        "error code for old clients"
    );
    assert_eq!(node.write(new, PRODUCE_BUMPING, (0, 0), "new").await, 0);
    node.end(new, 5, true).await.unwrap();
    node.wait_for_markers().await;
    assert_eq!(node.committed(0).await, ["new"]);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_survives_a_kill_at_any_step() {
    let disk = Arc::new(SimDisk::new());
    let mut node = Node::ready(&disk).await;
    node.topic("t", 1, &[]).await;
    let mut producer = node.init(None).await.unwrap();
    let mut expected = Vec::new();
    for round in 0..6 {
        let commits = round % 2 == 0;
        let value = format!("r{round}");
        assert_eq!(
            node.write(producer, PRODUCE_BUMPING, (0, 0), &value).await,
            0
        );
        assert_eq!(node.commit_offset(producer, 5, round).await, 0);
        if round % 3 == 1 {
            node = restarted(node, &disk).await;
        }
        producer = node.end(producer, 5, commits).await.unwrap();
        if round % 3 == 2 {
            // The decision is stored. The markers may or may not be.
            node = restarted(node, &disk).await;
        }
        node.wait_for_markers().await;
        expected.extend(commits.then_some(value));
        assert_eq!(node.committed(0).await, expected, "round {round}");
        let last = if commits { round } else { round - 1 };
        assert_eq!(node.offset().await, (last, 0), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn later_offset_change_wins_over_a_transaction_after_a_kill() {
    let disk = Arc::new(SimDisk::new());
    let mut node = Node::ready(&disk).await;
    node.topic("t", 1, &[]).await;
    let mut producer = node.init(None).await.unwrap();
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(9);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let partitions = vec![OffsetDeleteRequestPartition::default()];
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(partitions);
    let delete = OffsetDeleteRequest::default()
        .with_group_id(GroupId(GROUP.into()))
        .with_topics(vec![topic]);
    for expected in [9, -1] {
        assert_eq!(node.commit_offset(producer, 5, 5).await, 0);
        if expected == 9 {
            assert_eq!(
                node.ask(8, &commit).await.topics[0].partitions[0].error_code,
                0
            );
        } else {
            assert_eq!(
                node.ask(0, &delete).await.topics[0].partitions[0].error_code,
                0
            );
        }
        producer = node.end(producer, 5, true).await.unwrap();
        node.wait_for_markers().await;
        assert_eq!(node.offset().await, (expected, 0));
        node = restarted(node, &disk).await;
        assert_eq!(node.offset().await, (expected, 0), "after a kill");
    }
}

/// Kills the node and restarts it over its disk.
async fn restarted(node: Node, disk: &Arc<SimDisk>) -> Node {
    assert!(
        node.runtime
            .tasks
            .stop_and_wait(Duration::from_secs(60))
            .await
    );
    drop(node);
    let node = Node::ready(disk).await;
    let describe = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
    let loaded = async {
        while node.ask(0, &describe).await.transaction_states[0].error_code != 0
            || node.offset().await.1 == E::NotCoordinator.code()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), loaded)
        .await
        .expect("loaded in time");
    node
}

#[tokio::test(start_paused = true)]
async fn administrators_list_transactions_and_abort_a_hanging_one() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 1, &[]).await;
    let producer = node.init(None).await.unwrap();
    node.write(producer, PRODUCE_BUMPING, (0, 0), "hangs").await;
    let described = node
        .ask(
            0,
            &DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]),
        )
        .await;
    let state = &described.transaction_states[0];
    assert_eq!(
        (
            state.error_code,
            state.transaction_state.as_str(),
            state.producer_epoch
        ),
        (0, "Ongoing", producer.epoch)
    );
    assert_eq!(
        (state.topics[0].topic.as_str(), &state.topics[0].partitions),
        ("t", &vec![0])
    );
    list_filters_by_state_and_pattern(&node).await;
    let request = describe_producers_request::TopicRequest::default()
        .with_name(topic_name("t"))
        .with_partition_indexes(vec![0]);
    let producers = node
        .ask(
            0,
            &DescribeProducersRequest::default().with_topics(vec![request]),
        )
        .await;
    let active = &producers.topics[0].partitions[0].active_producers[0];
    assert_eq!(
        (active.producer_id.0, active.current_txn_start_offset),
        (producer.id, 0)
    );
    // The operator's tool ends the transaction in this partition only.
    let codes = write_abort_markers(&node, producer, &[0, 9]).await;
    assert_eq!(codes, [0, E::UnknownTopicOrPartition.code()]);
    assert_eq!(node.committed(0).await, Vec::<String>::new());
    let stable = node
        .partitions
        .all()
        .into_iter()
        .find(|handle| handle.topic() == "t")
        .unwrap()
        .bounds();
    assert_eq!(stable.last_stable, stable.log_end);
}

async fn list_filters_by_state_and_pattern(node: &Node) {
    let list = |states: &[&str], pattern: Option<&str>| {
        ListTransactionsRequest::default()
            .with_state_filters(
                states
                    .iter()
                    .map(|state| StrBytes::from_string((*state).to_owned()))
                    .collect(),
            )
            .with_duration_filter(-1)
            .with_transactional_id_pattern(
                pattern.map(|pattern| StrBytes::from_string(pattern.to_owned())),
            )
    };
    for (states, pattern, count) in [
        (&["Ongoing"][..], None, 1),
        (&["Empty"], None, 0),
        (&[], Some("cop.*"), 1),
        (&[], Some("cop"), 0),
        (&["Odd"], None, 0),
    ] {
        let listed = node.ask(2, &list(states, pattern)).await;
        assert_eq!(
            (listed.error_code, listed.transaction_states.len()),
            (0, count),
            "{states:?} {pattern:?}"
        );
    }
    assert_eq!(
        node.ask(2, &list(&[], Some("["))).await.error_code,
        E::InvalidRegularExpression.code()
    );
}

#[tokio::test(start_paused = true)]
async fn brokers_verify_and_add_for_several_transactions_at_once() {
    let node = Node::ready(&Arc::new(SimDisk::new())).await;
    node.topic("t", 2, &[]).await;
    let producer = node.init(None).await.unwrap();
    let ask = |verify_only: bool, partitions: Vec<i32>| {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(partitions);
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(id())
            .with_producer_id(WireProducer(producer.id))
            .with_producer_epoch(producer.epoch)
            .with_verify_only(verify_only)
            .with_topics(vec![topic]);
        AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
    };
    for (version, verify_only, partitions, expected) in [
        (5, false, vec![0], vec![0]),
        (5, true, vec![0, 1], vec![0, E::TransactionAbortable.code()]),
        (4, true, vec![0, 1], vec![0, E::InvalidTxnState.code()]),
    ] {
        let answered = node.ask(version, &ask(verify_only, partitions)).await;
        let results = &answered.results_by_transaction[0].topic_results[0].results_by_partition;
        let codes: Vec<i16> = results
            .iter()
            .map(|result| result.partition_error_code)
            .collect();
        assert_eq!(codes, expected);
    }
}
