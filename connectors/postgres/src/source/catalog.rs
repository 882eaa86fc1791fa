//! Tables as PostgreSQL's catalog describes them. The queries take no locks on the tables.

use super::sql::{Sql, get, qualified};
use super::types::Types;
use crate::connection::quote;
use millstream_connect::{Finding, FindingCause, OperatorError};
use millstream_connector_database::source::{Column, Comparison, Scope, Table, TableName, Type};
use std::collections::{HashMap, HashSet};
use tokio_postgres::Row;

/// Tables by schemas (`$1`) and names (`$2`), with their entry in the publication `$3`. The key is
/// the replica identity's index or the primary key. `tree` is a table with its partitions.
///
/// From PostgreSQL 18 the log has stored generated columns, if the publication has a column list or
/// the option for them. A publication that does not exist yet will get that option.
const RELATIONS: &str = "
    SELECT c.oid, n.nspname::text, c.relname::text, c.relkind::text, c.relreplident::text,
        (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
            WHERE r.prrelid = c.oid AND p.pubname = $3::text),
        (SELECT (indkey::int2[])[0:indnkeyatts - 1] FROM pg_index WHERE indrelid = c.oid
            AND indimmediate AND indisvalid
            AND CASE c.relreplident WHEN 'i' THEN indisreplident ELSE indisprimary END),
        tree.*, columns.*,
        (SELECT min(oid::regclass::text) FROM pg_class
            WHERE oid = ANY (tree.oids) AND relreplident = 'f'),
        (SELECT string_agg(format('ALTER TABLE %s REPLICA IDENTITY FULL;', oid::regclass), ' ')
            FROM pg_class WHERE oid = ANY (tree.oids) AND relreplident <> 'f'),
        ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
            AND NOT has_column_privilege(c.oid, attnum, 'SELECT')),
        has_table_privilege(c.oid, 'SELECT') IS NOT FALSE,
        has_schema_privilege(n.oid, 'USAGE') IS NOT FALSE, row_security_active(c.oid),
        pg_has_role(c.relowner, 'USAGE'),
        (SELECT sum(xmin::text::int8)::int8 FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0),
        EXISTS (SELECT FROM pg_publication WHERE pubname = $3::text AND puballtables),
        CASE WHEN c.relispartition THEN (
            SELECT min(a.oid::regclass::text) FROM pg_partition_ancestors(c.oid)
            JOIN pg_class a ON a.oid = relid JOIN pg_namespace s ON s.oid = a.relnamespace
            JOIN pg_publication_tables ON schemaname = s.nspname AND tablename = a.relname
            WHERE pubname = $3::text AND a.oid <> c.oid) END,
        c.relispartition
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
            array_agg(attgenerated <> '' AND (attgenerated = 'v'
                OR current_setting('server_version_num')::int < 180000 OR EXISTS (
                    SELECT FROM pg_publication p
                    LEFT JOIN pg_publication_rel r ON prpubid = p.oid AND prrelid = c.oid
                    WHERE pubname = $3::text AND to_jsonb(p) ->> 'pubgencols' = 'n'
                        AND to_jsonb(r) ->> 'prattrs' IS NULL))),
            array_agg(atthasdef OR attnotnull OR atthasmissing OR c.relkind = 'p' AND EXISTS (
                SELECT FROM pg_attribute p
                WHERE p.attrelid = ANY (tree.oids) AND p.attname = a.attname AND p.atthasmissing))
        FROM (SELECT * FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
            ORDER BY attnum) a) columns";

/// From PostgreSQL 15: the column list, the row filter and the schema's entry of the tables `$1` in
/// the publication `$2`.
const LIMITS: &str = "
    SELECT c.oid, r.prattrs::int2[], pg_get_expr(r.prqual, c.oid), s.oid
    FROM pg_publication p JOIN pg_class c ON c.oid = ANY ($1)
    LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
    LEFT JOIN pg_publication_namespace s ON s.pnpubid = p.oid AND s.pnnspid = c.relnamespace
    WHERE pubname = $2::text";

