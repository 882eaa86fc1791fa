//! Seeded reads, rounds and restarts, after which each record is processed once and in order.

use super::*;
use millstream_testing::{Rng, seeds};

const CURSORS: usize = 3;
const RECORDS: i64 = 200;

/// A task that reads a log of timestamps, and can restart from its last checkpoint.
struct Task {
    log: Vec<Vec<i64>>,
    sorter: Sorter,
    positions: Vec<usize>,
    processed: Vec<Place>,
}

impl Task {
    fn admit(&mut self, cursor: usize, offsets: Range<usize>) {
        let mut all = Columns::default();
        for timestamp in &self.log[cursor] {
            all.push(*timestamp, None, None, []);
        }
        let end = Offset(offsets.end as i64);
        self.sorter.admit(cursor, &select(&all, offsets), end);
    }

    fn read(&mut self, cursor: usize, count: usize) {
        let start = self.positions[cursor];
        self.positions[cursor] = self.log[cursor].len().min(start + count);
        self.admit(cursor, start..self.positions[cursor]);
    }

    fn restart(&mut self) {
        let mut sorter = Sorter::new(self.sorter.bytes_max);
        let unprocessed = self.sorter.unprocessed();
        for (cursor, position) in self.positions.iter_mut().enumerate() {
            *position = unprocessed
                .get(&cursor)
                .map_or(*position, |it| it.0 as usize);
            sorter.restore(cursor, self.sorter.marks(cursor, Offset(*position as i64)));
        }
        self.sorter = sorter;
    }

    /// Runs a round, during which `deliver` adds the records that were upstream at its start.
    fn round(&mut self, rng: &mut Rng, limit: i64, deliver: impl FnOnce(&mut Self, &mut Rng)) {
        self.sorter.note();
        deliver(self, rng);
        for cursor in 0..CURSORS {
            while self.positions[cursor] < self.log[cursor].len() {
                self.read(cursor, 1 + rng.index(9));
            }
        }
        self.sorter.pass(|_| limit);
        while self.sorter.is_ready() {
            if let Some((cursor, offsets)) = self.sorter.take_dropped() {
                self.admit(cursor, offsets.start.0 as usize..offsets.end.0 as usize);
            }
            let offers =
                std::iter::from_fn(|| self.sorter.offer(i64::MAX, &mut Columns::default()));
            let offered = Vec::from_iter(offers.take(1 + rng.index(6)));
            let fails = limit < i64::MAX && rng.index(9) == 0;
            let taken = if fails {
                offered.len() / 2
            } else {
                offered.len()
            };
            self.sorter.confirm(taken);
            self.processed.extend(&offered[..taken]);
            if fails {
                self.restart();
            }
        }
        self.sorter.settle();
        assert!(self.sorter.bytes <= self.sorter.bytes_max);
    }
}

#[test]
fn each_record_comes_once_and_in_order_despite_restarts_and_little_memory() {
    for seed in seeds(200).iter() {
        let rng = &mut Rng(seed);
        let mut task = Task {
            log: vec![Vec::new(); CURSORS],
            sorter: Sorter::new([20, 1000][rng.index(2)] * OVERHEAD_BYTES),
            positions: vec![0; CURSORS],
            processed: Vec::new(),
        };
        let mut upstream = Vec::new();
        let mut entered = 0;
        while entered < RECORDS {
            // Later records enter during the round, and some of them overtake the others.
            let end = RECORDS.min(entered + rng.index(40) as i64);
            let limit = end - rng.index(30) as i64;
            task.round(rng, limit, |task, rng| {
                let (mut arriving, later): (Vec<_>, _) =
                    (entered..end).partition(|_| rng.index(2) == 0);
                arriving.extend(std::mem::replace(&mut upstream, later));
                while !arriving.is_empty() {
                    let time = arriving.swap_remove(rng.index(arriving.len()));
                    task.log[rng.index(CURSORS)].push(time);
                }
            });
            assert!(task.processed.iter().all(|it| it.timestamp < entered));
            entered = end;
        }
        task.round(rng, i64::MAX, |task, _| task.log[0].extend(upstream));
        task.round(rng, i64::MAX, |_, _| {});
        let times = Vec::from_iter(task.processed.iter().map(|it| it.timestamp));
        assert_eq!(times, Vec::from_iter(0..RECORDS), "seed {seed}");
        task.restart();
        assert!(task.sorter.done.values().all(Vec::is_empty), "seed {seed}");
    }
}
