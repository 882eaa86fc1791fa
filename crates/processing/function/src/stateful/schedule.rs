//! Decides the calls of the guest for one batch, without I/O.
//!
//! The result is that of one record after the other, each after the timers and expiries that are
//! due before it. Keys are independent, so each call has the next records or the next timer of all
//! keys. A record can set a timer that is due before a later record of the same call. The guest
//! then leaves out the remaining records of that key, and they come again after the timer.

use super::KeyState;
use super::clock::Times;
use std::borrow::Cow;
use std::ops::Range;

/// Key of the records that have no state.
pub(super) const STATELESS: u32 = 0;
/// Key of the records that do not reach the guest.
pub(super) const EXCLUDED: u32 = u32::MAX;

/// A batch as the schedule sees it. Keys and records are indexes.
pub(super) struct Outline<'a> {
    pub times: &'a Times,
    /// Key of each record.
    pub keys: &'a [u32],
    /// Topic of each record, or empty if all have the same. A call has only one.
    pub topics: &'a [usize],
    pub ttl_ms: Option<u64>,
    /// Maximum number of records of one key in a call.
    pub run_max: usize,
    /// Number of timers after which only those fire that a record waits for.
    pub timers_max: usize,
    /// Number of timers after which the batch is too long.
    pub overload: usize,
    /// Set if each call must commit by itself, because it sends requests.
    pub is_stepwise: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// Call the guest with these records, which are in ascending order.
    Records(Vec<u32>),
    /// Call the guest with these timers.
    Timers(Vec<Timer>),
    /// Discard the results, and start again with this number of records.
    Shorten(usize),
    /// Keep the results of the timers. No record is processed.
    Pause,
    Done,
}

/// A due timer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Timer {
    pub key: u32,
    /// Time for which it was set.
    pub at: i64,
    /// Time of the function in its call.
    pub time: i64,
    /// Record before which it takes effect.
    pub position: usize,
    /// Orders the timers of one position.
    pub rank: i64,
}

/// State of a key after a call.
pub(super) struct Change {
    pub key: u32,
    /// Last record that has changed it.
    pub record: u32,
    pub state: KeyState,
}

/// Progress of one key.
struct Lane<'a> {
    state: Cow<'a, KeyState>,
    /// Its remaining records, as a part of [`Schedule::records`].
    remaining: Range<usize>,
    /// Start of `remaining` at the last call.
    run_start: usize,
    /// Shrinks when the guest leaves out records, so that they are not passed again and again.
    run_max: usize,
    changed_by: Option<u32>,
    /// Lowest position and rank of its next timer.
    position: usize,
    rank: i64,
}

pub(super) struct Schedule<'a> {
    outline: Outline<'a>,
    lanes: Vec<Lane<'a>>,
    /// All records, grouped by key.
    records: Vec<u32>,
    /// Keys that may have more to do.
    active: Vec<u32>,
    fired: usize,
    has_run_records: bool,
    was_timers: bool,
}

