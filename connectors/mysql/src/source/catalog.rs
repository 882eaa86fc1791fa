//! Describes tables from `information_schema`.

use super::client::{Client, Texts, literal, qualified};
use super::shape::{Declaration, Shape};
use crate::connection::error_code;
use millstream_connect::{Finding, OperatorError};
use millstream_connector_database::source::{Table, TableName};
use millstream_types::ErrorKind;

pub(super) const NO_SUCH_TABLE: u16 = 1146;
const NO_SUCH_DATABASE: u16 = 1049;

/// A table as the catalog has it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Described {
    pub table: Table,
    /// The shape of each column of `table`.
    pub shapes: Vec<Shape>,
    /// The character set of each column, or the empty text.
    pub charsets: Vec<String>,
    table_type: String,
}

impl Described {
    /// Returns `None` if the table does not exist.
    pub async fn load(
        client: &mut Client,
        name: &TableName,
    ) -> Result<Option<Self>, OperatorError> {
        let first = Self::read(client, name).await?;
        if first.as_ref().is_some_and(|it| !it.table.key.is_empty()) {
            return Ok(first);
        }
        // The catalog hides a table without privileges, and one that DDL is replacing. A query
        // tells the reason, and waits for the DDL.
        let sql = format!("SELECT 1 FROM {} LIMIT 0", qualified(name));
        match client.try_rows(&sql).await {
            Ok(_) => Self::read(client, name).await,
            Err(error) if matches!(error_code(&error), Some(NO_SUCH_TABLE | NO_SUCH_DATABASE)) => {
                Ok(None)
            }
            Err(error) => Err(client.server.error(&format!("read table {name}"), &error)),
        }
    }

    /// Returns the reason why the table cannot be captured.
    pub fn problem(&self) -> Option<Finding> {
        let name = &self.table.name;
        if self.table_type != "BASE TABLE" {
            return Some(Finding::error(format!(
                "{name} is of the type {}: expected a plain table; remove it from `tables`",
                self.table_type
            )));
        }
        self.table.key.is_empty().then(|| {
            let message =
                format!("table {name} has no primary key; add one, or remove it from `tables`");
            let sql = format!("ALTER TABLE {} ADD PRIMARY KEY (...);", qualified(name));
            Finding::error(message).with_sql(sql)
        })
    }

    /// Returns the table, unless it cannot be captured.
    pub fn checked(self) -> Result<Self, OperatorError> {
        match self.problem() {
            Some(problem) => Err(OperatorError::new(ErrorKind::Invalid, problem.message)),
            None => Ok(self),
        }
    }

    /// Returns whether rows of both descriptions have the same columns and key.
    pub fn is_like(&self, other: &Table) -> bool {
        self.table.columns == other.columns && self.table.key == other.key
    }

    async fn read(client: &mut Client, name: &TableName) -> Result<Option<Self>, OperatorError> {
        let action = format!("describe table {name}");
        let query = |columns: &str, view: &str, rest: &str| {
            format!(
                "SELECT {columns} FROM information_schema.{view} \
                 WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {} {rest}",
                literal(&name.schema),
                literal(&name.name)
            )
        };
        let columns = "COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, NUMERIC_PRECISION, \
            COALESCE(NUMERIC_SCALE, DATETIME_PRECISION), CHARACTER_SET_NAME, IS_NULLABLE";
        let columns = query(columns, "COLUMNS", "ORDER BY ORDINAL_POSITION");
        let columns = client.rows(&action, &columns).await?;
        let key = "AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX";
        let key = client
            .rows(&action, &query("COLUMN_NAME", "STATISTICS", key))
            .await?;
        let facts = query("TABLE_TYPE, TABLE_ROWS", "TABLES", "");
        let facts = client.row(&action, &facts).await?;
        if columns.is_empty() || facts.get(0).is_empty() {
            return Ok(None);
        }
        let index_of = |part: &Texts| columns.iter().position(|it| it.get(0) == part.get(0));
        let key: Option<Vec<usize>> = key.iter().map(index_of).collect();
        let mut described = Self {
            table: Table {
                name: name.clone(),
                key: key.unwrap_or_default(),
                estimated_rows: facts.get(1).parse().ok(),
                ..Table::default()
            },
            shapes: Vec::new(),
            charsets: Vec::new(),
            table_type: facts.get(0).to_owned(),
        };
        columns.iter().for_each(|row| described.push(row));
        Ok(Some(described))
    }

    fn push(&mut self, row: &Texts) {
        let shape = Shape::declared(&Declaration {
            data_type: row.get(1),
            column_type: row.get(2),
            precision: row.number(3) as u8,
            scale: row.number(4) as u8,
            has_charset: !matches!(row.get(5), "" | "binary"),
        });
        let mut column = shape.column(row.get(0), Some(row.get(2)));
        column.is_nullable = row.get(6) == "YES";
        self.table.columns.push(column);
        self.shapes.push(shape);
        self.charsets.push(row.get(5).to_owned());
    }
}

/// Lists the tables of the URL's database, also those that cannot be captured.
pub(super) async fn discover(
    client: &mut Client,
) -> Result<Vec<millstream_connect::Table>, OperatorError> {
    let database = client.server.address().database().to_owned();
    let mut rows = async |columns: &str, view: &str, rest: &str| {
        let sql = format!(
            "SELECT TABLE_NAME, {columns} FROM information_schema.{view} \
             WHERE TABLE_SCHEMA = {} {rest}",
            literal(&database)
        );
        client.rows("list the tables", &sql).await
    };
    let mut tables = std::collections::BTreeMap::new();
    for row in rows("TABLE_ROWS", "TABLES", "AND TABLE_TYPE = 'BASE TABLE'").await? {
        let table = millstream_connect::Table {
            name: TableName::new(&database, row.get(0)).to_string(),
            columns: Vec::new(),
            key: Vec::new(),
            estimated_rows: row.get(1).parse().ok(),
        };
        tables.insert(row.get(0).to_owned(), table);
    }
    for row in rows(
        "COLUMN_NAME, COLUMN_TYPE",
        "COLUMNS",
        "ORDER BY ORDINAL_POSITION",
    )
    .await?
    {
        if let Some(table) = tables.get_mut(row.get(0)) {
            table.columns.push(millstream_connect::TableColumn {
                name: row.get(1).to_owned(),
                data_type: row.get(2).to_owned(),
            });
        }
    }
    let primary = "AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX";
    for row in rows("COLUMN_NAME", "STATISTICS", primary).await? {
        if let Some(table) = tables.get_mut(row.get(0)) {
            table.key.push(row.get(1).to_owned());
        }
    }
    Ok(tables.into_values().collect())
}
