//! Views whose replacement only renames columns outside the key. They keep their state, and their
//! task writes the rows of their topic again.

use super::options::RecordFormat;
use crate::StreamSpec;
use datafusion::logical_expr::{LogicalPlan, Projection, Sort};
use millstream_dataflow::Program;
use millstream_schema::wire;
use millstream_task::ColumnNames;

impl StreamSpec {
    /// Returns whether this view keeps the state of `old` under other column names.
    #[must_use]
    pub fn renames_columns_of(&self, old: &Self) -> bool {
        self.is_renamed() && self.schema != old.schema
    }

    pub(crate) fn is_renamed(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.is_renamed)
    }

    /// Returns [`ColumnNames::id`].
    pub(crate) fn names_id(&self) -> i32 {
        self.row_schema_id()
            .filter(|_| self.is_renamed())
            .unwrap_or(0)
    }

    pub(crate) fn column_names(&self, program: &Program) -> ColumnNames {
        let is_avro = self.view.iter().any(|it| it.format == RecordFormat::Avro);
        let avro_id = self.row_schema_id().filter(|_| is_avro);
        let fields = program.schema.fields().iter();
        ColumnNames {
            id: self.names_id(),
            members: fields.map(|field| field.name().clone()).collect(),
            avro_prefix: avro_id.map(|id| wire::prefix(id).to_vec()),
        }
    }

    fn row_schema_id(&self) -> Option<i32> {
        self.view.as_ref()?.schema_ids.get(&self.subject()).copied()
    }
}

/// Returns whether two plans are equal apart from the names of their results.
pub(crate) fn is_equal_without_names(old: &LogicalPlan, new: &LogicalPlan) -> bool {
    let values =
        |node: &Projection| Vec::from_iter(node.expr.iter().map(|it| it.clone().unalias()));
    let order = |node: &Sort| -> Option<Vec<_>> {
        let keys = node.expr.iter().map(|key| {
            let at = node
                .input
                .schema()
                .maybe_index_of_column(key.expr.try_as_col()?)?;
            Some((at, key.asc, key.nulls_first, node.fetch))
        });
        keys.collect()
    };
    match (old, new) {
        (LogicalPlan::Projection(old), LogicalPlan::Projection(new)) => {
            old.input == new.input && values(old) == values(new)
        }
        (LogicalPlan::Sort(old), LogicalPlan::Sort(new)) => {
            order(old).is_some_and(|keys| Some(keys) == order(new))
                && is_equal_without_names(&old.input, &new.input)
        }
        _ => false,
    }
}
