//! Finds the selected tables by the names in the binlog.

use super::statement::Name;
use millstream_connector_database::source::{Scope, TableName};
use std::collections::HashMap;

/// The selected tables, and those whose changes cascade into them. Other modules refer to them by
/// index. Wildcards add tables, and none is removed.
pub(super) struct Selection {
    pub tables: Vec<TableName>,
    pub scope: Scope,
    indexes: HashMap<Name, usize>,
    /// Set unless the server has `lower_case_table_names=0`.
    ignores_case: bool,
}

impl Selection {
    pub fn new(scope: Scope, ignores_case: bool) -> Self {
        let names = scope.names.clone();
        let mut selection = Self {
            tables: Vec::new(),
            scope,
            indexes: HashMap::new(),
            ignores_case,
        };
        for table in names {
            selection.add(table);
        }
        selection
    }

    /// Returns the index of a selected table, which is added if it is new.
    pub fn add(&mut self, table: TableName) -> usize {
        let name = self.folded(&table.schema, &table.name);
        *self.indexes.entry(name).or_insert_with(|| {
            self.tables.push(table);
            self.tables.len() - 1
        })
    }

    /// Like [`Self::find`], for a table that exists and may be new.
    pub fn admit(&mut self, name: &Name) -> Option<usize> {
        let known = self.find(name);
        if known.is_some() || self.scope.wildcards.is_empty() {
            return known;
        }
        let table = TableName::new(&name.database, &name.table);
        self.scope.contains(&table).then(|| self.add(table))
    }

    pub fn find(&self, name: &Name) -> Option<usize> {
        let index = if self.ignores_case {
            self.indexes.get(&self.folded(&name.database, &name.table))
        } else {
            self.indexes.get(name)
        };
        index.copied()
    }

    /// Returns the selected ones of these tables, each once.
    pub fn among(&self, names: &[Name]) -> Vec<usize> {
        let mut found: Vec<usize> = names.iter().filter_map(|name| self.find(name)).collect();
        found.sort_unstable();
        found.dedup();
        found
    }

    pub fn in_database(&self, database: &str) -> Vec<usize> {
        let name = |table: &TableName| self.folded(database, &table.name);
        self.among(&self.tables.iter().map(name).collect::<Vec<_>>())
    }

    fn folded(&self, database: &str, table: &str) -> Name {
        let fold = |text: &str| {
            if self.ignores_case {
                text.to_lowercase()
            } else {
                text.to_owned()
            }
        };
        Name {
            database: fold(database),
            table: fold(table),
        }
    }
}
