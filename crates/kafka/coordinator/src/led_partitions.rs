//! The partitions of one internal topic that this node leads, each with its slot, log and tasks.

use crate::config::{INTERNAL_WAIT, ROUTE_BACKOFF};
use crate::driver::Driver;
use crate::error::Error;
use crate::handle::Handle;
use crate::partitioner::partition_of;
use crate::port::{Controller, CoordinatorLog};
use crate::remote::{Remote, Stamp, Target};
use crate::shard::{JobRunner, Shard, Unavailable};
use crate::slot::Slot;
use millstream_peer::Call;
use millstream_runtime::{Publish, Runtime, Tasks};
use millstream_types::PartitionIndex;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

struct LedPartition<S: Shard> {
    slot: Arc<Slot<S>>,
    log: Arc<dyn CoordinatorLog>,
    tasks: Tasks,
}

pub(crate) type SlotAndLog<S> = (Arc<Slot<S>>, Arc<dyn CoordinatorLog>);

/// Dependencies that the shards of all internal topics share.
#[derive(Clone)]
pub(crate) struct ShardPorts {
    pub(crate) runtime: Runtime,
    pub(crate) controller: Arc<dyn Controller>,
    pub(crate) remote: Arc<Remote>,
    /// Incremented when a partition is loaded, added or removed.
    pub(crate) changes: Arc<watch::Sender<u64>>,
}

/// Led partitions of the internal topic [`Shard::TOPIC`].
pub(crate) struct LedPartitions<S: Shard> {
    ports: ShardPorts,
    config: S::Config,
    jobs: Arc<dyn JobRunner<S>>,
    led: RwLock<BTreeMap<PartitionIndex, LedPartition<S>>>,
}

impl<S: Shard> LedPartitions<S> {
    /// Creates an empty set of partitions.
    pub(crate) fn new(ports: ShardPorts, config: S::Config, jobs: Arc<dyn JobRunner<S>>) -> Self {
        Self {
            ports,
            config,
            jobs,
            led: RwLock::new(BTreeMap::new()),
        }
    }

    /// Starts to lead partition `index`: replaces an existing slot, loads the log, and then serves
    /// requests.
    pub(crate) fn elected(&self, index: PartitionIndex, log: Arc<dyn CoordinatorLog>) {
        self.resigned(index);
        let clock = self.ports.runtime.clock.clone();
        let slot = Arc::new(Slot::new(index, clock.clone()));
        let tasks = self.ports.runtime.tasks.child();
        let driver = Driver {
            index,
            slot: slot.clone(),
            log: log.clone(),
            clock,
            config: self.config.clone(),
            jobs: self.jobs.clone(),
            changes: self.ports.changes.clone(),
        };
        tasks.spawn_until_stopped(S::ENTRY_NAME, driver.run());
        self.led
            .write()
            .insert(index, LedPartition { slot, log, tasks });
        self.ports.changes.publish_with(|count| *count += 1);
    }

    /// Stops leading partition `index`.
    pub(crate) fn resigned(&self, index: PartitionIndex) {
        let Some(led) = self.led.write().remove(&index) else {
            return;
        };
        led.tasks.stop();
        led.slot.close();
        self.ports.changes.publish_with(|count| *count += 1);
    }

    /// Returns whether this node has taken over partition `index`.
    pub(crate) fn leads(&self, index: PartitionIndex) -> bool {
        self.led.read().contains_key(&index)
    }

    pub(crate) fn slot(&self, index: PartitionIndex) -> Option<Arc<Slot<S>>> {
        self.led.read().get(&index).map(|led| led.slot.clone())
    }

    /// All slots, by partition.
    pub(crate) fn slots(&self) -> Vec<Arc<Slot<S>>> {
        self.led
            .read()
            .values()
            .map(|led| led.slot.clone())
            .collect()
    }

    /// Slot of the partition that holds `name`.
    pub(crate) fn slot_of(&self, name: &str) -> Result<Arc<Slot<S>>, Error> {
        self.slot_and_log_of(name).map(|(slot, _)| slot)
    }

