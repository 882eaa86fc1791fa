//! The body of an answer with rows.

use crate::budget::Reservation;
use crate::change::Change;
use crate::error::Error;
use std::collections::HashSet;
use std::sync::Arc;

const BYTES_MAX: usize = 16 << 20;
const UP_TO_DATE: &str = r#"{"headers":{"control":"up-to-date"}}]"#;

/// A JSON array of messages. It holds its memory until it is sent.
pub(crate) struct Body {
    text: String,
    memory: Reservation,
}

impl Body {
    pub(crate) fn new(memory: Reservation) -> Self {
        let text = "[".to_owned();
        Self { text, memory }
    }

    pub(crate) fn push(&mut self, change: &Change, columns: &[usize]) -> Result<(), Error> {
        change.write(columns, &mut self.text);
        self.text.push(',');
        let limit = BYTES_MAX.min(self.memory.bytes_max());
        if self.text.len() > limit {
            return Err(Error::TooLarge { limit });
        }
        self.memory.resize(self.text.len())
    }

    pub(crate) fn finish(mut self) -> Self {
        self.text.push_str(UP_TO_DATE);
        self
    }
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

/// Returns the last change of each key among `changes`, which are in the order of their offsets.
/// Deletes come first: a row that gets another owner has a new key, but an application may identify
/// it by its `id` alone.
pub(crate) fn net_changes(changes: &[Arc<Change>]) -> Vec<&Change> {
    let mut seen = HashSet::new();
    let newest_first = changes.iter().rev().map(Arc::as_ref);
    let mut last = Vec::from_iter(newest_first.filter(|&change| seen.insert(&change.key)));
    last.sort_unstable_by_key(|change| (!change.is_delete, change.offset));
    last
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::tests::change;

    #[test]
    fn each_key_has_its_last_change_and_deletes_come_first() {
        let changes = [
            change(0, [1, 1], true),
            change(1, [1, 1], false),
            change(2, [1, 2], false),
            change(3, [2, 2], false),
            change(4, [1, 2], true),
        ];
        let offsets = Vec::from_iter(net_changes(&changes).iter().map(|one| one.offset.0));
        assert_eq!(offsets, [4, 1, 3]);
    }
}
