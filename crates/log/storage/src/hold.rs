//! Decides how far retention and compaction wait for the readers inside the cluster.
//!
//! A *hold* begins when a reader keeps a record that would be removed without it. It disappears when
//! the reader has passed all that was due at that time, so a slow reader begins a new one. A hold
//! that lasts for `retention.hold.ms` has *ended*: its reader keeps nothing until it has caught up.

use millstream_types::{Offset, TimestampMs};
use std::collections::BTreeMap;

/// Next offset of each reader by its name, or `None` while that can't be read.
pub type Positions = BTreeMap<String, Option<Offset>>;

/// The work that waits for a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cleanup {
    Retention,
    Compaction,
}

/// The hold of one reader on one log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hold {
    pub cleanup: Cleanup,
    pub reader: String,
    /// Time at which it first kept a record.
    pub since: TimestampMs,
    /// End of the records that were due then.
    pub end: Offset,
}

impl Hold {
    /// Returns the time until its end, which is not positive afterwards.
    #[must_use]
    pub const fn left_ms(&self, limit_ms: i64, now: TimestampMs) -> i64 {
        limit_ms.saturating_sub(now.0.saturating_sub(self.since.0))
    }
}

/// Records that a cleanup wants to remove.
#[derive(Debug, Clone, Copy)]
pub struct Removal {
    pub cleanup: Cleanup,
    /// End of these records.
    pub due: Offset,
    /// End of the records that are gone, or must go because of a limit of space.
    pub forced: Offset,
    /// The time by which they are due, or `None` if the clock was not trusted then.
    pub now: Option<TimestampMs>,
}

impl Removal {
    /// Returns the end of the records that may go, and the holds that replace `holds`. No hold
    /// begins or ends without a trusted time or a known position.
    #[must_use]
    pub fn decide(self, holds: &[Hold], readers: &Positions, limit_ms: i64) -> (Offset, Vec<Hold>) {
        let mut allowed = self.due;
        let mut next = Vec::new();
        for (reader, position) in readers {
            let needed = position.unwrap_or(Offset::ZERO).max(self.forced);
            let known = holds.iter().find(|hold| hold.reader == *reader);
            let known = known.filter(|hold| *position < Some(hold.end)).cloned();
            // A compaction that was due can look complete for a moment after a restart.
            let postponed = known
                .as_ref()
                .filter(|_| self.cleanup == Cleanup::Compaction);
            let due = postponed.map_or(self.due, |hold| hold.end);
            match (self.now.filter(|_| position.is_some()), known) {
                (None, known) => next.extend(known),
                (Some(now), Some(hold)) if hold.left_ms(limit_ms, now) <= 0 => {
                    next.push(hold);
                    continue;
                }
                (Some(now), known) if needed < due => next.push(Hold {
                    cleanup: self.cleanup,
                    reader: reader.clone(),
                    since: known.as_ref().map_or(now, |hold| hold.since.min(now)),
                    end: known.map_or(self.due, |hold| hold.end),
                }),
                _ => {}
            }
            allowed = allowed.min(needed);
        }
        (allowed, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_testing::{Rng, replay_hint, seeds};

    const LIMIT: i64 = 30;

    /// A reader, with the time since which it is behind without a break, and without moving.
    #[derive(Default, Clone, Copy)]
    struct Reader {
        next: Offset,
        behind_since: Option<i64>,
        stuck_since: Option<i64>,
    }

    #[test]
    fn unread_records_stay_until_the_limit_and_no_longer() {
        for seed in seeds(300).iter() {
            let hint = replay_hint(seed);
            let mut rng = Rng(seed);
            let mut below = |bound: i64| i64::try_from(rng.below(bound.unsigned_abs())).unwrap();
            let mut readers = [Reader::default(); 3];
            let mut holds = Vec::new();
            let mut removal = Removal {
                cleanup: Cleanup::Retention,
                due: Offset::ZERO,
                now: None,
                forced: Offset::ZERO,
            };
            for now in 0..300 {
                removal.due = removal.due + (1 + below(5));
                if below(50) == 0 {
                    removal.forced = removal.forced + below(removal.due - removal.forced);
                }
                removal.now = (below(10) > 0).then_some(TimestampMs(now));
                let mut positions = Positions::new();
                for (reader, pause) in readers.iter_mut().zip([2, 20, 80]) {
                    if below(pause) == 0 {
                        reader.next = reader.next.max(removal.due + (below(40) - 20));
                        reader.stuck_since = None;
                    }
                    positions.insert(pause.to_string(), (below(10) > 0).then_some(reader.next));
                }
                let (allowed, next) = removal.decide(&holds, &positions, LIMIT);
                let mut least = removal.due;
                for (reader, (name, position)) in readers.iter_mut().zip(&positions) {
                    let is_seen = removal.now.is_some() && position.is_some();
                    let is_over =
                        |since: Option<i64>| is_seen && since.is_some_and(|at| now - at >= LIMIT);
                    if is_seen && reader.next < removal.due {
                        reader.behind_since.get_or_insert(now);
                        reader.stuck_since.get_or_insert(now);
                    } else if is_seen {
                        reader.behind_since = None;
                    }
                    if allowed > reader.next.max(removal.forced) {
                        assert!(is_over(reader.behind_since), "lost too early: {hint}");
                        assert!(holds.iter().any(|one| one.reader == *name), "{hint}");
                    }
                    if !is_over(reader.stuck_since) {
                        least = least.min(position.unwrap_or_default().max(removal.forced));
                    }
                }
                assert!((least..=removal.due).contains(&allowed), "{hint}");
                removal.forced = allowed;
                holds = next;
            }
        }
    }

    #[test]
    fn a_reader_that_is_always_a_little_behind_keeps_its_hold() {
        let mut holds = Vec::new();
        for now in 0..10 * LIMIT {
            let removal = Removal {
                cleanup: Cleanup::Retention,
                due: Offset(now + 5),
                now: Some(TimestampMs(now)),
                forced: Offset::ZERO,
            };
            let readers = [("table t".to_owned(), Some(Offset(now)))].into();
            let (allowed, next) = removal.decide(&holds, &readers, LIMIT);
            assert_eq!(allowed, Offset(now));
            holds = next;
        }
    }
}
