//! Moves that are interrupted at any step by a crash or a power failure, with folders missing at
//! the next start. Driven by seeds.
//!
//! Invariants: exactly one folder holds the replica, with every acknowledged record (after a power
//! failure: every flushed record), in order and without duplicates. In the end the replica is in
//! its last target folder, and no remains are left.

use super::*;
use millstream_runtime::{Random, SeededRandom};
use std::time::Duration;

const STEPS: u64 = 40;

#[derive(Debug, Default)]
struct Counts {
    appends: u64,
    moved: u64,
    kills: u64,
    power_cuts: u64,
    /// Stops that left a copy.
    copies: u64,
    /// Stops after which the copy was the replica.
    swapped: u64,
    /// Starts with a missing folder.
    missing: u64,
}

struct Simulation {
    random: SeededRandom,
    disk: Arc<SimDisk>,
    image: Image,
    node: Node,
    boots: u64,
    acked: Vec<String>,
    flushed: usize,
    goal: &'static str,
    counts: Counts,
}

fn runtime(random: &SeededRandom, disk: &Arc<SimDisk>) -> Runtime {
    Runtime::simulated(random.next_u64(), disk.clone())
}

impl Simulation {
    async fn new(seed: u64) -> Self {
        let random = SeededRandom::new(seed);
        let disk = Arc::new(SimDisk::slow());
        let mut image = topics(0);
        add_topic(&mut image, topic(0), "t0", &[("segment.bytes", "400")]);
        let runtime = runtime(&random, &disk);
        let node = Node::laid_out(("boot", runtime), &layout(&FOLDERS), image.clone(), None)
            .await
            .unwrap();
        let acked = Vec::new();
        let counts = Counts::default();
        Self {
            random,
            disk,
            image,
            node,
            boots: 0,
            acked,
            flushed: 0,
            goal: "data",
            counts,
        }
    }

    fn draw(&self, below: usize) -> usize {
        usize::try_from(self.random.below(below as u64)).unwrap()
    }

    async fn step(&mut self) {
        match self.draw(12) {
            0 => self.stop(false).await,
            1 => self.stop(true).await,
            2 => self.send(),
            3 | 4 => {
                // The intermediate states of a move last only a short time.
                self.send();
                self.wait().await;
                self.stop(self.draw(2) == 0).await;
            }
            5 => self.flush().await,
            6 => {
                self.node
                    .runtime
                    .clock
                    .sleep(Duration::from_millis(self.random.below(300)))
                    .await
            }
            7 | 8 => self.wait().await,
            _ => self.append().await,
        }
    }

    /// Lets the node make some progress.
    async fn wait(&self) {
        for _ in 0..self.draw(250) {
            tokio::task::yield_now().await;
        }
    }

    fn send(&mut self) {
        let Ok(replica) = self.node.of(0) else { return };
        self.goal = FOLDERS[self.draw(3)];
        self.node
            .partitions
            .move_replica(&replica, Path::new(self.goal));
    }

    async fn append(&mut self) {
        let value = self.random.next_u64().to_string();
        match self.node.write(0, &value).await {
            Ok(_) => {
                self.acked.push(value);
                self.counts.appends += 1;
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::NotLeader, "{error}"),
        }
    }

    async fn flush(&mut self) {
        self.node.partitions.flush_now().await;
        let is_flushed = self
            .node
            .of(0)
            .is_ok_and(|handle| handle.log().unflushed_records() == 0);
        if is_flushed {
            self.flushed = self.acked.len();
        }
    }

