//! `UPDATE` and `DELETE`. Both become an `INSERT` of a query over their table: of the changed rows,
//! or of tombstones.

use super::words::quoted;
use super::{Command, Insert, Words, records};
use crate::Error;
use crate::topic::layout::KEY;
use crate::topic::primary_key::primary_key;
use arrow::datatypes::DataType;
use millstream_schema::SchemaLookup;
use millstream_sql_dialect::unsupported;

/// `UPDATE table SET column = value, ... [WHERE ...]`, or `DELETE FROM table [WHERE ...]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Modify {
    pub table: String,
    alias: String,
    /// Columns with their new values; empty for `DELETE`.
    assignments: Vec<(String, String)>,
    condition: String,
}

impl Modify {
    pub(super) fn parse(words: &mut Words<'_>, is_update: bool) -> Result<Command, Error> {
        let table = words.table()?;
        let has_alias = words.skip_over("AS")
            || !(words.follows("SET") || words.follows("WHERE") || words.end().is_ok());
        let alias = if has_alias {
            words.name()?
        } else {
            table.clone()
        };
        let mut assignments = Vec::new();
        if is_update {
            words.require("SET")?;
        }
        while is_update && (assignments.is_empty() || words.skip_over(",")) {
            let column = words.name()?;
            words.require("=")?;
            assignments.push((
                column,
                words.text_until(&[",", "WHERE", "RETURNING"])?.to_owned(),
            ));
        }
        let condition = match words.skip_over("WHERE") {
            true => words.text_until(&["RETURNING"])?.to_owned(),
            false => "true".to_owned(),
        };
        words.end()?;
        Ok(Command::Modify(Self {
            table,
            alias,
            assignments,
            condition,
        }))
    }

    /// Returns `UPDATE` or `DELETE`.
    #[must_use]
    pub const fn verb(&self) -> &'static str {
        if self.assignments.is_empty() {
            "DELETE"
        } else {
            "UPDATE"
        }
    }

    /// Returns the `INSERT` with the same effect.
    ///
    /// # Errors
    /// The table has no primary key, or the statement sets a column that cannot change.
    pub fn to_insert(&self, schemas: &dyn SchemaLookup) -> Result<Insert, Error> {
        let key = primary_key(&self.table, schemas);
        if key.is_empty() {
            return Err(unsupported(
                &format!(
                    "{} of {:?}, which has no primary key,",
                    self.verb(),
                    self.table
                ),
                "a log is only appended to; produce a new record, or use CREATE TABLE with PRIMARY KEY",
            ));
        }
        let mut insert = Insert {
            topic: self.table.clone(),
            columns: Vec::new(),
            query: String::new(),
        };
        let mut unused = self.assignments.clone();
        let mut values = Vec::new();
        let fields = records::target_columns(&insert, schemas)?;
        for field in fields.iter().filter(|_| !self.assignments.is_empty()) {
            let assigned = unused
                .iter()
                .position(|(name, _)| name == field.name() && !key.contains(name));
            let name = quoted(field.name());
            values.push(match assigned {
                Some(index) => format!(
                    "{} AS {name}",
                    typed(&unused.remove(index).1, field.data_type())
                ),
                None => name,
            });
            insert.columns.push(field.name().clone());
        }
        if let Some((name, _)) = unused.first() {
            let reason = format!(
                "UPDATE can't set {name:?}: expected a column of {:?} outside of its primary key, at most once; to change a key, use INSERT and DELETE",
                self.table
            );
            return Err(Error::Invalid { reason });
        }
        values.push(KEY.to_owned());
        insert.columns.push(KEY.to_owned());
        insert.query = format!(
            "SELECT {} FROM {} AS {} WHERE ({}\n)",
            values.join(", "),
            quoted(&self.table),
            quoted(&self.alias),
            self.condition
        );
        Ok(insert)
    }
}

/// Gives a value the type of its column, from which a parameter takes its type too. The line break
/// ends a comment.
fn typed(value: &str, column: &DataType) -> String {
    match sql_type(column, value) {
        Some(sql_type) => format!("CAST({value}\n AS {sql_type})"),
        None => format!("({value}\n)"),
    }
}

fn sql_type(column: &DataType, value: &str) -> Option<String> {
    Some(match column {
        DataType::List(item) if value.starts_with('$') => sql_type(item.data_type(), value)? + "[]",
        DataType::Utf8 if value.starts_with('$') => "text".to_owned(),
        DataType::Boolean => "boolean".to_owned(),
        DataType::Int64 => "bigint".to_owned(),
        DataType::Float64 => "float8".to_owned(),
        DataType::Decimal128(precision, scale) => format!("numeric({precision},{scale})"),
        // A cast would also accept a number, which the writer refuses as a time.
        DataType::Date32 if value.starts_with('$') => "date".to_owned(),
        DataType::Timestamp(..) if value.starts_with(['$', '\'']) => "timestamptz(6)".to_owned(),
        _ => return None,
    })
}
