//! The last changes of a view, and the choice between them, the log and a new snapshot.

use crate::change::Change;
use crate::filter::Filter;
use millstream_types::Offset;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

type Changes = VecDeque<Arc<Change>>;

/// All changes from `start` to `end`, which is the end of a commit.
pub(crate) struct Recent {
    /// A page with an earlier offset needs a new snapshot.
    pub(crate) floor: Offset,
    start: Offset,
    pub(crate) end: Offset,
    pub(crate) bytes: usize,
    all: Changes,
    by_owner: HashMap<String, Changes>,
}

/// The source of the changes since an offset.
#[derive(Debug)]
pub(crate) enum Since {
    /// They are in the order of their offsets. An offset after the end has none.
    Known(Vec<Arc<Change>>),
    Log,
    /// The page needs a new snapshot.
    Gone,
}

impl Recent {
    pub(crate) fn new(end: Offset) -> Self {
        Self {
            floor: Offset::ZERO,
            start: end,
            end,
            bytes: 0,
            all: Changes::new(),
            by_owner: HashMap::new(),
        }
    }

    /// Adds the changes up to `end`, and forgets older ones beyond `bytes_max`. The new ones stay,
    /// because the polls that they wake have yet to take them.
    pub(crate) fn append(&mut self, changes: Vec<Arc<Change>>, end: Offset, bytes_max: usize) {
        self.bytes += changes.iter().map(|one| one.bytes()).sum::<usize>();
        while self.bytes > bytes_max
            && let Some(oldest) = self.all.pop_front()
        {
            self.forget(&oldest);
        }
        for change in changes {
            if let Some(owner) = change.owner() {
                let own = self.by_owner.entry(owner.clone()).or_default();
                own.push_back(change.clone());
            }
            self.all.push_back(change);
        }
        self.end = end;
    }

    pub(crate) fn since(&self, from: Offset, filter: &Filter) -> Since {
        if from < self.floor {
            return Since::Gone;
        }
        if from < self.start {
            return Since::Log;
        }
        let lists = match filter.owners() {
            Some(owners) => owners.filter_map(|one| self.by_owner.get(one)).collect(),
            None => vec![&self.all],
        };
        let mut found = Vec::new();
        for list in lists {
            let newer = list.range(list.partition_point(|one| one.offset < from)..);
            found.extend(newer.filter(|one| filter.matches(&one.key)).cloned());
        }
        found.sort_by_key(|one| one.offset);
        Since::Known(found)
    }

    fn forget(&mut self, oldest: &Change) {
        self.start = oldest.offset + 1;
        self.bytes -= oldest.bytes();
        if let Some(owner) = oldest.owner()
            && let Some(own) = self.by_owner.get_mut(owner)
        {
            own.pop_front();
            if own.is_empty() {
                self.by_owner.remove(owner);
            } else if own.len() < own.capacity() / 4 {
                own.shrink_to_fit();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::tests::change;
    use crate::filter::tests::filter;

    #[test]
    fn each_offset_has_one_source() {
        let mut recent = Recent::new(Offset(10));
        recent.floor = Offset(5);
        let first = vec![change(10, [1, 1], false), change(11, [2, 1], false)];
        let bytes_max = 3 * first[0].bytes();
        recent.append(first, Offset(13), 0);
        let second = vec![change(13, [1, 2], true), change(14, [3, 1], false)];
        recent.append(second, Offset(16), bytes_max);
        for (from, condition, expected) in [
            (4, "", "Gone"),
            (5, "", "Log"),
            (10, "", "Log"),
            (11, "", "[11, 13, 14]"),
            (11, "a IN (1, 2)", "[11, 13]"),
            (11, "a IN (1, 2) AND b = 1", "[11]"),
            (13, "a = 2", "[]"),
            (16, "", "[]"),
            (99, "", "[]"),
        ] {
            let found = match recent.since(Offset(from), &filter(None, condition).unwrap()) {
                Since::Known(all) => {
                    format!("{:?}", Vec::from_iter(all.iter().map(|one| one.offset.0)))
                }
                other => format!("{other:?}"),
            };
            assert_eq!(found, expected, "{from} {condition}");
        }
    }
}
