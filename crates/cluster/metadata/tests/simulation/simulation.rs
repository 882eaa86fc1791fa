//! Three brokers with one partition, a controller that never fails, and the events between them.

#[path = "moves.rs"]
mod moves;

use crate::node::{Brokers, Fetch, Log, Node, Process, assignment};
use millstream_metadata::brokers::{self, Fence, Heartbeat, Register};
use millstream_metadata::topics::{Create, Layout};
use millstream_metadata::{
    AlterIsr, Command, Image, IsrChange, Listener, LogReport, Partition, ReplicaHealth, ReportLogs,
    ReportOffline,
};
use millstream_replica::{Acks, Change, Fetched};
use millstream_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, LeaderEpoch, Offset, PartitionIndex, TopicId,
    TopicPartition,
};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

const NODES: usize = 3;
/// Time between a check for late followers and all events before it.
const LAG: Duration = Duration::from_secs(1);

/// Numbers of events that a history may still have.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Faults {
    pub records: u8,
    pub crashes: u8,
    pub power_failures: u8,
    /// Power failures of brokers that sync every record. They are not limited to one broker at a
    /// time.
    pub synced_power_failures: u8,
    /// Checks that find followers late.
    pub lags: u8,
    /// Requests that the network delivers late.
    pub delays: u8,
    /// Reports of logs while the partition has no leader.
    pub reports: u8,
    /// Reports that a replica has gone offline or works again.
    pub disk_changes: u8,
    /// Starts and cancellations of moves.
    pub moves: u8,
}

/// An event at a node, by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A producer writes a record to a node that considers itself the leader.
    Produce(usize),
    /// A follower fetches.
    Fetch(usize),
    /// A fetch request is held back by the network.
    Delay(usize),
    /// The request arrives. Nobody waits for its response any more.
    Deliver(usize),
    /// A leader finds out which followers are late.
    Lag(usize),
    /// A leader sends a change of the in-sync replicas.
    RequestIsr(usize),
    /// The controller decides on the requested change.
    DecideIsr(usize),
    /// The request is held back beyond its time limit, and the leader sends it again.
    DelayIsr(usize),
    /// The controller gets the request that was held back.
    DeliverIsr(usize),
    /// The node applies the current metadata.
    Apply(usize),
    /// The node reports its log, because the partition has no leader.
    Report(usize),
    /// The node reports that its replica has gone offline, or that it works again.
    DiskChange(usize, ReplicaHealth),
    Crash(usize),
    /// The node crashes and loses its newest record.
    PowerFailure(usize),
    /// The node crashes and forgets its high watermark, but has synced all records.
    SyncedPowerFailure(usize),
    /// The controller fences a node that has crashed, or one whose heartbeats were late.
    Fence(usize),
    Restart(usize),
    Unfence(usize),
    /// A move to the two other nodes starts.
    MoveFrom(usize),
    /// The balancer starts a move to all nodes.
    MoveToAll,
    CancelMove,
    /// The leader gives up a partition that moves away from it.
    HandOver,
}

#[derive(Clone)]
pub struct Simulation {
    image: Rc<Image>,
    nodes: [Node; NODES],
    /// Records below any high watermark so far.
    committed: Log,
    now: Duration,
    /// `min.insync.replicas` as the brokers know it.
    min_isr: usize,
    left: Faults,
    incarnation: u128,
}

fn id(node: usize) -> BrokerId {
    BrokerId(i32::try_from(node).unwrap() + 1)
}

fn index(broker: BrokerId) -> usize {
    usize::try_from(broker.0 - 1).unwrap()
}

fn partition() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0))
}

fn commit<C: Command>(image: &mut Rc<Image>, command: &C) -> C::Answer {
    let decision = command
        .decide(image)
        .unwrap_or_else(|error| panic!("{error}"));
    Rc::make_mut(image).replay_all(&decision.records).unwrap();
    decision.answer
}

impl Event {
    /// Returns whether the event disturbs replication. Random histories have fewer of these.
    pub const fn is_fault(self) -> bool {
        matches!(
            self,
            Self::Lag(_)
                | Self::Crash(_)
                | Self::PowerFailure(_)
                | Self::SyncedPowerFailure(_)
                | Self::Fence(_)
                | Self::Delay(_)
                | Self::MoveFrom(_)
                | Self::CancelMove
                | Self::DiskChange(..)
        )
    }
}

