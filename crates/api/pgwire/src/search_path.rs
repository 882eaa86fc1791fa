//! The search path: the schemas in which a name without a schema is looked up.
//!
//! The engine knows only `public` as a default. So the session writes the schema in front of each
//! such name before the engine sees the statement. As in PostgreSQL, a stored view then keeps its
//! tables, whatever the search path of its reader is.

mod names;

use crate::catalog::{PUBLIC, is_built_in};
use crate::error::Error;
use millstream_sql::{PendingTables, quoted};
use millstream_sql_dialect::topic_name;
use millstream_statements::Connection;

/// The kind of object that a name must mean.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Object {
    /// The statement creates it.
    New,
    /// An existing topic or view.
    Table,
    /// An existing stream or materialized view, whose topic can have another name.
    Stream,
    Index,
}

pub(crate) struct SearchPath<'a> {
    pub(crate) schemas: Vec<String>,
    pub(crate) connection: &'a Connection,
    pub(crate) pending: PendingTables,
}

impl SearchPath<'_> {
    /// Returns a statement in which every name outside of `public` has its schema.
    pub(crate) fn qualify(&self, sql: &str) -> Result<String, Error> {
        if self.schemas == [PUBLIC] {
            return Ok(sql.to_owned());
        }
        let mut qualified = String::new();
        let mut copied = 0;
        for name in names::without_schema(sql)? {
            let schema = self.schema_of(&name.text, name.object)?;
            if schema != PUBLIC {
                qualified += &sql[copied..name.bytes.start];
                qualified += &format!("{}.{} ", quoted(schema), quoted(&name.text));
                copied = name.bytes.end;
            }
        }
        Ok(qualified + &sql[copied..])
    }

    /// Returns the first schema that has the object. A new or missing one belongs to the first
    /// schema that can have topics.
    fn schema_of(&self, name: &str, object: Object) -> Result<&str, Error> {
        // `orders$quarantine` is in the schema of `orders`.
        let base = name.split('$').next().unwrap_or(name);
        let topic = |schema: &str| topic_name(&[schema.to_owned(), base.to_owned()]);
        let has_object = |schema: &&str| match (topic(schema), object) {
            (Some(topic), Object::Table) => self.connection.has_table(&topic, &self.pending),
            (Some(topic), Object::Stream) => self.connection.has_stream(&topic),
            (Some(index), Object::Index) => self.connection.has_index(&index),
            (None, Object::Table) => is_built_in(schema, name),
            (None, Object::Stream | Object::Index) | (_, Object::New) => false,
        };
        let schemas = || self.schemas.iter().map(String::as_str);
        let found = ["pg_catalog"].into_iter().chain(schemas()).find(has_object);
        found
            .or_else(|| schemas().find(|schema| topic(schema).is_some()))
            .ok_or_else(|| {
                Error::from(millstream_sql::Error::UnknownTable {
                    table: name.to_owned(),
                    hint: "the search_path has no schema for tables; write schema.name".to_owned(),
                })
            })
    }
}

/// Splits the value of the setting. Returns `None` if it is not a list of names.
pub(crate) fn parse(value: &str) -> Option<Vec<String>> {
    let mut is_quoted = false;
    let items = value.split(|character: char| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    let name = |item: &str| match item.strip_prefix('"') {
        Some(rest) => Some(rest.strip_suffix('"')?.replace("\"\"", "\"")),
        None => (!item.contains([' ', '"'])).then(|| item.to_ascii_lowercase()),
    };
    items.map(str::trim).map(name).collect()
}