/// The tables of users, or those with the name `$1` in any case. Partitions are captured with their
/// root.
const TABLES: &str = "
    SELECT nspname::text, relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't'
        AND nspname NOT IN ('pg_catalog', 'information_schema')
        AND ($1::text IS NULL OR lower(relname) = lower($1))
    ORDER BY 1, 2";

/// A table with the facts that decide whether and how it can be captured.
#[derive(Clone)]
pub(super) struct Relation {
    pub oid: u32,
    /// The table without the generated columns that the log omits, and without those that the
    /// settings or the publication leave out. Its key is empty if it has none that can be used.
    pub table: Table,
    /// OID and modifier of the type of each column.
    pub kinds: Vec<(u32, i32)>,
    /// The generated columns that the log omits.
    pub generated: Vec<String>,
    /// OIDs of the table and its partitions.
    pub tree: Vec<u32>,
    pub is_published: bool,
    /// Set if the publication names the table, and does not only include it with others.
    pub is_listed: bool,
    /// The publication's row filter.
    pub filter: Option<String>,
    pub is_owned: bool,
    /// Set if the user may read all present and future columns.
    pub is_readable: bool,
    pub has_full_identity: bool,
    /// Not set with [`Self::generated`] from PostgreSQL 18, which then refuses updates.
    pub allows_full_identity: bool,
    is_partition: bool,
    /// `pg_class.relkind`.
    kind: String,
    /// The table or one of its partitions, if it is unlogged.
    unlogged: Option<String>,
    /// The table or one of its partitions, if it has no replica identity.
    unidentified: Option<String>,
    /// The table or one of its partitions, if it has `REPLICA IDENTITY FULL`.
    full: Option<String>,
    /// Statements that give the table and all its partitions `REPLICA IDENTITY FULL`, unless they
    /// have it.
    make_full: Option<String>,
    /// Columns that the user may not read.
    unreadable: Vec<String>,
    may_use_schema: bool,
    has_row_security: bool,
    /// A published table of which this one is a partition, and under whose name its changes come.
    published_ancestor: Option<String>,
    /// Reason why the columns that are left out do not fit the table.
    misfit: Option<String>,
}

impl Relation {
    /// Returns the table for a FROM clause. Tables that inherit from it are not part of it.
    pub fn source(&self) -> String {
        let only = if self.kind == "p" { "" } else { "ONLY " };
        format!("{only}{}", qualified(&self.table.name))
    }

    /// Returns the privileges that `user` lacks for a snapshot.
    pub fn missing_privileges(&self, user: &str) -> Vec<Finding> {
        let name = &self.table.name;
        let user = quote(user);
        let mut findings = Vec::new();
        if !self.may_use_schema {
            let schema = quote(&name.schema);
            findings.push(
                Finding::error(format!("user {user} may not use schema {schema}"))
                    .with_sql(format!("GRANT USAGE ON SCHEMA {schema} TO {user};")),
            );
        }
        let columns = self.table.columns.iter().map(|column| &column.name);
        let lacking = columns.filter(|column| self.unreadable.contains(column));
        let lacking = Vec::from_iter(lacking.map(|column| quote(column)));
        let table = qualified(name);
        if lacking.len() == self.unreadable.len() && lacking.len() == self.table.columns.len() {
            findings.push(
                Finding::error(format!("user {user} may not read table {name}"))
                    .with_sql(format!("GRANT SELECT ON {table} TO {user};")),
            );
        } else if !lacking.is_empty() {
            let list = lacking.join(", ");
            let message = format!(
                "user {user} may not read {list} of table {name}: allow it, or add them to `exclude_columns`"
            );
            let statement = format!("GRANT SELECT ({list}) ON {table} TO {user};");
            findings.push(Finding::error(message).with_sql(statement));
        }
        if self.has_row_security {
            let message = format!(
                "row-level security hides rows of table {name} from user {user}: exempt the user as a superuser"
            );
            findings
                .push(Finding::error(message).with_sql(format!("ALTER ROLE {user} BYPASSRLS;")));
        }
        findings
    }

