//! Random faults, which overlap. No fault may lose an acknowledged record.

use crate::cluster_simulation::DURATION;
use crate::cluster_simulation::cluster::{BROKERS, CLIENTS, Cluster};
use crate::cluster_simulation::network::{Links, State};
use millstream_runtime::{Clock, Disk, Fault, Publish, Random, SeededRandom};
use millstream_types::Offset;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Folder of the log that gets write errors.
const FAULTY_LOG: &str = "data/t-1";

struct Faults<'a> {
    cluster: &'a Arc<Cluster>,
    random: SeededRandom,
}

/// Injects faults for [`DURATION`], and then ends all of them.
pub async fn inject(cluster: &Arc<Cluster>) {
    let faults = Faults {
        cluster,
        random: SeededRandom::new(cluster.random.next_u64()),
    };
    while cluster.network.clock.elapsed() < DURATION {
        faults.pause(5_000).await;
        if cluster.is_healthy(|_| true) {
            cluster.spread_leaders();
        }
        for _ in 0..=faults.random.below(4) {
            let host_index = faults.draw(BROKERS);
            let kind = faults.begin(host_index).await;
            cluster
                .faults
                .lock()
                .push((cluster.network.clock.elapsed(), kind, host_index));
            faults.pause([300, 4_000][faults.draw(2)]).await;
        }
        faults.heal();
    }
}

impl Faults<'_> {
    fn draw(&self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap()
    }

    async fn pause(&self, max_ms: u64) {
        sleep(Duration::from_millis(1 + self.random.below(max_ms))).await;
    }

    async fn begin(&self, host_index: usize) -> &'static str {
        let cluster = self.cluster;
        match self.draw(16) {
            0..3 if self.has_spare_copies().await => self.lose_records(host_index).await,
            0..4 => {
                cluster.kill(host_index);
                "kill"
            }
            4 => {
                cluster.kill(host_index);
                self.pause(100).await;
                cluster.run(host_index);
                "quick restart"
            }
            5 | 6 => {
                if let Some(host) = &cluster.machines[host_index].lock().process {
                    host.state.publish(State::Frozen);
                }
                "freeze"
            }
            7 => {
                cluster.controller.host.state.publish(State::Frozen);
                "no controller"
            }
            8 | 9 => {
                cluster.machines[host_index]
                    .lock()
                    .disk
                    .set_fault_in(Path::new(FAULTY_LOG), Some(Fault::WriteError));
                "write errors"
            }
            _ => self.disturb(&mut cluster.network.links.lock(), host_index),
        }
    }

    fn disturb(&self, links: &mut Links, host_index: usize) -> &'static str {
        let other = (host_index + 1 + self.draw(CLIENTS)) % (CLIENTS + 1);
        match self.draw(3) {
            0 => {
                links
                    .cut
                    .insert([(host_index, other), (other, host_index)][self.draw(2)]);
                "one-way cut"
            }
            1 => {
                // Clients still reach the broker, which may believe that it is still the leader.
                links.cut.extend(
                    (0..CLIENTS).flat_map(|other| [(host_index, other), (other, host_index)]),
                );
                "isolation"
            }
            _ => {
                links.disturbed_percent = 5 + self.random.below(15);
                "loss and delay"
            }
        }
    }

    /// Returns whether all brokers have all committed records, and have had the time to store a
    /// high watermark.
    async fn has_spare_copies(&self) -> bool {
        let is_healthy = || {
            self.cluster
                .is_healthy(|bounds| bounds.high_watermark > Offset::ZERO)
        };
        let was_healthy = is_healthy();
        sleep(Duration::from_millis(150)).await;
        was_healthy && is_healthy()
    }

    /// Kills one broker or all brokers, and removes records from one disk.
    async fn lose_records(&self, host_index: usize) -> &'static str {
        let kills_all = self.draw(2) == 0;
        (0..BROKERS)
            .filter(|other| kills_all || *other == host_index)
            .for_each(|other| self.cluster.kill(other));
        self.pause(1).await;
        let disk = self.cluster.machines[host_index].lock().disk.clone();
        // With `min.insync.replicas=1`, a power failure of the last in-sync replica may lose
        // records.
        if self.cluster.min_isr == 1 || self.draw(3) == 0 {
            disk.remove_dir_all(Path::new("data/t-0")).await.unwrap();
            return "deleted folder";
        }
        disk.crash(|most| self.random.below(most + 1));
        let mut machine = self.cluster.machines[host_index].lock();
        machine.boots += 1;
        machine.lost_writes = true;
        "power failure"
    }

    fn heal(&self) {
        *self.cluster.network.links.lock() = Links::default();
        self.cluster.controller.host.state.publish(State::Running);
        self.cluster.machines.iter().for_each(|machine| {
            machine
                .lock()
                .disk
                .set_fault_in(Path::new(FAULTY_LOG), None)
        });
        (0..BROKERS).for_each(|host_index| self.cluster.run(host_index));
    }
}
