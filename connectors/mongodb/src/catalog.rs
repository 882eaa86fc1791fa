//! Describes collections as tables.

use crate::server::Server;
use millstream_connect::{OperatorError, TableColumn};
use millstream_connector_database::source::{Column, Refused, Scope, Table, TableName, Type};
use mongodb::bson::{Document, RawDocument, rawdoc};
use std::ops::ControlFlow::Continue;

const ACTION: &str = "list the collections";

/// Names and types of the columns of every collection. The first two are the key.
const COLUMNS: [(&str, Type, &str); 3] = [
    ("_id", Type::Text, "text"),
    ("_id_type", Type::Text, "text"),
    ("document", Type::Json, "json"),
];

pub(crate) type Found = Result<Table, Refused>;

/// Returns the table of a collection, as the change stream describes it.
pub(crate) fn table(name: TableName) -> Table {
    let column = |(name, kind, native): (&str, Type, &str)| Column {
        is_nullable: false,
        ..Column::new(name, kind, native)
    };
    Table {
        name,
        columns: COLUMNS.map(column).into(),
        key: vec![0, 1],
        ..Table::default()
    }
}

/// Describes the selected collections. Those in `known` keep their estimates, which cost a request.
pub(crate) async fn list(
    server: &Server,
    scope: &Scope,
    known: &[Found],
) -> Result<Vec<Found>, OperatorError> {
    let mut found: Vec<Found> = Vec::new();
    let add = |entry: &RawDocument| {
        found.extend(describe(server.database.name(), entry, scope));
        Continue(())
    };
    let command = rawdoc! { "listCollections": 1 };
    let _ = server.read(ACTION, &server.database, command, add).await?;
    for entry in &mut found {
        let Ok(table) = entry else {
            continue;
        };
        let earlier = known.iter().flatten().find(|it| it.id == table.id);
        table.estimated_rows = earlier.and_then(|it| it.estimated_rows);
        if table.estimated_rows.is_none() {
            let collection = server.database.collection::<Document>(&table.name.name);
            let count = collection.estimated_document_count().into_future();
            table.estimated_rows = Some(server.within(ACTION, count).await?);
        }
    }
    Ok(found)
}

/// Lists all collections that can be captured.
pub(crate) async fn discover(
    server: &Server,
) -> Result<Vec<millstream_connect::Table>, OperatorError> {
    let mut all = Scope::default();
    all.wildcards.push(None);
    let mut tables = Vec::from_iter(list(server, &all, &[]).await?.into_iter().flatten());
    tables.sort_by(|a, b| a.name.cmp(&b.name));
    let column = |column: &Column| TableColumn {
        name: column.name.clone(),
        data_type: column.native.clone(),
    };
    let listed = |table: &Table| millstream_connect::Table {
        name: table.name.to_string(),
        columns: table.columns.iter().map(column).collect(),
        key: table.key_columns().map(|it| it.name.clone()).collect(),
        estimated_rows: table.estimated_rows,
    };
    Ok(tables.iter().map(listed).collect())
}

/// Describes an entry of `listCollections`, if it is selected.
fn describe(database: &str, entry: &RawDocument, scope: &Scope) -> Option<Found> {
    let name = TableName::new(database, entry.get_str("name").ok()?);
    let kind = match entry.get_str("type").ok()? {
        _ if name.name.starts_with("system.") => "system",
        kind => kind,
    };
    let has_own_rows = !matches!(kind, "view" | "system");
    if !(scope.names.contains(&name) || has_own_rows && scope.contains(&name)) {
        return None;
    }
    if kind != "collection" {
        let reason = format!(
            "{name} has the type {kind}, for which MongoDB has no change stream: expected an ordinary collection"
        );
        return Some(Err(Refused { name, reason }));
    }
    let info = entry.get_document("info").ok();
    let uuid = info.and_then(|it| it.get_binary("uuid").ok());
    // 48 random bits, which JavaScript can read in the position.
    let bytes = uuid.iter().flat_map(|it| it.bytes).take(6);
    Some(Ok(Table {
        id: bytes.fold(0, |id, byte| id << 8 | u64::from(*byte)),
        ..table(name)
    }))
}
