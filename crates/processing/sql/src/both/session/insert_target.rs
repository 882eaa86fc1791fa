//! The table and the columns of an `INSERT`, as the planner of its query needs them.

use super::Request;
use super::command::Insert;
use super::records::{match_by_name, match_by_position};
use crate::{Error, Purpose};
use arrow::datatypes::Schema;
use datafusion::sql::sqlparser::ast::{Expr, SetExpr, Statement, Value, Values};
use millstream_schema::layout::Layout;
use millstream_schema::{SchemaLookup, value_subject};
use millstream_sql_dialect::{Targets, unsupported};
use std::cell::LazyCell;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub struct InsertTarget {
    pub(crate) topic: String,
    /// Empty if the statement names no columns.
    columns: Vec<String>,
}

impl Insert {
    /// Returns the request whose rows are converted to the types of the columns.
    #[must_use]
    pub fn request(&self, statement: &Request) -> Request {
        let mut request = statement.clone();
        if self.columns.is_empty() {
            request.purpose = Purpose::Write;
        }
        request.target = Some(InsertTarget {
            topic: self.topic.clone(),
            columns: self.columns.clone(),
        });
        request
    }
}

impl InsertTarget {
    /// Finds the columns, and replaces `DEFAULT` in `VALUES` by NULL, because tables have no defaults.
    pub(crate) fn prepare(
        &self,
        query: &mut Statement,
        schemas: &dyn SchemaLookup,
    ) -> Result<Targets, Error> {
        let layout = Layout::for_writing(&self.topic, schemas)?;
        let named = match_by_name(&layout, &self.columns)?;
        let columns = move |rows: &Schema| {
            let indexes = if named.is_empty() {
                match_by_position(&layout, rows)
            } else {
                named.iter().copied().map(Some).collect()
            };
            let field = |index: Option<usize>| Some(layout.schema.fields()[index?].clone());
            Vec::from_iter(indexes.into_iter().map(field))
        };
        if let Statement::Query(query) = query
            && let SetExpr::Values(values) = query.body.as_mut()
        {
            self.replace_defaults(values, schemas)?;
        }
        Ok(Targets {
            table: self.topic.clone(),
            columns: Box::new(columns),
        })
    }

    fn replace_defaults(
        &self,
        values: &mut Values,
        schemas: &dyn SchemaLookup,
    ) -> Result<(), Error> {
        let refused = LazyCell::new(|| self.avro_defaults(schemas));
        let cells = (values.rows.iter_mut()).flat_map(|row| row.iter_mut().enumerate());
        for (index, cell) in cells.filter(|(_, cell)| is_default(cell)) {
            if let Some(Some(name)) = refused.get(index) {
                let what = format!("DEFAULT for the Avro field {name:?}");
                return Err(unsupported(&what, "leave the column out of the INSERT"));
            }
            *cell = Expr::value(Value::Null);
        }
        Ok(())
    }

    /// Returns for each column its name, if it is a field of Avro whose default is not null.
    fn avro_defaults(&self, schemas: &dyn SchemaLookup) -> Vec<Option<String>> {
        let latest = schemas.latest(&value_subject(&self.topic));
        let schema: serde_json::Value = latest
            .and_then(|latest| serde_json::from_str(&latest.text).ok())
            .unwrap_or_default();
        let fields = schema["fields"].as_array().into_iter().flatten();
        let refused = |field: &serde_json::Value| {
            let name = field["name"].as_str()?;
            (!field["default"].is_null()).then(|| name.to_owned())
        };
        if self.columns.is_empty() {
            return fields.map(refused).collect();
        }
        let named = |name: &String| refused(fields.clone().find(|field| field["name"] == *name)?);
        self.columns.iter().map(named).collect()
    }
}

fn is_default(cell: &Expr) -> bool {
    matches!(cell, Expr::Identifier(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("default"))
}
