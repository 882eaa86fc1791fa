//! Snapshot of the metadata from which the catalog tables of one statement are built.

use super::{INFORMATION_SCHEMA, PG_CATALOG};
use crate::settings::Settings;
use crate::values::Column;
use millstream_schema::layout::{METADATA, TYPED_KEY};
use millstream_sql::{Error, Relation, RelationKind, Relations, Words, index_columns};
use millstream_sql_dialect::{quote_ident, split_schema};
use millstream_types::{DeclaredIndex, IndexColumn};
use std::collections::{BTreeMap, BTreeSet, HashMap};

pub(crate) const PUBLIC: &str = "public";
/// Oid of the caller's role, the only one in the catalog.
pub(super) const ROLE: i32 = 10;
const NAMESPACES: [(i32, &str); 4] = [
    (11, PG_CATALOG),
    (2_200, PUBLIC),
    (13_000, INFORMATION_SCHEMA),
    (16_000, "system"),
];
/// Clients assume that lower oids belong to built-in objects.
const OID_MIN: i32 = 16_384;
/// Bit in which the oid of a key differs from that of its table.
const KEY_BIT: i32 = 1 << 30;

pub(super) struct Snapshot {
    pub(super) settings: Settings,
    /// Schemas of the search path.
    pub(super) schemas: Vec<String>,
    pub(super) tables: BTreeMap<i32, Table>,
    /// Oids by name.
    pub(super) namespaces: BTreeMap<String, i32>,
    /// Oids by schema and name.
    oids: HashMap<(String, String), i32>,
}

pub(super) struct Table {
    pub(super) oid: i32,
    pub(super) relation: Relation,
    /// Columns, each with a flag that is true if the column is nullable.
    pub(super) columns: Vec<(Column, bool)>,
}

impl Table {
    /// Returns the oid of the primary key's constraint, which is also that of its index.
    pub(super) const fn key_oid(&self) -> i32 {
        self.oid ^ KEY_BIT
    }

    pub(super) fn key_name(&self) -> String {
        format!("{}_pkey", self.relation.name)
    }

    /// Returns the index of its primary key, if it has one, and then the declared ones.
    pub(super) fn indexes(&self) -> impl Iterator<Item = Index<'_>> {
        let ascending = |name: &String| IndexColumn {
            name: name.clone(),
            is_descending: false,
        };
        let key = Index {
            table: self,
            oid: self.key_oid(),
            name: self.key_name(),
            columns: self.relation.key.iter().map(ascending).collect(),
        };
        let declared = |DeclaredIndex { name, columns }: &DeclaredIndex| Index {
            table: self,
            oid: preferred_oid(&self.oid.to_string(), name) | KEY_BIT,
            name: name.clone(),
            columns: columns.clone(),
        };
        let key = Some(key).filter(|key| !key.columns.is_empty());
        key.into_iter()
            .chain(self.relation.indexes.iter().map(declared))
    }

    /// Returns the columns of the key as SQL lists them.
    pub(super) fn key_list(&self) -> String {
        Vec::from_iter(self.relation.key.iter().map(|name| quote_ident(name))).join(", ")
    }
}

pub(super) struct Index<'a> {
    pub(super) table: &'a Table,
    pub(super) oid: i32,
    pub(super) name: String,
    pub(super) columns: Vec<IndexColumn>,
}

impl Index<'_> {
    pub(super) const fn is_primary(&self) -> bool {
        self.oid == self.table.key_oid()
    }

    /// Returns the numbers of its columns, if those of the table are loaded.
    pub(super) fn numbers(&self) -> Option<Vec<usize>> {
        let number = |column: &IndexColumn| {
            let mut all = self.table.columns.iter();
            Some(all.position(|(it, _)| it.name == column.name)? + 1)
        };
        self.columns.iter().map(number).collect()
    }

    pub(super) fn definition(&self) -> String {
        let Relation { schema, name, .. } = &self.table.relation;
        let [index, schema, name] = [&self.name, schema, name].map(|it| quote_ident(it));
        let unique = if self.is_primary() { "UNIQUE " } else { "" };
        let columns = index_columns(&self.columns);
        format!("CREATE {unique}INDEX {index} ON {schema}.{name} USING btree ({columns})")
    }
}

impl Snapshot {
    /// Returns the tables and materialized views that have a primary key.
    pub(super) fn keyed(&self) -> impl Iterator<Item = &Table> {
        self.tables
            .values()
            .filter(|it| !it.relation.key.is_empty())
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = Index<'_>> {
        self.tables.values().flat_map(Table::indexes)
    }

