//! Several brokers in one process with one image, connected by links that can be cut.

use crate::node::batch;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::{
    AlterIsr, BrokerRecord, Command, Image, PartitionChange, PartitionRecord, Record, ReportLogs,
    ReportOffline, TopicConfigRecord, TopicRecord,
};
use millstream_partition::{
    AppendOptions, Appended, ClusterPorts, Config, Controller, Deps, Error, Folders, FollowerFetch,
    FollowerRead, IsrChange, IsrRefused, Layout, LeaderSession, Leaders, Origin, PartitionHandle,
    Partitions, ReplicaFetch, ReplicaFetched, ReplicaRecords, ReplicaRefused, Replicas,
};
use millstream_record::Batch;
use millstream_replica::{Acks, Error as Refused};
use millstream_runtime::{Disk, Publish, Runtime, SimDisk, Tasks};
use millstream_storage::Intact;
use millstream_telemetry::Metrics;
use millstream_types::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId,
    TopicPartition,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

pub const A: BrokerId = BrokerId(1);
pub const B: BrokerId = BrokerId(2);
pub const C: BrokerId = BrokerId(3);
/// Topics "t" and "u", each with one partition.
pub const T: TopicPartition =
    TopicPartition::new(TopicId(Uuid::from_u128(0x7001)), PartitionIndex(0));
pub const U: TopicPartition =
    TopicPartition::new(TopicId(Uuid::from_u128(0x7002)), PartitionIndex(0));

/// Time in which the replicas must reach an expected state. Virtual, so that it costs nothing.
const LIMIT: Duration = Duration::from_secs(120);

pub struct Cluster {
    world: Arc<SharedState>,
    disks: BTreeMap<BrokerId, Arc<SimDisk>>,
}

/// State that all brokers share.
pub struct SharedState {
    image: watch::Sender<Arc<Image>>,
    running: Mutex<BTreeMap<BrokerId, Running>>,
    /// Pairs of follower and leader that cannot reach each other.
    cut: Mutex<BTreeSet<(BrokerId, BrokerId)>>,
    /// Number of answers whose records will be damaged on their way.
    pub damaged_answers: Mutex<usize>,
    /// Partition whose reads hang on the leader, like those from a slow object store.
    pub hanging: Mutex<Option<TopicPartition>>,
    pub synced_topics: Mutex<BTreeMap<BrokerId, BTreeSet<TopicId>>>,
}

#[derive(Clone)]
struct Running {
    runtime: Runtime,
    partitions: Partitions,
}

impl Cluster {
    /// Starts brokers that all have replicas of both topics. The first one leads.
    pub async fn start(brokers: &[BrokerId], options: &[(&str, &str)]) -> Self {
        let mut image = Image::default();
        let registrations = brokers.iter().map(|broker| registration(*broker));
        let topics = [(T, "t"), (U, "u")]
            .into_iter()
            .flat_map(|(id, name)| topic(id, name, options, brokers));
        let records: Vec<Record> = registrations.chain(topics).collect();
        image.replay_all(&records).unwrap();
        let world = Arc::new(SharedState {
            image: watch::Sender::new(Arc::new(image)),
            running: Mutex::default(),
            cut: Mutex::default(),
            damaged_answers: Mutex::default(),
            hanging: Mutex::default(),
            synced_topics: Mutex::default(),
        });
        let disks = brokers
            .iter()
            .map(|broker| (*broker, Arc::new(SimDisk::new())))
            .collect();
        let mut cluster = Self { world, disks };
        for broker in brokers {
            cluster.run(*broker).await;
        }
        cluster
    }

    pub fn world(&self) -> &SharedState {
        &self.world
    }

    pub fn disk(&self, broker: BrokerId) -> &Arc<SimDisk> {
        &self.disks[&broker]
    }

    pub fn replace_disk(&mut self, broker: BrokerId, disk: SimDisk) {
        self.disks.insert(broker, Arc::new(disk));
    }

    /// Starts a broker on its disk.
    pub async fn run(&mut self, broker: BrokerId) {
        self.run_over(broker, self.disks[&broker].clone()).await;
    }

