//! Object names: partition, first and last offset, and the restore that came before. Stored: a changed format would write records
//! twice.

/// Offsets of one object, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    pub partition: i32,
    pub first: i64,
    pub last: i64,
    /// Id of the branch of these offsets. A restored topic uses the offsets of lost records again.
    pub branch: i64,
}

impl Range {
    /// Formats the object name without its path.
    pub fn name(&self, suffix: &str) -> String {
        let branch = match self.branch {
            0 => String::new(),
            id => format!("-{id}"),
        };
        format!(
            "{}{:020}{branch}.{suffix}",
            prefix(self.partition, self.first),
            self.last
        )
    }

    /// Parses the offsets of an object name.
    pub fn parse(name: &str, suffix: &str) -> Option<Self> {
        let stem = name.strip_suffix(suffix)?.strip_suffix('.')?;
        let mut parts = stem.split('-');
        let range = Self {
            partition: parts.next()?.parse().ok()?,
            first: parts.next()?.parse().ok()?,
            last: parts.next()?.parse().ok()?,
            branch: parts.next().map_or(Ok(0), str::parse).ok()?,
        };
        (parts.next().is_none() && range.name(suffix) == name).then_some(range)
    }
}

/// Common prefix of the names of objects that start at this offset.
pub(crate) fn prefix(partition: i32, first: i64) -> String {
    format!("{partition}-{first:020}-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn names_round_trip(partition in 0..i32::MAX, first in 0..i64::MAX, more in 0..1000i64, branch in 0..3i64) {
            let range = Range { partition, first, last: first.saturating_add(more), branch };
            prop_assert_eq!(Range::parse(&range.name("parquet"), "parquet"), Some(range));
            prop_assert!(range.name("parquet").starts_with(&prefix(partition, first)));
        }
    }

    #[test]
    fn foreign_names_do_not_parse() {
        for name in [
            "1-2-3.parquet",
            "x-00000000000000000000-00000000000000000001.parquet",
            "0-00000000000000000000-00000000000000000001.jsonl",
            "a",
        ] {
            assert_eq!(Range::parse(name, "parquet"), None, "{name}");
        }
    }
}
