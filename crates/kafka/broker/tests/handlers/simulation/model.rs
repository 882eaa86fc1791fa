//! Model of a simulated node: acknowledged writes, and writes in flight at a crash.

use std::collections::BTreeSet;

/// Producer of one partition: idempotent, with one batch in flight at a time.
#[derive(Default)]
pub struct ModelProducer {
    /// Acknowledged values. The index of each value is its offset.
    pub acked: Vec<String>,
    /// Batch in flight. After a crash it is sent again with the same sequence number.
    pub pending: Option<Vec<String>>,
}

impl ModelProducer {
    /// Sequence number of the batch in flight, or of the next one.
    pub fn sequence(&self) -> i32 {
        i32::try_from(self.acked.len()).unwrap()
    }

    /// Records that the batch in flight was appended at `base`.
    pub fn answered(&mut self, base: i64) {
        assert_eq!(
            base,
            i64::from(self.sequence()),
            "a batch is where its producer's order puts it"
        );
        self.acked.extend(self.pending.take().unwrap());
    }

    /// Checks the log: it must contain all acknowledged values, exactly once and in order, then the
    /// batch in flight or nothing.
    pub fn check(&self, log: &[String], context: &str) {
        let known = self.acked.len();
        assert!(
            log.len() >= known,
            "{context}: {} of {known} acknowledged records are there",
            log.len()
        );
        assert_eq!(log[..known], self.acked, "{context}");
        assert!(
            log.len() == known || Some(&log[known..]) == self.pending.as_deref(),
            "{context}: what follows was never sent"
        );
    }
}

/// Committed offset of a group.
#[derive(Default)]
pub struct Commits {
    pub tried: BTreeSet<i64>,
    pub acked: Option<i64>,
    /// Set while a commit is in flight. A second commit could overtake it.
    pub waiting: bool,
}

#[derive(Default)]
pub struct Topics {
    pub tried: BTreeSet<String>,
    pub made: BTreeSet<String>,
}