    /// Returns the reason why the table cannot be captured together with the `selected` ones.
    pub fn problem(&self, selected: &[Self]) -> Option<Finding> {
        let name = &self.table.name;
        let is_parent = |other: &&Self| other.oid != self.oid && other.tree.contains(&self.oid);
        let parents = if self.is_partition { selected } else { &[] };
        Some(if !matches!(self.kind.as_str(), "r" | "p") {
            Finding::error(format!(
                "{name} is not a table, and only tables have changes: replace it in `tables` by the tables that it reads"
            ))
        } else if let Some(parent) = parents.iter().find(is_parent) {
            Finding::error(format!(
                "table {name} is a partition of {}, whose topic gets its rows: remove one of them from `tables`",
                parent.table.name
            ))
        } else if let Some(parent) = &self.published_ancestor {
            Finding::error(format!(
                "the publication sends the changes of table {name} as those of {parent}: capture that table instead"
            ))
        } else if let Some(reason) = &self.misfit {
            Finding::error(reason)
        } else if let Some(table) = &self.unlogged {
            Finding::error(format!(
                "table {table} is unlogged, so its changes are not in the WAL"
            ))
            .with_sql(format!("ALTER TABLE {table} SET LOGGED;"))
        } else if let Some(sql) = self
            .make_full
            .as_ref()
            .filter(|_| self.table.key.is_empty())
        {
            Finding::error(format!(
                "table {name} has no primary key (a deferrable one or one with unpublished generated columns does not count), so its updates and deletes would fail in a publication: add one, or let PostgreSQL log whole rows to capture its changes as events"
            ))
            .because(FindingCause::NoPrimaryKey(name.to_string()))
            .with_sql(sql)
        } else if let Some(table) = &self.unidentified {
            Finding::error(format!(
                "table {table} has no replica identity, so its updates and deletes would fail in a publication"
            ))
            .with_sql(format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"))
        } else {
            let table = self.full.as_ref().filter(|_| !self.allows_full_identity)?;
            Finding::error(format!(
                "table {table} has unpublished generated columns and REPLICA IDENTITY FULL, so its updates and deletes would fail in a publication"
            ))
            .with_sql(format!("ALTER TABLE {table} REPLICA IDENTITY DEFAULT;"))
        })
    }
}

/// Reader of the catalog for one publication.
pub(super) struct Catalog {
    publication: String,
    pub scope: Scope,
    pub types: Types,
    /// Table and number of the columns that were seen as [`Relation::generated`]. `DROP EXPRESSION` makes one a
    /// new column with values.
    generated: HashSet<(u32, i16)>,
}

impl Catalog {
    pub fn new(publication: &str, scope: Scope) -> Self {
        Self {
            scope,
            publication: publication.to_owned(),
            types: Types::default(),
            generated: HashSet::new(),
        }
    }

    /// Returns the selected tables that exist.
    pub async fn selected(&mut self, sql: &Sql) -> Result<Vec<Relation>, OperatorError> {
        let names = self.names(sql).await?;
        self.relations(sql, &names).await
    }

    /// Returns the names of the selected tables. Those that the settings name need not exist.
    pub async fn names(&self, sql: &Sql) -> Result<Vec<TableName>, OperatorError> {
        let existing = if self.scope.wildcards.is_empty() {
            Vec::new()
        } else {
            tables(sql, None).await?
        };
        Ok(self.scope.among(existing))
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
        let oids = Vec::from_iter(relations.iter().map(|relation| relation.oid));
        let limits = match sql.connection.version {
            ..150_000 => Vec::new(),
            _ => {
                sql.query("read the publication", LIMITS, &[&oids, &self.publication])
                    .await?
            }
        };
        let limits = limits.iter().map(|row| Ok((get(row, 0)?, row)));
        let limits: HashMap<u32, &Row> = limits.collect::<Result<_, OperatorError>>()?;
        for relation in &mut relations {
            self.limit(relation, limits.get(&relation.oid).copied())?;
        }
        Ok(relations)
    }

