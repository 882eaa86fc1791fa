//! Describes tables from `information_schema`.

use super::cascade::{self, Cause};
use super::client::{Client, Texts, literal, qualified};
use super::shape::{Declaration, Shape};
use crate::connection::error_code;
use millstream_connect::{Finding, OperatorError};
use millstream_connector_database::source::{Scope, Table, TableName};

pub(super) const NO_SUCH_TABLE: u16 = 1146;
const NO_SUCH_DATABASE: u16 = 1049;
const TABLE_DENIED: u16 = 1142;

/// A table as the catalog has it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Described {
    pub table: Table,
    /// The shape of each column of `table`.
    pub shapes: Vec<Shape>,
    /// The character set of each column, or the empty text.
    pub charsets: Vec<String>,
    /// The changes of tables after which foreign keys change this one.
    pub causes: Vec<Cause>,
    /// Set if a transaction keeps seeing the rows that the table had at its start.
    pub has_snapshots: bool,
    table_type: String,
    /// Reason why the columns that are left out do not fit the table.
    misfit: Option<String>,
}

impl Described {
    /// Describes a table without the columns that the settings leave out. Returns `None` if it does
    /// not exist.
    pub async fn load(
        client: &mut Client,
        name: &TableName,
        scope: &Scope,
    ) -> Result<Option<Self>, OperatorError> {
        let mut described = Self::read(client, name).await?;
        if described.as_ref().is_none_or(|it| it.table.key.is_empty()) {
            // The catalog hides a table without privileges, and one that DDL is replacing. A query
            // tells the reason, and waits for the DDL.
            let sql = format!("SELECT 1 FROM {} LIMIT 0", qualified(name));
            described = match client.try_rows(&sql).await {
                Ok(_) => Self::read(client, name).await?,
                Err(error) if is_missing(&error) => None,
                Err(error) => {
                    return Err(client.server.error(&format!("read table {name}"), &error));
                }
            };
        }
        let Some(mut described) = described else {
            return Ok(None);
        };
        let definition = definition(client, name).await?;
        let table = &mut described.table;
        described.causes = cascade::describe(client, table, definition.clone()).await?;
        table.is_limited = definition.is_none();
        if table.is_limited {
            // A grant adds a column with values, and no DDL announces that.
            let names = table.columns.iter().flat_map(|it| it.name.bytes());
            table.id = names.fold(0, |id: u64, byte| {
                id.wrapping_mul(31).wrapping_add(byte.into())
            });
        }
        described.leave_out(scope);
        Ok(Some(described))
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
        self.misfit.as_ref().map(Finding::error)
    }

    /// Returns whether rows of both descriptions have the same columns and key.
    pub fn is_like(&self, other: &Table) -> bool {
        self.table.columns == other.columns && self.table.key == other.key
    }

    fn leave_out(&mut self, scope: &Scope) {
        let table = &mut self.table;
        if !table.is_limited {
            self.misfit = scope.unknown_column(table);
        }
        let columns = table.columns.iter();
        let is_kept = Vec::from_iter(columns.map(|it| !scope.excludes(&table.name, &it.name)));
        if let Err(reason) = table.retain_columns(&is_kept) {
            self.misfit = Some(reason);
            return;
        }
        let mut flags = is_kept.iter();
        self.shapes.retain(|_| flags.next() == Some(&true));
        let mut flags = is_kept.iter();
        self.charsets.retain(|_| flags.next() == Some(&true));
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
        let facts = query("TABLE_TYPE, TABLE_ROWS, ENGINE", "TABLES", "");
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
            causes: Vec::new(),
            has_snapshots: facts.get(2) == "InnoDB",
            table_type: facts.get(0).to_owned(),
            misfit: None,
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

/// Returns the selected tables: those with a name, and the existing ones of the wildcards.
pub(super) async fn selected(
    client: &mut Client,
    scope: &Scope,
) -> Result<Vec<TableName>, OperatorError> {
    let mut existing = Vec::new();
    for database in scope.wildcards.iter().flatten() {
        let sql = format!(
            "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} \
             AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')",
            literal(database)
        );
        let rows = client.rows("list the tables", &sql).await?;
        existing.extend(rows.iter().map(|row| TableName::new(database, row.get(0))));
    }
    existing.sort();
    existing.dedup();
    Ok(scope.among(existing))
}

/// Returns the `CREATE TABLE` of a table, or `None` if the account has privileges only on columns.
/// MariaDB's catalog hides constraints from an account that can only read.
pub(super) async fn definition(
    client: &mut Client,
    table: &TableName,
) -> Result<Option<String>, OperatorError> {
    let sql = format!("SHOW CREATE TABLE {}", qualified(table));
    match client.try_rows(&sql).await {
        Ok(rows) => Ok(Some(rows.iter().map(|row| row.get(1)).collect())),
        Err(error) if is_missing(&error) => Ok(Some(String::new())),
        Err(error) if error_code(&error) == Some(TABLE_DENIED) => Ok(None),
        Err(error) => Err(client
            .server
            .error(&format!("describe table {table}"), &error)),
    }
}

fn is_missing(error: &mysql_async::Error) -> bool {
    matches!(error_code(error), Some(NO_SUCH_TABLE | NO_SUCH_DATABASE))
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
