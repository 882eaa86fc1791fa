//! Decides whether the events of a stream over a table have the record keys of their rows. Such a key
//! shows its columns, which the query can have masked. Without it, a tombstone is not written.

use super::compile::Program;
use super::same_key::{source, unchanged_columns};
use crate::both::topic::latest::LatestTable;
use crate::{Error, StreamSpec};
use arrow::datatypes::Schema;
use datafusion::common::Column;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Expr, LogicalPlan};
use millstream_schema::SchemaLookup;
use millstream_schema::layout::KEY;
use millstream_schema::primary_key::primary_key;
use millstream_upgrade::Meaning;
use std::any::Any;

/// Last key column of a view whose rows can be equal. It is no column of the rows.
const COPY: &str = "_copy";

/// Returns whether a stream with these `columns` drops the keys of `input`. A stream without state
/// can still keep them: see [`is_hidden`].
pub(crate) fn is_dropped(
    spec: &StreamSpec,
    input: &str,
    columns: &Schema,
    schemas: &dyn SchemaLookup,
) -> bool {
    spec.semantics.meaning >= Meaning::TABLES
        && spec.partition_by.is_empty()
        && columns.index_of(KEY).is_err()
        && !primary_key(input, schemas).is_empty()
}

/// Returns whether a stream without state drops the keys, because its result does not show them.
pub(crate) fn is_hidden(spec: &StreamSpec, program: &Program, schemas: &dyn SchemaLookup) -> bool {
    let unchanged = unchanged_columns(program);
    let key = primary_key(&program.input, schemas);
    let mut fields = program.schema.fields().iter();
    is_dropped(spec, &program.input, &program.schema, schemas)
        && key.iter().any(|it| it != COPY && !unchanged.contains(it))
        && !fields.any(|field| source(program, field.name()).as_deref() == Some(KEY))
}

/// Refuses a column `_key` of the result that would not be the key of its record.
pub(super) fn check_alias(
    spec: &StreamSpec,
    plan: &LogicalPlan,
    schemas: &dyn SchemaLookup,
) -> Result<(), Error> {
    let is_table = |topic: &String| !primary_key(topic, schemas).is_empty();
    let state = spec.state.as_ref();
    let is_checked = spec.view.is_none()
        && spec.partition_by != [KEY]
        && state.is_none_or(|state| state.record_inputs.iter().any(is_table));
    let mut fields = plan.schema().fields().iter();
    let index = fields.position(|field| field.name() == KEY);
    if is_checked && index.is_some_and(|index| !is_input_key(plan, index)) {
        let reason = format!(
            "the column _key of the stream {:?} is not the _key of its input, and would not become the record key; \
             give it another name, and add PARTITION BY with that name after the query",
            spec.name
        );
        return Err(Error::Invalid { reason });
    }
    Ok(())
}

/// Returns whether a column of a plan copies the `_key` of the stream's input.
fn is_input_key(plan: &LogicalPlan, index: usize) -> bool {
    let column = match plan {
        LogicalPlan::TableScan(scan) => {
            let is_lookup = source_as_provider(&scan.source).is_ok_and(|provider| {
                let provider: &dyn Any = provider.as_ref();
                provider.is::<LatestTable>()
            });
            return !is_lookup && scan.projected_schema.field(index).name() == KEY;
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            let mut inputs = plan.inputs().into_iter();
            return inputs.all(|input| is_input_key(input, index));
        }
        LogicalPlan::Projection(projection) => match projection.expr[index].clone().unalias() {
            Expr::Column(column) => column,
            _ => return false,
        },
        _ => Column::from(plan.schema().qualified_field(index)),
    };
    plan.inputs().into_iter().any(|input| {
        let found = input.schema().index_of_column(&column);
        found.is_ok_and(|index| is_input_key(input, index))
    })
}
