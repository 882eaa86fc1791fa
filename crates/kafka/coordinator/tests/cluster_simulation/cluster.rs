//! Machines and topics of one cluster, and its state at the end.

use crate::cluster_simulation::broker::{self, Broker};
use crate::cluster_simulation::clients::GROUP;
use crate::cluster_simulation::controller::Controller;
use crate::cluster_simulation::history::{Entry, entries};
use crate::cluster_simulation::network::{Host, Network, State, text};
use millstream_coordinator::Controller as _;
use millstream_coordinator::memory::MemoryController;
use millstream_metadata::brokers::FormCluster;
use millstream_metadata::topics::{Create, Layout};
use millstream_metadata::{AUTOMATIC, Partition, PartitionChange, Record};
use millstream_partition::{Bounds, PartitionHandle};
use millstream_runtime::{Publish, Random, SeededRandom, SimDisk};
use millstream_types::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{BrokerId, ClusterId, Offset, PartitionIndex, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Number of brokers. They have the lowest indexes in the network.
pub const BROKERS: usize = 3;
pub const CONTROLLER: usize = BROKERS;
pub const CLIENTS: usize = BROKERS + 1;

pub const TOPIC: &str = "t";
pub const DATA: [TopicPartition; 2] = [partition(1, 0), partition(1, 1)];
pub const OFFSETS: TopicPartition = partition(2, 0);
pub const TRANSACTIONS: TopicPartition = partition(3, 0);
const ALL: [TopicPartition; 4] = [DATA[0], DATA[1], OFFSETS, TRANSACTIONS];

const POLL_INTERVAL: Duration = Duration::from_millis(200);

const fn partition(topic: u128, index: i32) -> TopicPartition {
    TopicPartition::new(
        TopicId(Uuid::from_u128(0x7000 + topic)),
        PartitionIndex(index),
    )
}

pub fn broker_id(host_index: usize) -> BrokerId {
    BrokerId(i32::try_from(host_index).unwrap())
}

#[derive(Default)]
pub struct Machine {
    pub disk: Arc<SimDisk>,
    pub boots: u32,
    /// Set after a power failure until the next registration.
    pub lost_writes: bool,
    pub process: Option<Arc<Host>>,
    /// Set once the process has opened its logs.
    pub broker: Option<Arc<Broker>>,
}

pub struct Cluster {
    pub random: SeededRandom,
    pub network: Arc<Network>,
    pub controller: Arc<Controller>,
    pub producer_ids: MemoryController,
    pub machines: [Mutex<Machine>; BROKERS],
    pub min_isr: u64,
    /// Number of calls between the coordinators of different brokers.
    pub calls: Mutex<usize>,
    /// Time, kind and host index of each fault so far.
    pub faults: Mutex<Vec<(Duration, &'static str, usize)>>,
}

impl Cluster {
    pub async fn start(seed: u64) -> Arc<Self> {
        let random = SeededRandom::new(seed);
        let network = Network::new(random.next_u64());
        let controller = Controller::start(network.host(CONTROLLER));
        controller
            .decide(&FormCluster {
                cluster_id: ClusterId(Uuid::from_u128(9)),
            })
            .unwrap();
        let machines = std::array::from_fn(|_| {
            Mutex::new(Machine {
                disk: Arc::new(SimDisk::slow()),
                ..Machine::default()
            })
        });
        let producer_ids = MemoryController::new(1, 10);
        let min_isr = 1 + seed % 2;
        let faults = Mutex::default();
        let cluster = Arc::new(Self {
            random,
            network,
            controller,
            producer_ids,
            machines,
            min_isr,
            calls: Mutex::default(),
            faults,
        });
        (0..BROKERS).for_each(|host_index| cluster.run(host_index));
        while !(0..BROKERS)
            .all(|host_index| cluster.controller.image().is_alive(broker_id(host_index)))
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        cluster.create(TOPIC, DATA[0].topic, 2);
        for (name, id) in [(OFFSETS_TOPIC, OFFSETS), (TRANSACTIONS_TOPIC, TRANSACTIONS)] {
            cluster.create(
                name,
                id.topic,
                cluster
                    .producer_ids
                    .ensure_internal_topic(name)
                    .await
                    .unwrap(),
            );
        }
        cluster.spread_leaders();
        cluster
    }

    fn create(&self, name: &str, id: TopicId, partitions: i32) {
        let options = [
            ("min.insync.replicas", self.min_isr),
            ("segment.bytes", 3_000),
        ];
        let configs = options
            .map(|(name, value)| (name.to_owned(), Some(value.to_string())))
            .into();
        let layout = Layout::Counts {
            partitions,
            replication_factor: AUTOMATIC,
            draw: self.random.next_u64(),
        };
        let create = Create {
            name: name.to_owned(),
            id,
            layout,
            configs,
            validate_only: false,
        };
        self.controller
            .decide(&millstream_metadata::topics::Ensure(create))
            .unwrap();
    }

    /// Gives the data partitions and the transaction coordinator three different leaders. All
    /// replicas must be in sync.
    pub fn spread_leaders(&self) {
        for (host_index, id) in [TRANSACTIONS, DATA[0], DATA[1]].into_iter().enumerate() {
            let state = self.state(id);
            let leader = broker_id(host_index);
            if state.leader != leader && !state.offline.contains(&leader) {
                self.controller
                    .commit(&[Record::PartitionChange(PartitionChange {
                        topic: id.topic,
                        partition: id.partition,
                        partition_epoch: state.partition_epoch + 1,
                        leader: Some((leader, state.leader_epoch.next())),
                        isr: None,
                        replicas: None,
                    })]);
            }
        }
    }

    /// Starts the process of a machine, or resumes a frozen process.
    pub fn run(self: &Arc<Self>, host_index: usize) {
        let start = || {
            let host = self.network.host(host_index);
            host.tasks
                .spawn_until_stopped("broker", broker::run(self.clone(), host.clone()));
            host
        };
        self.machines[host_index]
            .lock()
            .process
            .get_or_insert_with(start)
            .state
            .publish(State::Running);
    }

    /// Ends a process without closing anything.
    pub fn kill(&self, host_index: usize) {
        let mut machine = self.machines[host_index].lock();
        machine.broker = None;
        if let Some(host) = machine.process.take() {
            host.state.publish(State::Dead);
            host.tasks.stop();
        }
    }

    pub fn broker(&self, id: BrokerId) -> Result<Arc<Broker>, String> {
        let host_index = usize::try_from(id.0).map_err(|_| "there is no leader")?;
        Ok(self.machines[host_index]
            .lock()
            .broker
            .clone()
            .ok_or("the connection was refused")?)
    }

    pub fn state(&self, id: TopicPartition) -> Partition {
        self.controller.image().partition(id).unwrap().clone()
    }

    fn replica(&self, broker: BrokerId, id: TopicPartition) -> Result<PartitionHandle, String> {
        self.broker(broker)?.partitions.get(id).map_err(text)
    }

    /// Returns whether all brokers run, and all replicas are in sync and meet a condition.
    pub fn is_healthy(&self, condition: impl Fn(Bounds) -> bool) -> bool {
        let is_good = |broker: BrokerId, id| {
            let state = self.state(id);
            let is_current =
                |bounds: Bounds| bounds.leader_epoch == state.leader_epoch && condition(bounds);
            state.isr.contains(&broker)
                && self
                    .broker(broker)
                    .is_ok_and(|broker| broker.host.is(State::Running))
                && self
                    .replica(broker, id)
                    .is_ok_and(|replica| is_current(replica.bounds()))
        };
        (0..BROKERS).all(|host_index| ALL.into_iter().all(|id| is_good(broker_id(host_index), id)))
    }

    /// Waits until every record is on all replicas, and readers of committed records reach the log
    /// ends.
    pub async fn wait_until_settled(&self) {
        while !self.is_healthy(|bounds| bounds.last_stable == bounds.log_end) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that all replicas have the same bytes, and returns the records that a read-committed
    /// consumer sees.
    pub async fn committed_records(&self) -> Result<[Vec<Entry>; 2], String> {
        for id in ALL {
            let first = content(&self.replica(broker_id(0), id)?).await?;
            for other in (1..BROKERS).map(broker_id) {
                if content(&self.replica(other, id)?).await? != first {
                    return Err(format!("brokers 0 and {other} have different logs of {id}"));
                }
            }
        }
        let mut logs = [Vec::new(), Vec::new()];
        for (id, log) in DATA.into_iter().zip(&mut logs) {
            let leader = self.replica(self.state(id).leader, id)?;
            let mut from = Offset::ZERO;
            while from < leader.bounds().last_stable {
                let (batches, _) = leader.read_committed(from, 1 << 20).await.map_err(text)?;
                from = batches.last().ok_or("the log has a gap")?.next_offset();
                log.extend(entries(&batches));
            }
        }
        Ok(logs)
    }

    pub async fn committed_offsets(&self) -> Vec<Offset> {
        let broker = self.broker(self.state(OFFSETS).leader).unwrap();
        let topics = broker
            .coordinator
            .fetch_as_admin(GROUP, None)
            .await
            .unwrap();
        topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.offset)
            .collect()
    }

    pub fn describe(&self) -> String {
        let mut lines = vec![format!(
            "min.insync.replicas={}, faults: {:?}",
            self.min_isr,
            self.faults.lock()
        )];
        for id in ALL {
            lines.push(format!("{id}: {:?}", self.state(id)));
            let bounds = |host_index| {
                self.replica(broker_id(host_index), id)
                    .map(|replica| replica.bounds())
            };
            lines.extend((0..BROKERS).map(|host_index| format!("  {:?}", bounds(host_index))));
        }
        lines.join("\n")
    }
}

async fn content(replica: &PartitionHandle) -> Result<Vec<u8>, String> {
    let log = replica.log();
    let mut from = Offset::ZERO;
    let mut all = Vec::new();
    loop {
        let slice = log
            .read(from, log.log_end(), 1 << 20, true)
            .await
            .map_err(text)?;
        let Some(records) = slice.records else {
            return Ok(all);
        };
        all.extend_from_slice(&records.read().await.map_err(text)?);
        from = slice.next_offset;
    }
}
