//! Rows about primary keys. As in PostgreSQL, each key is a constraint and a unique index.

use crate::catalog::snapshot::{Snapshot, Table};
use serde_json::{Value, json};

pub(super) fn constraints(snapshot: &Snapshot) -> Vec<Value> {
    let row = |table: &Table| {
        let numbers = table.key_numbers()?;
        Some(json!({
            "oid": table.key_oid(), "conname": table.key_name(), "conrelid": table.oid, "conindid": table.key_oid(),
            "connamespace": snapshot.namespaces.get(&table.relation.schema), "conkey": numbers,
        }))
    };
    snapshot.keyed().filter_map(row).collect()
}

pub(super) fn indexes(snapshot: &Snapshot) -> Vec<Value> {
    let row = |table: &Table| {
        let numbers = table.key_numbers()?;
        let zeros = vec![0; numbers.len()];
        Some(json!({
            "indexrelid": table.key_oid(), "indrelid": table.oid, "indnatts": numbers.len(), "indnkeyatts": numbers.len(),
            "indkey": numbers, "indcollation": zeros, "indclass": zeros, "indoption": zeros,
        }))
    };
    snapshot.keyed().filter_map(row).collect()
}

pub(super) fn index_classes(snapshot: &Snapshot) -> impl Iterator<Item = Value> {
    snapshot.keyed().map(|table| {
        let namespace = snapshot.namespaces.get(&table.relation.schema);
        json!({"oid": table.key_oid(), "relname": table.key_name(), "relnamespace": namespace, "relkind": "i"})
    })
}

pub(super) fn index_definitions(snapshot: &Snapshot) -> Vec<Value> {
    let row = |table: &Table| {
        json!({
            "schemaname": table.relation.schema, "tablename": table.relation.name, "indexname": table.key_name(),
            "indexdef": table.index_definition(),
        })
    };
    snapshot.keyed().map(row).collect()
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
