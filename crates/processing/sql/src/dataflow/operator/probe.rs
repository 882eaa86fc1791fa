//! Finds the stored partners of the rows that arrive on one side of a join.

use super::Step;
use super::join::{Join, Unpaired};
use crate::dataflow::codec::EncodedRows;
use crate::dataflow::delta::Delta;
use crate::dataflow::store::{Blob, NEVER, number};
use arrow::buffer::NullBuffer;
use datafusion::common::{HashMap, Result, exec_err};
use std::ops::RangeInclusive;

/// Number of pairs for which the join condition is evaluated at once.
const CANDIDATES_MAX: usize = 4096;
/// Maximum weight of a pair, which leaves room for sums of weights.
const WEIGHT_MAX: u64 = 1 << 40;

/// Arriving rows with their join keys.
pub(super) struct KeyedRows {
    pub(super) delta: Delta,
    pub(super) keys: EncodedRows,
    pub(super) nulls: Option<NullBuffer>,
    pub(super) expiries: Vec<i64>,
}

impl KeyedRows {
    pub(super) fn can_match(&self, row: usize) -> bool {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
    }
}

/// Address of a stored row.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Partner<'a> {
    pub(super) expiry: i64,
    pub(super) key: &'a [u8],
    pub(super) row: Blob,
}

/// An arriving row and a stored row with the same key.
struct Candidate<'a> {
    row: usize,
    expiry: i64,
    stored: &'a [u8],
    copies: i64,
}

pub(super) struct Probe<'a> {
    join: &'a Join,
    /// Side of the arriving rows.
    index: usize,
    keyed: &'a KeyedRows,
    pair_bytes: usize,
    pub(super) pairs: Vec<Delta>,
    /// Number of matches of each arriving row.
    pub(super) matches: Vec<i64>,
    /// Change of the number of matches of stored rows, if their side counts them.
    pub(super) partners: HashMap<Partner<'a>, i64>,
}

impl<'a> Probe<'a> {
    pub(super) fn run(
        join: &'a Join,
        index: usize,
        keyed: &'a KeyedRows,
        step: &Step<'_>,
    ) -> Result<Self> {
        let matches = vec![0; keyed.delta.len()];
        let mut probe = Self {
            join,
            index,
            keyed,
            pair_bytes: 0,
            pairs: Vec::new(),
            matches,
            partners: HashMap::new(),
        };
        let mut candidates = Vec::new();
        for row in (0..keyed.delta.len()).filter(|row| keyed.can_match(*row)) {
            for (expiry, pane) in step
                .store
                .panes(join.sides[1 - index].table, probe.partner_panes(row))
            {
                let Some(bucket) = pane.buckets.get(keyed.keys.get(row)) else {
                    continue;
                };
                for (stored, value) in bucket.iter() {
                    candidates.push(Candidate {
                        row,
                        expiry: *expiry,
                        stored,
                        copies: number(value),
                    });
                    if candidates.len() == CANDIDATES_MAX {
                        probe.match_candidates(&std::mem::take(&mut candidates))?;
                        step.check_size(probe.pair_bytes)?;
                    }
                }
            }
        }
        probe.match_candidates(&candidates)?;
        Ok(probe)
    }

    /// Returns the panes that can have partners of a row.
    fn partner_panes(&self, row: usize) -> RangeInclusive<i64> {
        let pane = |distance| {
            self.join
                .pane(self.keyed.expiries[row].saturating_add(distance))
        };
        self.join.sides[self.index]
            .partner_range_ms
            .map_or(i64::MIN..=NEVER, |(low, high)| pane(low)..=pane(high))
    }

    /// Records the candidates that satisfy the join condition.
    fn match_candidates(&mut self, candidates: &[Candidate<'_>]) -> Result<()> {
        let join = self.join;
        let keyed = self.keyed;
        let other = &join.sides[1 - self.index];
        let Some(codec) = other.codec.as_ref().filter(|_| !candidates.is_empty()) else {
            return Ok(());
        };
        let arriving = keyed
            .delta
            .take(&candidates.iter().map(|one| one.row).collect::<Vec<_>>())?;
        let mut columns = [
            arriving.columns().to_vec(),
            codec.decode(candidates.iter().map(|one| one.stored))?,
        ];
        columns.rotate_left(self.index);
        let mut pairs = arriving.with_columns(&join.pair_schema, columns.concat())?;
        let passed = join.filter.as_ref().map_or_else(
            || Ok((0..pairs.len()).collect()),
            |filter| pairs.matching(filter),
        )?;
        for pair in &passed {
            let Candidate {
                row,
                expiry,
                stored,
                copies,
            } = candidates[*pair];
            self.matches[row] += copies;
            if other.unpaired != Unpaired::Never {
                let partner = Partner {
                    expiry,
                    key: keyed.keys.get(row),
                    row: Blob::from_slice(stored),
                };
                *self.partners.entry(partner).or_default() += pairs.weights[*pair];
            }
            pairs.weights[*pair] = pairs.weights[*pair].saturating_mul(copies);
            if pairs.weights[*pair].unsigned_abs() > WEIGHT_MAX {
                return exec_err!(
                    "a join yields more than {WEIGHT_MAX} copies of a row; narrow its condition"
                );
            }
        }
        if join.emits_pairs && !passed.is_empty() {
            let pairs = pairs.take(&passed)?;
            self.pair_bytes +=
                pairs.rows.get_array_memory_size() + size_of_val(pairs.weights.as_slice());
            self.pairs.push(pairs);
        }
        Ok(())
    }
}
