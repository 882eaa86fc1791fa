//! Recognizes dead letters of the same record. Each reader that fails writes one, but all readers
//! get the record that is sent again.

use super::SentRanges;
use super::plan::Planned;
use crate::records::dead_letter::{DeadLetter, Origin};
use crate::records::select::Source;
use millstream_record::Columns;
use millstream_task::Error;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Number of origins that a request remembers. Beyond it, a record can be written more than once.
const ORIGINS_MAX: usize = 1_000_000;

/// Identity of a record that failed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OriginId {
    pub offset: i64,
    pub partition: i32,
    /// Hash of topic, key and value. A topic that is created again reuses its offsets.
    hash: u64,
}

impl OriginId {
    /// `at` is the index of the dead letter in `records`.
    pub fn new(origin: &Origin, records: &Columns, at: usize) -> Self {
        let parts = (&origin.topic, records.keys.get(at), records.values.get(at));
        Self {
            offset: origin.offset,
            partition: origin.partition,
            hash: BuildHasherDefault::<DefaultHasher>::default().hash_one(parts),
        }
    }
}

/// Records that have returned to their origin.
#[derive(Default)]
pub struct SentOrigins(BTreeSet<OriginId>);

impl SentOrigins {
    /// Reads the dead letters that earlier requests have sent.
    pub async fn read(source: &Source, sent: &SentRanges) -> Result<Self, Error> {
        let mut origins = Self::default();
        for (from, mut offsets) in sent.spans() {
            while offsets.start < offsets.end {
                let chunk = source.read(from, offsets.start, offsets.end).await?;
                offsets.start = chunk.next;
                let records = &chunk.records;
                for at in chunk.selected.iter().map(|at| *at as usize) {
                    if let Some(sent) = sent.get(from, records.offsets[at])
                        && let Some(letter) = DeadLetter::of(&source.name, records, at)
                        && let Some(origin) = letter.origin.filter(|one| one.topic == sent.topic)
                    {
                        origins.add(OriginId::new(&origin, records, at));
                    }
                }
            }
        }
        Ok(origins)
    }

    pub fn add(&mut self, origin: OriginId) {
        self.0.insert(origin);
        if self.0.len() > ORIGINS_MAX {
            self.0.pop_first();
        }
    }

    /// Takes the records of the next transaction from `waiting`, and marks the duplicates. Further
    /// dead letters of a record stay until it is known whether the first one was written.
    pub fn take_next(&self, waiting: &mut Vec<Planned>) -> Vec<Planned> {
        let mut taken = BTreeSet::new();
        let is_next = |one: &mut Planned| {
            one.is_duplicate = one.origin.is_some_and(|origin| self.0.contains(&origin));
            one.is_duplicate || one.origin.is_none_or(|origin| taken.insert(origin))
        };
        waiting.extract_if(.., is_next).collect()
    }
}