    pub(super) fn index(&self, oid: &str) -> Option<Index<'_>> {
        let oid: i32 = oid.parse().ok()?;
        let of_key = self.tables.get(&(oid ^ KEY_BIT)).into_iter();
        let declaring = self
            .tables
            .values()
            .filter(|it| !it.relation.indexes.is_empty());
        let mut indexes = of_key.chain(declaring).flat_map(Table::indexes);
        indexes.find(|index| index.oid == oid)
    }

    /// Finds a table by its [`Table::key_oid`].
    pub(super) fn table_of_key(&self, oid: &str) -> Option<&Table> {
        let table = self.tables.get(&(oid.parse::<i32>().ok()? ^ KEY_BIT));
        table.filter(|it| !it.relation.key.is_empty())
    }

    pub(super) fn new(settings: Settings) -> Self {
        Self {
            schemas: settings.schemas(),
            settings,
            tables: BTreeMap::new(),
            namespaces: NAMESPACES.map(|(oid, name)| (name.to_owned(), oid)).into(),
            oids: HashMap::new(),
        }
    }

    /// Lists the tables, without their columns.
    pub(super) async fn load(
        &mut self,
        relations: &Relations,
        has_rights: bool,
    ) -> Result<(), Error> {
        for relation in relations.list(has_rights).await? {
            self.add_namespace(&relation.schema);
            let mut oid = preferred_oid(&relation.schema, &relation.name);
            while self.tables.contains_key(&oid) {
                oid += 1;
            }
            self.oids
                .insert((relation.schema.clone(), relation.name.clone()), oid);
            self.tables.insert(
                oid,
                Table {
                    oid,
                    relation,
                    columns: Vec::new(),
                },
            );
        }
        Ok(())
    }

    /// Adds the columns of some tables, each of which needs its schema or its plan.
    pub(super) async fn load_columns(&mut self, relations: &Relations, oids: &BTreeSet<i32>) {
        let wanted = self.tables.values().filter(|one| oids.contains(&one.oid));
        let wanted = Vec::from_iter(wanted.map(|table| &table.relation));
        relations.expect_columns(&wanted).await;
        for table in self.tables.values_mut() {
            if oids.contains(&table.oid)
                && let Some(schema) = relations.columns(&table.relation).await
            {
                // The key of a view can have NULL, as that of a group.
                let Relation { kind, key, .. } = &table.relation;
                let is_required =
                    |name: &String| *kind == RelationKind::Topic && key.contains(name);
                let fields = schema.fields().iter();
                let nullable = fields.map(|it| it.is_nullable() && !is_required(it.name()));
                table.columns = Column::all(&schema).into_iter().zip(nullable).collect();
                // An ORM would write the metadata columns of a table that it has mapped.
                if *kind == RelationKind::Topic && !key.is_empty() {
                    table
                        .columns
                        .retain(|(column, _)| !is_metadata(&column.name));
                }
            }
        }
    }

    /// Returns whether the search path leads to a table.
    pub(super) fn is_visible(&self, table: &Table) -> bool {
        self.find(&self.schemas, &table.relation.name) == Some(table.oid)
    }

    /// Finds a table by its oid or by its name as written in SQL.
    pub(super) fn table(&self, text: &str) -> Option<&Table> {
        let named = || {
            let mut words = Words::new(text).ok()?;
            let mut path = words.path().ok().filter(|_| words.end().is_ok())?;
            let name = path.pop()?;
            match path.pop() {
                Some(schema) => self.find(&[schema], &name),
                None => self.find(&self.schemas, &name),
            }
        };
        self.tables.get(&text.parse().ok().or_else(named)?)
    }

    /// Finds a namespace by its oid or name.
    pub(super) fn namespace(&self, text: &str) -> Option<(&String, &i32)> {
        let mut all = self.namespaces.iter();
        all.find(|(name, oid)| *name == text || text.parse() == Ok(**oid))
    }

    /// Returns the oid of a table in the first of these schemas that has it.
    fn find(&self, schemas: &[String], name: &str) -> Option<i32> {
        let oid = |schema: &str, name: &str| {
            self.oids
                .get(&(schema.to_owned(), name.to_owned()))
                .copied()
        };
        schemas.iter().find_map(|schema| {
            oid(schema, name).or_else(|| match schema.as_str() {
                PUBLIC => split_schema(name).and_then(|(schema, name)| oid(schema, name)),
                _ => oid(PUBLIC, &format!("{schema}.{name}")),
            })
        })
    }

    fn add_namespace(&mut self, name: &str) {
        if !self.namespaces.contains_key(name) {
            let mut oid = preferred_oid(name, "");
            while self.namespaces.values().any(|taken| *taken == oid) {
                oid += 1;
            }
            self.namespaces.insert(name.to_owned(), oid);
        }
    }
}

fn is_metadata(column: &str) -> bool {
    METADATA.contains(&column) || column == TYPED_KEY
}

/// Hashes the name (FNV-1a), so that an oid is the same in every statement and on every node.
fn preferred_oid(schema: &str, name: &str) -> i32 {
    let bytes = schema.bytes().chain(name.bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    OID_MIN + (hash >> 2).cast_signed()
}
