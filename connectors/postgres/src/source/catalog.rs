//! Tables as PostgreSQL's catalog describes them. The queries take no locks on the tables.

use super::sql::{Sql, get, qualified};
use super::types::Types;
use millstream_connect::{Finding, OperatorError};
use millstream_connector_database::source::{Column, Table, TableName, Type};
use tokio_postgres::Row;

/// Tables by schemas (`$1`) and names (`$2`), with their entry in the publication `$3`. The key is
/// the replica identity's index or the primary key. `tree` is a table with its partitions.
const RELATIONS: &str = "
    SELECT c.oid, n.nspname::text, c.relname::text, c.relkind::text, c.relreplident::text,
        (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
            WHERE r.prrelid = c.oid AND p.pubname = $3::text),
        (SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index WHERE indrelid = c.oid
            AND indimmediate AND indisvalid
            AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END),
        tree.*, columns.*,
        (SELECT min(oid::regclass::text) FROM pg_class
            WHERE oid = ANY (tree.oids) AND relreplident = 'f')
    FROM unnest($1::text[], $2::text[]) wanted(schema, name)
    JOIN pg_namespace n ON n.nspname = wanted.schema
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.name::name,
    LATERAL (
        WITH RECURSIVE member(oid) AS (
            SELECT c.oid UNION ALL
            SELECT inhrelid FROM member JOIN pg_inherits ON inhparent = member.oid
            WHERE c.relkind = 'p')
        SELECT array_agg(m.oid) AS oids, sum(m.relfilenode::int8)::int8,
            sum(coalesce(nullif(pg_stat_get_live_tuples(m.oid), 0), nullif(m.reltuples, -1))::float8)
                FILTER (WHERE m.relkind = 'r'),
            min(m.oid::regclass::text) FILTER (WHERE m.relpersistence <> 'p'),
            min(m.oid::regclass::text) FILTER (WHERE m.relreplident <> 'f' AND NOT EXISTS (
                SELECT FROM pg_index WHERE indrelid = m.oid AND CASE m.relreplident
                    WHEN 'i' THEN indisreplident WHEN 'd' THEN indisprimary END))
        FROM member JOIN pg_class m USING (oid)) tree,
    LATERAL (
        SELECT array_agg(attnum), array_agg(attname::text), array_agg(atttypid),
            array_agg(atttypmod), array_agg(attndims > 1), array_agg(attnotnull),
            array_agg(attgenerated <> ''),
            array_agg(atthasdef OR attnotnull OR atthasmissing OR c.relkind = 'p' AND EXISTS (
                SELECT FROM pg_attribute p
                WHERE p.attrelid = ANY (tree.oids) AND p.attname = a.attname AND p.atthasmissing))
        FROM (SELECT * FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
            ORDER BY attnum) a) columns";

/// A table with the facts that decide whether and how it can be captured.
#[derive(Clone)]
pub(super) struct Relation {
    pub oid: u32,
    /// The table without its generated columns, which the log omits. Its key is empty if it has none
    /// that can be used.
    pub table: Table,
    /// OID and modifier of the type of each column.
    pub kinds: Vec<(u32, i32)>,
    pub generated: Vec<String>,
    /// OIDs of the table and its partitions.
    pub tree: Vec<u32>,
    pub is_published: bool,
    pub has_full_identity: bool,
    /// Not set for generated columns from PostgreSQL 18, which then refuses updates.
    pub allows_full_identity: bool,
    /// `pg_class.relkind`.
    kind: String,
    /// The table or one of its partitions, if it is unlogged.
    unlogged: Option<String>,
    /// The table or one of its partitions, if it has no replica identity.
    unidentified: Option<String>,
    /// The table or one of its partitions, if it has `REPLICA IDENTITY FULL`.
    full: Option<String>,
}

impl Relation {
    /// Returns the table for a FROM clause. Tables that inherit from it are not part of it.
    pub fn source(&self) -> String {
        let only = if self.kind == "p" { "" } else { "ONLY " };
        format!("{only}{}", qualified(&self.table.name))
    }

