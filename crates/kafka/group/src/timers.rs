//! Timers of a shard, one deadline per key. Postponing a deadline costs only a lookup, so
//! heartbeats are cheap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Event of a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// End of the join phase.
    Join,
    /// Removal of members that have not synced.
    Sync,
    /// Expired session of a member, or an assigned member id that was not used.
    Session(Arc<str>),
    /// A member has not revoked its partitions in time.
    Revocation(Arc<str>),
    /// A classic member of a group of the consumer protocol has not joined again.
    Rejoin(Arc<str>),
    /// A classic member of a group of the consumer protocol has not synced after its join.
    MemberSync(Arc<str>),
}

type Key = (Arc<str>, Timer);

struct Entry {
    deadline: u64,
    /// Position of the key in the queue: at or before its deadline.
    queued: u64,
}

/// Deadlines in elapsed milliseconds.
#[derive(Default)]
pub(crate) struct Timers {
    queue: BTreeSet<(u64, Key)>,
    entries: BTreeMap<Key, Entry>,
}

impl Timers {
    /// Sets or replaces the deadline of `timer` of `group`.
    pub(crate) fn set(&mut self, group: &Arc<str>, timer: Timer, deadline: u64) {
        let key = (group.clone(), timer);
        match self.entries.get_mut(&key) {
            Some(entry) if entry.queued <= deadline => entry.deadline = deadline,
            Some(entry) => {
                self.queue.remove(&(entry.queued, key.clone()));
                *entry = Entry {
                    deadline,
                    queued: deadline,
                };
                self.queue.insert((deadline, key));
            }
            None => {
                self.queue.insert((deadline, key.clone()));
                self.entries.insert(
                    key,
                    Entry {
                        deadline,
                        queued: deadline,
                    },
                );
            }
        }
    }

    pub(crate) fn is_set(&self, group: &Arc<str>, timer: &Timer) -> bool {
        self.entries.contains_key(&(group.clone(), timer.clone()))
    }

    pub(crate) fn cancel(&mut self, group: &Arc<str>, timer: Timer) {
        let key = (group.clone(), timer);
        if let Some(entry) = self.entries.remove(&key) {
            self.queue.remove(&(entry.queued, key));
        }
    }

    /// Takes the next due timer.
    pub(crate) fn pop_due(&mut self, now: u64) -> Option<(Arc<str>, Timer)> {
        while self.queue.first().is_some_and(|(at, _)| *at <= now) {
            let (_, key) = self.queue.pop_first()?;
            match self.entries.get_mut(&key) {
                Some(entry) if entry.deadline > now => {
                    entry.queued = entry.deadline;
                    self.queue.insert((entry.deadline, key));
                }
                Some(_) => {
                    self.entries.remove(&key);
                    return Some(key);
                }
                None => {}
            }
        }
        None
    }

    /// Earliest time at which a timer can be due.
    pub(crate) fn next(&self) -> Option<u64> {
        self.queue.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> Arc<str> {
        Arc::from("g")
    }

    #[test]
    fn postponed_timer_fires_once() {
        let mut timers = Timers::default();
        timers.set(&group(), Timer::Join, 10);
        timers.set(&group(), Timer::Join, 30);
        assert_eq!(timers.pop_due(20), None);
        assert_eq!(timers.next(), Some(30));
        assert_eq!(timers.pop_due(30), Some((group(), Timer::Join)));
        assert_eq!(timers.pop_due(100), None);
    }

    #[test]
    fn advanced_timer_fires_early() {
        let mut timers = Timers::default();
        timers.set(&group(), Timer::Sync, 30);
        timers.set(&group(), Timer::Sync, 10);
        assert_eq!(timers.pop_due(10), Some((group(), Timer::Sync)));
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn a_cancelled_timer_never_fires() {
        let mut timers = Timers::default();
        timers.set(&group(), Timer::Session("m".into()), 10);
        timers.cancel(&group(), Timer::Session("m".into()));
        assert_eq!(timers.pop_due(10), None);
    }
}
