//! Random histories, and the search through all histories.

use crate::simulation::{Event, Faults, Simulation};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

/// Events of a random history.
const STEPS: usize = 80;

/// Runs a random history and returns the number of committed records. A failure names its seed and events.
pub fn run(seed: u64, min_isr: (i32, i32)) -> u64 {
    // With one replica in sync, a power failure can lose records for certain.
    let power_failures = if min_isr == (2, 2) { 3 } else { 0 };
    let mut world = Simulation::new(min_isr, Faults { records: 12, crashes: 6, power_failures, lags: 12, delays: 12 });
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut history = History { seed, min_isr, events: Vec::new() };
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

/// Visits up to `limit` of the states that can be reached. Returns their number.
pub fn explore(start: Simulation, limit: usize) -> usize {
    let mut seen = BTreeSet::from([canonical(&start.key())]);
    let mut open = vec![(start, Vec::new())];
    let mut history = History { seed: 0, min_isr: (0, 0), events: Vec::new() };
    while let Some((world, events)) = open.pop() {
        if seen.len() >= limit {
            break;
        }
        history.events = events;
        for event in world.events() {
            let mut next = world.clone();
            history.events.push(event);
            if next.step(event) && seen.insert(canonical(&next.key())) {
                open.push((next, history.events.clone()));
            }
            history.events.pop();
        }
    }
    history.events.clear();
    seen.len()
}

/// Epochs in the text of a state.
const EPOCHS: [&str; 3] = ["BrokerEpoch(", "LeaderEpoch(", "partition_epoch: "];

/// Hash of a state in which only the order of epochs counts. States that differ in their values alone have the same
/// future.
fn canonical(state: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    let mut ranks: [BTreeSet<i64>; 3] = Default::default();
    each_epoch(state, |_, kind, epoch| {
        ranks[kind].insert(epoch);
    });
    let rest = each_epoch(state, |before, kind, epoch| {
        hasher.write(before.as_bytes());
        // Negative values mean "none" and stay as they are.
        let rank = i64::try_from(ranks[kind].range(0..epoch.max(0)).count()).unwrap();
        hasher.write_i64(if epoch < 0 { epoch } else { rank });
    });
    hasher.write(rest.as_bytes());
    hasher.finish()
}

/// Calls `visit` with the text before each epoch, its kind and its value. Returns the rest of the text.
fn each_epoch(mut text: &str, mut visit: impl FnMut(&str, usize, i64)) -> &str {
    let next = |text: &str| {
        let found = EPOCHS.iter().enumerate().filter_map(|(kind, tag)| Some((text.find(tag)? + tag.len(), kind)));
        found.min()
    };
    while let Some((start, kind)) = next(text) {
        let number = &text[start..];
        let len = number.find(|letter: char| letter != '-' && !letter.is_ascii_digit()).unwrap_or(number.len());
        visit(&text[..start], kind, number[..len].parse().unwrap());
        text = &number[len..];
    }
    text
}

/// Events so far. A panic prints them.
struct History {
    seed: u64,
    min_isr: (i32, i32),
    events: Vec<Event>,
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.events.is_empty() {
            eprintln!("seed {}, min.insync.replicas {:?}: {:?}", self.seed, self.min_isr, self.events);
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
