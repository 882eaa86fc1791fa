//! Compiles constants, filters, projections, unions and unnest.

use super::{Compiled, Compiler, Properties, USE_A_QUERY, column, column_index, nullable};
use crate::Emit;
use crate::delta::Delta;
use crate::operator::{Operator, unnest};
use arrow::array::new_null_array;
use arrow::datatypes::FieldRef;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable, Unnest};
use millstream_sql_dialect::guard_condition;

impl Compiler<'_> {
    pub(super) fn values(&mut self, rows: &[Vec<Expr>], schema: &DFSchema) -> Result<Compiled> {
        let schema = nullable(schema);
        let empty = DFSchema::empty();
        let one_row = Delta::new(empty.inner(), Vec::new(), vec![1])?;
        let mut parts = Vec::new();
        for row in rows {
            let mut columns = one_row.evaluate_all(&self.expressions(row, &empty)?)?;
            columns.extend(
                schema
                    .fields()
                    .iter()
                    .skip(row.len())
                    .map(|field| new_null_array(field.data_type(), 1)),
            );
            parts.push(one_row.with_columns(&schema, columns)?);
        }
        let keys = if rows.len() > 1 {
            Vec::new()
        } else {
            vec![Vec::new()]
        };
        let properties = Properties {
            is_append_only: true,
            keys,
            ..Properties::default()
        };
        Ok((
            Operator::Values(Delta::concat(&schema, parts)?, self.new_table()),
            properties,
        ))
    }

    pub(super) fn filter(&mut self, condition: &Expr, input: usize) -> Result<Compiled> {
        let mut properties = self.inherit(input);
        for conjunct in split_conjunction(condition) {
            if let Some((row_number, 1)) = self.limit_row_number(conjunct, input) {
                properties
                    .keys
                    .iter_mut()
                    .for_each(|key| key.retain(|column| *column != row_number));
            }
        }
        if let Some(operator) = self.temporal(std::slice::from_ref(condition), input, true)? {
            properties.is_append_only = false;
            return Ok((operator, properties));
        }
        let operator = match self.memoized(std::slice::from_ref(condition), input, true)? {
            Some(operator) => operator,
            None => {
                let schema = self.schema(input);
                let guarded = guard_condition(condition.clone(), schema)?;
                Operator::Filter(self.impure_expression(&guarded, schema)?)
            }
        };
        Ok((operator, properties))
    }

    pub(super) fn project(&mut self, exprs: &[Expr], input: usize) -> Result<Compiled> {
        let schema = self.schema(input);
        let mut properties = self.inherit(input);
        let position = |index: &usize| {
            exprs
                .iter()
                .position(|expr| column_index(expr, schema) == Some(*index))
        };
        properties.keys = properties
            .keys
            .iter()
            .filter_map(|key| key.iter().map(position).collect())
            .collect();
        if let Some(operator) = self.temporal(exprs, input, false)? {
            properties.is_append_only = false;
            return Ok((operator, properties));
        }
        let operator = match self.memoized(exprs, input, false)? {
            Some(operator) => operator,
            None => Operator::Project(self.impure_expressions(exprs, schema)?),
        };
        Ok((operator, properties))
    }

    /// Reads columns of a shared query. Nothing above this node may change the query's operators.
    pub(super) fn shared_scan(&mut self, columns: &DFSchema, query: usize) -> Result<Compiled> {
        let read =
            |one: (_, &FieldRef)| Expr::from(one).cast_to(one.1.data_type(), self.schema(query));
        let exprs = columns.iter().map(read).collect::<Result<Vec<_>>>()?;
        self.project(&exprs, query)
    }

    pub(super) fn union(&self, inputs: &[usize]) -> Result<Compiled> {
        let parts = || inputs.iter().map(|input| &self.drafts[*input].properties);
        let properties = Properties {
            is_append_only: parts().all(|part| part.is_append_only),
            grows_with_records: parts().any(|part| part.grows_with_records),
            reads_records: parts().any(|part| part.reads_records),
            mixes_records: parts().any(|part| part.mixes_records),
            ..Properties::default()
        };
        if self.options.emit == Emit::Stream
            && parts().any(|part| part.reads_records != properties.reads_records)
        {
            return Err(self.refuse(
                "UNION of a topic and a table",
                "use CREATE MATERIALIZED VIEW",
            ));
        }
        Ok((Operator::Union, properties))
    }

    pub(super) fn unnest(&self, unnest: &Unnest, input: usize) -> Result<Compiled> {
        let schema = self.schema(input);
        let operator = unnest::Unnest::of(unnest)
            .ok_or_else(|| self.refuse("unnest of anything but arrays", USE_A_QUERY))?;
        let index = operator.columns[0];
        let start = self
            .time_of(input, &column(schema, index))
            .map(|time| time.of_hop(self.drafts.len()));
        let times = start
            .map(|time| (column(&unnest.schema, index), time))
            .into_iter()
            .collect();
        let properties = Properties {
            keys: Vec::new(),
            times,
            ..self.inherit(input)
        };
        Ok((Operator::Unnest(operator), properties))
    }
}
