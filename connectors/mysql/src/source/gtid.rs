//! MySQL's global transaction ids and sets of them.

use mysql_async::Sid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// The id of one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gtid {
    /// UUID of the server that first committed it, with `:TAG` if it has one (MySQL 8.3).
    pub origin: String,
    pub number: u64,
}

impl Gtid {
    pub fn new(uuid: [u8; 16], tag: Option<&str>, number: u64) -> Self {
        let mut origin = uuid::Uuid::from_bytes(uuid).to_string();
        if let Some(tag) = tag {
            origin.push(':');
            origin.push_str(tag);
        }
        Self { origin, number }
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.origin, self.number)
    }
}

/// A set of transactions. Its text is that of `@@gtid_executed`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct GtidSet {
    /// The ranges of an origin are sorted, and neither overlap nor touch.
    origins: BTreeMap<String, Vec<Range<u64>>>,
}

impl GtidSet {
    pub fn insert(&mut self, gtid: Gtid) {
        self.insert_range(gtid.origin, gtid.number..gtid.number.saturating_add(1));
    }

    pub fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// Returns the transactions of this set that `other` lacks.
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = Self::default();
        for (origin, ranges) in &self.origins {
            let holes = other.origins.get(origin).map_or(&[][..], Vec::as_slice);
            for range in ranges {
                let mut start = range.start;
                for hole in holes.iter().take_while(|hole| hole.start < range.end) {
                    rest.insert_range(origin.clone(), start..hole.start);
                    start = start.max(hole.end);
                }
                rest.insert_range(origin.clone(), start..range.end);
            }
        }
        rest
    }

    /// Converts the set for a binlog request.
    pub fn sids(&self) -> std::io::Result<Vec<Sid<'static>>> {
        self.texts().map(|text| text.parse()).collect()
    }

    fn insert_range(&mut self, origin: String, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let ranges = self.origins.entry(origin).or_default();
        let first = ranges.partition_point(|it| it.end < range.start);
        let end = ranges.partition_point(|it| it.start <= range.end);
        for merged in ranges.drain(first..end) {
            range = range.start.min(merged.start)..range.end.max(merged.end);
        }
        ranges.insert(first, range);
    }

    fn texts(&self) -> impl Iterator<Item = String> {
        self.origins.iter().map(|(origin, ranges)| {
            let ranges = ranges.iter().map(|range| match range.end - 1 {
                last if last == range.start => format!(":{last}"),
                last => format!(":{}-{last}", range.start),
            });
            std::iter::once(origin.clone()).chain(ranges).collect()
        })
    }
}

impl TryFrom<String> for GtidSet {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let malformed = || format!("{text:?} is not a GTID set");
        let mut set = Self::default();
        for entry in text.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let (uuid, parts) = entry.split_once(':').ok_or_else(malformed)?;
            let uuid = uuid::Uuid::try_parse(uuid).map_err(|_| malformed())?;
            let mut origin = uuid.to_string();
            for part in parts.split(':') {
                if !part.starts_with(|c: char| c.is_ascii_digit()) {
                    origin = format!("{uuid}:{part}");
                    continue;
                }
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let (Ok(first), Ok(last)) = (first.parse(), last.parse::<u64>()) else {
                    return Err(malformed());
                };
                set.insert_range(origin.clone(), first..last.saturating_add(1));
            }
        }
        Ok(set)
    }
}

impl From<GtidSet> for String {
    fn from(set: GtidSet) -> Self {
        set.to_string()
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.texts().collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "01010101-0101-0101-0101-010101010101";

    fn set(ranges: &str) -> GtidSet {
        GtidSet::try_from(format!("{A}:{ranges}")).unwrap()
    }

    #[test]
    fn inserts_close_gaps() {
        let mut executed = set("1-3:5:9");
        executed.insert(Gtid::new([1; 16], None, 4));
        executed.insert(Gtid::new([1; 16], None, 7));
        executed.insert(Gtid::new([1; 16], None, 2));
        assert_eq!(executed.to_string(), format!("{A}:1-5:7:9"));
    }

    #[test]
    fn tags_are_separate_origins() {
        let mut executed = set("1-2:fix:1");
        executed.insert(Gtid::new([1; 16], Some("fix"), 2));
        assert_eq!(executed.to_string(), format!("{A}:1-2,{A}:fix:1-2"));
        assert_eq!(executed.sids().unwrap().len(), 2);
    }

    #[test]
    fn difference_keeps_what_the_other_set_lacks() {
        assert_eq!(set("1-10:20").without(&set("3-4:8-15")), set("1-2:5-7:20"));
        assert!(set("2-3").without(&set("1-9")).is_empty());
        assert_eq!(set("5-6").without(&set("1-2:t:5")), set("5-6"));
    }
}