    /// Starts the only running broker. Its image is empty at first, as after a restart of its node.
    pub async fn run_behind(&mut self, broker: BrokerId) {
        let world = self.world.clone();
        let current = world.image.publish(Arc::default());
        let catch_up = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            world.image.publish(current);
        };
        tokio::join!(self.run(broker), catch_up);
    }

    pub async fn run_over(&mut self, broker: BrokerId, disk: Arc<dyn Disk>) {
        let runtime = Runtime {
            disk,
            ..Runtime::simulated(
                u64::from(broker.0.unsigned_abs()),
                self.disks[&broker].clone(),
            )
        };
        let folders = Folders::open(&runtime, &Layout::one(Path::new("data")), Some("boot"))
            .await
            .unwrap();
        let link = Arc::new(Link {
            broker,
            world: self.world.clone(),
        });
        let deps = Deps {
            runtime: runtime.clone(),
            metrics: Metrics::new(),
            image: self.world.image.subscribe(),
            cold: None,
            cluster: Some(ClusterPorts {
                controller: link.clone(),
                leaders: link.clone(),
            }),
        };
        let partitions = Partitions::start(Config::new(broker), folders, deps)
            .await
            .unwrap();
        partitions.start_healing(link);
        self.world.running.lock().insert(
            broker,
            Running {
                runtime,
                partitions,
            },
        );
    }

    /// Kills the process of a broker: its tasks end, and nothing is closed.
    pub async fn kill(&mut self, broker: BrokerId) {
        let running = self.world.running.lock().remove(&broker).unwrap();
        assert!(running.runtime.tasks.stop_and_wait(LIMIT).await);
    }

    pub async fn stop(&mut self, broker: BrokerId) {
        let running = self.world.running.lock().remove(&broker).unwrap();
        running.partitions.close().await.unwrap();
        assert!(running.runtime.tasks.stop_and_wait(LIMIT).await);
    }

    pub fn cut(&self, follower: BrokerId, leader: BrokerId) {
        self.world.cut.lock().insert((follower, leader));
    }

    pub fn heal(&self) {
        self.world.cut.lock().clear();
    }

    pub fn partitions(&self, broker: BrokerId) -> Partitions {
        self.world.running.lock()[&broker].partitions.clone()
    }

    pub fn on(&self, broker: BrokerId, partition: TopicPartition) -> PartitionHandle {
        self.partitions(broker).get(partition).unwrap()
    }

    pub fn tasks(&self, broker: BrokerId) -> Tasks {
        self.world.running.lock()[&broker].runtime.tasks.clone()
    }

    /// Creates a topic with one partition, led by the first replica.
    pub fn create(&self, id: TopicPartition, name: &str, replicas: &[BrokerId]) {
        self.world.decide(&topic(id, name, &[], replicas));
    }

    /// Sets an option of a topic, or restores its default.
    pub fn configure(&self, id: TopicPartition, name: &str, value: Option<&str>) {
        let record = TopicConfigRecord {
            topic: id.topic,
            name: name.to_owned(),
            value: value.map(str::to_owned),
        };
        self.world.decide(&[Record::TopicConfig(record)]);
    }

    /// Changes the replicas of a partition.
    pub fn reassign(&self, id: TopicPartition, replicas: &[BrokerId]) {
        self.change(id, None, Some(replicas), Some(replicas));
    }

    /// Adds an empty replica, which may receive `rate` bytes per second.
    pub fn add_replica(&self, id: TopicPartition, broker: BrokerId, rate: u64) {
        let option = millstream_metadata::BrokerConfigRecord {
            broker: Some(broker),
            name: millstream_metadata::throttles::FOLLOWER_RATE.to_owned(),
            value: Some(rate.to_string()),
        };
        let adding = Record::AddingReplicas {
            topic: id.topic,
            partition: id.partition,
            replicas: vec![broker],
        };
        self.world.decide(&[Record::BrokerConfig(option), adding]);
        let mut replicas = self.state(id).replicas;
        replicas.push(broker);
        self.change(id, None, None, Some(&replicas));
    }

    /// Makes a broker the leader, without waiting for it. Returns the new epoch.
    pub fn change_leader(
        &self,
        id: TopicPartition,
        leader: BrokerId,
        isr: &[BrokerId],
    ) -> LeaderEpoch {
        self.change(id, Some(leader), Some(isr), None)
    }

    fn change(
        &self,
        id: TopicPartition,
        leader: Option<BrokerId>,
        isr: Option<&[BrokerId]>,
        replicas: Option<&[BrokerId]>,
    ) -> LeaderEpoch {
        let state = self.world.image.borrow().partition(id).cloned().unwrap();
        let epoch = LeaderEpoch(state.leader_epoch.0 + 1);
        self.world
            .decide(&[Record::PartitionChange(PartitionChange {
                topic: id.topic,
                partition: id.partition,
                partition_epoch: state.partition_epoch + 1,
                leader: Some((leader.unwrap_or(state.leader), epoch)),
                isr: isr.map(<[BrokerId]>::to_vec),
                replicas: replicas.map(<[BrokerId]>::to_vec),
            })]);
        epoch
    }

    pub fn is_running(&self, broker: BrokerId) -> bool {
        self.world.running.lock().contains_key(&broker)
    }

    /// Leader of the partition, if it is running.
    pub fn leader(&self, id: TopicPartition) -> Option<BrokerId> {
        let leader = self.state(id).leader;
        self.is_running(leader).then_some(leader)
    }

    /// Does what the controller does when a broker dies: elects another in-sync replica, and
    /// removes the broker from the in-sync replicas unless it is the last one.
    pub fn fence(&self, id: TopicPartition, broker: BrokerId) {
        let state = self.state(id);
        let mut isr = state.isr.clone();
        isr.retain(|replica| *replica != broker);
        if isr.is_empty() {
            isr.push(broker);
        }
        let leader = if state.leader == broker {
            self.elected(&isr)
        } else {
            state.leader
        };
        self.change_leader(id, leader, &isr);
    }

    /// Does what the controller does when a broker returns.
    pub fn unfence(&self, id: TopicPartition, broker: BrokerId) {
        let state = self.state(id);
        if state.leader == BrokerId::NONE && state.isr.contains(&broker) {
            self.change_leader(id, broker, &state.isr);
        }
    }

    /// Makes the broker the leader if it is in sync and running.
    pub fn prefer(&self, id: TopicPartition, broker: BrokerId) {
        let isr = self.state(id).isr;
        if isr.contains(&broker) && self.is_running(broker) {
            self.change_leader(id, broker, &isr);
        }
    }

    fn elected(&self, isr: &[BrokerId]) -> BrokerId {
        isr.iter()
            .copied()
            .find(|broker| self.is_running(*broker))
            .unwrap_or(BrokerId::NONE)
    }

    pub fn state(&self, id: TopicPartition) -> millstream_metadata::Partition {
        self.world.image.borrow().partition(id).cloned().unwrap()
    }

    /// Makes a broker the leader of both topics, in a new epoch and with these in-sync replicas.
    pub async fn elect(&self, leader: BrokerId, isr: &[BrokerId]) {
        let epochs = [T, U].map(|id| self.change_leader(id, leader, isr));
        let leads = || {
            [T, U].into_iter().zip(epochs).all(|(id, epoch)| {
                let bounds = self.on(leader, id).bounds();
                bounds.is_leader && bounds.leader_epoch == epoch
            })
        };
        until("the new leader leads", || async { leads() }).await;
    }

    /// Appends on a broker. `acks` decides whether the followers must have the records.
    pub async fn append(
        &self,
        broker: BrokerId,
        batch: Batch,
        acks: Acks,
    ) -> Result<Appended, Error> {
        let options = AppendOptions {
            acks,
            timeout: Duration::from_secs(5),
            ..AppendOptions::new(Origin::Client)
        };
        self.on(broker, T).append(vec![batch], options).await
    }

    /// Appends one batch with `acks=all`, which must succeed.
    pub async fn produce(&self, broker: BrokerId, values: &[&str]) {
        self.append(broker, batch(values), Acks::All).await.unwrap();
    }

    /// Waits until all running brokers have the same log of a partition, byte for byte, and the
    /// same offsets.
    pub async fn equal(&self, id: TopicPartition) {
        let brokers: Vec<BrokerId> = self.world.running.lock().keys().copied().collect();
        until("the logs are equal", || async {
            let mut copies = Vec::new();
            for broker in &brokers {
                let Ok(replica) = self.partitions(*broker).get(id) else {
                    return false;
                };
                let bounds = replica.bounds();
                let offsets = (
                    bounds.log_start,
                    bounds.last_stable,
                    bounds.high_watermark,
                    bounds.log_end,
                );
                copies.push((offsets, content(&replica).await));
            }
            copies.iter().all(|copy| *copy == copies[0])
        })
        .await;
    }
}

