//! Empties the tables of a sink, so that their topics fill them again.

use super::mapping::{Intent, Layout, Unfit};
use super::{Mode, Session, Settings, Table, TableName, offsets};
use millstream_connect::{OperatorError, Refill, SetupContext, SinkTarget, SinkTopic};
use millstream_types::ErrorKind;

/// Returns the table of a topic.
#[must_use]
pub fn target_of(settings: &Settings, default_port: u16, topic: &str) -> SinkTarget {
    let TableName { schema, name } = settings.table_name(topic);
    SinkTarget {
        schema,
        appends: settings.mode == Mode::Append,
        upserts: settings.mode == Mode::Upsert
            || settings.mode == Mode::Auto && !settings.key().is_empty(),
        ..SinkTarget::new(&settings.url, default_port, name)
    }
}

/// Deletes the rows of the tables and the offsets of their topics, in one transaction.
///
/// # Errors
/// A table must be dropped, its deletes would cascade, or the database refuses.
pub(super) async fn empty<S: Session>(
    server: &S::Server,
    settings: &Settings,
    context: &SetupContext,
    refill: &Refill,
) -> Result<(), OperatorError> {
    let mut session = S::open(server).await?;
    let mut existing: Vec<Table> = Vec::new();
    let mut dropped = Vec::new();
    for topic in &refill.topics {
        let name = settings.table_name(&topic.name);
        let table = session.describe(&name).await?;
        let Some(table) = table.filter(|_| existing.iter().all(|it| it.name != name)) else {
            continue;
        };
        let intent = Intent {
            settings,
            is_compacted: context.compacted_topics.contains_key(&topic.name),
            partition: 0,
            last_key: &[],
        };
        if !table.is_own && settings.key().is_empty() {
            check_key(&table, &refill.key)?;
        }
        let misfits = misfits::<S>(topic, &table, &intent);
        let lost = "the columns, indexes, constraints, triggers and grants that were added to it";
        if table.is_own && refill.drops(&format!("table {name}"), &misfits, lost)? {
            dropped.push(name.quoted::<S>());
        }
        existing.push(table);
    }
    check_cascades(&existing)?;
    if refill.is_dry_run {
        return Ok(());
    }
    let offsets = settings.offsets_table();
    let has_offsets = session.describe(&offsets).await?.is_some();
    session.run("start a transaction", S::BEGIN).await?;
    for topic in refill.topics.iter().filter(|_| has_offsets) {
        let rows = offsets::rows_of::<S>(&offsets, &context.connector);
        let sql = format!("DELETE FROM {rows} AND topic = {}", S::literal(&topic.name));
        session.run("delete the sink's offsets", &sql).await?;
    }
    let names = existing.into_iter().map(|table| table.name).collect();
    delete_rows(&mut session, names).await?;
    // This comes last, because MySQL commits before it.
    if !dropped.is_empty() {
        let sql = format!("DROP TABLE {}", dropped.join(", "));
        session.run("drop the outdated tables", &sql).await?;
    }
    session.run("commit", S::COMMIT).await.map(drop)
}

/// Describes the key or the types of a table that cannot become those of its topic in place.
fn misfits<S: Session>(topic: &SinkTopic, table: &Table, intent: &Intent<'_>) -> Vec<String> {
    let upserts = intent.is_compacted && intent.settings.mode != Mode::Append;
    let declared = topic.declared.as_ref();
    match declared.map(|changes| Layout::new::<S>(changes, Some(table), intent)) {
        Some(Ok(layout)) => layout.misread::<S>(table, |_| true),
        Some(Err(Unfit::Table(_))) => vec!["the records have another key".to_owned()],
        _ if upserts && table.keys.is_empty() => vec!["it has no key".to_owned()],
        _ => Vec::new(),
    }
}

/// Refuses a table of the user that has no unique index for the planned key, if there is one.
fn check_key(table: &Table, planned: &[String]) -> Result<(), OperatorError> {
    let fits = |key: &Vec<String>| {
        let has = |name: &String| key.iter().any(|it| it.eq_ignore_ascii_case(name));
        key.len() == planned.len() && planned.iter().all(has)
    };
    if planned.is_empty() || table.keys.iter().any(fits) {
        return Ok(());
    }
    Err(invalid(format!(
        "the rows get the key ({}), for which table {} has no unique index: give the table that key, or name another table",
        planned.join(", "),
        table.name
    )))
}

/// Refuses to change rows of tables that are not written again.
fn check_cascades(tables: &[Table]) -> Result<(), OperatorError> {
    let is_emptied = |child: &TableName| {
        tables.iter().any(|table| {
            let TableName { schema, name } = &table.name;
            *name == child.name && (schema.is_none() || *schema == child.schema)
        })
    };
    for table in tables {
        if let Some(cascade) = table.cascades.iter().find(|one| !is_emptied(&one.child)) {
            return Err(invalid(format!(
                "deleting the rows of table {} would change table {} through a foreign key, so nothing was changed: name that table too, or drop its foreign key",
                table.name, cascade.child
            )));
        }
    }
    Ok(())
}

/// Empties the tables. One that others refer to is tried again after them.
async fn delete_rows<S: Session>(
    session: &mut S,
    mut tables: Vec<TableName>,
) -> Result<(), OperatorError> {
    while !tables.is_empty() {
        let count = tables.len();
        let mut refusal = None;
        for table in std::mem::take(&mut tables) {
            let sql = format!("SAVEPOINT emptied; DELETE FROM {}", table.quoted::<S>());
            match session.run(&format!("empty table {table}"), &sql).await {
                Ok(_) => {}
                Err(error) if error.kind.is_retriable() => return Err(error),
                Err(error) => {
                    let undo = "ROLLBACK TO SAVEPOINT emptied";
                    session.run("use a savepoint", undo).await?;
                    refusal = Some(error);
                    tables.push(table);
                }
            }
        }
        if let Some(error) = refusal.filter(|_| tables.len() == count) {
            let message =
                format!("{error}; nothing was changed. Name the tables that refer to it too");
            return Err(OperatorError::new(error.kind, message));
        }
    }
    Ok(())
}

fn invalid(message: String) -> OperatorError {
    OperatorError::new(ErrorKind::Invalid, message)
}
