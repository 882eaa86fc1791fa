//! The choice of the next cursor, as tables and from seeds.

use super::*;
use millstream_testing::Rng;

const MAX: i64 = i64::MAX;
const STREAM: usize = 0;
const TABLE: usize = 1;
const JOINS: [Join; 5] = [
    Join::Corrected,
    Join::Final,
    Join::Current,
    Join::Ordered,
    Join::Versioned,
];

fn stream_and_new_table(join: Join) -> Merge {
    let mut merge = Merge::new(join);
    merge.add(false, true);
    merge.add(true, true);
    merge
}

fn front(offset: i64, head: Option<i64>) -> Front {
    Front {
        offset: Offset(offset),
        end: Offset(offset + i64::from(head.is_some())),
        head,
        event_time: None,
    }
}

fn offsets(applied: i64, readable: i64) -> TableOffsets {
    TableOffsets {
        applied: Offset(applied),
        readable: Offset(readable),
    }
}

#[test]
fn the_join_decides_between_a_record_and_a_change() {
    // The heads of the stream and the table, and the chosen cursor with its highest timestamp.
    let cases = [
        (Join::Ordered, [Some(5), Some(9)], Some((STREAM, 8))),
        (Join::Ordered, [Some(9), Some(5)], Some((TABLE, 9))),
        (Join::Versioned, [Some(5), Some(5)], Some((TABLE, 5))),
        (Join::Versioned, [Some(5), None], Some((STREAM, MAX))),
        (Join::Corrected, [Some(5), Some(9)], Some((TABLE, MAX))),
        (Join::Final, [Some(5), Some(9)], Some((TABLE, MAX))),
        (Join::Current, [Some(5), Some(9)], Some((TABLE, MAX))),
        (Join::Current, [None, None], None),
    ];
    for (join, heads, expected) in cases {
        let fronts = heads.map(|head| front(0, head));
        let choice = stream_and_new_table(join).next(fronts.into_iter());
        let found = choice.map(|it| (it.at, it.time_max));
        assert_eq!(found, expected, "{join:?} {heads:?}");
    }
}

#[test]
fn event_time_counts_before_timestamps() {
    let mut merge = Merge::new(Join::Final);
    (0..3).for_each(|_| merge.add(false, false));
    let fronts = [(20, 1), (10, 3), (10, 2)].map(|(time, head)| Front {
        event_time: Some(time),
        ..front(0, Some(head))
    });
    assert_eq!(merge.next(fronts.into_iter()).unwrap().at, 2);
}

#[test]
fn a_cursor_names_its_wait() {
    use Wait::{Commit, Tables};
    // The table is at offset 3. Its required offsets, its head, the targets, and the waits.
    let cases = [
        ((3, 3), None, [None, None], [None, None]),
        ((4, 4), Some(1), [None, None], [Some(Tables), None]),
        ((0, 4), Some(1), [None, None], [None, None]),
        ((0, 4), None, [None, None], [Some(Tables), None]),
        ((0, 4), None, [None, Some(3)], [None, Some(Commit)]),
        (
            (0, MAX),
            None,
            [None, Some(3)],
            [Some(Tables), Some(Commit)],
        ),
        ((4, 4), None, [Some(0), Some(4)], [Some(Commit), None]),
    ];
    for (case, ((applied, readable), head, targets, expected)) in cases.into_iter().enumerate() {
        let mut merge = stream_and_new_table(Join::Final);
        let fronts = [front(0, Some(5)), front(3, head)];
        merge.require(TABLE, offsets(applied, readable));
        for (at, target) in targets.into_iter().enumerate() {
            merge.set_target(at, target.map(Offset));
        }
        merge.set_limits(fronts.into_iter(), true);
        let waits = [STREAM, TABLE].map(|at| merge.wait(at, fronts[at].offset));
        assert_eq!(waits, expected, "case {case}");
        let is_held = merge.cursors[STREAM].limit.is_some();
        assert_eq!(merge.has_new_tables(), is_held, "case {case}");
    }
}

#[test]
fn the_join_decides_what_a_record_waits_for() {
    // Cuts, a horizon, and another read of a drained table that is current or outdated.
    let cases = [
        [false, false, false, false],
        [true, true, false, false],
        [true, true, false, true],
        [true, true, true, true],
        [true, false, true, true],
    ];
    for (join, expected) in JOINS.into_iter().zip(cases) {
        let mut merge = stream_and_new_table(join);
        let fronts = [front(0, Some(5)), front(3, None)];
        let found = [
            merge.request_cuts(fronts.into_iter()).is_some(),
            merge.needs_horizon(),
            merge.needs_fill(TABLE, fronts[TABLE], || false),
            merge.needs_fill(TABLE, fronts[TABLE], || true),
        ];
        assert_eq!(found, expected, "{join:?}");
    }
}