impl<'a> Schedule<'a> {
    /// `states` has the state of each key, starting with [`STATELESS`].
    pub fn new(outline: Outline<'a>, states: impl Iterator<Item = &'a KeyState>) -> Self {
        let lane = |state: &'a KeyState| Lane {
            state: Cow::Borrowed(state),
            remaining: 0..0,
            run_start: 0,
            run_max: outline.run_max,
            changed_by: None,
            position: 0,
            rank: i64::MIN,
        };
        let mut lanes: Vec<_> = states.map(lane).collect();
        let included = || (0_u32..).zip(outline.keys).filter(|one| *one.1 != EXCLUDED);
        for (_, key) in included() {
            lanes[*key as usize].remaining.end += 1;
        }
        let mut len = 0;
        for lane in &mut lanes {
            let count = lane.remaining.end;
            lane.remaining = len..len;
            len += count;
        }
        let mut records = vec![0; len];
        for (record, key) in included() {
            let end = &mut lanes[*key as usize].remaining.end;
            records[*end] = record;
            *end += 1;
        }
        Self {
            outline,
            active: (0..lanes.len() as u32).collect(),
            lanes,
            records,
            fired: 0,
            has_run_records: false,
            was_timers: false,
        }
    }

    pub fn state(&self, key: u32) -> &KeyState {
        &self.lanes[key as usize].state
    }

    /// Applies the expiries that are due, and returns the next step. A call has at most `len_max`
    /// records or timers.
    pub fn next(&mut self, len_max: usize) -> Step {
        let is_stepwise = self.outline.is_stepwise;
        let is_first = !self.has_run_records;
        if is_stepwise && is_first && self.fired > 0 {
            return Step::Pause;
        }
        let fires_all = self.fired < self.outline.timers_max && (is_first || !is_stepwise);
        let mut timers = Vec::new();
        let mut ready = Vec::new();
        let mut active = std::mem::take(&mut self.active);
        active.retain(|key| {
            let has_records = !self.lanes[*key as usize].remaining.is_empty();
            match self.due_timer(*key) {
                Some(timer) if has_records || fires_all => timers.push(timer),
                None if has_records => ready.push(*key),
                _ => return false,
            }
            true
        });
        self.active = active;
        // Timers and records take turns, so that the keys of neither wait for many calls.
        if !timers.is_empty() && (ready.is_empty() || !self.was_timers) {
            return match self.outline.keys.len() {
                1 if self.fired >= self.outline.overload => Step::Pause,
                len if self.fired >= self.outline.overload => Step::Shorten(len / 2),
                _ => {
                    timers.sort_by_key(|timer| (timer.position, timer.rank));
                    timers.truncate(len_max);
                    Step::Timers(timers)
                }
            };
        }
        let mut records = self.runs(&ready);
        if is_stepwise && is_first {
            let mut all = (0_u32..).zip(self.outline.keys);
            let waits = |at: u32, key: u32| key != EXCLUDED && records.binary_search(&at).is_err();
            if let Some(len) = all.position(|(at, key)| waits(at, *key)) {
                return Step::Shorten(len);
            }
        }
        records.truncate(len_max);
        if records.is_empty() {
            Step::Done
        } else {
            Step::Records(records)
        }
    }

    /// Applies a call with records. Returns for each whether the guest has processed it.
    pub fn processed(&mut self, records: &[u32], changes: Vec<Change>) -> Vec<bool> {
        let own = &self.outline.times.own;
        for change in changes {
            let lane = &mut self.lanes[change.key as usize];
            // A guest that names another record cannot keep the first one from counting.
            let record = change.record.max(self.records[lane.remaining.start]);
            let before = lane.state.exists().then_some(lane.state.changed_at);
            lane.changed_by = Some(record);
            lane.state = Cow::Owned(KeyState {
                changed_at: own[record as usize].max(before.unwrap_or(i64::MIN)),
                ..change.state
            });
        }
        self.has_run_records = true;
        self.was_timers = false;
        let settle = |record: &u32| {
            let at = *record as usize;
            let lane = &mut self.lanes[self.outline.keys[at] as usize];
            let is_due = |time: Option<i64>| time.is_some_and(|time| time <= own[at]);
            let is_left_out = self.records[lane.remaining.start] != *record
                || (Some(*record) > lane.changed_by
                    && (is_due(lane.state.timer) || is_due(lane.state.expiry)));
            if is_left_out {
                lane.run_max = 2 * (lane.remaining.start - lane.run_start);
            } else {
                lane.remaining.start += 1;
                lane.position = at + 1;
                lane.rank = i64::MIN;
            }
            !is_left_out
        };
        records.iter().map(settle).collect()
    }

    /// Applies the call of a timer, with the new state if the guest has changed it. Otherwise the
    /// key's timer becomes `retry`.
    pub fn fired(&mut self, timer: Timer, change: Option<KeyState>, retry: Option<i64>) {
        let lane = &mut self.lanes[timer.key as usize];
        match change {
            Some(state) => {
                let changed_at = timer.time;
                lane.state = Cow::Owned(KeyState {
                    changed_at,
                    ..state
                });
            }
            None => lane.state.to_mut().timer = retry,
        }
        lane.position = timer.position;
        lane.rank = timer.rank;
        self.fired += 1;
        self.was_timers = true;
    }

    /// Returns the keys whose state has changed.
    pub fn into_changes(self) -> impl Iterator<Item = (usize, KeyState)> {
        let lanes = self.lanes.into_iter().enumerate();
        lanes.filter_map(|(key, lane)| match lane.state {
            Cow::Owned(state) => Some((key, state)),
            Cow::Borrowed(_) => None,
        })
    }

    /// Returns the key's timer if it is due before its next record, or within the batch. Deletes a
    /// state that expires first.
    fn due_timer(&mut self, key: u32) -> Option<Timer> {
        let times = self.outline.times;
        let lane = &mut self.lanes[key as usize];
        let (at, is_timer) = lane.state.deadline(self.outline.ttl_ms)?;
        let for_all = times.all.partition_point(|time| *time < at);
        let for_all = for_all.max(lane.position);
        let position = match self.records[lane.remaining.clone()].first() {
            Some(next) => (times.own[*next as usize] >= at).then(|| for_all.min(*next as usize))?,
            None => Some(for_all).filter(|position| *position < times.all.len())?,
        };
        if !is_timer {
            lane.state = Cow::Owned(KeyState::default());
            return None;
        }
        Some(Timer {
            key,
            at,
            time: at.max(lane.state.changed_at).max(times.timers_from),
            position,
            rank: at.max(lane.rank),
        })
    }

    /// Returns the next records of these keys that fit into one call, in ascending order.
    fn runs(&mut self, keys: &[u32]) -> Vec<u32> {
        let topics = self.outline.topics;
        let head = |key: &u32| self.records[self.lanes[*key as usize].remaining.start];
        let first = keys.iter().map(head).min();
        let topic = first.and_then(|first| topics.get(first as usize));
        let mut runs = Vec::new();
        for key in keys {
            let lane = &mut self.lanes[*key as usize];
            let mut run = &self.records[lane.remaining.clone()];
            if topic.is_some_and(|topic| *topic != topics[run[0] as usize]) {
                continue;
            }
            if *key != STATELESS {
                run = &run[..run.len().min(lane.run_max.max(1))];
                run = &run[..self.outline.within_ttl(&lane.state, run)];
            }
            if let Some(topic) = topic {
                let same = run.iter().take_while(|at| topics[**at as usize] == *topic);
                run = &run[..same.count()];
            }
            lane.run_start = lane.remaining.start;
            lane.run_max = lane.run_max.saturating_mul(2).min(self.outline.run_max);
            runs.extend_from_slice(run);
        }
        if runs.len() == self.outline.keys.len() {
            return (0..runs.len() as u32).collect();
        }
        runs.sort_unstable();
        runs
    }
}

impl Outline<'_> {
    /// Returns the number of first records between which the TTL cannot end, which the guest does
    /// not know. Their times must ascend, because only the last change is reported.
    fn within_ttl(&self, state: &KeyState, records: &[u32]) -> usize {
        let Some(ttl_ms) = self.ttl_ms else {
            return records.len();
        };
        let time = |record: u32| self.times.own[record as usize];
        let mut end = time(records[0]).saturating_add_unsigned(ttl_ms);
        let mut from = i64::MIN;
        if state.exists() {
            from = state.changed_at;
            if state.timer.is_none() && state.expiry.is_none() {
                end = end.min(from.saturating_add_unsigned(ttl_ms));
            }
        }
        let fits = |pair: &&[u32]| (from..=time(pair[1])).contains(&time(pair[0]));
        let pairs = records.windows(2).take_while(fits);
        1 + pairs.take_while(|pair| time(pair[1]) < end).count()
    }
}

#[cfg(test)]
#[path = "schedule_tests.rs"]
mod tests;
