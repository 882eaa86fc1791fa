//! `INSERT ... ON CONFLICT`. The proposed rows become the table `"name$excluded"`, and queries over
//! it and the target give the new and the changed rows.

use super::command::Insert;
use super::modify::Modify;
use super::records;
use super::words::{Words, quoted};
use crate::Error;
use crate::both::uncommitted::EXCLUDED_SUFFIX;
use millstream_schema::SchemaLookup;
use millstream_schema::layout::{HEADERS, KEY, OFFSET, TIMESTAMP};
use millstream_schema::primary_key::primary_key;
use std::collections::BTreeSet;

// In a subquery, a column of the table would hide an alias of the same name.
const ROW: &str = "\"proposed row\"";
const FIRST: &str = "\"first row\"";
const OLD: &str = "\"existing row\"";

/// `INSERT ... ON CONFLICT [(column, ...)] DO NOTHING | DO UPDATE SET ... [WHERE ...]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upsert {
    /// Source of the proposed rows.
    pub insert: Insert,
    /// Columns after `ON CONFLICT`; `None` without a list.
    target: Option<Vec<String>>,
    /// `None` for `DO NOTHING`.
    update: Option<Modify>,
}

impl Upsert {
    /// Parses the text after `ON CONFLICT`. `table` has the name and the alias of the target.
    pub(crate) fn parse(
        words: &mut Words<'_>,
        insert: Insert,
        table: Modify,
    ) -> Result<Self, Error> {
        // A table has no unique constraint but its primary key.
        if words.skip_over("ON CONSTRAINT") {
            words.name()?;
        }
        let target = words.follows("(").then(|| words.list(Words::name));
        let target = target.transpose()?;
        words.require("DO")?;
        let update = if words.skip_over("NOTHING") {
            words.end().map(|()| None)?
        } else {
            words.require("UPDATE")?;
            Some(table.clauses(words, true)?)
        };
        Ok(Self {
            insert,
            target,
            update,
        })
    }

    /// Returns whether rows can conflict, which needs a primary key.
    ///
    /// # Errors
    /// The statement names something other than the primary key.
    pub fn has_key(&self, schemas: &dyn SchemaLookup) -> Result<bool, Error> {
        let table = &self.insert.topic;
        let key = primary_key(table, schemas);
        let is_key = |names: &Vec<String>| BTreeSet::from_iter(names) == BTreeSet::from_iter(&key);
        let reason = if key.is_empty() && (self.target.is_some() || self.update.is_some()) {
            format!(
                "ON CONFLICT needs a primary key, and {table:?} has none; use CREATE TABLE with PRIMARY KEY"
            )
        } else if !self.target.as_ref().is_none_or(is_key) {
            format!(
                "ON CONFLICT must name the primary key of {table:?}; write ON CONFLICT ({})",
                key.join(", ")
            )
        } else {
            return Ok(!key.is_empty());
        };
        Err(Error::Invalid { reason })
    }

    /// Returns whether the statement has `DO UPDATE`.
    #[must_use]
    pub const fn updates(&self) -> bool {
        self.update.is_some()
    }

    /// Returns the `INSERT` of the first proposed row of each key that the table lacks.
    ///
    /// # Errors
    /// The schema of the table is not usable.
    pub fn new_rows(&self, schemas: &dyn SchemaLookup) -> Result<Insert, Error> {
        let mut insert = Insert {
            topic: self.insert.topic.clone(),
            columns: Vec::new(),
            query: String::new(),
        };
        let fields = records::target_columns(&insert, schemas)?;
        insert
            .columns
            .extend(fields.iter().map(|field| field.name().clone()));
        insert
            .columns
            .extend([KEY, TIMESTAMP, HEADERS].map(str::to_owned));
        let values = insert
            .columns
            .iter()
            .map(|name| format!("{ROW}.{}", quoted(name)));
        let values = values.collect::<Vec<_>>().join(", ");
        let excluded = self.excluded();
        let table = quoted(&insert.topic);
        insert.query = format!(
            "SELECT {values} FROM {excluded} AS {ROW} \
             JOIN (SELECT {KEY}, min({OFFSET}) AS {OFFSET} FROM {excluded} GROUP BY {KEY}) AS {FIRST} \
             ON {FIRST}.{KEY} = {ROW}.{KEY} AND {FIRST}.{OFFSET} = {ROW}.{OFFSET} \
             WHERE NOT EXISTS (SELECT 1 FROM {table} AS {OLD} WHERE {OLD}.{KEY} = {ROW}.{KEY})"
        );
        Ok(insert)
    }

    /// Returns the `INSERT` of the rows that `DO UPDATE` changes.
    ///
    /// # Errors
    /// It changes the key, or as for [`Modify::to_insert`].
    pub fn changed_rows(&self, schemas: &dyn SchemaLookup) -> Result<Option<Insert>, Error> {
        let Some(mut update) = self.update.clone() else {
            return Ok(None);
        };
        // Generated statements set all columns, also those of the key.
        let key = primary_key(&update.table, schemas);
        update
            .assignments
            .retain(|(name, value)| !key.contains(name) || !is_excluded(value, name));
        if update.assignments.is_empty() {
            return Ok(None);
        }
        if update.sets_key(schemas) {
            let reason = format!(
                "ON CONFLICT DO UPDATE can't change the primary key of {:?}; use UPDATE",
                update.table
            );
            return Err(Error::Invalid { reason });
        }
        update.source = format!(
            "{} JOIN {} AS excluded ON excluded.{KEY} = {}.{KEY}",
            update.source,
            self.excluded(),
            update.qualifier
        );
        update.to_insert(schemas).map(Some)
    }

    fn excluded(&self) -> String {
        quoted(&format!("{}{EXCLUDED_SUFFIX}", self.insert.topic))
    }
}

/// Returns whether a value is `excluded.<column>`.
fn is_excluded(value: &str, column: &str) -> bool {
    Words::new(value).is_ok_and(|mut words| {
        words.path().is_ok_and(|path| path == ["excluded", column]) && words.end().is_ok()
    })
}