#[test]
fn cuts_are_requested_for_new_records_and_while_they_are_open() {
    let mut merge = stream_and_new_table(Join::Ordered);
    // The end of the stream, the table's readable offset, and whether a request is the first.
    let steps = [
        (0, 0, None),
        (2, 0, Some(true)),
        (2, 7, None),
        (2, MAX, Some(false)),
        (3, 7, Some(false)),
    ];
    for (end, readable, expected) in steps {
        merge.require(TABLE, offsets(0, readable));
        let request = merge.request_cuts([front(end, None), front(0, None)].into_iter());
        assert_eq!(request.map(|it| it.is_first), expected, "{end} {readable}");
    }
}

/// A partition whose records become readable over time, with its cursor.
#[derive(Default)]
struct Partition {
    is_table: bool,
    times: Vec<i64>,
    readable: i64,
    /// End of the buffered records.
    buffered: i64,
    front: Front,
    required: TableOffsets,
    initial_end: Offset,
}

impl Partition {
    fn draw(rng: &mut Rng, is_table: bool) -> Self {
        let mut times = Vec::from_iter((0..rng.below(12)).map(|_| rng.below(20) as i64));
        times.sort_unstable();
        let mut offset = || rng.index(times.len() + 1) as i64 * i64::from(is_table);
        Self {
            required: offsets(offset(), offset()),
            initial_end: Offset(offset()),
            is_table,
            times,
            ..Self::default()
        }
    }

    fn fill(&mut self, rng: &mut Rng) {
        self.readable = (self.readable + rng.below(3) as i64).min(self.times.len() as i64);
        if self.front.head.is_none() {
            self.front.end = Offset(self.readable);
            self.buffered = (self.buffered + 1 + rng.below(4) as i64).min(self.readable);
            self.seek(self.front.offset.0);
        }
    }

    fn seek(&mut self, offset: i64) {
        self.front.offset = Offset(offset);
        self.front.head = (offset < self.buffered).then(|| self.times[offset as usize]);
    }

    /// Returns whether a record of a stream with this timestamp would miss a row of this table.
    fn lacks_row_for(&self, time: i64) -> bool {
        let offset = self.front.offset;
        offset < self.required.applied.max(self.initial_end)
            || offset < self.required.readable && self.times[offset.0 as usize] <= time
    }
}

fn fronts(all: &[Partition]) -> impl Iterator<Item = Front> + Clone {
    all.iter().map(|it| it.front)
}

/// Does the task's steps once.
fn fill_and_process(merge: &mut Merge, all: &mut [Partition], rng: &mut Rng, seed: u64) {
    merge.lift_limits();
    for (at, partition) in all.iter_mut().enumerate() {
        partition.fill(rng);
        merge.require(at, partition.required);
        merge.set_initial_end(at, partition.initial_end);
    }
    let has_records = all.iter().any(|it| !it.is_table && it.front.head.is_some());
    merge.set_limits(fronts(all), has_records);
    while let Some(Choice { at, time_max, stop }) = merge.next(fronts(all)) {
        loop {
            let Front { offset, head, .. } = all[at].front;
            assert!(offset < stop, "seed {seed}");
            let is_early = all.iter().any(|it| it.lacks_row_for(head.unwrap()));
            assert!(all[at].is_table || !is_early, "seed {seed}");
            all[at].seek(offset.0 + 1);
            if offset + 1 == stop || all[at].front.head.is_none_or(|it| it > time_max) {
                break;
            }
        }
        if merge.needs_fill(at, all[at].front, || false) {
            break;
        }
    }
}

#[test]
fn records_wait_for_their_tables_and_all_are_processed() {
    for seed in 0..2_000 {
        let mut rng = Rng(seed);
        let mut merge = Merge::new(JOINS[1 + rng.index(4)]);
        let mut all = Vec::new();
        for _ in 0..2 + rng.below(4) {
            let is_table = rng.below(2) == 0;
            merge.add(is_table, true);
            all.push(Partition::draw(&mut rng, is_table));
        }
        let is_done = |it: &Partition| it.front.offset.0 == it.times.len() as i64;
        let mut fills = 0;
        while !all.iter().all(is_done) {
            fill_and_process(&mut merge, &mut all, &mut rng, seed);
            fills += 1;
            assert!(fills < 200, "seed {seed} makes no progress");
        }
    }
}
