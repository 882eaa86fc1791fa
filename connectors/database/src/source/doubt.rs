//! Doubts: changes that can have altered the rows of a table without events in the log.
//!
//! A position stores a doubt as the text that users see, so these texts must keep their kinds.

/// Start of each doubt about the action of a foreign key.
pub const CASCADE: &str = "a foreign key can have changed its rows";
/// Start of the gap of a table whose foreign keys the account cannot see. It fails `wait`, as a doubt does.
pub const HIDDEN_KEYS: &str = "without SELECT on all of table";
/// The doubt about a partition whose name is not known.
pub const DROPPED_PARTITION: &str = "a partition was dropped or detached";
/// The doubt after a repair of a topic that keeps the rows of a dropped partition.
pub(super) const ARCHIVE: &str =
    "it was copied again without deletes, because a partition was dropped or detached";
/// Start of the doubt about a table without a key whose snapshot was given up.
pub(super) const UNCOPIED: &str = "its earlier rows are not copied";
pub(super) const RESTARTED: &str = "its capture has started again without a snapshot";
pub(super) const REWRITTEN: &str = "it was rewritten for a column, as by ALTER COLUMN ... USING";
/// Stands for the doubts that exceed the limit of a position, which can be of any kind.
pub(super) const MORE: &str = "and more";

/// The kind of a doubt, which decides the repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// Only the topic has the rows of a partition. It may be their archive, so a user must decide.
    Partition,
    /// The same rows have other values, which are no new events.
    Values,
    /// A foreign key has deleted or updated rows. This can happen all the time, so repairs are paced.
    Cascade,
    Rows,
}

impl Doubt {
    pub fn of(text: &str) -> Self {
        if text.starts_with(CASCADE) {
            Self::Cascade
        } else if text == MORE || text.contains("partition ") && text.ends_with(" or detached") {
            Self::Partition
        } else if text == REWRITTEN || text.starts_with("type ") {
            Self::Values
        } else {
            Self::Rows
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_texts_keep_their_kinds() {
        for (text, kind) in [
            ("partition p1 was dropped or detached", Doubt::Partition),
            ("and more", Doubt::Partition),
            (DROPPED_PARTITION, Doubt::Partition),
            (ARCHIVE, Doubt::Partition),
            ("type mood has a renamed value", Doubt::Values),
            ("type pair has other attributes", Doubt::Values),
            (REWRITTEN, Doubt::Values),
            (CASCADE, Doubt::Cascade),
            ("constraint t_pkey was dropped or detached", Doubt::Rows),
            ("partition p5 was attached with rows", Doubt::Rows),
            ("partition p7 was truncated or rewritten", Doubt::Rows),
        ] {
            assert_eq!(Doubt::of(text), kind, "{text}");
        }
    }
}