    /// Applies the publication's limits and `exclude_columns`, so that snapshots see what the log
    /// has.
    fn limit(&self, relation: &mut Relation, limits: Option<&Row>) -> Result<(), OperatorError> {
        let mut listed: Option<Vec<i16>> = None;
        if let Some(row) = limits {
            listed = get(row, 1)?;
            relation.filter = get(row, 2)?;
            // A published schema overrides the filter.
            if let Some(entry) = get::<Option<u32>>(row, 3)? {
                relation.filter = None;
                relation.is_published = true;
                relation.table.id = (u64::from(entry) << 32) | u64::from(relation.oid);
            }
        }
        let table = &mut relation.table;
        table.is_limited = listed.is_some() || relation.filter.is_some();
        let is_kept = |column: &Column| {
            let is_this = |number: &i16| u32::from(number.unsigned_abs()) == column.id;
            listed
                .as_ref()
                .is_none_or(|listed| listed.iter().any(is_this))
                && !self.scope.excludes(&table.name, &column.name)
        };
        let is_kept = Vec::from_iter(table.columns.iter().map(is_kept));
        relation.misfit = self.scope.unknown_column(table);
        match table.retain_columns(&is_kept) {
            Ok(()) => {
                let mut is_kept = is_kept.iter();
                relation.kinds.retain(|_| is_kept.next() == Some(&true));
            }
            Err(reason) => relation.misfit = Some(reason),
        }
        Ok(())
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
            let place = (relation.oid, numbers[at]);
            if is_generated[at] {
                self.generated.insert(place);
                relation.generated.push(name.to_owned());
                continue;
            }
            let kind = (oids[at], modifiers[at]);
            let mut column = self.types.column(sql, name, kind).await?;
            if is_matrix[at] {
                column = Column::new(name, Type::Text, column.native);
                column.comparison = Some(Comparison::Opaque);
            }
            relation.kinds.push(kind);
            columns.push(Column {
                is_nullable: !is_required[at],
                id: numbers[at].unsigned_abs().into(),
                is_filled: is_filled[at] || self.generated.contains(&place),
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

/// Lists all tables, or those with a name in any case and schema.
pub(super) async fn tables(sql: &Sql, name: Option<&str>) -> Result<Vec<TableName>, OperatorError> {
    let rows = sql.query("list the tables", TABLES, &[&name]).await?;
    rows.iter()
        .map(|row| Ok(TableName::new(get(row, 0)?, get(row, 1)?)))
        .collect()
}

fn relation(row: &Row) -> Result<Relation, OperatorError> {
    let oid = get(row, 0)?;
    let has_all_tables: bool = get(row, 28)?;
    let entry = get::<Option<u32>>(row, 5)?.or(has_all_tables.then_some(oid));
    Ok(Relation {
        oid,
        table: Table {
            name: TableName::new(get(row, 1)?, get(row, 2)?),
            // A table that is published again may have missed changes, so it counts as another one.
            id: entry.unwrap_or_default().into(),
            oid,
            storage: get::<i64>(row, 8)?.unsigned_abs(),
            revision: get::<Option<i64>>(row, 27)?
                .unwrap_or_default()
                .unsigned_abs(),
            estimated_rows: get::<Option<f64>>(row, 9)?.map(|rows| rows as u64),
            ..Table::default()
        },
        kinds: Vec::new(),
        generated: Vec::new(),
        tree: get(row, 7)?,
        is_published: entry.is_some(),
        is_listed: get::<Option<u32>>(row, 5)?.is_some(),
        has_full_identity: get::<&str>(row, 4)? == "f",
        kind: get(row, 3)?,
        unlogged: get(row, 10)?,
        unidentified: get(row, 11)?,
        full: get(row, 20)?,
        allows_full_identity: true,
        filter: None,
        make_full: get(row, 21)?,
        unreadable: get(row, 22)?,
        is_readable: get(row, 23)?,
        may_use_schema: get(row, 24)?,
        has_row_security: get(row, 25)?,
        is_owned: get(row, 26)?,
        published_ancestor: get(row, 29)?,
        is_partition: get(row, 30)?,
        misfit: None,
    })
}