/// Bytes of a log from its start, on leaders and followers.
pub async fn content(replica: &PartitionHandle) -> Bytes {
    let log = replica.log();
    let mut all = Vec::new();
    let mut from = log.log_start();
    while from < log.log_end() {
        let Ok(slice) = log.read(from, log.log_end(), 1 << 20, true).await else {
            break;
        };
        let Some(records) = slice.records else { break };
        all.extend_from_slice(&records.read().await.unwrap());
        from = slice.next_offset;
    }
    all.into()
}

/// Waits until a condition is true.
pub async fn until<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let reached = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LIMIT, reached)
        .await
        .unwrap_or_else(|_| panic!("not reached: {what}"));
}

/// Records of a topic with one partition, led by the first replica.
fn topic(
    id: TopicPartition,
    name: &str,
    options: &[(&str, &str)],
    replicas: &[BrokerId],
) -> Vec<Record> {
    let option = |(name, value): &(&str, &str)| {
        let name = (*name).to_owned();
        let value = Some((*value).to_owned());
        Record::TopicConfig(TopicConfigRecord {
            topic: id.topic,
            name,
            value,
        })
    };
    let partition = Record::Partition(PartitionRecord {
        topic: id.topic,
        partition: id.partition,
        leader: replicas[0],
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
    });
    let topic = Record::Topic(TopicRecord {
        id: id.topic,
        name: name.to_owned(),
    });
    [topic]
        .into_iter()
        .chain(options.iter().map(option))
        .chain([partition])
        .collect()
}