    /// Slot and log of the partition that holds `name`.
    pub(crate) fn slot_and_log_of(&self, name: &str) -> Result<SlotAndLog<S>, Error> {
        let partitions = self
            .ports
            .controller
            .internal_topic(S::TOPIC)
            .ok_or_else(|| S::unavailable(name, Unavailable::NoTopic))?;
        let partition = partition_of(name, partitions);
        let board = self.led.read();
        let led = board
            .get(&partition)
            .ok_or_else(|| S::unavailable(name, Unavailable::NotLed(partition)))?;
        Ok((led.slot.clone(), led.log.clone()))
    }

    /// Returns the name of the internal topic if one of its partitions here is still being loaded.
    pub(crate) fn loading(&self) -> Option<&'static str> {
        self.led
            .read()
            .values()
            .any(|led| !led.slot.has_finished_loading())
            .then_some(S::TOPIC)
    }

    /// Returns whether the internal topic exists. Without it there is no state.
    pub(crate) fn has_topic(&self) -> bool {
        self.ports.controller.internal_topic(S::TOPIC).is_some()
    }

    /// Waits until this node serves `name`, or returns the reason after a timeout. Creates the
    /// topic if it does not exist.
    pub(crate) async fn wait_until_loaded(&self, name: &str) -> Result<(), Error> {
        self.partition_of(name).await?;
        let mut changes = self.ports.changes.subscribe();
        let loaded = async {
            while !self
                .slot_of(name)
                .is_ok_and(|slot| slot.has_finished_loading())
            {
                if changes.changed().await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = loaded => {}
            () = self.ports.runtime.clock.sleep(INTERNAL_WAIT) => {}
        }
        self.slot_of(name)?.query(name, |_, _| ())
    }

    /// Returns `None` unless another node coordinates `name`.
    pub(crate) fn remote_coordinator(&self, name: &str) -> Option<Target<'static>> {
        let partitions = self.ports.controller.internal_topic(S::TOPIC)?;
        self.ports
            .remote
            .target(S::TOPIC, partition_of(name, partitions))
    }

    /// Runs `here` if this node coordinates `name`, and otherwise sends `request` to the node that
    /// does. Creates the topic if necessary. Repeats the request for a limited time while the
    /// coordinator changes, also after an unknown outcome, and while a transaction completes.
    pub(crate) async fn route<
        C: Call<Service = Handle>,
        F: Future<Output = Result<C::Answer, Error>>,
    >(
        &self,
        name: &str,
        request: impl Fn(Stamp) -> C,
        here: impl Fn() -> F,
    ) -> Result<C::Answer, Error> {
        let ShardPorts {
            runtime,
            remote,
            changes,
            ..
        } = &self.ports;
        let index = self.partition_of(name).await?;
        let deadline = runtime.clock.elapsed() + INTERNAL_WAIT;
        let mut changes = changes.subscribe();
        loop {
            let answer = match remote.target(S::TOPIC, index) {
                Some(target) => Box::pin(remote.call(target, &request)).await,
                None => here().await,
            };
            let may_pass = |error: &Error| error.is_coordinator_change() || error.is_concurrent();
            if !answer.as_ref().is_err_and(may_pass) || runtime.clock.elapsed() >= deadline {
                return answer;
            }
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = runtime.clock.sleep(ROUTE_BACKOFF) => {}
            }
        }
    }

    /// Partition that holds `name`. Creates the topic if it does not exist.
    pub(crate) async fn partition_of(&self, name: &str) -> Result<PartitionIndex, Error> {
        let partitions = match self.ports.controller.internal_topic(S::TOPIC) {
            Some(partitions) => partitions,
            None => {
                self.ports
                    .controller
                    .ensure_internal_topic(S::TOPIC)
                    .await?
            }
        };
        Ok(partition_of(name, partitions))
    }
}
