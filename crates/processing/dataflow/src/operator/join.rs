//! Symmetric hash join of all types. Each side stores its rows by join key, and a change on one
//! side probes the other.
//!
//! The value of a stored row is its number of copies, followed by its number of matches if the join
//! type needs it.

use super::Step;
use super::probe::{KeyedRows, Partner, PartnerCounts, Probe};
use crate::codec::Codec;
use crate::delta::{Delta, Expression};
use crate::expiry::Expiry;
use crate::store::{Slot, Store, after_number, number};
use arrow::array::{BooleanArray, new_null_array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use std::sync::Arc;

/// Rows of a side that appear in the output without a partner.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unpaired {
    Never,
    /// Outer and anti joins.
    Unmatched,
    /// Outer and anti joins that emit a row only when it expires without a match.
    Expired,
    /// Semi joins.
    Matched,
    /// Mark joins: all rows, with a column that says whether they match.
    Marked,
}

pub struct Side {
    pub table: usize,
    pub keys: Vec<Expression>,
    pub schema: SchemaRef,
    /// Codec of the rows; `None` for the records of a stream, which are not stored.
    pub codec: Option<Codec>,
    pub expiry: Expiry,
    /// Lowest and highest expiry of a row's partners, relative to the row's own expiry. `None` if
    /// the range is unbounded.
    pub partner_range_ms: Option<(i64, i64)>,
    pub unpaired: Unpaired,
}

pub struct Join {
    pub sides: [Side; 2],
    pub keys: Codec,
    pub nulls_match: bool,
    /// Join condition over `pair_schema`, in addition to the equality of the keys.
    pub filter: Option<Expression>,
    pub pair_schema: SchemaRef,
    pub emits_pairs: bool,
    /// Expiry times are rounded up to multiples of this, so that a probe visits few panes.
    pub pane_ms: i64,
    pub is_append_only: bool,
    /// Set if the state has every record of both sides.
    pub is_unbounded: bool,
}

impl Join {
    pub(super) fn apply(&self, index: usize, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let side = &self.sides[index];
        let keyed = self.keyed(side, input, step.store)?;
        let found = Probe::run(self, index, &keyed, step)?;
        for pairs in &found.pairs {
            step.emit_for(pairs, pairs.columns().to_vec())?;
        }
        self.update_partners(1 - index, found.partners.into_iter(), step)?;
        if let Some(codec) = &side.codec {
            let rows = codec.encode(keyed.delta.columns())?;
            for row in keyed.matchable.iter().copied() {
                let slot = Slot {
                    table: side.table,
                    expiry: self.pane(keyed.expiries[row]),
                    key: keyed.keys.get(row),
                };
                let copies = step.store.count(slot, rows.get(row))? + keyed.delta.weights[row];
                side.store(
                    step.store,
                    slot,
                    rows.get(row),
                    [copies, found.matches[row]],
                );
            }
        }
        if side.unpaired == Unpaired::Expired {
            let rows: Vec<usize> = (0..keyed.delta.len())
                .filter(|row| !keyed.can_match(*row))
                .collect();
            return self.emit_unpaired(
                index,
                &keyed.delta.take(&rows)?,
                &vec![0; rows.len()],
                step,
            );
        }
        self.emit_unpaired(index, &keyed.delta, &found.matches, step)
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        for (index, side) in self.sides.iter().enumerate() {
            let panes = step.expire(side.table, watermark_ms)?;
            let (Unpaired::Expired, Some(codec)) = (side.unpaired, &side.codec) else {
                continue;
            };
            let entries = panes.iter().flat_map(|pane| pane.entries());
            let unmatched = entries.filter(|(_, _, value)| number(after_number(value)) == 0);
            let (rows, weights): (Vec<_>, _) = unmatched
                .map(|(_, row, value)| (row, number(value)))
                .unzip();
            let rows = Delta::new(&side.schema, codec.decode(rows)?, weights)?;
            self.emit_unpaired(index, &rows, &vec![0; rows.len()], step)?;
        }
        Ok(())
    }

    pub(super) const fn pane(&self, expiry: i64) -> i64 {
        expiry.saturating_add(expiry.saturating_neg().rem_euclid(self.pane_ms))
    }

