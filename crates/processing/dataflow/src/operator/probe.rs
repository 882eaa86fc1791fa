//! Finds the stored partners of the rows that arrive on one side of a join.

use super::join::{Join, Unpaired};
use super::{Event, Step};
use crate::codec::EncodedRows;
use crate::delta::Delta;
use crate::store::{Blob, Cursor, NEVER, Slot, Stored, after_number, number};
use crate::watermark;
use arrow::buffer::NullBuffer;
use datafusion::common::{HashMap, Result, exec_err};
use std::ops::RangeInclusive;

/// Number of pairs for which the join condition is evaluated at once.
const CANDIDATES_MAX: usize = 4096;
/// The same limit for the size of their rows.
const CANDIDATE_BYTES_MAX: usize = 4 << 20;
/// Maximum weight of a pair, which leaves room for sums of weights.
const WEIGHT_MAX: u64 = 1 << 40;

/// Arriving rows with their join keys.
pub(super) struct KeyedRows {
    pub(super) delta: Delta,
    pub(super) keys: EncodedRows,
    pub(super) nulls: Option<NullBuffer>,
    /// Rows that can match, in the order in which the store reads their keys best.
    pub(super) matchable: Vec<usize>,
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

pub(super) struct PartnerCounts {
    pub(super) copies: i64,
    pub(super) matches: i64,
    /// Change of `matches`.
    pub(super) change: i64,
}

/// An arriving row and a stored row with the same key.
struct Candidate<'a> {
    row: usize,
    expiry: i64,
    stored: Stored<'a>,
    copies: i64,
    matches: i64,
}

/// Candidates for which the join condition is not evaluated yet.
#[derive(Default)]
struct Candidates<'a> {
    list: Vec<Candidate<'a>>,
    bytes: usize,
}

pub(super) struct Probe<'a> {
    join: &'a Join,
    /// Side of the arriving rows.
    index: usize,
    keyed: &'a KeyedRows,
    /// Average size of an arriving row.
    row_bytes: usize,
    /// Memory of `pairs` and `partners`.
    bytes: usize,
    pub(super) pairs: Vec<Delta>,
    /// Number of matches of each arriving row.
    pub(super) matches: Vec<i64>,
    /// The matching stored rows, if their side counts matches.
    pub(super) partners: HashMap<Partner<'a>, PartnerCounts>,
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
            row_bytes: keyed.delta.row_bytes(),
            bytes: 0,
            pairs: Vec::new(),
            matches,
            partners: HashMap::new(),
        };
        let table = join.sides[1 - index].table;
        let mut candidates = Candidates::default();
        if join.sides[1 - index].codec.is_none() {
            return Ok(probe);
        }
        // Rows with one key share a read from the disk.
        let has_disk = step.store.copy().is_some();
        let is_same = |a: &usize, b: &usize| has_disk && keyed.keys.get(*a) == keyed.keys.get(*b);
        let panes = probe.open_panes(step)?;
        let mut unbounded = Vec::new();
        for rows in keyed.matchable.chunk_by(is_same) {
            let key = keyed.keys.get(rows[0]);
            unbounded.clear();
            for row in rows {
                let expiries = probe.partner_panes(*row);
                unbounded.extend(expiries.contains(&NEVER).then_some(*row));
                let first = panes.partition_point(|expiry| expiry < expiries.start());
                for &expiry in panes[first..]
                    .iter()
                    .take_while(|one| *one <= expiries.end())
                {
                    let stored = step.store.all_items(Slot { table, expiry, key })?;
                    probe.pair(&[*row], (expiry, stored), &mut candidates, step)?;
                }
            }
            if !unbounded.is_empty() {
                let stored = step.store.all_items(Slot::permanent(table, key))?;
                probe.pair(&unbounded, (NEVER, stored), &mut candidates, step)?;
            }
        }
        probe.match_candidates(&candidates.list)?;
        Ok(probe)
    }

    /// Pairs arriving rows with the stored rows of a bucket, which has the given expiry.
    fn pair<'s>(
        &mut self,
        rows: &[usize],
        (expiry, bucket): (i64, Cursor<'s>),
        candidates: &mut Candidates<'s>,
        step: &Step<'_>,
    ) -> Result<()> {
        for entry in bucket {
            let (stored, value) = entry?;
            for row in rows {
                candidates.bytes += stored.len() + self.row_bytes;
                candidates.list.push(Candidate {
                    row: *row,
                    expiry,
                    stored: stored.clone(),
                    copies: number(&value),
                    matches: number(after_number(&value)),
                });
                if candidates.list.len() == CANDIDATES_MAX || candidates.bytes > CANDIDATE_BYTES_MAX
                {
                    self.match_candidates(&candidates.list)?;
                    candidates.list.clear();
                    candidates.bytes = 0;
                    step.check_size(self.bytes)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the expiries of the stored panes that can have partners of any row.
    fn open_panes(&self, step: &Step<'_>) -> Result<Vec<i64>> {
        let other = &self.join.sides[1 - self.index];
        if other.expiry.is_never() {
            return Ok(Vec::new());
        }
        let ranges = self
            .keyed
            .matchable
            .iter()
            .map(|row| self.partner_panes(*row));
        let (mut from, to) = ranges.fold((NEVER, i64::MIN), |(from, to), range| {
            (from.min(*range.start()), to.max(*range.end()))
        });
        // A change of a table must not correct the rest of a window that is closing in parts.
        if let (Event::Rows(_), Some(watermark_ms)) = (step.event, watermark::get(step.store)) {
            from = from.max(watermark_ms.saturating_add(1));
        }
        step.store.expiries(other.table, from..=to)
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
            codec.decode(candidates.iter().map(|one| &*one.stored))?,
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
                ref stored,
                copies,
                matches,
            } = candidates[*pair];
            self.matches[row] += copies;
            if other.unpaired != Unpaired::Never {
                let partner = Partner {
                    expiry,
                    key: keyed.keys.get(row),
                    row: Blob::from(&stored[..]),
                };
                let counts = self.partners.entry(partner).or_insert_with(|| {
                    self.bytes += size_of::<(Partner<'_>, PartnerCounts)>() + stored.len();
                    PartnerCounts {
                        copies,
                        matches,
                        change: 0,
                    }
                });
                counts.change += pairs.weights[*pair];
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
            self.bytes +=
                pairs.rows.get_array_memory_size() + size_of_val(pairs.weights.as_slice());
            self.pairs.push(pairs);
        }
        Ok(())
    }
}
