//! Four nodes, one each for the data, the groups, the transactions and the share state. The network
//! keeps every call, so that a test can deliver it again later.

use super::{GROUP, one_offset, ports};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_coordinator::group::share::{ShareKey, WriteState};
use millstream_coordinator::group::{CommitRequest, Error as GroupError};
use millstream_coordinator::memory::{MemoryController, MemoryLog, MemoryParticipants};
use millstream_coordinator::{
    Config, Controller, Error, Handle, Leader, Nodes, Ports, Service, TransactionalProducer,
};
use millstream_peer::{Api, Error as CallError, Handlers, Request, Transport};
use millstream_runtime::{Runtime, SimDisk};
use millstream_telemetry::Metrics;
use millstream_txn::{Error as TxnError, Outcome, Partition, TransactionState, Version};
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionIndex, TopicId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

const DATA: BrokerId = BrokerId(0);
const GROUPS: BrokerId = BrokerId(1);
const TRANSACTIONS: BrokerId = BrokerId(2);
const SHARES: BrokerId = BrokerId(3);
const ID: &str = "writer";

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    LostRequest,
    LostAnswer,
    Hang,
}

#[derive(Default)]
struct World {
    transactions: MemoryLog,
    nodes: Mutex<BTreeMap<BrokerId, (Handle, MemoryParticipants)>>,
    leaders: Mutex<BTreeMap<&'static str, Leader>>,
    /// Topic that the nodes know only after they catch up.
    new_topic: Mutex<Option<&'static str>>,
    calls: Mutex<Vec<(BrokerId, Api, Bytes)>>,
    /// Faults of the next calls.
    faults: Mutex<VecDeque<Fault>>,
}

struct Link(BrokerId, Arc<World>);

#[async_trait]
impl Nodes for Link {
    fn local(&self) -> BrokerId {
        self.0
    }

    fn local_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(1)
    }

    fn leader(&self, topic: &str, _: PartitionIndex) -> Option<Leader> {
        let leader = self.1.leaders.lock().get(topic).copied();
        leader.filter(|_| *self.1.new_topic.lock() != Some(topic))
    }

    fn may_fence(&self, node: BrokerId, _: &str) -> bool {
        node == DATA
    }

    async fn catch_up(&self) -> Result<(), String> {
        *self.1.new_topic.lock() = None;
        Ok(())
    }
}

#[async_trait]
impl Transport for Link {
    async fn send(&self, node: BrokerId, request: Request) -> Result<Bytes, CallError> {
        let Request { api, body, .. } = request;
        self.1.calls.lock().push((node, api, body.clone()));
        let fault = self.1.faults.lock().pop_front();
        let lost = Err(CallError::Lost {
            address: node.to_string(),
            reason: "lost".to_owned(),
        });
        match fault.unwrap_or(Fault::None) {
            Fault::None => self.1.deliver(node, api, body).await,
            Fault::LostRequest => lost,
            Fault::LostAnswer => self.1.deliver(node, api, body).await.and(lost),
            Fault::Hang => std::future::pending().await,
        }
    }
}

impl World {
    async fn start() -> Arc<Self> {
        let world = Arc::new(Self::default());
        let controller = MemoryController::new(1, 10);
        for (node, topic) in [
            (DATA, "t"),
            (GROUPS, OFFSETS_TOPIC),
            (TRANSACTIONS, TRANSACTIONS_TOPIC),
            (SHARES, SHARE_STATE_TOPIC),
        ] {
            controller.ensure_internal_topic(topic).await.unwrap();
            world.elect(topic, node, 0);
            let participants = MemoryParticipants::default();
            let ports = Ports {
                participants: Arc::new(participants.clone()),
                nodes: Arc::new(Link(node, world.clone())),
                ..ports(&controller)
            };
            let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
            let handle = Service::start(runtime, Config::default(), ports, &Metrics::new());
            world.nodes.lock().insert(node, (handle, participants));
        }
        let index = PartitionIndex(0);
        let log = || Arc::new(MemoryLog::new());
        world.node(GROUPS).elected(index, log());
        world
            .node(TRANSACTIONS)
            .txn_elected(index, Arc::new(world.transactions.clone()));
        world.node(SHARES).share_elected(index, log());
        world
    }