    /// Returns the reason why the table cannot be captured together with the `selected` ones.
    pub fn problem(&self, selected: &[Self]) -> Option<Finding> {
        let name = &self.table.name;
        let is_parent = |other: &&Self| other.oid != self.oid && other.tree.contains(&self.oid);
        Some(if !matches!(self.kind.as_str(), "r" | "p") {
            Finding::error(format!(
                "{name} is not a table, and only tables have changes: replace it in `tables` by the tables that it reads"
            ))
        } else if let Some(parent) = selected.iter().find(is_parent) {
            Finding::error(format!(
                "table {name} is a partition of {}, whose topic gets its rows: remove one of them from `tables`",
                parent.table.name
            ))
        } else if let Some(table) = &self.unlogged {
            Finding::error(format!(
                "table {table} is unlogged, so its changes are not in the WAL"
            ))
            .with_sql(format!("ALTER TABLE {table} SET LOGGED;"))
        } else if self.table.key.is_empty() {
            let column = if self.table.column("id").is_some() {
                "row_id"
            } else {
                "id"
            };
            Finding::error(format!(
                "table {name} has no primary key (a deferrable one or one with generated columns does not count): add one, or remove the table from `tables`"
            ))
            .with_sql(format!(
                "ALTER TABLE {} ADD COLUMN {column} bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY;",
                qualified(name)
            ))
        } else if let Some(table) = &self.unidentified {
            Finding::error(format!(
                "table {table} has no replica identity, so its updates and deletes would fail in a publication"
            ))
            .with_sql(format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"))
        } else if let Some(table) = self.full.as_ref().filter(|_| !self.allows_full_identity) {
            Finding::error(format!(
                "table {table} has generated columns and REPLICA IDENTITY FULL, so its updates and deletes would fail in a publication"
            ))
            .with_sql(format!("ALTER TABLE {table} REPLICA IDENTITY DEFAULT;"))
        } else {
            return None;
        })
    }
}

/// Reader of the catalog for one publication.
pub(super) struct Catalog {
    publication: String,
    pub types: Types,
}

impl Catalog {
    pub fn new(publication: &str) -> Self {
        Self {
            publication: publication.to_owned(),
            types: Types::default(),
        }
    }

    /// Returns those of the tables that exist.
    pub async fn relations(
        &mut self,
        sql: &Sql,
        names: &[TableName],
    ) -> Result<Vec<Relation>, OperatorError> {
        let (schemas, names): (Vec<&str>, Vec<&str>) = names
            .iter()
            .map(|name| (name.schema.as_str(), name.name.as_str()))
            .unzip();
        let rows = sql
            .query(
                "read the catalog",
                RELATIONS,
                &[&schemas, &names, &self.publication],
            )
            .await?;
        let mut relations = Vec::new();
        for row in &rows {
            let mut relation = relation(row)?;
            self.add_columns(sql, row, &mut relation).await?;
            relation.allows_full_identity =
                sql.connection.version < 180_000 || relation.generated.is_empty();
            relations.push(relation);
        }
        Ok(relations)
    }

    async fn add_columns(
        &mut self,
        sql: &Sql,
        row: &Row,
        relation: &mut Relation,
    ) -> Result<(), OperatorError> {
        let Some(numbers) = get::<Option<Vec<i16>>>(row, 12)? else {
            return Ok(());
        };
        let names: Vec<&str> = get(row, 13)?;
        let oids: Vec<u32> = get(row, 14)?;
        let modifiers: Vec<i32> = get(row, 15)?;
        let is_matrix: Vec<bool> = get(row, 16)?;
        let is_required: Vec<bool> = get(row, 17)?;
        let is_generated: Vec<bool> = get(row, 18)?;
        let is_filled: Vec<bool> = get(row, 19)?;
        let columns = &mut relation.table.columns;
        for (at, name) in names.into_iter().enumerate() {
            if is_generated[at] {
                relation.generated.push(name.to_owned());
                continue;
            }
            let kind = (oids[at], modifiers[at]);
            let mut column = self.types.column(sql, name, kind).await?;
            if is_matrix[at] {
                column = Column::new(name, Type::Text, column.native);
            }
            relation.kinds.push(kind);
            columns.push(Column {
                is_nullable: !is_required[at],
                id: numbers[at].unsigned_abs().into(),
                is_filled: is_filled[at],
                ..column
            });
        }
        let key = get::<Option<Vec<i16>>>(row, 6)?.unwrap_or_default();
        let index = |number: &i16| {
            columns
                .iter()
                .position(|column| column.id == u32::from(number.unsigned_abs()))
        };
        relation.table.key = key
            .iter()
            .map(index)
            .collect::<Option<_>>()
            .unwrap_or_default();
        Ok(())
    }
}

fn relation(row: &Row) -> Result<Relation, OperatorError> {
    let entry: Option<u32> = get(row, 5)?;
    Ok(Relation {
        oid: get(row, 0)?,
        table: Table {
            name: TableName::new(get(row, 1)?, get(row, 2)?),
            // A table that is published again may have missed changes, so it counts as another one.
            id: entry.unwrap_or_default().into(),
            storage: get::<i64>(row, 8)?.unsigned_abs(),
            estimated_rows: get::<Option<f64>>(row, 9)?.map(|rows| rows as u64),
            ..Table::default()
        },
        kinds: Vec::new(),
        generated: Vec::new(),
        tree: get(row, 7)?,
        is_published: entry.is_some(),
        has_full_identity: get::<&str>(row, 4)? == "f",
        kind: get(row, 3)?,
        unlogged: get(row, 10)?,
        unidentified: get(row, 11)?,
        full: get(row, 20)?,
        allows_full_identity: true,
    })
}
