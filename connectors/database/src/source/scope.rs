//! The tables and columns that the settings select.

use super::{Table, TableName};
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;
use std::collections::HashSet;

/// The sinks' table, which a wildcard leaves out: capturing it could feed a sink its own offsets.
const OFFSETS_TABLE: &str = "millstream_offsets";

/// Maximum number of tables of one source. Each commit stores the position of all in one batch.
const TABLES_MAX: usize = 2_500;

/// Checks the number of tables that a source would have.
///
/// # Errors
/// `Invalid` if they are too many.
pub fn check_table_count(count: usize) -> Result<(), OperatorError> {
    if count <= TABLES_MAX {
        return Ok(());
    }
    let message = format!(
        "the source would have {count} tables, and the limit is {TABLES_MAX}: divide them among several connectors with `tables`"
    );
    Err(OperatorError::new(ErrorKind::Invalid, message))
}

/// The selected tables and columns.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    /// Tables that are selected by name, in order and each once.
    pub names: Vec<TableName>,
    /// Schemas whose tables are all selected. `None` stands for every schema.
    pub wildcards: Vec<Option<String>>,
    pub excluded_tables: Vec<TableName>,
    /// Columns with their table. `None` stands for every table.
    pub excluded_columns: Vec<(Option<TableName>, String)>,
}

impl Scope {
    #[must_use]
    pub fn contains(&self, table: &TableName) -> bool {
        let covers = |schema: &Option<String>| schema.as_ref().is_none_or(|it| *it == table.schema);
        self.names.contains(table)
            || self.wildcards.iter().any(covers)
                && table.name != OFFSETS_TABLE
                && !self.excluded_tables.contains(table)
    }

    /// Returns the tables that are selected by name, and then the other selected ones of `existing`.
    #[must_use]
    pub fn among(&self, existing: impl IntoIterator<Item = TableName>) -> Vec<TableName> {
        let named = HashSet::<_>::from_iter(&self.names);
        let others = existing
            .into_iter()
            .filter(|table| !named.contains(table) && self.contains(table));
        self.names.iter().cloned().chain(others).collect()
    }

    #[must_use]
    pub fn excludes(&self, table: &TableName, column: &str) -> bool {
        self.excluded(table)
            .any(|other| other.eq_ignore_ascii_case(column))
    }

    /// Returns the reason why a table with all its columns does not fit `exclude_columns`. After a
    /// rename or a typing error, the column that was meant would be captured.
    #[must_use]
    pub fn unknown_column(&self, table: &Table) -> Option<String> {
        let has = |name: &str| (table.columns.iter()).any(|it| it.name.eq_ignore_ascii_case(name));
        let (_, column) = (self.excluded_columns.iter())
            .find(|(owner, column)| owner.as_ref() == Some(&table.name) && !has(column))?;
        Some(format!(
            "`exclude_columns` has the column {column:?}, which table {} does not have: correct the setting",
            table.name
        ))
    }

    pub(super) fn excluded<'a>(&'a self, table: &'a TableName) -> impl Iterator<Item = &'a str> {
        (self.excluded_columns.iter())
            .filter(move |(owner, _)| owner.as_ref().is_none_or(|owner| owner == table))
            .map(|(_, column)| column.as_str())
    }
}
