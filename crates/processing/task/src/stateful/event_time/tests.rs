//! Runs [`EventTime`] in a model of its task, and checks each horizon against the script.

mod script;

use super::*;
use crate::stateful::horizon::is_slow;
use script::{ADDED, FAILOVER, IDLE_TIMEOUT, Record, STALLED, STEADY, Script, TICK};

const SEEDS: u64 = 60;

struct Task<'a> {
    script: &'a Script,
    time: EventTime,
    now: u64,
    cursors: Vec<Cursor>,
    origin_count: usize,
    /// End of the wait for the writers, and whether one of them is stopped.
    writers: Option<(u64, bool)>,
    fired_timers: usize,
    /// The operator's event times: now, and at the start of the round.
    highest: [Option<i64>; 3],
    noted: [Option<i64>; 3],
    watermark: Option<i64>,
    steady_read_at: Option<u64>,
    /// Set if the steady origin was active at the start of the round.
    goes_on: bool,
    /// The effects and the changes of `answers`, with their times.
    trace: Vec<(u64, String)>,
    /// The passed clock, whether results and final results are complete, and whether a round is slow.
    answers: (TimestampMs, [bool; 2], bool),
}

#[derive(Default, Clone, Copy)]
struct Cursor {
    position: usize,
    read_to: usize,
}

#[test]
fn time_waits_for_all_records_and_needs_no_tick() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let script = Script::new(seed);
        let ticking = Task::new(&script).run_at_every_tick();
        let sleeping = Task::new(&script).run_at_events();
        for (expected, actual) in ticking.trace.iter().zip(&sleeping.trace) {
            assert_eq!(expected, actual);
        }
        assert_eq!(ticking.trace.len(), sleeping.trace.len());

        assert_eq!(sleeping.unprocessed().count(), 0);
        assert_eq!(sleeping.fired_timers, script.timers.len());
        assert_eq!(sleeping.answers.1, [true; 2]);
        if script.time == InputTime::Event {
            let times = script.logs.iter().flatten().map(|it| it.event_time);
            assert_eq!(sleeping.watermark, times.max());
        }
    }
}

#[test]
fn an_origin_keeps_the_bytes_of_old_checkpoints() {
    let stored = r#"{"input":1,"partition":-7}"#;
    let origin: Origin = serde_json::from_str(stored).unwrap();
    assert_eq!((origin.input, origin.id()), (1, -7));
    assert_eq!(serde_json::to_string(&origin).unwrap(), stored);
}

impl<'a> Task<'a> {
    fn new(script: &'a Script) -> Self {
        let settings = Settings {
            inputs: vec![StatefulInput {
                topic: "input".to_owned(),
                is_table: false,
                time: script.time,
            }],
            idle_timeout: Duration::from_millis(IDLE_TIMEOUT),
            follows_clock: script.follows_clock,
            has_timers: !script.timers.is_empty(),
            has_test_clock: false,
        };
        Self {
            script,
            time: EventTime::new(settings, None, clocks(0)),
            now: 0,
            cursors: Vec::new(),
            origin_count: 0,
            writers: None,
            fired_timers: 0,
            highest: [None; 3],
            noted: [None; 3],
            watermark: None,
            steady_read_at: None,
            goes_on: false,
            trace: Vec::new(),
            answers: (TimestampMs(i64::MIN), [false; 2], false),
        }
    }

    /// Repeats the task's loop at each tick until it changes nothing, and never asks for a deadline.
    fn run_at_every_tick(mut self) -> Self {
        while self.now <= self.script.end {
            let before = self.trace.len();
            if !self.work() && self.trace.len() == before {
                self.now += TICK;
            }
        }
        self
    }

    fn run_at_events(mut self) -> Self {
        let events = self.script.events();
        let mut passes_without_change = 0;
        while self.now <= self.script.end {
            let before = self.trace.len();
            if self.work() {
                continue;
            }
            let next_timer = self.next_timer();
            let rest = self.time.step(Event::Rest { next_timer }, clocks(self.now));
            let wake_at = match rest[..] {
                [Effect::WakeAt(at)] => Some(u64::try_from(at.as_millis()).unwrap()),
                _ => None,
            };
            let event_at = events.range(self.now + 1..).next().copied();
            let times = [wake_at, event_at, self.writers.map(|it| it.0)];
            let next = times.into_iter().flatten().min().unwrap_or(u64::MAX);
            passes_without_change += usize::from(self.trace.len() == before);
            self.now = next;
            // Most deadlines must have an effect, or they are only another tick.
            assert!(passes_without_change <= events.len() + self.trace.len());
        }
        self
    }

