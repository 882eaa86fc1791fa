//! The polls that wait for changes of one view, by the owners whose rows they get.

use crate::change::Change;
use crate::filter::Filter;
use millstream_types::Offset;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::oneshot;

#[derive(Default)]
pub(crate) struct Polls {
    next_id: u64,
    all: HashMap<u64, Poll>,
    /// Those that get the rows of all owners are under `None`.
    by_owner: HashMap<Option<String>, HashSet<u64>>,
}

struct Poll {
    filter: Arc<Filter>,
    from: Offset,
    woken: oneshot::Sender<Offset>,
}

impl Polls {
    /// Returns the id of the poll, and a receiver of the offset before which it has had no change.
    /// The poll continues there, because a busy view can have forgotten `from` by then.
    pub(crate) fn add(
        &mut self,
        filter: Arc<Filter>,
        from: Offset,
    ) -> (u64, oneshot::Receiver<Offset>) {
        let id = self.next_id;
        self.next_id += 1;
        for owner in owners(&filter) {
            self.by_owner.entry(owner).or_default().insert(id);
        }
        let (woken, receiver) = oneshot::channel();
        self.all.insert(
            id,
            Poll {
                filter,
                from,
                woken,
            },
        );
        (id, receiver)
    }

    /// Ends the wait of a poll, and returns whether it was waiting. It has had no change before
    /// `quiet_end`.
    pub(crate) fn end(&mut self, id: u64, quiet_end: Offset) -> bool {
        let Some(poll) = self.all.remove(&id) else {
            return false;
        };
        for owner in owners(&poll.filter) {
            if let Some(ids) = self.by_owner.get_mut(&owner) {
                ids.remove(&id);
                if ids.is_empty() {
                    self.by_owner.remove(&owner);
                }
            }
        }
        // The page can have left.
        let _ = poll.woken.send(quiet_end);
        true
    }

    pub(crate) fn end_all(&mut self, quiet_end: Offset) {
        for id in Vec::from_iter(self.all.keys().copied()) {
            self.end(id, quiet_end);
        }
    }

    /// Wakes the polls that get one of `changes`, which follow `start`, and returns their number.
    pub(crate) fn wake(&mut self, changes: &[Arc<Change>], start: Offset) -> u64 {
        let mut count = 0;
        for change in changes {
            let gets_change = |id: &u64| {
                let poll = &self.all[id];
                poll.from <= change.offset && poll.filter.matches(&change.key)
            };
            let lists = [None, change.owner().cloned()].map(|owner| self.by_owner.get(&owner));
            let ids = lists.into_iter().flatten().flatten().copied();
            for id in Vec::from_iter(ids.filter(gets_change)) {
                count += u64::from(self.end(id, start));
            }
        }
        count
    }
}

fn owners(filter: &Filter) -> Vec<Option<String>> {
    match filter.owners() {
        Some(owners) => owners.cloned().map(Some).collect(),
        None => vec![None],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::tests::change;
    use crate::filter::tests::filter;

    #[test]
    fn a_change_wakes_only_the_polls_that_get_it() {
        let mut polls = Polls::default();
        let cases = [
            ("", 5, true),
            ("", 9, false),
            ("a IN (1, 2)", 5, true),
            ("a = 3", 5, false),
            ("a = 1 AND b = 1", 5, true),
            ("a = 1 AND b = 2", 5, false),
        ];
        let waiting = cases.map(|(condition, from, _)| {
            let filter = Arc::new(filter(None, condition).unwrap());
            polls.add(filter, Offset(from)).1
        });
        let changes = [change(7, [1, 1], false), change(8, [2, 2], true)];
        assert_eq!(polls.wake(&changes, Offset(7)), 3);
        for (mut woken, (condition, _, expected)) in waiting.into_iter().zip(cases) {
            let quiet_end = woken.try_recv().ok();
            assert_eq!(quiet_end, expected.then_some(Offset(7)), "{condition}");
        }
        polls.end_all(Offset(9));
        assert!(polls.all.is_empty() && polls.by_owner.is_empty());
    }
}
