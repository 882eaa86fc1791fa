//! Finds the selected tables by the names in the binlog.

use super::statement::Name;
use millstream_connector_database::source::TableName;
use std::collections::HashMap;

/// The selected tables. Other modules refer to them by index.
pub(super) struct Selection {
    pub tables: Vec<TableName>,
    indexes: HashMap<Name, usize>,
    /// Set unless the server has `lower_case_table_names=0`.
    ignores_case: bool,
}

impl Selection {
    pub fn new(tables: Vec<TableName>, ignores_case: bool) -> Self {
        let mut selection = Self {
            tables,
            indexes: HashMap::new(),
            ignores_case,
        };
        for (index, table) in selection.tables.iter().enumerate() {
            let name = selection.folded(&table.schema, &table.name);
            selection.indexes.insert(name, index);
        }
        selection
    }

    pub fn find(&self, name: &Name) -> Option<usize> {
        match self.ignores_case {
            true => self.indexes.get(&self.folded(&name.database, &name.table)),
            false => self.indexes.get(name),
        }
        .copied()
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
        let fold = |text: &str| match self.ignores_case {
            true => text.to_lowercase(),
            false => text.to_owned(),
        };
        Name {
            database: fold(database),
            table: fold(table),
        }
    }
}
