//! Rows about primary keys and indexes. As in PostgreSQL, each key is a constraint and a unique index.

use crate::catalog::snapshot::{Index, Snapshot, Table};
use serde_json::{Value, json};

/// The oid of the access method `btree` in PostgreSQL.
const BTREE: i32 = 403;
/// The flags of `DESC` and `NULLS FIRST` in `indoption`.
const DESCENDING: i32 = 3;

pub(super) fn constraints(snapshot: &Snapshot) -> Vec<Value> {
    let row = |table: &Table| {
        let numbers = table.indexes().next()?.numbers()?;
        Some(json!({
            "oid": table.key_oid(), "conname": table.key_name(), "conrelid": table.oid, "conindid": table.key_oid(),
            "connamespace": snapshot.namespaces.get(&table.relation.schema), "conkey": numbers,
        }))
    };
    snapshot.keyed().filter_map(row).collect()
}

pub(super) fn indexes(snapshot: &Snapshot) -> Vec<Value> {
    let row = |index: Index<'_>| {
        let numbers = index.numbers()?;
        let zeros = vec![0; numbers.len()];
        let options = Vec::from_iter(
            index
                .columns
                .iter()
                .map(|it| DESCENDING * i32::from(it.is_descending)),
        );
        Some(json!({
            "indexrelid": index.oid, "indrelid": index.table.oid, "indnatts": numbers.len(), "indnkeyatts": numbers.len(),
            "indisprimary": index.is_primary(), "indisunique": index.is_primary(),
            "indkey": numbers, "indcollation": zeros, "indclass": zeros, "indoption": options,
        }))
    };
    snapshot.indexes().filter_map(row).collect()
}

pub(super) fn index_classes(snapshot: &Snapshot) -> impl Iterator<Item = Value> {
    snapshot.indexes().map(|index| {
        let namespace = snapshot.namespaces.get(&index.table.relation.schema);
        json!({"oid": index.oid, "relname": index.name, "relnamespace": namespace, "relkind": "i", "relam": BTREE})
    })
}

pub(super) fn index_definitions(snapshot: &Snapshot) -> Vec<Value> {
    let row = |index: Index<'_>| {
        json!({
            "schemaname": index.table.relation.schema, "tablename": index.table.relation.name, "indexname": index.name,
            "indexdef": index.definition(),
        })
    };
    snapshot.indexes().map(row).collect()
}

pub(super) fn methods(_: &Snapshot) -> Vec<Value> {
    vec![json!({"oid": BTREE, "amname": "btree"})]
}

/// Every column of an index has this one class.
pub(super) fn operator_classes(_: &Snapshot) -> Vec<Value> {
    vec![json!({"oid": 0, "opcmethod": BTREE, "opcname": "default_ops"})]
}

pub(super) fn standard_constraint(table: &Table) -> Value {
    json!({
        "constraint_schema": table.relation.schema, "constraint_name": table.key_name(), "constraint_type": "PRIMARY KEY",
        "table_schema": table.relation.schema, "table_name": table.relation.name,
    })
}

pub(super) fn standard_columns(snapshot: &Snapshot) -> Vec<Value> {
    let mut rows = Vec::new();
    for table in snapshot.keyed() {
        for (name, place) in table.relation.key.iter().zip(1..) {
            let mut row = standard_constraint(table);
            row["column_name"] = json!(name);
            row["ordinal_position"] = json!(place);
            rows.push(row);
        }
    }
    rows
}
