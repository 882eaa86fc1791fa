//! Derives the part of an index that a query needs.
//!
//! A *region* has an interval of encoded values for each key column, and a last one for `_key`.
//! Every row that matches a condition is in one of the condition's regions.

use super::IndexedTable;
use super::key_column::{is_column, unwrapped};
use arrow::array::{ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr::expressions::{BinaryExpr, InListExpr, Literal};
use millstream_local_copy::prefix_end;
use millstream_schema::layout::KEY;
use millstream_sql_dialect::slots::formula_result;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Maximum number of pairs of regions that `AND` intersects.
const PAIRS_MAX: usize = 1 << 16;
/// A query whose bounds are larger together reads all rows.
const BOUNDS_BYTES_MAX: usize = 4 << 20;

/// The rows that a query reads from an index. The default is all, in the order of their keys.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) keys: Keys,
    pub(crate) is_descending: bool,
    pub(crate) limit: Option<usize>,
    /// The query rather scans, unless the node has an index that is much smaller than the log.
    pub(crate) is_optional: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) enum Keys {
    #[default]
    All,
    /// Ranges of encoded key columns, which can overlap.
    Ranges(Vec<Range<Vec<u8>>>),
    /// Identities of record keys.
    Identities(Vec<Vec<u8>>),
}

/// The interval of each column; `None` for any value.
pub(crate) type Region = Vec<Option<Interval>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Interval {
    Point(Vec<u8>),
    Range(Range<Vec<u8>>),
}