    fn keyed(&self, side: &Side, input: &Delta, store: &Store) -> Result<KeyedRows> {
        let delta = match &side.codec {
            // An update of columns that the join does not read must not visit all partners.
            Some(codec) if input.weights.iter().any(|weight| *weight < 0) => {
                input.consolidated(codec)?
            }
            _ => input.clone(),
        };
        let keys = delta.evaluate_all(&side.keys)?;
        let nulls = keys
            .iter()
            .filter(|_| !self.nulls_match)
            .map(|key| key.logical_nulls());
        let nulls = nulls.fold(None, |all, one| {
            NullBuffer::union(all.as_ref(), one.as_ref())
        });
        let mut keyed = KeyedRows {
            keys: self.keys.encode_keys(&keys)?,
            nulls,
            matchable: Vec::new(),
            expiries: side.expiry.of(&delta)?,
            delta,
        };
        let mut rows = Vec::from_iter((0..keyed.delta.len()).filter(|row| keyed.can_match(*row)));
        store.sort_for_reading(&mut rows, |row| keyed.keys.get(row));
        keyed.matchable = rows;
        Ok(keyed)
    }

    /// Changes the number of matches of stored rows, and corrects those that gain their first match
    /// or lose their last.
    fn update_partners<'a>(
        &self,
        index: usize,
        partners: impl Iterator<Item = (Partner<'a>, PartnerCounts)>,
        step: &mut Step<'_>,
    ) -> Result<()> {
        let side = &self.sides[index];
        let mut rows = Vec::new();
        let mut weights = Vec::new();
        let mut matches = Vec::new();
        for (Partner { expiry, key, row }, counts) in partners.filter(|(_, one)| one.change != 0) {
            let slot = Slot {
                table: side.table,
                expiry,
                key,
            };
            let PartnerCounts {
                copies,
                matches: old,
                change,
            } = counts;
            side.store(step.store, slot, &row, [copies, old + change]);
            if side.unpaired != Unpaired::Expired && (old == 0 || old + change == 0) {
                rows.push(row);
                weights.extend([-copies, copies]);
                matches.extend([old, old + change]);
            }
        }
        let Some(codec) = side.codec.as_ref().filter(|_| !rows.is_empty()) else {
            return Ok(());
        };
        let columns = codec.decode(rows.iter().flat_map(|row| [row.as_slice(); 2]))?;
        self.emit_unpaired(
            index,
            &Delta::new(&side.schema, columns, weights)?,
            &matches,
            step,
        )
    }

    /// Emits those rows of one side that appear without a partner, given the number of matches of
    /// each.
    fn emit_unpaired(
        &self,
        index: usize,
        rows: &Delta,
        matches: &[i64],
        step: &mut Step<'_>,
    ) -> Result<()> {
        let wants_match = match self.sides[index].unpaired {
            Unpaired::Never => return Ok(()),
            Unpaired::Marked => {
                let mut columns = rows.columns().to_vec();
                columns.push(Arc::new(
                    matches
                        .iter()
                        .map(|count| Some(*count > 0))
                        .collect::<BooleanArray>(),
                ));
                return step.emit_for(rows, columns);
            }
            Unpaired::Matched => true,
            Unpaired::Unmatched | Unpaired::Expired => false,
        };
        let rows = rows.take(
            &(0..rows.len())
                .filter(|row| (matches[*row] > 0) == wants_match)
                .collect::<Vec<_>>(),
        )?;
        let others = self.sides[1 - index]
            .schema
            .fields()
            .iter()
            .filter(|_| self.emits_pairs);
        let nulls = others.map(|field| new_null_array(field.data_type(), rows.len()));
        let mut columns = [rows.columns().to_vec(), nulls.collect()];
        columns.rotate_left(index);
        step.emit_for(&rows, columns.concat())
    }
}

impl Side {
    /// Stores the copies and matches of a row.
    fn store(&self, store: &mut Store, slot: Slot<'_>, row: &[u8], counts: [i64; 2]) {
        let value = counts.map(i64::to_le_bytes);
        let value = if self.unpaired == Unpaired::Never {
            value[0].as_slice()
        } else {
            value.as_flattened()
        };
        store.set(slot, row, (counts[0] != 0).then_some(value));
    }
}
