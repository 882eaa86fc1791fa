//! `AS _timestamp` in a stream, which sets the timestamp of its records.
//!
//! The plan computes the time as a column with a reserved name, so that a bad time is an error of
//! its record like any other. The writer takes that column off before it encodes the rows.

use crate::Error;
use arrow::array::{Array, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, Volatility, cast, create_udf, lit,
};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Select, SelectItem, Visitor};
use millstream_dataflow::{ColumnTimes, RECORD_TIME};
use millstream_schema::UTC;
use millstream_schema::layout::TIMESTAMP;
use millstream_sql_dialect::identifier;
use millstream_sql_dialect::walk::walk;
use millstream_sql_dialect::windows::ticks;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The timestamps that a query has set for its rows.
pub(crate) struct RecordTimes(Option<Int64Array>);

impl RecordTimes {
    pub(crate) fn get(&self, row: usize) -> Option<i64> {
        let times = self.0.as_ref()?;
        times.is_valid(row).then(|| times.value(row))
    }
}

/// Separates the columns of the records from their timestamps.
pub(crate) fn split(rows: &RecordBatch) -> (RecordBatch, RecordTimes) {
    let mut rows = rows.clone();
    let index = rows
        .schema_ref()
        .fields()
        .find(RECORD_TIME)
        .map(|found| found.0);
    let times = index.and_then(|index| rows.remove_column(index).as_primitive_opt().cloned());
    (rows, RecordTimes(times))
}

/// Gives the event times of a stream's result the names under which its readers find them.
pub(crate) fn rename(times: &mut ColumnTimes) {
    times.remove(TIMESTAMP);
    let of_records = times.remove(RECORD_TIME);
    times.extend(of_records.map(|time| (TIMESTAMP.to_owned(), time)));
}

/// Returns whether any SELECT list of a statement has `AS _timestamp`.
pub(crate) fn has_alias(statement: &Statement) -> bool {
    matches!(statement, Statement::Statement(sql) if walk(sql, &mut Alias).is_break())
}

/// Replaces the result's column `_timestamp`. A time without a zone is in `zone`, or in UTC.
pub(crate) fn plan(
    state: &SessionState,
    plan: LogicalPlan,
    zone: Option<&str>,
) -> Result<LogicalPlan> {
    let column = plan
        .schema()
        .qualified_field_with_unqualified_name(TIMESTAMP)?;
    let given = Expr::from(column);
    let instant = match column.1.data_type() {
        DataType::Timestamp(_, Some(_)) => given.clone(),
        DataType::Timestamp(_, None) | DataType::Date32 | DataType::Null => {
            let local = cast(
                given.clone(),
                DataType::Timestamp(TimeUnit::Microsecond, None),
            );
            millstream_sql_dialect::ScalarFunctions::of(state)
                .get("timezone")?
                .call(vec![
                    lit(zone.map_or("UTC", millstream_sql_dialect::session_zone)),
                    local,
                ])
        }
        other => {
            let reason = format!(
                "the value before AS _timestamp has the type {other}, expected a timestamp; cast it, or use to_timestamp_millis"
            );
            return Err(Error::Invalid { reason }.into());
        }
    };
    let unit = DataType::Timestamp(TimeUnit::Millisecond, Some(UTC.into()));
    let function = create_udf(
        "record_time",
        vec![unit.clone()],
        DataType::Int64,
        Volatility::Immutable,
        Arc::new(milliseconds),
    );
    let time = function.call(vec![cast(instant, unit)]).alias(RECORD_TIME);
    let columns = plan.schema().columns().into_iter().map(Expr::Column);
    let others = columns.filter(|column| *column != given);
    LogicalPlanBuilder::from(plan)
        .project(others.chain([time]))?
        .build()
}

/// Kafka's timestamps cannot be negative.
fn milliseconds(arguments: &[ColumnarValue]) -> Result<ColumnarValue> {
    let times = ticks(&arguments[0].to_array(1)?)?;
    if let Some(time) = times.iter().flatten().find(|time| *time < 0) {
        let reason = format!(
            "the new _timestamp is {} ms before 1970, the earliest time of a record; filter the row out, or give it NULL",
            time.unsigned_abs()
        );
        return Err(Error::Invalid { reason }.into());
    }
    Ok(ColumnarValue::Array(Arc::new(times)))
}

struct Alias;

impl Visitor for Alias {
    type Break = ();

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item
                && identifier(&alias.value, alias.quote_style.is_some()) == TIMESTAMP
            {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}