impl Selection {
    pub(crate) fn of(regions: &[Region]) -> Self {
        let identity = |region: &Region| match region.last()? {
            Some(Interval::Point(identity)) => Some(identity.clone()),
            _ => None,
        };
        let bounds = regions.iter().flatten().flatten().map(Interval::range);
        let bytes: usize = bounds
            .map(|range| range.start.len() + range.end.len())
            .sum();
        let identities = regions.iter().map(identity).collect::<Option<_>>();
        let ranges = || regions.iter().map(key_range).collect::<Option<_>>();
        let keys = identities
            .map(Keys::Identities)
            .or_else(|| ranges().map(Keys::Ranges));
        Self {
            keys: keys
                .filter(|_| bytes <= BOUNDS_BYTES_MAX)
                .unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Selects the rows whose encoded key columns start with one of `prefixes`.
    pub(crate) fn with_prefixes(prefixes: Vec<Vec<u8>>) -> Self {
        if prefixes.iter().any(Vec::is_empty) {
            return Self::default();
        }
        let points = prefixes.into_iter().map(Interval::Point);
        Self {
            keys: Keys::Ranges(points.map(|point| point.range()).collect()),
            ..Self::default()
        }
    }

    pub(crate) const fn is_all(&self) -> bool {
        matches!(self.keys, Keys::All)
    }
}

impl IndexedTable {
    /// Selects the rows with these values of the key columns, and no others.
    pub(crate) fn select_exactly(&self, key: &[(ArrayRef, &DataType)]) -> Option<Selection> {
        let mut point = Vec::new();
        for (column, (value, via)) in self.columns.iter().zip(key) {
            point.append(&mut column.encode_exactly(value, via)?);
        }
        Some(Selection {
            keys: Keys::Ranges(vec![Interval::Point(point).range()]),
            ..Selection::default()
        })
    }

    /// Returns the regions of the rows that match all conditions. It finds columns by their names.
    pub(crate) fn regions(&self, conditions: &[PhysicalExprRef]) -> Vec<Region> {
        let known = conditions.iter().filter_map(|one| self.regions_of(one));
        known.fold(vec![self.whole_region()], intersect)
    }

    /// Returns the position in a region of the column that an expression reads.
    pub(crate) fn position(&self, expr: &PhysicalExprRef) -> Option<usize> {
        let schema = &self.layout.schema;
        let is_key = self.identity.is_some() && is_column(expr, KEY, schema);
        let column = self
            .columns
            .iter()
            .position(|column| column.is(expr, schema));
        column.or(is_key.then_some(self.columns.len()))
    }

    /// Returns a region for each row of some columns, which come with their positions.
    pub(crate) fn points(&self, columns: &[(usize, ArrayRef)]) -> Option<Vec<Region>> {
        let mut regions = vec![self.whole_region(); columns.first()?.1.len()];
        for (at, values) in columns {
            let points = match self.columns.get(*at) {
                Some(column) => column.encode_operands(values)?.0,
                None => {
                    let texts = cast(values, &DataType::Utf8).ok()?;
                    let texts = self.identity.as_ref()?.identities(&texts);
                    let texts = texts.as_string::<i32>().iter();
                    texts.map(|text| text.unwrap_or_default().into()).collect()
                }
            };
            for (region, point) in regions.iter_mut().zip(points) {
                region[*at] = Some(Interval::Point(point));
            }
        }
        Some(regions)
    }

    /// Returns `None` if any row can match.
    fn regions_of(&self, condition: &PhysicalExprRef) -> Option<Vec<Region>> {
        let condition = unwrapped(condition, &self.layout.schema);
        // A null in a list has this form.
        if literal(condition).is_some_and(|value| value.is_null()) {
            return Some(Vec::new());
        }
        if let Some(list) = condition.downcast_ref::<InListExpr>() {
            let at = self.position(list.expr()).filter(|_| !list.negated())?;
            let values: Vec<_> = list.list().iter().map(literal).collect::<Option<_>>()?;
            return self.points(&[(at, ScalarValue::iter_to_array(values).ok()?)]);
        }
        let binary = condition.downcast_ref::<BinaryExpr>()?;
        let (left, right) = (binary.left(), binary.right());
        match (*binary.op(), literal(left)) {
            (Operator::And, _) => Some(self.regions(&[left.clone(), right.clone()])),
            (Operator::Or, _) => {
                let mut regions = self.regions_of(left)?;
                regions.extend(self.regions_of(right)?);
                Some(regions)
            }
            (op, Some(value)) => self.comparison(self.position(right)?, op.swap()?, &value),
            (op, None) => self.comparison(self.position(left)?, op, &literal(right)?),
        }
    }

    fn comparison(&self, at: usize, op: Operator, value: &ScalarValue) -> Option<Vec<Region>> {
        let value = value.to_array().ok()?;
        if op == Operator::Eq {
            return self.points(&[(at, value)]);
        }
        let column = self.columns.get(at)?;
        let (mut encoded, is_exact) = column.encode_operands(&value)?;
        let value = Interval::Point(encoded.pop()?).range();
        let all = column.values();
        let op = if column.is_descending { op.swap()? } else { op };
        let mut region = self.whole_region();
        region[at] = Some(Interval::Range(match op {
            Operator::Lt if is_exact => all.start..value.start,
            Operator::Gt if is_exact => value.end..all.end,
            Operator::Lt | Operator::LtEq => all.start..value.end,
            Operator::Gt | Operator::GtEq => value.start..all.end,
            _ => return None,
        }));
        Some(vec![region])
    }

    fn whole_region(&self) -> Region {
        vec![None; self.columns.len() + 1]
    }
}

impl Interval {
    fn range(&self) -> Range<Vec<u8>> {
        match self {
            Self::Point(value) => value.clone()..prefix_end(value).unwrap_or_default(),
            Self::Range(range) => range.clone(),
        }
    }

    /// Returns `None` if no value is in both.
    fn and(&self, other: &Self) -> Option<Self> {
        match (self, other) {
            (Self::Point(_), Self::Point(_)) => (self == other).then(|| self.clone()),
            (Self::Point(value), Self::Range(range)) => range.contains(value).then(|| self.clone()),
            (Self::Range(_), Self::Point(_)) => other.and(self),
            (Self::Range(one), Self::Range(other)) => {
                let range =
                    (&one.start).max(&other.start).clone()..(&one.end).min(&other.end).clone();
                (!range.is_empty()).then_some(Self::Range(range))
            }
        }
    }
}

/// Returns regions with at least the rows that are in both lists.
pub(crate) fn intersect(left: Vec<Region>, right: Vec<Region>) -> Vec<Region> {
    if left.len().saturating_mul(right.len()) > PAIRS_MAX {
        return std::cmp::min_by_key(left, right, Vec::len);
    }
    let both = |one: &Region, other: &Region| {
        let intervals = one.iter().zip(other).map(|pair| match pair {
            (Some(one), Some(other)) => one.and(other).map(Some),
            (one, other) => Some(one.as_ref().or(other.as_ref()).cloned()),
        });
        intervals.collect::<Option<Region>>()
    };
    let pairs = left
        .iter()
        .flat_map(|one| right.iter().filter_map(|other| both(one, other)));
    pairs.collect()
}

/// Returns the range of the leading points of a region and the interval after them.
fn key_range(region: &Region) -> Option<Range<Vec<u8>>> {
    let (_, columns) = region.split_last()?;
    let mut prefix = Vec::new();
    for interval in columns.iter().map_while(Option::as_ref) {
        match interval {
            Interval::Point(value) => prefix.extend(value),
            Interval::Range(range) => {
                return Some(
                    [&prefix[..], &range.start].concat()..[&prefix[..], &range.end].concat(),
                );
            }
        }
    }
    (!prefix.is_empty()).then(|| Interval::Point(prefix).range())
}

fn literal(expr: &PhysicalExprRef) -> Option<ScalarValue> {
    let written = expr.downcast_ref::<Literal>();
    written.map_or_else(|| formula_result(expr), |it| Some(it.value().clone()))
}
