//! Random histories, and the search through all histories.

use crate::simulation::{Event, Faults, Simulation};
use std::collections::BTreeSet;

/// Events of a random history.
const STEPS: usize = 80;
/// Length at which a searched history counts as endless.
const DEPTH_MAX: usize = 200;

/// Runs a random history and returns the number of committed records. A failure names its seed and
/// events.
pub fn run(seed: u64, min_isr: (usize, usize)) -> u64 {
    // With one replica in sync, a power failure can lose records for certain.
    let power_failures = if min_isr == (2, 2) { 3 } else { 0 };
    let faults = Faults {
        records: 12,
        crashes: 6,
        power_failures,
        synced_power_failures: 3,
        lags: 12,
        delays: 12,
        reports: 12,
        disk_changes: 4,
        moves: if seed.is_multiple_of(2) { 0 } else { 4 },
    };
    let mut world = Simulation::new(min_isr, faults);
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut history = History {
        seed,
        min_isr,
        events: Vec::new(),
    };
    for _ in 0..STEPS {
        let events = world.events();
        let mut event = events[random.below(events.len())];
        if event.is_fault() && random.below(3) > 0 {
            event = events[random.below(events.len())];
        }
        history.events.push(event);
        world.step(event);
    }
    history.events.clear();
    world.committed()
}

/// Visits every state that can be reached after the events of `prefix`. Returns their number.
pub fn explore(min_isr: (usize, usize), faults: Faults, prefix: &[Event]) -> usize {
    let mut start = Simulation::new(min_isr, faults);
    for event in prefix {
        assert!(
            start.events().contains(event) && start.step(*event),
            "{event:?} is not possible"
        );
    }
    let mut seen = BTreeSet::from([start.key()]);
    visit(
        &start,
        &mut seen,
        &mut History {
            seed: 0,
            min_isr,
            events: prefix.to_vec(),
        },
    );
    println!(
        "min.insync.replicas {min_isr:?}, {faults:?}: all {} states",
        seen.len()
    );
    seen.len()
}

fn visit(world: &Simulation, seen: &mut BTreeSet<u64>, history: &mut History) {
    assert!(
        history.events.len() < DEPTH_MAX,
        "the replicas do not come to rest"
    );
    for event in world.events() {
        let mut next = world.clone();
        history.events.push(event);
        if next.step(event) && seen.insert(next.key()) {
            visit(&next, seen, history);
        }
        history.events.pop();
    }
}

/// Events so far. A panic prints them.
struct History {
    seed: u64,
    min_isr: (usize, usize),
    events: Vec<Event>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.events.is_empty() {
            eprintln!(
                "seed {}, min.insync.replicas {:?}: {:?}",
                self.seed, self.min_isr, self.events
            );
            self.events.clear();
        }
    }
}

/// Xorshift generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 % u64::try_from(end).unwrap()).unwrap()
    }
}
