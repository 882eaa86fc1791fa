//! The world around a task, as a script that a seed decides. All times are in milliseconds.

use crate::InputTime;
use millstream_testing::Rng;
use std::collections::BTreeSet;

/// All times of a script are multiples of it.
pub const TICK: u64 = 25;
pub const IDLE_TIMEOUT: u64 = 2000;
pub const FAILOVER: u64 = 75_000;
/// The origin that goes on when a node is lost, and the one whose producer then waits.
pub const STEADY: usize = 0;
pub const STALLED: usize = 1;
/// The origin that a change of the graph adds.
pub const ADDED: usize = 2;

pub struct Script {
    pub time: InputTime,
    pub has_writers: bool,
    pub follows_clock: bool,
    /// The records of each partition of the input. Without writers, each origin has its own.
    pub logs: [Vec<Record>; 3],
    pub timers: Vec<u64>,
    pub graph_changes_at: u64,
    pub fenced_at: Option<u64>,
    /// Shortest wait for the writers.
    pub latency: u64,
    pub end: u64,
}

#[derive(Debug, Clone, Copy)]
pub struct Record {
    pub origin: usize,
    pub event_time: i64,
    /// It enters the cluster, is appended to the input, is committed there, and is processed.
    pub entered_at: u64,
    pub appended_at: u64,
    pub committed_at: u64,
    pub processed_at: u64,
}

struct Dice(Rng);

impl Script {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice(Rng(seed));
        let has_timers = seed % 5 == 4;
        let mut script = Self {
            time: if has_timers {
                InputTime::Clock
            } else {
                InputTime::Event
            },
            has_writers: !seed.is_multiple_of(3),
            follows_clock: dice.below(3) == 0,
            logs: Default::default(),
            timers: Vec::from_iter((0..6).map(|_| dice.time(15_000))),
            graph_changes_at: dice.time(8000),
            fenced_at: (seed % 8 == 1).then(|| 5000 + dice.time(5000)),
            latency: TICK + dice.time(200),
            end: 0,
        };
        script.timers.retain(|_| has_timers);
        script.timers.sort_unstable();
        for origin in [STEADY, STALLED, ADDED] {
            script.produce(origin, &mut dice);
        }
        for log in &mut script.logs {
            log.sort_by_key(|record| record.appended_at);
        }
        // This leaves time for the round that an idle task repeats.
        script.end = script.events().last().unwrap() + 14_000;
        script
    }

    pub fn events(&self) -> BTreeSet<u64> {
        let records = self.logs.iter().flatten();
        let times = records.flat_map(|it| [it.appended_at, it.committed_at, it.processed_at]);
        let others = [0, self.graph_changes_at].into_iter();
        times.chain(others).chain(self.fenced_at).collect()
    }

    fn produce(&mut self, origin: usize, dice: &mut Dice) {
        let lag = dice.time(5000).cast_signed();
        let (mut at, until) = match (origin, self.fenced_at) {
            (STEADY, Some(fenced_at)) => (0, fenced_at + FAILOVER + 5000),
            (STALLED, Some(fenced_at)) => (0, fenced_at),
            (ADDED, _) => (self.graph_changes_at, 12_000),
            _ => (dice.time(3000), 12_000),
        };
        while at < until {
            let delay = dice.delay(8000) * u64::from(self.has_writers);
            let committed_at = at + delay + dice.delay(3000);
            let partition = if self.has_writers {
                dice.below(2) as usize
            } else {
                origin
            };
            self.logs[partition].push(Record {
                origin,
                event_time: at.cast_signed() - lag,
                entered_at: at,
                appended_at: at + delay,
                committed_at,
                processed_at: committed_at + dice.delay(3000),
            });
            let gap_max = match self.fenced_at {
                Some(_) if origin != ADDED => IDLE_TIMEOUT - TICK,
                _ => [100, 1000, 3 * IDLE_TIMEOUT][dice.below(3) as usize],
            };
            at += TICK + dice.time(gap_max);
        }
    }
}

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    fn time(&mut self, limit: u64) -> u64 {
        self.below(limit / TICK) * TICK
    }

    /// Returns a time that is usually short.
    fn delay(&mut self, limit: u64) -> u64 {
        let is_long = self.below(10) == 0;
        self.time(if is_long { limit } else { 100 })
    }
}
