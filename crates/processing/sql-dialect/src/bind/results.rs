//! The columns of a statement's result. They are the only ones whose marks tell their types.

use super::{Binder, Bound, Targets, Value, named};
use crate::functions::marked::marked;
use crate::types::{RECORD_MARK, Type};
use arrow::datatypes::{DataType, Field};
use datafusion::common::Result;
use datafusion::common::metadata::FieldMetadata;
use datafusion::logical_expr::{DescribeTable, Expr, LogicalPlan, Projection, Values, lit};
use millstream_schema::{ColumnType, Comparison, keyword};
use std::collections::HashMap;
use std::iter::zip;
use std::sync::Arc;

impl Binder<'_> {
    /// Binds the plan of a statement. With `targets`, its rows are written into a table.
    pub(crate) fn statement(
        &mut self,
        plan: LogicalPlan,
        targets: Option<&Targets>,
    ) -> Result<LogicalPlan> {
        let mut inner = |plan| self.statement(Arc::unwrap_or_clone(plan), targets);
        match plan {
            LogicalPlan::Explain(mut explain) => {
                explain.plan = Arc::new(inner(explain.plan)?);
                explain.stringified_plans.clear();
                Ok(LogicalPlan::Explain(explain))
            }
            LogicalPlan::Analyze(mut analyze) => {
                analyze.input = Arc::new(inner(analyze.input)?);
                Ok(LogicalPlan::Analyze(analyze))
            }
            LogicalPlan::DescribeTable(table) => Ok(described(&table)),
            _ => {
                let rows = match targets {
                    Some(targets) => self.assigned(plan, targets)?,
                    None => self.plan(plan)?,
                };
                with_marks(rows.map(|_, value| self.shown(value))?)
            }
        }
    }

    /// Gives a value a layout that clients and topics take.
    fn shown(&self, value: Value) -> Result<Value> {
        let is_copy = value.source.is_some();
        match (value.kind.innermost(), &value.layout) {
            (_, DataType::Null) => Ok(value),
            (_, DataType::Duration(_)) if self.is_earlier() => {
                Err(crate::may_differ("a column with a difference of times", self.meaning).into())
            }
            (Type::Unknown, _) => self.known(value),
            (_, DataType::Duration(_) | DataType::UInt64) => value.canonical(),
            (kind, _) if kind.is_integer() && !is_copy && !value.is_wide() => value.canonical(),
            _ => Ok(value),
        }
    }
}

/// Returns the rows of `DESCRIBE`, with PostgreSQL's names of types.
fn described(table: &DescribeTable) -> LogicalPlan {
    let row = |field: &Arc<Field>| {
        let kind = Type::of(field);
        let name = match (&kind, ColumnType::of(field)) {
            _ if *field.data_type() == millstream_schema::FREE_NUMERIC => kind.to_string(),
            (Type::Numeric, ColumnType::Decimal { precision, scale }) => {
                format!("{kind}({precision},{scale})")
            }
            (_, ColumnType::VarChar(length)) => format!("character varying({length})"),
            (_, ColumnType::Char(length)) => format!("character({length})"),
            // Clients get structs and maps as JSON.
            _ if matches!(kind.innermost(), Type::Struct(_) | Type::Map(_)) => {
                Type::Jsonb.to_string()
            }
            _ => kind.to_string(),
        };
        let is_nullable = if field.is_nullable() { "YES" } else { "NO" };
        vec![lit(field.name()), lit(name), lit(is_nullable)]
    };
    LogicalPlan::Values(Values {
        schema: table.output_schema.clone(),
        values: table.schema.fields().iter().map(row).collect(),
    })
}

/// Replaces the marks of the columns that lack them, or that have those of a value before a cast.
fn with_marks(rows: Bound) -> Result<LogicalPlan> {
    let schema = rows.plan.schema().clone();
    let (computed, input) = match &rows.plan {
        LogicalPlan::Projection(projection) => (projection.expr.clone(), &*projection.input),
        other => (
            Vec::from_iter(schema.columns().into_iter().map(Expr::Column)),
            other,
        ),
    };
    let mut exprs = computed.clone();
    for (expr, (value, name)) in zip(&mut exprs, zip(&rows.columns, schema.columns())) {
        let actual = schema.qualified_field_from_column(&name)?.1;
        let mut wanted = value.kind.field(actual.name(), &value.layout);
        if let Some(source) = &value.source {
            let copy = wanted.clone().with_metadata(source.metadata().clone());
            if value.kind.is_text() || Type::of(&copy) == value.kind {
                wanted = copy;
            }
        }
        if meaning(actual) != meaning(&wanted) {
            *expr = named(&marked(expr.clone().unalias(), &wanted), name.clone());
        } else if value.kind.is_text() && Type::of(actual) != value.kind {
            let record = [(RECORD_MARK.to_owned(), value.kind.listed_name())];
            let mark = Some(FieldMetadata::from(HashMap::from(record)));
            let plain = expr.clone().unalias();
            *expr = plain.alias_qualified_with_metadata(name.relation, name.name, mark);
        }
    }
    if exprs == computed {
        return Ok(rows.plan);
    }
    Projection::try_new(exprs, Arc::new(input.clone())).map(LogicalPlan::Projection)
}

/// Returns what the readers of a result take from a column's marks.
fn meaning(field: &Field) -> impl PartialEq {
    let kind = Some(Type::of(field)).filter(|kind| !kind.is_text());
    let is_text = kind.is_none();
    let encoding = field.metadata().get(keyword::ENCODING).cloned();
    let declared = is_text.then(|| (ColumnType::of(field), Comparison::of(field)));
    (kind, declared, encoding)
}
