//! Compiles joins.

use super::bounds::TimeBound;
use super::time::Time;
use super::{Compiled, Compiler, Properties, codec, column_index, nullable};
use crate::Emit;
use crate::codec::Codec;
use crate::expiry::Expiry;
use crate::operator::Operator;
use crate::operator::join::{Join, Side, Unpaired};
use datafusion::common::{DFSchema, JoinType, NullEquality, Result};
use datafusion::logical_expr::{Expr, Join as JoinPlan};
use millstream_sql_dialect::guard_condition;

/// Number of panes over which the partners of a row are spread in an interval join.
const PANES_PER_INTERVAL: i64 = 4;

impl Compiler<'_> {
    pub(super) fn join(&mut self, plan: &JoinPlan, inputs: [usize; 2]) -> Result<Compiled> {
        let fields = inputs.iter().flat_map(|input| self.schema(*input).iter());
        let fields = fields
            .map(|(table, field)| (table.cloned(), field.clone()))
            .collect();
        let pair = DFSchema::new_with_metadata(fields, Default::default())?;
        let (left_keys, right_keys): (Vec<Expr>, Vec<Expr>) = plan.on.iter().cloned().unzip();
        let (emits_pairs, unpaired) = shape(plan.join_type);
        let mut join = Join {
            sides: [
                self.side(inputs[0], &left_keys, unpaired[0])?,
                self.side(inputs[1], &right_keys, unpaired[1])?,
            ],
            keys: codec(&left_keys, self.schema(inputs[0]))?,
            nulls_match: plan.null_equality == NullEquality::NullEqualsNull,
            filter: plan
                .filter
                .as_ref()
                .map(|filter| self.expression(&guard_condition(filter.clone(), &pair)?, &pair))
                .transpose()?,
            pair_schema: nullable(&pair),
            emits_pairs,
            pane_ms: 1,
            is_append_only: false,
            is_unbounded: false,
        };
        let below = inputs.map(|input| self.inherit(input));
        if below.iter().all(|side| side.reads_records)
            && let Some(subquery) = below.iter().rposition(|side| side.mixes_records)
        {
            let side = &mut join.sides[subquery];
            side.codec = Some(Codec::of(&side.schema)?);
        }
        let bounds = self.bounds(plan, inputs, &pair);
        self.check_join(&join)?;
        let mut times = Vec::new();
        for bound in bounds {
            times.extend(self.expire_by(bound, &mut join, inputs)?);
        }
        join.is_unbounded =
            join.sides[0].expiry.is_never() && below.iter().all(|side| side.grows_with_records);
        join.is_append_only = below.iter().all(|side| side.is_append_only)
            && join
                .sides
                .iter()
                .all(|side| !matches!(side.unpaired, Unpaired::Unmatched | Unpaired::Marked));
        let is_stream = join.sides.iter().any(|side| side.codec.is_none());
        join.is_append_only |= is_stream;
        let properties = Properties {
            is_append_only: join.is_append_only,
            grows_with_records: (0..2).any(|side| {
                below[side].grows_with_records && (emits_pairs || unpaired[side] != Unpaired::Never)
            }),
            reads_records: below.iter().any(|side| side.reads_records),
            mixes_records: (0..2)
                .any(|side| below[side].mixes_records && join.sides[side].codec.is_none()),
            keys: self.join_keys(&join, inputs, [&left_keys, &right_keys]),
            times,
        };
        Ok((Operator::Join(Box::new(join)), properties))
    }

    fn side(&mut self, input: usize, keys: &[Expr], unpaired: Unpaired) -> Result<Side> {
        let schema = self.schema(input);
        let is_stored =
            self.options.emit != Emit::Stream || !self.drafts[input].properties.reads_records;
        Ok(Side {
            table: self.new_table(),
            keys: self.expressions(keys, schema)?,
            schema: nullable(schema),
            codec: is_stored
                .then(|| Codec::of(schema.as_arrow()))
                .transpose()?,
            expiry: Expiry::default(),
            partner_range_ms: None,
            unpaired,
        })
    }

    fn check_join(&self, join: &Join) -> Result<()> {
        if join.sides.iter().all(|side| side.codec.is_none()) {
            return Err(self.refuse("this join of two topics", "use CREATE MATERIALIZED VIEW"));
        }
        if (0..2).any(|side| {
            join.sides[side].codec.is_none() && join.sides[1 - side].unpaired != Unpaired::Never
        }) {
            let instead = "write topic LEFT JOIN latest(table), or use CREATE MATERIALIZED VIEW";
            return Err(self.refuse(
                "a join that returns rows of the table without a record",
                instead,
            ));
        }
        Ok(())
    }

    /// Uses a time bound to expire the stored rows of both sides. Returns the bound's times as they
    /// apply to the join's output.
    fn expire_by(
        &mut self,
        mut bound: TimeBound,
        join: &mut Join,
        inputs: [usize; 2],
    ) -> Result<Vec<(Expr, Time)>> {
        if !(self.apply_requirements(&mut bound.sides[0].1)?
            && self.apply_requirements(&mut bound.sides[1].1)?)
        {
            return Ok(Vec::new());
        }
        let lags_ms = bound.lags_ms();
        let low = bound.low_ms + lags_ms[1] - lags_ms[0];
        let high = bound.high_ms + lags_ms[1] - lags_ms[0];
        join.pane_ms = ((high - low) / PANES_PER_INTERVAL).max(1);
        let mut times = Vec::new();
        for (index, (expr, time)) in bound.sides.into_iter().enumerate() {
            let side = &mut join.sides[index];
            side.expiry.0.push((
                self.expression(&expr, self.schema(inputs[index]))?,
                lags_ms[index],
            ));
            side.partner_range_ms = Some([(low, high), (-high, -low)][index]);
            if self.options.emit == Emit::Final && side.unpaired == Unpaired::Unmatched {
                side.unpaired = Unpaired::Expired;
            }
            // The output has no event time for a side that is padded with NULL or omitted.
            if join.sides[1 - index].unpaired == Unpaired::Never {
                times.push((
                    expr,
                    Time {
                        lag_ms: lags_ms[index] + join.pane_ms - 1,
                        hop: None,
                        ..time
                    },
                ));
            }
        }
        Ok(times)
    }

    /// A key of one side stays unique if each of its rows has at most one partner. Keys of both
    /// sides are unique together.
    fn join_keys(&self, join: &Join, inputs: [usize; 2], on: [&[Expr]; 2]) -> Vec<Vec<usize>> {
        let mut keys = inputs.map(|input| self.inherit(input).keys);
        let is_unpaired = join
            .sides
            .each_ref()
            .map(|side| side.unpaired != Unpaired::Never);
        if !join.emits_pairs {
            return std::mem::take(&mut keys[usize::from(is_unpaired[1])]);
        }
        let is_lookup = [0, 1].map(|side| {
            let joined: Vec<usize> = on[side]
                .iter()
                .filter_map(|key| column_index(key, self.schema(inputs[side])))
                .collect();
            !is_unpaired[side]
                && keys[side]
                    .iter()
                    .any(|key| key.iter().all(|column| joined.contains(column)))
        });
        keys[1]
            .iter_mut()
            .flatten()
            .for_each(|column| *column += join.sides[0].schema.fields().len());
        let kept = (0..2)
            .filter(|side| is_lookup[1 - side])
            .flat_map(|side| keys[side].clone());
        let both = keys[0].iter().flat_map(|left| {
            keys[1]
                .iter()
                .map(move |right| [left.as_slice(), right].concat())
        });
        kept.chain(both.filter(|_| is_unpaired != [true, true]))
            .collect()
    }
}

/// Returns whether a join emits pairs, and which rows of each side it emits without a match.
const fn shape(join_type: JoinType) -> (bool, [Unpaired; 2]) {
    match join_type {
        JoinType::Inner => (true, [Unpaired::Never, Unpaired::Never]),
        JoinType::Left => (true, [Unpaired::Unmatched, Unpaired::Never]),
        JoinType::Right => (true, [Unpaired::Never, Unpaired::Unmatched]),
        JoinType::Full => (true, [Unpaired::Unmatched, Unpaired::Unmatched]),
        JoinType::LeftSemi => (false, [Unpaired::Matched, Unpaired::Never]),
        JoinType::RightSemi => (false, [Unpaired::Never, Unpaired::Matched]),
        JoinType::LeftAnti => (false, [Unpaired::Unmatched, Unpaired::Never]),
        JoinType::RightAnti => (false, [Unpaired::Never, Unpaired::Unmatched]),
        JoinType::LeftMark => (false, [Unpaired::Marked, Unpaired::Never]),
        JoinType::RightMark => (false, [Unpaired::Never, Unpaired::Marked]),
    }
}
