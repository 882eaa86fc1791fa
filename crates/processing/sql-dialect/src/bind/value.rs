//! A bound expression.

use super::{arrays, numbers, times};
use crate::types::Type;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::logical_expr::{Expr, cast};

#[derive(Debug, Clone)]
pub(super) struct Value {
    pub(super) expr: Expr,
    pub(super) kind: Type,
    /// The Arrow type of `expr`. It is canonical only after [`Self::canonical`].
    pub(super) layout: DataType,
    /// The column or member of a table of which this is an unchanged copy. A result keeps its marks.
    pub(super) source: Option<FieldRef>,
}

impl Value {
    pub(super) const fn new(expr: Expr, kind: Type, layout: DataType) -> Self {
        Self {
            expr,
            kind,
            layout,
            source: None,
        }
    }

    /// Takes an expression that has the canonical layout of its type.
    pub(super) fn of(expr: Expr, kind: Type) -> Self {
        let layout = kind.layout();
        Self::new(expr, kind, layout)
    }

    /// Returns a reference to a column of a table, or the type of a member of a struct.
    pub(super) fn of_field(field: &FieldRef) -> Self {
        Self {
            expr: Expr::Column(Column::new_unqualified(field.name())),
            kind: Type::of(field),
            layout: field.data_type().clone(),
            source: Some(field.clone()),
        }
    }

    pub(super) fn literal(value: impl Into<ScalarValue>, kind: Type) -> Self {
        let value = value.into();
        let layout = value.data_type();
        Self::new(Expr::Literal(value, None), kind, layout)
    }

    pub(super) fn null(kind: Type, layout: &DataType) -> Result<Self> {
        Ok(Self::literal(ScalarValue::try_from(layout)?, kind))
    }

    /// Returns the value of a literal. Casts of literals are literals too.
    pub(super) fn constant(&self) -> Option<&ScalarValue> {
        self.expr.as_literal()
    }

    /// Returns the text of a literal that is not null.
    pub(super) fn text(&self) -> Option<&str> {
        self.constant()?.try_as_str()?
    }

    /// Returns whether this is an integer in 64 bits. Formulas keep that layout also for a narrower
    /// type, because a database can widen a captured column while a view or stream runs.
    pub(super) fn is_wide(&self) -> bool {
        self.kind.is_integer() && self.layout == DataType::Int64
    }

    pub(super) fn is_null(&self) -> bool {
        self.constant().is_some_and(ScalarValue::is_null)
    }

    /// Returns a value of the same type and layout that is computed from this one.
    pub(super) fn map(self, change: impl FnOnce(Expr) -> Expr) -> Self {
        Self::new(change(self.expr), self.kind, self.layout)
    }

    /// Returns the value in the layout that functions take. A `numeric` is then any decimal, also
    /// in an array. Structs and maps stay as they are.
    pub(super) fn canonical(self) -> Result<Self> {
        let layout = numbers::declared_layout(&self)
            .unwrap_or_else(|| canonical_layout(&self.kind, &self.layout));
        self.in_layout(&layout)
    }

    /// Returns the value in another layout of its type. A `numeric` is rounded if it must be.
    pub(super) fn in_layout(self, layout: &DataType) -> Result<Self> {
        match &self.kind {
            _ if self.layout == *layout => Ok(self),
            _ if self.is_null() => Self::null(self.kind, layout),
            Type::Numeric => numbers::in_layout(self, layout),
            Type::Time | Type::Timestamp | Type::TimestampTz | Type::Interval => {
                times::in_layout(self, layout)
            }
            Type::Array(_) => arrays::in_layout(self, layout),
            _ => {
                let kind = self.kind.clone();
                Ok(self.arrow_cast(kind, layout))
            }
        }
    }

    /// Converts with Arrow's cast. The optimizer removes such a cast from comparisons, so it must
    /// not round.
    pub(super) fn arrow_cast(self, kind: Type, layout: &DataType) -> Self {
        let folded = self.constant().and_then(|it| it.cast_to(layout).ok());
        let expr = match folded {
            Some(value) => Expr::Literal(value, None),
            None if self.layout == *layout => self.expr,
            None => cast(self.expr, layout.clone()),
        };
        Self::new(expr, kind, layout.clone())
    }
}

pub(super) fn canonical_layout(kind: &Type, layout: &DataType) -> DataType {
    match (kind, layout) {
        (Type::Numeric, DataType::Decimal128(..) | DataType::Decimal256(..))
        | (Type::Struct(_) | Type::Map(_), DataType::Struct(_) | DataType::Map(..)) => {
            layout.clone()
        }
        (
            Type::Array(element),
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _),
        ) => DataType::new_list(canonical_layout(element, item.data_type()), true),
        _ => kind.layout(),
    }
}