    fn elect(&self, topic: &'static str, node: BrokerId, epoch: i32) {
        let epoch = LeaderEpoch(epoch);
        self.leaders.lock().insert(topic, Leader { node, epoch });
    }

    fn node(&self, node: BrokerId) -> Handle {
        self.nodes.lock()[&node].0.clone()
    }

    fn markers(&self, node: BrokerId) -> Vec<Outcome> {
        let markers = self.nodes.lock()[&node].1.markers();
        markers.iter().map(|(_, marker)| marker.outcome).collect()
    }

    async fn deliver(&self, node: BrokerId, api: Api, body: Bytes) -> Result<Bytes, CallError> {
        let handlers = Handlers::default();
        self.node(node).serve(&handlers);
        handlers.answer(api, body).await.map_err(CallError::Failed)
    }

    /// Delivers the calls of this kind again, newest first. Returns their count.
    async fn repeat(&self, api: Api) -> usize {
        let mut calls = self.calls.lock().clone();
        calls.retain(|call| call.1 == api);
        for (node, _, body) in calls.iter().rev() {
            self.deliver(*node, api, body.clone()).await.unwrap();
        }
        calls.len()
    }

    async fn producer(&self, version: Version) -> TransactionalProducer {
        TransactionalProducer {
            id: ID.to_owned(),
            identity: self.node(DATA).init_as_admin(ID, 60_000).await.unwrap(),
            version,
        }
    }

    /// Aborts a transaction of a client that keeps its epoch. The first marker call has the fault.
    async fn abort_with(&self, fault: Fault) {
        let producer = self.producer(Version::Classic).await;
        let coordinator = self.node(TRANSACTIONS);
        coordinator
            .add_partitions(&producer, partitions())
            .await
            .unwrap();
        self.faults.lock().push_back(fault);
        coordinator
            .end_transaction(&producer, Outcome::Abort)
            .await
            .unwrap();
    }

    async fn state_after_a_second(&self) -> TransactionState {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let described = self.node(TRANSACTIONS).describe_transaction(ID);
        described.unwrap().state
    }
}

fn partitions() -> BTreeSet<Partition> {
    let partition = |index| Partition {
        topic: "t".to_owned(),
        index,
    };
    [0, 1].map(partition).into()
}