fn registration(broker: BrokerId) -> Record {
    let number = u128::from(broker.0.unsigned_abs());
    Record::RegisterBroker(BrokerRecord {
        broker,
        incarnation: Uuid::from_u128(number),
        directory: DirectoryId(Uuid::from_u128(100 + number)),
        epoch: BrokerEpoch(1),
        listeners: Vec::new(),
        rack: None,
        capacity: millstream_metadata::admission::Capacity::default(),
        fenced: false,
    })
}

impl SharedState {
    fn decide(&self, records: &[Record]) {
        self.image
            .publish_with(|image| Arc::make_mut(image).replay_all(records).unwrap());
    }
}

/// Ports of one broker to the others.
struct Link {
    broker: BrokerId,
    world: Arc<SharedState>,
}

#[async_trait]
impl Controller for Link {
    async fn alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Result<Vec<(TopicPartition, Result<(), IsrRefused>)>, String> {
        let command = AlterIsr {
            broker: self.broker,
            broker_epoch: self.broker_epoch(),
            changes,
        };
        let mut answer = Err("the controller refused the request".to_owned());
        self.world.image.publish_if(|image| {
            let Ok(decision) = command.decide(image) else {
                return false;
            };
            Arc::make_mut(image).replay_all(&decision.records).unwrap();
            answer = Ok(decision.answer);
            !decision.records.is_empty()
        });
        answer
    }

    async fn report_logs(&self, request: ReportLogs) -> Result<bool, String> {
        let decision = request.decide(&self.world.image.borrow().clone()).unwrap();
        self.world.decide(&decision.records);
        Ok(decision.answer)
    }

    async fn report_offline(&self, request: ReportOffline) -> Result<(), String> {
        let decision = request.decide(&self.world.image.borrow().clone()).unwrap();
        self.world.decide(&decision.records);
        Ok(())
    }

    async fn synced_topics(&self) -> BTreeSet<TopicId> {
        self.world
            .synced_topics
            .lock()
            .get(&self.broker)
            .cloned()
            .unwrap_or_default()
    }

    async fn store_synced_topics(&self, topics: BTreeSet<TopicId>) -> Result<(), String> {
        self.world.synced_topics.lock().insert(self.broker, topics);
        Ok(())
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        BrokerEpoch(1)
    }
}