impl Simulation {
    /// Creates a simulation where the controller and the brokers have these values of
    /// `min.insync.replicas`. They differ while a change of the option spreads, and if nodes were
    /// started with different options.
    pub fn new((controllers, min_isr): (usize, usize), left: Faults) -> Self {
        let mut world = Self {
            image: Rc::default(),
            nodes: std::array::from_fn(|_| Node::default()),
            committed: Log::default(),
            now: LAG,
            min_isr,
            left,
            incarnation: 0,
        };
        commit(
            &mut world.image,
            &brokers::FormCluster {
                cluster_id: ClusterId(Uuid::from_u128(9)),
            },
        );
        for node in 0..NODES {
            world.restart(node);
            world.unfence(node);
        }
        let option = (
            "min.insync.replicas".to_owned(),
            Some(controllers.to_string()),
        );
        let create = Create {
            name: "t".into(),
            id: partition().topic,
            layout: Layout::Assigned([(0, (0..NODES).map(id).collect())].into()),
            configs: [option].into(),
            validate_only: false,
        };
        commit(&mut world.image, &create);
        for node in 0..NODES {
            world.apply(node);
        }
        world
    }

    fn state(&self) -> &Partition {
        self.image.partition(partition()).unwrap()
    }

    /// Events that are possible now and can change something.
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::with_capacity(32);
        let state = self.state();
        let brokers = brokers(&self.image);
        for (place, node) in self.nodes.iter().enumerate() {
            let fenced = brokers[place].is_none();
            events.extend(node.copy.as_ref().map(|_| Event::DeliverIsr(place)));
            let Some(process) = &node.process else {
                events.push(Event::Restart(place));
                events.extend((!fenced).then_some(Event::Fence(place)));
                events.extend(node.delayed.map(|_| Event::Deliver(place)));
                continue;
            };
            let leads = process.replica.is_leader();
            // Only leaders look at other brokers.
            let is_current = process.replica.assignment().partition_epoch == state.partition_epoch
                && (!leads || process.brokers == brokers);
            let candidates = [
                (leads && self.left.records > 0, Event::Produce(place)),
                (self.leader_of(place).is_some(), Event::Fetch(place)),
                (
                    self.left.delays > 0
                        && self.leader_of(place).is_some()
                        && node.delayed.is_none(),
                    Event::Delay(place),
                ),
                (node.delayed.is_some(), Event::Deliver(place)),
                (leads && self.left.lags > 0, Event::Lag(place)),
                (
                    leads && process.isr_request.is_none(),
                    Event::RequestIsr(place),
                ),
                (process.isr_request.is_some(), Event::DecideIsr(place)),
                (
                    self.left.delays > 0 && process.isr_request.is_some() && node.copy.is_none(),
                    Event::DelayIsr(place),
                ),
                (!is_current, Event::Apply(place)),
                (
                    self.left.reports > 0 && is_current && state.needs_log_reports(),
                    Event::Report(place),
                ),
                (self.left.crashes > 0, Event::Crash(place)),
                (
                    self.left.power_failures > 0 && self.has_other_copy(place),
                    Event::PowerFailure(place),
                ),
                (
                    self.left.synced_power_failures > 0,
                    Event::SyncedPowerFailure(place),
                ),
                (self.left.crashes > 0 && !fenced, Event::Fence(place)),
                (fenced, Event::Unfence(place)),
            ];
            events.extend(
                candidates
                    .into_iter()
                    .filter(|(possible, _)| *possible)
                    .map(|(_, event)| event),
            );
            events.extend(self.disk_changes(place));
        }
        events.extend(self.move_events());
        events
    }

    /// A failed disk counts as a loss of records, so it has the same condition as a power failure.
    fn disk_changes(&self, node: usize) -> impl Iterator<Item = Event> {
        let is_possible = move |health: &ReplicaHealth| {
            let is_covered = *health != ReplicaHealth::Failed || self.has_other_copy(node);
            self.left.disk_changes > 0 && is_covered && health.changes(self.state(), id(node))
        };
        let states = [
            ReplicaHealth::Online,
            ReplicaHealth::ReadOnly,
            ReplicaHealth::Failed,
        ];
        states
            .into_iter()
            .filter(is_possible)
            .map(move |health| Event::DiskChange(node, health))
    }

    /// Returns whether a power failure is within the guarantee of KIP-966 for
    /// `min.insync.replicas=2`: another replica may lead, and the controller knows of all earlier
    /// losses. With two unknown losses it can drop the only intact replica.
    fn has_other_copy(&self, node: usize) -> bool {
        let mut eligible = self.state().isr.iter().chain(&self.state().elr);
        eligible.any(|broker| *broker != id(node))
            && !self.nodes.iter().any(|other| other.lost_writes)
    }

    /// Performs an event and checks the replicas. Returns whether the event changed something.
    pub fn step(&mut self, event: Event) -> bool {
        let changed = self.perform(event);
        self.check_eligible();
        changed
    }

    fn perform(&mut self, event: Event) -> bool {
        match event {
            Event::Produce(node) => return self.produce(node),
            Event::Fetch(node) => self.fetch(node),
            Event::Delay(node) => {
                self.left.delays -= 1;
                self.nodes[node].delayed = self.request(node);
            }
            Event::Deliver(node) => self.deliver(node),
            Event::Lag(node) => self.lag(node),
            Event::RequestIsr(node) => return self.request_isr(node),
            Event::DecideIsr(node) => self.decide_isr(node),
            Event::DelayIsr(node) => {
                self.left.delays -= 1;
                self.nodes[node].copy = self.nodes[node]
                    .process
                    .as_ref()
                    .unwrap()
                    .isr_request
                    .clone();
            }
            Event::DeliverIsr(node) => {
                let request = self.nodes[node].copy.take().unwrap();
                self.decide(&request);
            }
            Event::Apply(node) => self.apply(node),
            Event::Report(node) => return self.report(node),
            Event::DiskChange(node, health) => self.change_disk(node, health),
            Event::Crash(node) => {
                self.left.crashes -= 1;
                self.crash(node);
            }
            Event::PowerFailure(node) => {
                self.left.power_failures -= 1;
                self.crash(node);
                self.nodes[node].log.0.pop();
                self.nodes[node].lost_writes = true;
            }
            Event::SyncedPowerFailure(node) => {
                self.left.synced_power_failures -= 1;
                self.nodes[node].process = None;
                self.nodes[node].is_synced = true;
            }
            Event::Fence(node) => {
                self.left.crashes -= u8::from(self.nodes[node].process.is_some());
                let epoch = self.image.broker(id(node)).unwrap().epoch;
                commit(
                    &mut self.image,
                    &Fence {
                        broker: id(node),
                        epoch,
                    },
                );
            }
            Event::Restart(node) => {
                self.restart(node);
                self.apply(node);
            }
            Event::Unfence(node) => self.unfence(node),
            Event::MoveFrom(_) | Event::MoveToAll | Event::CancelMove | Event::HandOver => {
                return self.perform_move(event);
            }
        }
        true
    }

    fn produce(&mut self, node: usize) -> bool {
        let Node { process, log, .. } = &mut self.nodes[node];
        let replica = &mut process.as_mut().unwrap().replica;
        let Ok(epoch) = replica.check_append(Acks::All) else {
            return false;
        };
        self.left.records -= 1;
        log.0.push((epoch, self.left.records));
        replica.appended(log.end());
        self.check(node);
        true
    }

    /// Leader that a running follower knows and that accepts its epoch.
    fn leader_of(&self, follower: usize) -> Option<usize> {
        let replica = &self.nodes[follower].process.as_ref()?.replica;
        let leader = replica.assignment().leader;
        let is_removed = !replica.assignment().replicas.contains(&id(follower));
        if leader == BrokerId::NONE || replica.is_leader() || is_removed {
            return None;
        }
        let leading = &self.nodes[index(leader)].process.as_ref()?.replica;
        let accepts = leading.is_leader() && leading.leader_epoch() == replica.leader_epoch();
        accepts.then_some(index(leader))
    }

    fn request(&self, node: usize) -> Option<Fetch> {
        let process = self.nodes[node].process.as_ref()?;
        let log = &self.nodes[node].log;
        let leader_epoch = process.replica.leader_epoch();
        Some(Fetch {
            broker_epoch: process.epoch,
            leader_epoch,
            last_epoch: log.last_epoch(),
            end: log.end(),
        })
    }

    fn fetch(&mut self, node: usize) {
        let leader = self.leader_of(node).unwrap();
        let request = self.request(node).unwrap();
        if let Some(end) = self.serve(leader, node, request) {
            let log = &mut self.nodes[node].log;
            log.truncate(end);
            let end = log.end();
            self.nodes[node]
                .process
                .as_mut()
                .unwrap()
                .replica
                .truncated(end);
            return;
        }
        let source = &self.nodes[leader];
        let next = source
            .log
            .0
            .get(usize::try_from(request.end.0).unwrap())
            .copied();
        let high_watermark = source.process.as_ref().unwrap().replica.high_watermark();
        let Node { process, log, .. } = &mut self.nodes[node];
        let replica = &mut process.as_mut().unwrap().replica;
        log.0.extend(next);
        replica.appended(log.end());
        replica.learn_high_watermark(high_watermark);
        self.check(node);
    }

    /// The leader's half of a fetch. If the logs differ, returns the offset to which the follower
    /// has to truncate.
    fn serve(&mut self, leader: usize, follower: usize, request: Fetch) -> Option<Offset> {
        let end = request.end;
        let (epoch, epoch_end) = self.nodes[leader].log.end_of(request.last_epoch);
        if request.last_epoch != LeaderEpoch::NONE
            && (epoch != request.last_epoch || epoch_end < end)
        {
            return Some(epoch_end.min(self.nodes[follower].log.end_of(epoch).1));
        }
        let process = self.nodes[leader].process.as_mut().unwrap();
        let fetched = Fetched {
            broker: id(follower),
            broker_epoch: request.broker_epoch,
            log_start: Offset::ZERO,
            log_end: end,
            is_eligible: is_eligible(&process.brokers, id(follower), request.broker_epoch),
        };
        let _ = process.replica.fetched(&fetched, Duration::ZERO, self.now);
        self.check(leader);
        None
    }

    fn deliver(&mut self, node: usize) {
        let Some(request) = self.nodes[node].delayed.take() else {
            return;
        };
        let accepts = |place: &usize| {
            let process = self.nodes[*place].process.as_ref();
            process.is_some_and(|process| {
                process.replica.is_leader()
                    && process.replica.leader_epoch() == request.leader_epoch
                    && *place != node
            })
        };
        if let Some(leader) = (0..NODES).find(accepts) {
            self.serve(leader, node, request);
        }
    }

    fn lag(&mut self, node: usize) {
        self.left.lags -= 1;
        self.now += LAG;
        self.check_followers(node);
    }

    fn check_followers(&mut self, node: usize) {
        let now = self.now;
        let process = self.nodes[node].process.as_mut().unwrap();
        let brokers = &process.brokers;
        process
            .replica
            .check_followers(Duration::ZERO, now, |broker, epoch| {
                is_eligible(brokers, broker, epoch)
            });
        self.check(node);
    }

    fn request_isr(&mut self, node: usize) -> bool {
        let process = self.nodes[node].process.as_mut().unwrap();
        let Some(request) = process.replica.request_isr() else {
            return false;
        };
        let change = IsrChange {
            partition: partition(),
            leader_epoch: request.leader_epoch,
            partition_epoch: request.partition_epoch,
            isr: request.isr,
        };
        process.isr_request = Some(AlterIsr {
            broker: id(node),
            broker_epoch: process.epoch,
            changes: vec![change],
        });
        true
    }

    fn decide(&mut self, request: &AlterIsr) {
        if let Ok(decision) = request.decide(&self.image) {
            Rc::make_mut(&mut self.image)
                .replay_all(&decision.records)
                .unwrap();
        }
    }

    fn decide_isr(&mut self, node: usize) {
        let request = self.nodes[node]
            .process
            .as_mut()
            .unwrap()
            .isr_request
            .take()
            .unwrap();
        let change = &request.changes[0];
        self.decide(&request);
        // The answer comes after the metadata on which it is based. A new state of the partition
        // ends the request when the replica applies it, and not before.
        if self.state().partition_epoch == change.partition_epoch {
            let replica = &mut self.nodes[node].process.as_mut().unwrap().replica;
            replica.forget_isr_request(change.leader_epoch, change.partition_epoch);
        }
    }

    fn apply(&mut self, node: usize) {
        let Some(state) = self
            .image
            .partition(partition())
            .map(|state| assignment(state, self.min_isr))
        else {
            return;
        };
        let process = self.nodes[node].process.as_mut().unwrap();
        let current = if state.leader == id(node) {
            brokers(&self.image)
        } else {
            Brokers::default()
        };
        let have_brokers_changed = std::mem::replace(&mut process.brokers, current) != current;
        let change = process.replica.assign(&state).unwrap();
        if matches!(change, Change::Leads { .. }) {
            let log = &self.nodes[node].log.0;
            assert!(
                log.starts_with(&self.committed.0),
                "leader {} misses committed records",
                id(node)
            );
        }
        self.delete_if_removed(node);
        if have_brokers_changed {
            self.check_followers(node);
        }
        self.check(node);
    }

    fn report(&mut self, node: usize) -> bool {
        let Node { log, process, .. } = &self.nodes[node];
        let broker = id(node);
        let Process {
            epoch: broker_epoch,
            replica,
            ..
        } = process.as_ref().unwrap();
        let last_epoch = log.last_epoch();
        let log_end = log.end();
        let high_watermark = replica.high_watermark();
        let mut epochs: Vec<_> = log
            .0
            .iter()
            .zip(0..)
            .map(|(entry, offset)| (entry.0, Offset(offset)))
            .collect();
        epochs.dedup_by_key(|(epoch, _)| *epoch);
        let report = LogReport {
            broker,
            last_epoch,
            log_end,
            high_watermark,
            has_lost_records: false,
            epochs,
        };
        if self.state().log_reports.contains(&report) {
            return false;
        }
        self.left.reports -= 1;
        let logs = vec![(partition(), replica.leader_epoch(), report)];
        commit(
            &mut self.image,
            &ReportLogs {
                broker,
                broker_epoch: *broker_epoch,
                logs,
            },
        )
    }

    fn change_disk(&mut self, node: usize, health: ReplicaHealth) {
        self.left.disk_changes -= 1;
        let broker = id(node);
        let broker_epoch = self.nodes[node].process.as_ref().unwrap().epoch;
        commit(
            &mut self.image,
            &ReportOffline {
                broker,
                broker_epoch,
                replicas: vec![(partition(), health)],
            },
        );
    }

    fn crash(&mut self, node: usize) {
        let process = self.nodes[node].process.take().unwrap();
        self.nodes[node].high_watermark = process.replica.high_watermark();
    }

    fn restart(&mut self, node: usize) {
        self.incarnation += 1;
        let is_synced = std::mem::take(&mut self.nodes[node].is_synced);
        let register = Register {
            broker: id(node),
            incarnation: Uuid::from_u128(self.incarnation),
            directory: DirectoryId(Uuid::from_u128(100 + u128::try_from(node).unwrap())),
            listeners: vec![Listener {
                name: "A".into(),
                host: "a".into(),
                port: 1,
            }],
            rack: None,
            capacity: millstream_metadata::admission::Capacity::default(),
            predecessor_alive: false,
            feature_level: millstream_metadata::features::LEVEL_SUPPORTED,
            lost_writes: std::mem::take(&mut self.nodes[node].lost_writes) || is_synced,
            synced_topics: is_synced.then_some(partition().topic).into_iter().collect(),
        };
        let epoch = commit(&mut self.image, &register);
        let Node {
            log,
            high_watermark,
            ..
        } = &mut self.nodes[node];
        let replica = millstream_replica::Replica::new(
            id(node),
            Offset::ZERO,
            log.end(),
            std::mem::take(high_watermark),
        );
        self.nodes[node].process = Some(Process {
            epoch,
            brokers: Brokers::default(),
            replica,
            isr_request: None,
        });
    }

    fn unfence(&mut self, node: usize) {
        let epoch = self.nodes[node].process.as_ref().unwrap().epoch;
        commit(
            &mut self.image,
            &Heartbeat {
                broker: id(node),
                epoch,
                want_fence: false,
            },
        );
    }

    /// Checks that every replica that the controller may elect has the committed records.
    fn check_eligible(&self) {
        let state = self.state();
        for broker in state.isr.iter().chain(&state.elr) {
            let node = &self.nodes[index(*broker)];
            // After a power failure, the next registration decides.
            let has_all = node.lost_writes || node.log.0.starts_with(&self.committed.0);
            assert!(
                has_all,
                "broker {broker} is eligible and misses committed records"
            );
        }
    }

    /// Checks that the records below the node's high watermark are those that others have seen as
    /// committed.
    fn check(&mut self, node: usize) {
        let Node { log, process, .. } = &self.nodes[node];
        let visible =
            usize::try_from(process.as_ref().unwrap().replica.high_watermark().0).unwrap();
        let visible = &log.0[..visible];
        let known = &self.committed.0;
        assert!(
            visible.starts_with(known) || known.starts_with(visible),
            "broker {} shows {visible:?}, but {known:?} was committed",
            id(node)
        );
        if visible.len() > known.len() {
            self.committed.0 = visible.to_vec();
        }
    }

    /// Number of committed records.
    pub fn committed(&self) -> u64 {
        u64::try_from(self.committed.0.len()).unwrap()
    }

    /// Hash of everything that influences later events.
    pub fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (
            self.state(),
            self.left,
            self.now,
            &self.committed,
            &self.nodes,
        )
            .hash(&mut hasher);
        self.image
            .brokers()
            .for_each(|broker| (broker.epoch, broker.fenced).hash(&mut hasher));
        hasher.finish()
    }
}

fn brokers(image: &Image) -> Brokers {
    std::array::from_fn(|node| {
        image
            .broker(id(node))
            .filter(|broker| !broker.fenced)
            .map(|broker| broker.epoch)
    })
}

/// Returns whether the broker may join the in-sync replicas.
fn is_eligible(brokers: &Brokers, broker: BrokerId, epoch: BrokerEpoch) -> bool {
    brokers[index(broker)] == Some(epoch)
}
