//! Finds the columns that may be excluded ones under another name. An id proves a rename. Without
//! one, the catalog looks the same after a drop as after a rename onto the name of a dropped column.

use super::capture::Capture;
use super::position::Hold;
use super::schemas::{Schemas, left_out};
use super::{Scope, Table, TableName};
use millstream_connect::SourceContext;
use millstream_schema::value_subject;
use std::collections::BTreeMap;

/// Part of the stored reason of a hold, which marks it as one that `connector accept` ends. Among the
/// accepted warnings of a new table, it says that the table is no renamed one.
pub(super) const RENAMED: &str = "of `exclude_columns` under a new name";

/// Returns whether a table is held back for a column that may have been renamed.
pub(super) fn is_rename(hold: Option<&Hold>) -> bool {
    matches!(hold, Some(Hold::Definition(reason)) if reason.contains(RENAMED))
}

/// A table with excluded columns that was captured, and that the catalog lacks now.
pub(super) struct Former {
    pub name: TableName,
    pub identity: Identity,
    pub excluded: BTreeMap<String, usize>,
    pub excluded_ids: BTreeMap<String, u32>,
}

/// The mark by which a table is recognized under another name.
pub(super) enum Identity {
    /// [`Table::id`], from a position.
    Id(u64),
    /// [`Table::oid`], from a schema.
    Oid(u64),
    /// Names of the captured columns, from a schema without that number.
    Columns(Vec<String>),
}

impl Former {
    /// Returns the reason why a new table may be this one, and show an excluded column.
    pub fn renamed_table(&self, connector: &str, scope: &Scope, table: &Table) -> Option<String> {
        let is_same = match &self.identity {
            Identity::Id(id) => *id == table.id,
            Identity::Oid(oid) => *oid == u64::from(table.oid),
            Identity::Columns(names) => names.iter().all(|it| table.column(it).is_some()),
        };
        if !is_same {
            return None;
        }
        let is_shown = |old: &&str| match (self.excluded_ids.get(*old), self.excluded.get(*old)) {
            (Some(id), _) => table.columns.iter().any(|it| it.id == *id),
            (None, Some(place)) => !table.left_out.values().any(|it| it == place),
            // The field of a document is no column.
            (None, None) => table.id != 0 && !scope.excludes(&table.name, old),
        };
        let names = self.excluded.keys().map(String::as_str);
        let names = names.filter(|old| scope.excludes(&self.name, old));
        let fields = scope
            .excluded(&self.name)
            .filter(|_| self.excluded.is_empty());
        let old = names.chain(fields).find(is_shown)?;
        Some(format!(
            "it may be the missing table {}, and have its column {old:?} {RENAMED}: add the present names to that setting, or run `millstream connector accept {connector} {}` to capture all columns",
            self.name, table.name
        ))
    }
}

impl Capture {
    /// Returns the reason why a field of a document may be an excluded one.
    pub(super) fn renamed_field(&self, connector: &str, scope: &Scope) -> Option<String> {
        self.position.renamed.iter().find_map(|(new, old)| {
            let old = old.as_ref()?;
            let is_shown = scope.excludes(&self.name, old) && !scope.excludes(&self.name, new);
            is_shown.then(|| format!(
                "its field {new:?} may be the field {old:?} {RENAMED}, because one update has replaced the one by the other: add the new name to that setting, or run `millstream connector accept {connector} {}` to capture it",
                self.name
            ))
        })
    }

    /// Returns the reason why `table`, the new description of this one, may show an excluded column.
    pub(super) fn renamed_column(
        &self,
        context: &SourceContext,
        scope: &Scope,
        table: &Table,
    ) -> Option<String> {
        let excluded = &self.position.excluded;
        // The user has added the new name to the setting.
        let is_named = (table.left_out.keys())
            .any(|it| !excluded.contains_key(it) && scope.excludes(&self.name, it));
        let mut present = excluded
            .iter()
            .filter(|it| scope.excludes(&self.name, it.0));
        present.find_map(|(old, place)| {
            let id = self.excluded_id(old, table);
            let now = table.left_out.get(old);
            if now == Some(place) && id.is_none_or(|id| table.left_out_ids.get(old) == Some(&id)) {
                return None;
            }
            let registered = context.schemas.latest(&value_subject(&self.topic));
            let registered = registered.as_ref().map(|schema| schema.text.as_str());
            let schemas = Schemas::new(table, self.format, "", registered);
            let found = table.columns.iter().enumerate().find(|(at, column)| {
                let is_new = schemas.is_new(&column.name) && !excluded.contains_key(&column.name);
                id == Some(column.id) || is_new && (now.is_none() || at == place)
            });
            // The schema is ahead of the position if the node has stopped between the two.
            let is_known = (registered.and_then(left_out)).is_some_and(|it| it.0 == table.left_out);
            let has_moved = now.is_none()
                || schemas.has_same_names() && !is_known
                || is_rename(self.position.hold.as_ref());
            let suspect = match found {
                Some((_, column)) => format!("its column {:?}", column.name),
                None if id.is_none() && has_moved && !is_named => "one of its columns".to_owned(),
                None => return None,
            };
            Some(format!(
                "{suspect} may be the column {old:?} {RENAMED}: add the new name to that setting, or run `millstream connector accept {} {}` to capture it",
                context.connector, self.name
            ))
        })
    }

    /// Describes this table, which the catalog lacks.
    pub(super) fn former(&self) -> Former {
        Former {
            name: self.name.clone(),
            identity: Identity::Id(self.position.table_id),
            excluded: self.position.excluded.clone(),
            excluded_ids: self.position.excluded_ids.clone(),
        }
    }

    /// Returns the id of an excluded column, unless `table` has replaced the one that had it.
    fn excluded_id(&self, name: &str, table: &Table) -> Option<u32> {
        let id = self.position.excluded_ids.get(name).copied()?;
        [0, table.id]
            .contains(&self.position.table_id)
            .then_some(id)
    }
}
