//! The share of late rows: among all rows so far, which the state counts, and in the last minutes.

use super::store::{Slot, Store, TIMES, number};
use super::watermark::late_rows;
use datafusion::common::Result;
use millstream_task::QueryStatus;
use millstream_task::object::{Finding, FindingKind};

const ROWS: Slot<'static> = Slot::permanent(TIMES, b"rows");
const MINUTE_MS: i64 = 60_000;
/// Time without rows that ends a streak.
const QUIET_MS: i64 = 10 * MINUTE_MS;
/// Length from which a streak is a problem.
const PROBLEM_MINUTES: u64 = 3;

/// Successive minutes in which at least 1% of the rows were late. A minute begins with a row. The
/// streak is not stored, so a restart ends it.
#[derive(Default)]
pub(super) struct Streak {
    pub(super) minutes: u64,
    /// Start of the last minute, to which the two counts belong.
    start_ms: i64,
    rows: usize,
    late: usize,
}

impl Streak {
    pub(super) fn add(&mut self, rows: usize, late: usize, now_ms: i64) {
        self.tick(now_ms);
        if self.rows == 0 {
            self.start_ms = now_ms;
        }
        self.rows += rows;
        self.late += late;
    }

    /// Returns the time at which [`Self::tick`] can change the number of minutes.
    pub(super) const fn next_change_ms(&self) -> Option<i64> {
        match (self.late, self.minutes) {
            (0, 0) => None,
            _ if self.rows > 0 => Some(self.start_ms + MINUTE_MS),
            _ => Some(self.start_ms + QUIET_MS),
        }
    }

    pub(super) fn tick(&mut self, now_ms: i64) {
        let age_ms = now_ms.saturating_sub(self.start_ms);
        if !(-MINUTE_MS..QUIET_MS).contains(&age_ms) {
            *self = Self::default();
        } else if age_ms >= MINUTE_MS && self.rows > 0 {
            let continues = self.late * 100 >= self.rows;
            self.minutes = if continues { self.minutes + 1 } else { 0 };
            self.rows = 0;
            self.late = 0;
        }
    }
}

/// Counts rows of an input with an event time, late or not.
pub(super) fn count(store: &mut Store, rows: usize) -> Result<()> {
    store.add(ROWS, &[], rows as i64)?;
    Ok(())
}

/// Rounds up to two decimal places, so that 0 means no late row.
pub(super) fn percent(store: &Store) -> Option<serde_json::Number> {
    let rows = store.get_in_memory(ROWS, &[]).map(number)?;
    let hundredths = late_rows(store) as f64 * 10_000.0 / rows as f64;
    serde_json::Number::from_f64(hundredths.ceil() / 100.0)
}

pub fn finding(query: &QueryStatus) -> Option<Finding> {
    let late = query.late_rows?;
    let minutes = query.late_minutes;
    (minutes >= PROBLEM_MINUTES).then(|| {
        FindingKind::LateRows.with(format!(
            ": for {minutes} minutes, at least 1% of its rows have been late; its results lack {late} rows"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_good_minute_or_a_long_silence_ends_a_streak() {
        let mut streak = Streak::default();
        for (second, late, minutes) in [
            (0, 20, 0),
            (59, 0, 0),
            (60, 10, 1),
            (400, 9, 2),
            (460, 1000, 0),
            (520, 1000, 1),
            (1120, 1000, 0),
        ] {
            streak.add(1000, late, second * 1000);
            assert_eq!(streak.minutes, minutes, "at {second} s");
        }
        for (second, minutes) in [(1180, 1), (1720, 0)] {
            assert_eq!(streak.next_change_ms(), Some(second * 1000));
            streak.tick(second * 1000);
            assert_eq!(streak.minutes, minutes, "at {second} s");
        }
        assert_eq!(streak.next_change_ms(), None);
    }
}
