//! Tumbling windows: each time is in one window, which starts at a multiple of the size.

use super::{Call, END, START, usage_error};
use crate::{unbound_call, unbound_operator};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder, col, lit};

pub(super) fn plan(call: Call) -> Result<LogicalPlan> {
    let size_ms = call.length_ms(0, "size")?;
    if call.rest.len() > 1 {
        let problem = "there are more than three arguments, and only date_bin(size, time, origin) shifts windows";
        return Err(usage_error(call.usage, problem));
    }
    let size = lit(ScalarValue::new_interval_mdn(0, 0, size_ms * 1_000_000));
    let mut columns = call.columns();
    // A window over windows replaces their edges.
    columns.retain(|one| {
        one.try_as_col()
            .is_none_or(|one| one.name != START && one.name != END)
    });
    let start = unbound_call("date_bin", vec![size.clone(), call.time.clone()]);
    let end = unbound_operator(col(START), "+", size);
    LogicalPlanBuilder::from(call.table)
        .filter(call.time.is_not_null())?
        .project(columns.iter().cloned().chain([start.alias(START)]))?
        .project(columns.into_iter().chain([col(START), end.alias(END)]))?
        .build()
}
