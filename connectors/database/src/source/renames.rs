//! Finds the columns that may be excluded ones under another name. An id proves a rename. Without
//! one, the catalog looks the same after a drop as after a rename onto the name of a dropped column.

use super::capture::Capture;
use super::position::Hold;
use super::schemas::{Schemas, left_out};
use super::{Scope, Table};
use millstream_connect::SourceContext;
use millstream_schema::value_subject;

/// Part of the stored reason of a hold, which marks it as one that `connector accept` ends.
const RENAMED: &str = "of `exclude_columns` under a new name";

/// Returns whether a table is held back for a column that may have been renamed.
pub(super) fn is_rename(hold: Option<&Hold>) -> bool {
    matches!(hold, Some(Hold::Definition(reason)) if reason.contains(RENAMED))
}

impl Capture {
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

    /// Returns the reason why a new table may be this missing one, and show an excluded column.
    pub(super) fn renamed_table(
        &self,
        context: &SourceContext,
        scope: &Scope,
        table: &Table,
    ) -> Option<String> {
        if self.position.table_id != table.id {
            return None;
        }
        let is_shown = |old: &str, place: &usize| match self.excluded_id(old, table) {
            Some(id) => table.columns.iter().any(|it| it.id == id),
            None => !table.left_out.values().any(|it| it == place),
        };
        let (old, _) = (self.position.excluded.iter())
            .find(|(old, place)| scope.excludes(&self.name, old) && is_shown(old, place))?;
        Some(format!(
            "it may be the missing table {0} under a new name, with the column {old:?} of `exclude_columns`: add the present name of that column to the setting, or run `millstream connector accept {1} {0}` to capture all columns",
            self.name, context.connector
        ))
    }

    /// Returns the id of an excluded column, unless `table` has replaced the one that had it.
    fn excluded_id(&self, name: &str, table: &Table) -> Option<u32> {
        let id = self.position.excluded_ids.get(name).copied()?;
        [0, table.id]
            .contains(&self.position.table_id)
            .then_some(id)
    }
}