    /// One pass of the task's loop. Returns whether it has processed a record or a timer.
    fn work(&mut self) -> bool {
        self.read();
        if self.script.time == InputTime::Clock {
            self.advance_round();
        }
        let mut has_moved = false;
        for (cursor, log) in self.cursors.iter_mut().zip(&self.script.logs) {
            let next = log[cursor.position..cursor.read_to].first();
            if let Some(record) = next.filter(|it| it.processed_at <= self.now) {
                let highest = &mut self.highest[record.origin];
                *highest = Some(record.event_time).max(*highest);
                cursor.position += 1;
                has_moved = true;
            }
        }
        self.advance_round();
        let clock = self.time.passed_clock();
        if self.next_timer().is_some_and(|due| due <= clock) {
            assert!(self.unprocessed().all(|it| wall(it.entered_at) >= clock));
            self.fired_timers += 1;
            has_moved = true;
        }
        let positions = |at: usize| offset(self.cursors[at].position);
        let is_complete = |it| {
            self.time
                .has_complete_results(&positions, it, wall(self.now))
        };
        let round = self.time.phase.round();
        let is_slow = round.is_some_and(|it| is_slow(it.clock, wall(self.now)));
        let answers = (clock, [false, true].map(is_complete), is_slow);
        if std::mem::replace(&mut self.answers, answers) != answers {
            self.trace.push((self.now, format!("{answers:?}")));
        }
        has_moved
    }

    fn read(&mut self) {
        let script = self.script;
        let count = ADDED + usize::from(self.now >= script.graph_changes_at);
        for at in self.cursors.len()..count {
            self.cursors.push(Cursor::default());
            self.step(Event::Opened(partition(at), Offset::ZERO));
        }
        let mut batches = Vec::new();
        for (at, log) in script.logs.iter().enumerate().take(count) {
            let Cursor { position, read_to } = self.cursors[at];
            if position < read_to {
                continue;
            }
            let readable = log[position..].iter();
            let len = readable
                .take_while(|it| it.committed_at <= self.now)
                .count();
            self.cursors[at].read_to += len;
            self.step(Event::Read(Read {
                cursor: at,
                at: clocks(self.now).idle,
                end: self.log_end(at),
                has_records: len > 0,
            }));
            if len > 0 {
                batches.push((at, self.columns(at)));
            }
        }
        let has_new_steps = std::mem::replace(&mut self.origin_count, count) != count;
        if has_new_steps || !self.time.has_graph() {
            self.step(Event::GraphChanged(&self.graph(has_new_steps)));
        }
        for (at, records) in &batches {
            self.step(Event::Records(*at, records));
        }
        let cursors = self.cursors.clone();
        self.step(Event::ReadsDone(&|at| offset(cursors[at].position)));
    }

    fn advance_round(&mut self) {
        self.report_progress();
        if !self.time.has_open_round() {
            let next_timer = self.next_timer();
            self.step(Event::Tick { next_timer });
            if self.time.has_open_round() {
                self.report_progress();
            }
        }
    }

    fn report_progress(&mut self) {
        if self.writers.take_if(|it| it.0 <= self.now).is_some() {
            self.step(Event::WritersDone(&BTreeMap::new()));
        } else if let Some((_, is_stopped)) = self.writers {
            self.step(Event::WritersPending { is_stopped });
        }
        if self.time.has_open_round() {
            let is_fenced = self.script.fenced_at.is_some_and(|at| at <= self.now);
            self.step(Event::NodesFenced(usize::from(is_fenced)));
        }
        let cursors = self.cursors.clone();
        self.step(Event::Processed(&|at| offset(cursors[at].position)));
    }

    fn step(&mut self, event: Event<'_>) {
        for effect in self.time.step(event, clocks(self.now)) {
            self.trace.push((self.now, format!("{effect:?}")));
            match effect {
                Effect::NoteTimes => {
                    self.noted = self.highest;
                    self.goes_on = self
                        .steady_read_at
                        .is_some_and(|at| self.now < at + IDLE_TIMEOUT);
                }
                Effect::AwaitWriters => {
                    let entered = self.unprocessed().filter(|it| it.entered_at <= self.now);
                    let appended_at = entered.map(|it| it.appended_at).max().unwrap_or(0);
                    let done_at = appended_at.max(self.now + self.script.latency);
                    self.writers = Some((done_at, done_at > self.now + 7000));
                }
                Effect::CancelWait => self.writers = None,
                Effect::ReadEnds { .. } => {
                    let cursors = self.time.horizon_cursors().into_iter();
                    let ends = cursors.map(|at| (at, self.log_end(at))).collect();
                    self.step(Event::Ends(&ends));
                }
                Effect::Pass(horizon) => self.pass(&horizon),
                Effect::SetOrigins(_) | Effect::SetIdle(_) | Effect::WakeAt(_) => {}
            }
        }
    }

