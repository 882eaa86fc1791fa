//! Empties the tables of a sink, so that their topics fill them again.

use super::{Mode, Session, Settings, Table, TableName, offsets};
use millstream_connect::{Error, OperatorError, SetupContext, SinkTopic};
use millstream_types::ErrorKind;

/// Deletes the rows of these tables, or of all tables, and the offsets of their topics, in one
/// transaction. Returns these topics.
///
/// # Errors
/// A table is not the sink's, its topics have lost rows, or the database refuses.
pub async fn empty<S: Session>(
    server: &S::Server,
    settings: &Settings,
    context: &SetupContext,
    (topics, tables): (&[SinkTopic], &[String]),
) -> Result<Vec<String>, Error> {
    let emptied = async {
        let topics = choose(settings, topics, tables)?;
        let mut session = S::open(server).await?;
        let mut existing: Vec<Table> = Vec::new();
        for topic in &topics {
            let name = settings.table_name(&topic.name);
            let table = session.describe(&name).await?;
            if let Some(table) = table {
                check_topic(settings, topic, &table, &context.connector)?;
                if existing.iter().all(|known| known.name != name) {
                    existing.push(table);
                }
            }
        }
        check_cascades(&existing)?;
        let offsets = settings.offsets_table();
        let has_offsets = session.describe(&offsets).await?.is_some();
        session.run("start a transaction", S::BEGIN).await?;
        for topic in topics.iter().filter(|_| has_offsets) {
            let rows = offsets::rows_of::<S>(&offsets, &context.connector);
            let sql = format!("DELETE FROM {rows} AND topic = {}", S::literal(&topic.name));
            session.run("delete the sink's offsets", &sql).await?;
        }
        let names = existing.into_iter().map(|table| table.name).collect();
        delete_rows(&mut session, names).await?;
        session.run("commit", S::COMMIT).await?;
        Ok::<Vec<String>, OperatorError>(topics.iter().map(|topic| topic.name.clone()).collect())
    };
    emptied
        .await
        .map_err(|error| Error::external(error.kind, error.message))
}

/// Returns the topics that write to these tables.
fn choose<'a>(
    settings: &Settings,
    topics: &'a [SinkTopic],
    tables: &[String],
) -> Result<Vec<&'a SinkTopic>, OperatorError> {
    let writes = |topic: &SinkTopic, wanted: &String| {
        let table = settings.table_name(&topic.name);
        table.name == *wanted || table.to_string() == *wanted
    };
    let is_unknown = |table: &&String| !topics.iter().any(|topic| writes(topic, table));
    if let Some(unknown) = tables.iter().find(is_unknown) {
        let table = |topic: &SinkTopic| settings.table_name(&topic.name).to_string();
        let known: Vec<String> = topics.iter().map(table).collect();
        return Err(invalid(format!(
            "the sink writes no table {unknown:?}; its tables are: {}",
            known.join(", ")
        )));
    }
    let is_chosen =
        |topic: &&SinkTopic| tables.is_empty() || tables.iter().any(|table| writes(topic, table));
    Ok(topics.iter().filter(is_chosen).collect())
}

/// Refuses to delete rows that only the table still has.
fn check_topic(
    settings: &Settings,
    topic: &SinkTopic,
    table: &Table,
    connector: &str,
) -> Result<(), OperatorError> {
    if topic.is_truncated || (topic.is_cleaned && settings.mode == Mode::Append) {
        return Err(invalid(format!(
            "topic {} no longer has all records that table {} has got, so nothing was changed. Name other tables; or, to give up these rows, empty the table yourself and run `millstream connector reset {connector} --to earliest`",
            topic.name, table.name
        )));
    }
    Ok(())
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
