//! Result of a decision: records to commit, and the answer to return after the commit.

use crate::Record;

#[derive(Debug, Clone, PartialEq)]
pub struct Decision<T> {
    /// Records that are committed and replayed atomically. Empty if nothing changes.
    pub records: Vec<Record>,
    /// Valid only after the records are committed.
    pub answer: T,
}

impl<T> Decision<T> {
    #[must_use]
    pub const fn new(records: Vec<Record>, answer: T) -> Self {
        Self { records, answer }
    }

    /// Creates a decision without records.
    #[must_use]
    pub const fn unchanged(answer: T) -> Self {
        Self {
            records: Vec::new(),
            answer,
        }
    }

    /// Maps the answer and keeps the records.
    pub fn map<U>(self, answer: impl FnOnce(T) -> U) -> Decision<U> {
        Decision {
            records: self.records,
            answer: answer(self.answer),
        }
    }
}
