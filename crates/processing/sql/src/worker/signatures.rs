//! The table that `SHOW FUNCTIONS` reads: all signatures of the dialect, and the functions of users.

use crate::Error;
use crate::both::query::Context;
use crate::both::system::rows::SystemTable;
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use datafusion::catalog::MemTable;
use datafusion::common::Result;
use millstream_sql_dialect::{Listed, list_signatures};
use serde_json::Value;
use std::sync::Arc;

/// Name in the schema `system`, which does not list it.
pub(crate) const NAME: &str = "signatures";

pub(crate) async fn table(context: &Context) -> Result<MemTable> {
    let mut rows = list_signatures();
    let of_users = context.system.rows(SystemTable::SqlFunctions).await;
    for row in of_users.map_err(Error::from)? {
        let text = |name: &str| row.get(name).and_then(Value::as_str).unwrap_or_default();
        let has_rows = text("returns").starts_with("TABLE(");
        rows.push(Listed {
            name: text("name").to_owned(),
            kind: if has_rows { "rows" } else { "function" },
            arguments: text("arguments").to_owned(),
            result: text("returns").to_owned(),
            origin: "user",
        });
    }
    rows.sort_by(|one, other| one.name.cmp(&other.name));
    let column = |text: fn(&Listed) -> &str| -> ArrayRef {
        Arc::new(StringArray::from_iter_values(rows.iter().map(text)))
    };
    let batch = RecordBatch::try_from_iter([
        ("name", column(|row| &row.name)),
        ("kind", column(|row| row.kind)),
        ("arguments", column(|row| &row.arguments)),
        ("result", column(|row| &row.result)),
        ("origin", column(|row| row.origin)),
    ])?;
    MemTable::try_new(batch.schema(), vec![vec![batch]])
}