    /// Moves the watermark as an operator does, and checks that this makes no record late.
    fn pass(&mut self, horizon: &Horizon) {
        let is_active = |origin| horizon.active.contains(&self.origin(origin));
        let active = (0..=ADDED).filter(|at| is_active(*at));
        let slowest = active.map(|at| self.noted[at]).min();
        let reached = slowest.unwrap_or_else(|| self.noted.into_iter().max().flatten());
        for record in self.unprocessed() {
            let has_entered = wall(record.entered_at) < horizon.clock;
            if is_active(record.origin) {
                assert!(Some(record.event_time) >= reached, "{record:?} is late");
            }
            if self.script.has_writers || !is_active(record.origin) {
                assert!(!has_entered, "{horizon:?} has passed {record:?}");
            }
        }
        for record in self.script.logs.iter().flatten() {
            let recent = wall(record.entered_at + 1)..wall(record.entered_at + IDLE_TIMEOUT);
            let is_recent = recent.contains(&horizon.clock);
            assert!(!is_recent || is_active(record.origin), "{record:?} is idle");
        }
        let fenced_at = self.script.fenced_at.filter(|at| *at <= self.now);
        if self.goes_on && fenced_at.is_some_and(|at| horizon.clock < wall(at + FAILOVER)) {
            assert!(is_active(STALLED), "{horizon:?} leaves a producer behind");
        }
        self.watermark = self.watermark.max(reached);
    }

    /// Also returns the records that have not entered the cluster yet.
    fn unprocessed(&self) -> impl Iterator<Item = &Record> {
        let logs = self.script.logs.iter().enumerate();
        logs.flat_map(|(at, log)| &log[self.cursors.get(at).map_or(0, |it| it.position)..])
    }

    fn columns(&mut self, at: usize) -> Columns {
        let Cursor { position, read_to } = self.cursors[at];
        let mut columns = Columns::default();
        for record in &self.script.logs[at][position..read_to] {
            let id = format!("{:08x}", self.origin(record.origin).id());
            let header = ("millstream.origin", Some(id.as_bytes()));
            columns.push(record.event_time, None, None, [header]);
            if record.origin == STEADY {
                self.steady_read_at = Some(self.now);
            }
        }
        columns.offsets = Vec::from_iter((position..read_to).map(|at| offset(at).0));
        columns
    }

    fn graph(&self, has_new_steps: bool) -> Graph {
        let expected = OriginSet::from_iter((0..self.origin_count).map(|at| self.origin(at)));
        let mut origins = Origins::default();
        if self.script.has_writers {
            origins.has_writers = true;
            origins.upstream.clone_from(&expected);
        } else {
            origins.direct.extend(&expected);
        }
        Graph {
            origins,
            expected,
            has_new_steps,
        }
    }

    fn origin(&self, at: usize) -> Origin {
        if self.script.has_writers {
            return Origin::upstream(0, "entry", partition(at).partition);
        }
        partition(at).into()
    }

    fn log_end(&self, at: usize) -> Offset {
        offset(self.script.logs[at].partition_point(|it| it.appended_at <= self.now))
    }

    fn next_timer(&self) -> Option<TimestampMs> {
        self.script.timers.get(self.fired_timers).copied().map(wall)
    }
}

/// The three clocks differ, so that a test fails if the machine mixes them up.
fn clocks(now: u64) -> Now {
    Now {
        wall: wall(now),
        elapsed: Duration::from_millis(now),
        idle: Duration::from_millis(now + 500_000),
    }
}

fn wall(now: u64) -> TimestampMs {
    TimestampMs(now.cast_signed() + 1_000_000)
}

fn offset(count: usize) -> Offset {
    Offset(i64::try_from(count).unwrap())
}

fn partition(at: usize) -> InputPartition {
    InputPartition {
        input: 0,
        partition: i32::try_from(at).unwrap(),
    }
}
