//! The keys of many records as hashes, for writers that must not repeat a key.

use crate::Columns;
use xxhash_rust::xxh3::xxh3_128;

/// Lowest bit of an entry, which is set unless the record is a tombstone.
const ROW: u128 = 1;

/// The keys of some records, in 16 bytes each. Keys with the same hash of 127 bits count as equal.
/// A *position* identifies a key. Positions are valid from [`Self::sort`] to the next [`Self::add`].
#[derive(Debug, Default)]
pub struct KeySet(Vec<u128>);

impl KeySet {
    /// Adds the records that have a key.
    pub fn add(&mut self, records: &Columns) {
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            self.0
                .extend(key.map(|key| hash(key) | u128::from(value.is_some())));
        }
    }

    pub fn sort(&mut self) {
        self.0.sort_unstable();
    }

    /// Returns the number of records.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn position(&self, key: &[u8]) -> Option<usize> {
        self.position_of(hash(key))
    }

    /// Returns whether the record at a position has a value.
    #[must_use]
    pub fn is_row(&self, position: usize) -> bool {
        self.0[position] & ROW == ROW
    }

    /// Returns the position of a key that two records with a value have.
    #[must_use]
    pub fn repeated(&self) -> Option<usize> {
        let mut pairs = self.0.windows(2);
        let pair = pairs.find(|pair| pair[0] == pair[1] && pair[0] & ROW == ROW)?;
        self.position_of(pair[0] & !ROW)
    }

    /// Returns both positions of each key that `other` has too. The time follows the smaller set.
    #[must_use]
    pub fn common(&self, other: &Self) -> Vec<(usize, usize)> {
        let smaller = if self.len() < other.len() {
            self
        } else {
            other
        };
        let both = |entry: &u128| {
            let hash = entry & !ROW;
            Some((self.position_of(hash)?, other.position_of(hash)?))
        };
        smaller.0.iter().filter_map(both).collect()
    }

    fn position_of(&self, hash: u128) -> Option<usize> {
        let position = self.0.partition_point(|entry| *entry < hash);
        (self.0.get(position)? & !ROW == hash).then_some(position)
    }
}

fn hash(key: &[u8]) -> u128 {
    xxh3_128(key) & !ROW
}
