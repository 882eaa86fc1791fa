//! Acknowledgements of a member, validated as Kafka does.

use crate::Error;

/// Acknowledgement type of a record. Part of the protocol: never renumber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The log has no record at this offset.
    Gap,
    /// The record was processed.
    Accept,
    /// Deliver the record again.
    Release,
    /// The record cannot be processed by any member.
    Reject,
    /// The record is still being processed: restart its lock (KIP-1222).
    Renew,
}

impl Kind {
    #[must_use]
    pub const fn of_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Gap),
            1 => Some(Self::Accept),
            2 => Some(Self::Release),
            3 => Some(Self::Reject),
            4 => Some(Self::Renew),
            _ => None,
        }
    }
}

/// Acknowledgement of adjacent records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    /// First offset.
    pub(super) first: i64,
    /// Last offset, inclusive.
    pub(super) last: i64,
    /// One type for all records, or one per record.
    kinds: Vec<Kind>,
}

impl Acknowledgement {
    /// Validates the acknowledgements of one partition: `(first, last, kinds)`, sorted by offset.
    ///
    /// # Errors
    /// `InvalidAcknowledgement` for unsorted offsets, missing or unknown types, and for `Renew`
    /// unless `renews` allows it.
    pub fn parse(batches: &[(i64, i64, Vec<i8>)], renews: bool) -> Result<Vec<Self>, Error> {
        let mut before = -1;
        let mut parsed = Vec::with_capacity(batches.len());
        for (first, last, ids) in batches {
            if first > last {
                return Err(invalid(format!(
                    "the range {first} to {last} ends before it starts"
                )));
            }
            // This also finds offsets that appear twice.
            if *first < before {
                return Err(invalid(format!(
                    "record {first} is acknowledged after record {before}"
                )));
            }
            let records = last
                .checked_sub(*first)
                .and_then(|span| usize::try_from(span).ok()?.checked_add(1));
            if ids.is_empty() || (ids.len() > 1 && Some(ids.len()) != records) {
                let count = ids.len();
                return Err(invalid(format!(
                    "{count} types for records {first} to {last}: expected one, or one per record"
                )));
            }
            let kinds = ids.iter().map(|id| {
                Kind::of_id(*id)
                    .filter(|kind| renews || *kind != Kind::Renew)
                    .ok_or(*id)
            });
            let kinds = kinds.collect::<Result<Vec<Kind>, i8>>();
            let kinds =
                kinds.map_err(|id| invalid(format!("unknown acknowledgement type {id}")))?;
            before = *last;
            parsed.push(Self {
                first: *first,
                last: *last,
                kinds,
            });
        }
        Ok(parsed)
    }

    /// Type for the record at `offset`, which must be in the range.
    pub(super) fn kind_at(&self, offset: i64) -> Kind {
        let index = usize::try_from(offset - self.first).unwrap_or(0);
        self.kinds
            .get(index)
            .or_else(|| self.kinds.first())
            .copied()
            .unwrap_or(Kind::Gap)
    }

    /// End of the run of equal types that starts at `offset`.
    pub(super) fn kind_until(&self, offset: i64) -> i64 {
        if self.kinds.len() <= 1 {
            return self.last + 1;
        }
        let kind = self.kind_at(offset);
        (offset + 1..=self.last)
            .find(|next| self.kind_at(*next) != kind)
            .unwrap_or(self.last + 1)
    }
}

const fn invalid(why: String) -> Error {
    Error::InvalidAcknowledgement { why }
}
