//! One window function over consecutive rows of a partition. Its result for a row is a cell.

use super::batch_aggregate::BatchAggregate;
use super::sorted;
use crate::codec::{Codec, EncodedRows};
use crate::delta::{Delta, Expression, take};
use crate::store::{Blob, after_number, number};
use arrow::array::{ArrayRef, Int64Array};
use datafusion::common::Result;
use datafusion::physical_expr::window::WindowExpr;
use std::iter::once;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
}

impl Ranking {
    /// Returns the rank of a row from the rank of the previous row and its own position, from 1.
    pub(super) const fn next(self, previous: i64, position: i64, is_peer: bool) -> i64 {
        match self {
            Self::Rank | Self::DenseRank if is_peer => previous,
            Self::RowNumber | Self::Rank => position,
            Self::DenseRank => previous + 1,
        }
    }
}

pub enum WindowFunction {
    /// Any function, evaluated by the batch engine. The cell is the result.
    Framed(Arc<dyn WindowExpr>, Codec, FramedCall),
    /// Continues from the previous row. The cell is the rank and the position.
    Ranking(Ranking),
    /// Continues from the previous row.
    Running(Box<Running>),
}

/// The parts of a call that DataFusion's window expression does not show.
pub struct FramedCall {
    pub name: String,
    pub arguments: Vec<Expression>,
    pub filter: Option<Expression>,
    pub ignores_nulls: bool,
    pub is_distinct: bool,
}

/// An aggregate over all rows up to the current one.
pub struct Running {
    pub fold: Fold,
    pub arguments: Vec<Expression>,
    pub filter: Option<Expression>,
    /// Set if the frame includes the later rows with the same sort key.
    pub includes_peers: bool,
}

/// Computation of a running cell from the previous one.
pub enum Fold {
    Aggregate(Box<BatchAggregate>),
    /// `first_value`. The cell is [`OWN`] or [`INHERITED`] and the value, or empty without a value.
    First(Codec),
    /// `last_value`, with the same cell.
    Last(Codec),
}

/// Marks a value that the row itself or one of its peers has.
const OWN: u8 = 1;
/// Marks the value of an earlier row.
const INHERITED: u8 = 0;

/// Rows whose results can have changed, amid the rows that their frames need.
pub(super) struct Slice<'a> {
    pub(super) items: &'a [&'a [u8]],
    pub(super) rows: Delta,
    pub(super) affected: Range<usize>,
}

impl WindowFunction {
    /// Returns the cells of the affected rows. `previous` is the cell of the row before them.
    pub(super) fn cells(&self, slice: &Slice<'_>, previous: &[u8]) -> Result<Vec<Blob>> {
        match self {
            Self::Framed(function, codec, _) => {
                let results = codec.encode(&[function.evaluate(&slice.rows.rows)?])?;
                Ok(slice
                    .affected
                    .clone()
                    .map(|row| Blob::from(results.get(row)))
                    .collect())
            }
            Self::Ranking(ranking) => {
                let mut rank = number(previous);
                let positions = number(after_number(previous)) + 1..;
                let cells = slice
                    .affected
                    .clone()
                    .zip(positions)
                    .map(|(row, position)| {
                        let is_peer = row > 0 && are_peers(slice.items[row - 1], slice.items[row]);
                        rank = ranking.next(rank, position, is_peer);
                        Blob::from([rank, position].map(i64::to_le_bytes).as_flattened())
                    });
                Ok(cells.collect())
            }
            Self::Running(running) => running.cells(slice, previous),
        }
    }

    pub(super) fn results(&self, cells: &[&[u8]]) -> Result<ArrayRef> {
        match self {
            Self::Framed(_, codec, _) => Ok(codec.decode(cells.iter().copied())?.swap_remove(0)),
            Self::Ranking(_) => Ok(Arc::new(Int64Array::from_iter_values(
                cells.iter().map(|cell| number(cell)),
            ))),
            Self::Running(running) => match &running.fold {
                Fold::Aggregate(aggregate) => aggregate.results(cells),
                Fold::First(codec) | Fold::Last(codec) => {
                    let values = cells.iter().map(|cell| cell.get(1..).unwrap_or_default());
                    codec.decode_last_or_null(&Vec::from_iter(values))
                }
            },
        }
    }

    /// Returns whether this cell and all later ones are independent of the earlier rows.
    pub(super) fn starts_over(&self, cell: &[u8]) -> bool {
        matches!(self, Self::Running(running) if matches!(running.fold, Fold::Last(_)) && !running.includes_peers)
            && cell.first() == Some(&OWN)
    }
}

impl Running {
    fn cells(&self, slice: &Slice<'_>, previous: &[u8]) -> Result<Vec<Blob>> {
        let arguments = slice.rows.evaluate_all(&self.arguments)?;
        let passed = self
            .filter
            .as_ref()
            .map(|filter| slice.rows.matching(filter))
            .transpose()?;
        let passes = |row: &usize| {
            passed
                .as_ref()
                .is_none_or(|rows| rows.binary_search(row).is_ok())
        };
        let values = match &self.fold {
            Fold::Aggregate(_) => EncodedRows::default(),
            Fold::First(codec) | Fold::Last(codec) => codec.encode(&arguments)?,
        };
        let marked =
            |mark: u8, value: &[u8]| Blob::from_iter(once(mark).chain(value.iter().copied()));
        let items = &slice.items[slice.affected.clone()];
        let mut cells: Vec<Blob> = Vec::with_capacity(items.len());
        for peers in items.chunk_by(|one, next| self.includes_peers && are_peers(one, next)) {
            let start = slice.affected.start + cells.len();
            let rows: Vec<usize> = (start..start + peers.len()).filter(passes).collect();
            let previous = cells.last().map_or(previous, Blob::as_slice);
            let cell = match (&self.fold, rows.as_slice(), previous) {
                (Fold::Aggregate(aggregate), ..) => {
                    aggregate.add(previous, &take(&arguments, &rows)?)?
                }
                (Fold::First(_), [row, ..], []) | (Fold::Last(_), [.., row], _) => {
                    marked(OWN, values.get(*row))
                }
                (_, _, [_, value @ ..]) => marked(INHERITED, value),
                (_, _, []) => Blob::new(),
            };
            cells.extend(std::iter::repeat_n(cell, peers.len()));
        }
        Ok(cells)
    }
}

fn are_peers(one: &[u8], other: &[u8]) -> bool {
    sorted::key(one) == sorted::key(other)
}