    /// Ends the process at its current step and starts another one with the remaining files.
    async fn stop(&mut self, is_power_cut: bool) {
        let random = &self.random;
        let left = if is_power_cut {
            self.counts.power_cuts += 1;
            self.boots += 1;
            self.disk.after_power_cut(|most| random.below(most + 1))
        } else {
            self.counts.kills += 1;
            // A killed process loses no written data. The old process keeps its own disk, whose
            // later changes are discarded.
            self.disk.sync_all(Path::new("data")).await.unwrap();
            self.disk.after_power_cut(|_| 0)
        };
        self.disk = Arc::new(left);
        let copies = self.remains("-future").await;
        let left = self.remains("-delete").await;
        self.counts.copies += u64::from(copies > 0);
        self.counts.swapped += u64::from(copies > 0 && left > 0);
        let missing = (self.draw(4) == 0).then(|| FOLDERS[1 + self.draw(2)]);
        if let Some(folder) = missing {
            self.disk
                .set_fault_in(Path::new(folder), Some(Fault::Missing));
            self.counts.missing += 1;
        }
        let boot = format!("boot {}", self.boots);
        let runtime = runtime(&self.random, &self.disk);
        let next = Node::laid_out(
            (&boot, runtime),
            &layout(&FOLDERS),
            self.image.clone(),
            None,
        )
        .await
        .unwrap();
        std::mem::replace(&mut self.node, next).kill().await;
        let mut may_have_lost = is_power_cut;
        if let Some(folder) = missing {
            if self.node.of(0).is_ok() {
                self.check(is_power_cut).await;
                self.append().await;
                may_have_lost = false;
            }
            self.disk.set_fault_in(Path::new(folder), None);
            self.node.partitions.reopen_failed_now().await;
        }
        self.check(may_have_lost).await;
    }

    /// Number of folders with this name suffix.
    async fn remains(&self, ending: &str) -> usize {
        let mut found = 0;
        for folder in FOLDERS {
            let entries = self
                .disk
                .read_dir(Path::new(folder))
                .await
                .unwrap_or_default();
            found += entries
                .iter()
                .filter(|(name, _)| name.ends_with(ending))
                .count();
        }
        found
    }

    async fn check(&mut self, may_have_lost: bool) {
        let left = self.node.read(0).await;
        if may_have_lost {
            assert!(
                left.len() >= self.flushed,
                "{} of {} flushed records are left",
                left.len(),
                self.flushed
            );
            self.acked.truncate(left.len());
            self.flushed = self.flushed.min(left.len());
        }
        assert_eq!(left, self.acked);
    }

    async fn finish(mut self) -> Counts {
        self.send();
        self.node.settled().await;
        assert_eq!(self.node.folder_of(0), self.goal);
        self.check(false).await;
        let mut places = Vec::new();
        for folder in FOLDERS {
            let entries = self.disk.read_dir(Path::new(folder)).await.unwrap();
            places.extend(
                entries
                    .into_iter()
                    .filter(|(name, _)| name.starts_with("t0"))
                    .map(|(name, _)| (folder, name)),
            );
        }
        assert_eq!(places, [(self.goal, "t0-0".to_owned())]);
        self.counts.moved += 1;
        self.node.stop().await;
        self.counts
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_move_leaves_one_complete_replica() {
    let seeds = millstream_testing::seeds(60);
    let mut sums = Counts::default();
    for seed in seeds.iter() {
        let mut world = Simulation::new(seed).await;
        for _ in 0..STEPS {
            world.step().await;
        }
        let counts = world.finish().await;
        sums.appends += counts.appends;
        sums.moved += counts.moved;
        sums.kills += counts.kills;
        sums.power_cuts += counts.power_cuts;
        sums.copies += counts.copies;
        sums.swapped += counts.swapped;
        sums.missing += counts.missing;
    }
    let Some(seeds) = seeds.count() else { return };
    println!("{seeds} seeds: {sums:?}");
    assert!(
        sums.appends > 5 * seeds && sums.kills > seeds && sums.power_cuts > seeds,
        "{sums:?}"
    );
    assert!(
        sums.copies > seeds / 5 && sums.missing > seeds / 2,
        "{sums:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_move_survives_a_crash_at_every_step() {
    let mut copies = 0;
    let mut swapped = 0;
    // Moving a small log takes about twenty steps.
    for (seed, step) in (0..20).flat_map(|seed| (0..30).map(move |step| (seed, step))) {
        let mut world = Simulation::new(seed).await;
        for _ in 0..6 {
            world.append().await;
        }
        world.goal = FOLDERS[1 + world.draw(2)];
        world
            .node
            .partitions
            .move_replica(&world.node.of(0).unwrap(), Path::new(world.goal));
        for _ in 0..step {
            tokio::task::yield_now().await;
        }
        world.stop(seed % 2 == 0).await;
        let counts = world.finish().await;
        copies += counts.copies;
        swapped += counts.swapped;
    }
    println!("{copies} stops left a copy, {swapped} of them one that counts");
    assert!(copies > 200 && swapped > 10, "{copies} {swapped}");
}