#[async_trait]
impl Leaders for Link {
    async fn connect(&self, leader: BrokerId) -> Result<Box<dyn LeaderSession>, String> {
        let session = Session {
            follower: self.broker,
            leader,
            world: self.world.clone(),
            sent: BTreeMap::new(),
        };
        session.leader()?;
        Ok(Box::new(session))
    }
}

#[async_trait]
impl Replicas for Link {
    async fn read_intact(
        &self,
        node: BrokerId,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Option<Intact> {
        let is_cut = self.world.cut.lock().contains(&(self.broker, node));
        let running = self.world.running.lock().get(&node).cloned();
        let partitions = running.filter(|_| !is_cut)?.partitions;
        partitions.read_intact(partition, offsets).await.ok()
    }
}

struct Session {
    follower: BrokerId,
    leader: BrokerId,
    world: Arc<SharedState>,
    /// High watermark and log start offset that the follower has from the last answer.
    sent: BTreeMap<TopicPartition, (Offset, Offset)>,
}

impl Session {
    fn leader(&self) -> Result<Partitions, String> {
        if self
            .world
            .cut
            .lock()
            .contains(&(self.follower, self.leader))
        {
            return Err("the link is cut".to_owned());
        }
        let running = self.world.running.lock().get(&self.leader).cloned();
        running
            .map(|running| running.partitions)
            .ok_or_else(|| "connection refused".to_owned())
    }

    async fn read(&mut self, request: &ReplicaFetch) -> Result<Vec<ReplicaFetched>, String> {
        let leader = self.leader()?;
        let mut fetched = Vec::new();
        for position in &request.partitions {
            let id = position.partition;
            while *self.world.hanging.lock() == Some(id) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            let fetch = FollowerFetch {
                broker: self.follower,
                broker_epoch: BrokerEpoch(1),
                position: *position,
                max_bytes: 4_000,
                at_least_one: true,
            };
            let read = match leader.get(id) {
                Ok(replica) => replica.fetch_as_replica(&fetch).await,
                Err(error) => Err(error),
            };
            let result = match read {
                Ok(FollowerRead::Records(read)) => {
                    let offsets = (read.bounds.high_watermark, read.bounds.log_start);
                    if read.len == 0 && self.sent.insert(id, offsets) == Some(offsets) {
                        continue;
                    }
                    let mut records = Vec::new();
                    for chunk in &read.records {
                        records.extend_from_slice(
                            &chunk.read().await.map_err(|error| error.to_string())?,
                        );
                    }
                    self.damage(&mut records);
                    Ok(ReplicaRecords {
                        records: records.into(),
                        high_watermark: offsets.0,
                        log_start: offsets.1,
                        local_start: read.bounds.local_start,
                    })
                }
                Ok(FollowerRead::Diverged(end)) => Err(ReplicaRefused::Diverged {
                    epoch: end.epoch,
                    end_offset: end.end_offset,
                }),
                Ok(FollowerRead::Tiered { .. }) => unreachable!("the nodes have no object store"),
                Err(error) => Err(refusal(&error)),
            };
            fetched.push(ReplicaFetched {
                partition: id,
                result,
            });
        }
        Ok(fetched)
    }

    fn damage(&self, records: &mut [u8]) {
        let mut left = self.world.damaged_answers.lock();
        if *left > 0 && !records.is_empty() {
            *left -= 1;
            let last = records.len() - 1;
            records[last] ^= 1;
        }
    }
}

fn refusal(error: &Error) -> ReplicaRefused {
    match error {
        Error::NotHere { .. } | Error::NotOpen { .. } | Error::Closed { .. } => {
            ReplicaRefused::NotLeader
        }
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
        } => ReplicaRefused::OutOfRange { log_start: *start },
        error => ReplicaRefused::Other(error.to_string()),
    }
}

#[async_trait]
impl LeaderSession for Session {
    async fn fetch(&mut self, request: ReplicaFetch) -> Result<Vec<ReplicaFetched>, String> {
        let end = tokio::time::Instant::now() + request.max_wait;
        loop {
            let fetched = self.read(&request).await?;
            if !fetched.is_empty() || tokio::time::Instant::now() >= end {
                return Ok(fetched);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