#[tokio::test(start_paused = true)]
async fn a_task_commits_once_whichever_answer_is_lost() {
    // The calls: join, offsets, join of the offsets, commit, and two with markers.
    for lost in 0..6 {
        let world = World::start().await;
        let task = world.node(DATA);
        let producer = world.producer(Version::EpochBump).await;
        world.faults.lock().extend(vec![Fault::None; lost]);
        world.faults.lock().push_back(Fault::LostAnswer);
        task.join_as_admin(&producer, &partitions()).await.unwrap();
        let offsets = CommitRequest::without_member(GROUP, one_offset("t", 7));
        task.add_offsets_as_admin(&producer, offsets).await.unwrap();
        let next = task.commit_transaction_as_admin(&producer).await;
        assert!(world.faults.lock().is_empty());
        assert_eq!(next.unwrap().epoch, producer.identity.epoch.next());
        assert_eq!(world.markers(DATA)[..2], [Outcome::Commit; 2]);
        let fetched = world.node(GROUPS).fetch_as_admin(GROUP, None).await;
        assert_eq!(fetched.unwrap()[0].partitions[0].offset.0, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn late_and_repeated_markers_are_dropped() {
    let world = World::start().await;
    world.abort_with(Fault::LostRequest).await;
    assert_eq!(
        world.state_after_a_second().await,
        TransactionState::CompleteAbort
    );
    assert_eq!(world.repeat(Api::RunStep).await, 2, "one call per attempt");
    assert_eq!(world.markers(DATA), [Outcome::Abort; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_marker_for_an_earlier_leadership_is_dropped() {
    let world = World::start().await;
    world.abort_with(Fault::Hang).await;
    assert_eq!(
        world.state_after_a_second().await,
        TransactionState::PrepareAbort
    );
    world.elect("t", SHARES, 1);
    assert_eq!(
        world.state_after_a_second().await,
        TransactionState::CompleteAbort
    );
    world.elect("t", DATA, 2);
    world.repeat(Api::RunStep).await;
    assert_eq!(world.markers(SHARES), [Outcome::Abort; 2]);
    assert_eq!(world.markers(DATA), []);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_too_new_is_not_taken_for_deleted() {
    let world = World::start().await;
    *world.new_topic.lock() = Some("t");
    world.abort_with(Fault::None).await;
    assert_eq!(
        world.state_after_a_second().await,
        TransactionState::CompleteAbort
    );
    assert_eq!(world.markers(DATA), [Outcome::Abort; 2]);

    world.leaders.lock().remove("t");
    world.abort_with(Fault::None).await;
    assert_eq!(
        world.state_after_a_second().await,
        TransactionState::CompleteAbort
    );
}

#[tokio::test(start_paused = true)]
async fn a_remote_verification_has_the_errors_of_a_local_one() {
    let world = World::start().await;
    let fenced = world.producer(Version::Classic).await;
    let current = world.producer(Version::Classic).await;
    let mut unknown = current.clone();
    unknown.identity.producer.0 += 1;
    for producer in [fenced, current, unknown] {
        let join = async |node| {
            world
                .node(node)
                .join_transaction(&producer, &partitions())
                .await
        };
        assert_eq!(
            join(DATA).await.unwrap_err(),
            join(TRANSACTIONS).await.unwrap_err()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_node_of_a_task_fences_its_producer() {
    let world = World::start().await;
    let task = world.node(DATA);
    let mut producer = world.producer(Version::EpochBump).await;
    task.join_as_admin(&producer, &partitions()).await.unwrap();
    world.node(GROUPS).abort_as_admin(ID).await.unwrap_err();
    producer.identity = task.commit_transaction_as_admin(&producer).await.unwrap();
    assert_eq!(world.markers(DATA), [Outcome::Commit; 2]);
    task.abort_as_admin(ID).await.unwrap();
    let joined = task.join_as_admin(&producer, &partitions()).await;
    assert!(matches!(
        joined,
        Err(Error::Transaction(TxnError::ProducerFenced { .. }))
    ));
}

#[tokio::test(start_paused = true)]
async fn a_source_stores_each_decision_and_only_new_lists_of_partitions() {
    let world = World::start().await;
    let task = world.node(DATA);
    let id = "millstream-connector-shop/0";
    let mut producer = TransactionalProducer {
        id: id.to_owned(),
        identity: task.init_as_admin(id, 60_000).await.unwrap(),
        version: Version::EpochBump,
    };
    assert!(producer.identity.producer.is_own());
    for (count, lists) in [(1, 1), (1, 0), (2, 1), (1, 0), (2, 1)] {
        let expected = world.transactions.batch_count() + lists;
        let joined = BTreeSet::from_iter(partitions().into_iter().take(count));
        task.join_as_admin(&producer, &joined).await.unwrap();
        assert_eq!(world.transactions.batch_count(), expected);
        producer.identity = task.commit_transaction_as_admin(&producer).await.unwrap();
        assert_eq!(world.transactions.batch_count(), expected + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_write_does_not_undo_newer_share_state() {
    let world = World::start().await;
    let leader = world.node(DATA);
    let key = ShareKey {
        group: GROUP.into(),
        topic: TopicId::ZERO,
        partition: 0,
    };
    let missing = leader.load_share(&key, 1).await;
    assert!(matches!(
        missing,
        Err(Error::Group(GroupError::NoShareState { .. }))
    ));
    world
        .node(SHARES)
        .initialize_share(&key, 1, 0)
        .await
        .unwrap();
    let write = |complete| WriteState {
        state_epoch: 1,
        leader_epoch: 1,
        start: 5,
        complete,
        batches: Vec::new(),
    };
    world.faults.lock().push_back(Fault::LostRequest);
    leader.store_share(&key, write(1)).await.unwrap();
    leader.store_share(&key, write(2)).await.unwrap();
    world.repeat(Api::ChangeShare).await;
    assert_eq!(leader.find_share_summary(&key).await.unwrap().complete, 2);
    assert_eq!(
        world.node(GROUPS).load_share(&key, 2).await.unwrap().start,
        5
    );
    let fenced = leader.store_share(&key, write(3)).await;
    assert!(matches!(
        fenced,
        Err(Error::Group(GroupError::FencedShareLeader { .. }))
    ));
}
