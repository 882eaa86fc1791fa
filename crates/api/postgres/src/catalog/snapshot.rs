//! Snapshot of the metadata from which the catalog tables of one statement are built.

use super::{INFORMATION_SCHEMA, PG_CATALOG};
use crate::settings::Settings;
use crate::values::Column;
use millstream_sql::{Error, Relation, Relations, Words};
use std::collections::{BTreeMap, HashMap};

pub(super) const PUBLIC: &str = "public";
/// Oid of the caller's role, the only one in the catalog.
pub(super) const ROLE: i32 = 10;
pub(super) const NAMESPACES: [(i32, &str); 4] = [
    (11, PG_CATALOG),
    (2_200, PUBLIC),
    (13_000, INFORMATION_SCHEMA),
    (16_000, "system"),
];
/// Clients assume that lower oids belong to built-in objects.
const OID_MIN: i32 = 16_384;

pub(super) struct Snapshot {
    pub(super) settings: Settings,
    pub(super) tables: BTreeMap<i32, Table>,
    /// Oids by schema and name.
    oids: HashMap<(String, String), i32>,
}

pub(super) struct Table {
    pub(super) oid: i32,
    pub(super) relation: Relation,
    /// Columns, each with a flag that is true if the column is nullable.
    pub(super) columns: Vec<(Column, bool)>,
}

impl Snapshot {
    pub(super) fn new(settings: Settings) -> Self {
        Self {
            settings,
            tables: BTreeMap::new(),
            oids: HashMap::new(),
        }
    }

    /// Lists the tables. Their columns are optional, because they need the schema of every topic.
    pub(super) async fn load(
        &mut self,
        relations: &Relations,
        has_columns: bool,
    ) -> Result<(), Error> {
        for relation in relations.list().await? {
            let mut columns = Vec::new();
            if has_columns && let Some(schema) = relations.columns(&relation).await {
                columns.extend(
                    Column::all(&schema)
                        .into_iter()
                        .zip(schema.fields().iter().map(|field| field.is_nullable())),
                );
            }
            let mut oid = preferred_oid(&relation);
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
                    columns,
                },
            );
        }
        Ok(())
    }

    /// Finds a table by its oid or by its name as written in SQL.
    pub(super) fn table(&self, text: &str) -> Option<&Table> {
        let named = || {
            let mut words = Words::new(text).ok()?;
            let mut path = words.path().ok().filter(|_| words.end().is_ok())?;
            let name = path.pop()?;
            self.oids
                .get(&(path.pop().unwrap_or_else(|| PUBLIC.to_owned()), name))
                .copied()
        };
        self.tables.get(&text.parse().ok().or_else(named)?)
    }
}

/// Finds a namespace by its oid or name.
pub(super) fn namespace(text: &str) -> Option<(i32, &'static str)> {
    NAMESPACES
        .into_iter()
        .find(|(oid, name)| *name == text || text.parse() == Ok(*oid))
}

/// Hashes the name (FNV-1a), so that an oid is the same in every statement and on every node.
fn preferred_oid(relation: &Relation) -> i32 {
    let bytes = relation.schema.bytes().chain(relation.name.bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    OID_MIN + (hash >> 2).cast_signed()
}
