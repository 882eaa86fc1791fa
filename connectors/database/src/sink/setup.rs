//! Checks the prerequisites of a sink in its database, and removes its offsets.

use super::{Mode, Session, Settings, Table, TableName, foreign_keys, offsets, verify};
use millstream_connect::{Error, Finding, OperatorError, SetupContext};
use millstream_task::is_pattern;
use millstream_types::ErrorKind;

/// Lists what keeps a sink from running, and its risks. Changes nothing.
pub(super) async fn probe<S: Session>(
    server: &S::Server,
    settings: &Settings,
    context: &SetupContext,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let checked = async {
        let mut session = S::open(server).await?;
        if session.is_read_only().await? {
            findings.push(Finding::error(
                "the database is read-only: `url` must lead to the primary",
            ));
            return Ok(());
        }
        if verify::obstacle(settings).is_none() {
            findings.extend(lacks_temporary_tables(&mut session).await?);
        }
        let offsets = settings.offsets_table();
        let mut tables = vec![offsets.clone()];
        let topics = || context.topics.iter().filter(|topic| !is_pattern(topic));
        for topic in topics() {
            let table = settings.table_name(topic);
            if tables.contains(&table) {
                let collision = topics().find_map(|other| settings.collision(topic, other));
                findings.extend(collision.map(Finding::warning));
            } else {
                tables.push(table);
            }
        }
        for name in &tables {
            let Some(table) = session.describe(name).await? else {
                check_creation(&mut session, name, &mut findings).await?;
                continue;
            };
            let appends = settings.mode == Mode::Append && *name != offsets;
            findings.extend(check_privileges(&mut session, &table, appends).await?);
            findings.extend(risks::<S>(&table, appends));
            findings.extend(foreign_keys::findings(&mut session, &table).await?);
            let quoted = name.quoted::<S>();
            if context.is_new && *name != offsets && has_rows(&mut session, &quoted).await {
                findings.push(context.foreign_rows(&format!("table {name}")));
            }
        }
        Ok::<(), OperatorError>(())
    };
    if let Err(error) = checked.await {
        findings.push(Finding::error(error.message));
    }
    findings
}

/// Deletes the offsets of a sink. Its tables stay.
///
/// # Errors
/// The database cannot be reached or refuses. The message has the statement.
pub(super) async fn cleanup<S: Session>(
    server: &S::Server,
    settings: &Settings,
    context: &SetupContext,
) -> Result<(), Error> {
    let table = settings.offsets_table();
    let sql = format!("DELETE FROM {}", offsets::own_rows::<S>(&table, context));
    let deleted = async {
        let mut session = S::open(server).await?;
        if session.describe(&table).await?.is_some() {
            session
                .run(&format!("delete the offsets in table {table}"), &sql)
                .await?;
        }
        Ok::<(), OperatorError>(())
    };
    match deleted.await {
        // A database that does not exist has no offsets.
        Err(error) if error.kind != ErrorKind::NotFound => Err(Error::external(
            error.kind,
            format!(
                "{error}; this statement deletes the connector's offsets, and those of its namesakes in other clusters: DELETE FROM {};",
                offsets::rows_of::<S>(&table, &context.connector)
            ),
        )),
        _ => Ok(()),
    }
}

pub(super) fn lacks_transactions<S: Session>(table: &TableName) -> Finding {
    let message = format!(
        "table {table} has no transactions, so a crash would repeat rows; change its engine"
    );
    Finding::error(message).with_sql(format!(
        "ALTER TABLE {} ENGINE = InnoDB;",
        table.quoted::<S>()
    ))
}

pub(super) async fn lacks_temporary_tables<S: Session>(
    session: &mut S,
) -> Result<Option<Finding>, OperatorError> {
    let message = "the user may not create temporary tables, which `millstream verify` needs";
    let grant = session.grant_temporary().await?;
    Ok(grant.map(|sql| Finding::warning(message).with_sql(sql)))
}

/// Returns whether a FROM clause has a row. Other checks report missing tables and privileges.
pub(super) async fn has_rows<S: Session>(session: &mut S, from: &str) -> bool {
    let sql = format!("SELECT 1 FROM {from} LIMIT 1");
    let lines = session.run("look for a row", &sql).await;
    lines.is_ok_and(|lines| !lines.is_empty())
}

async fn check_creation<S: Session>(
    session: &mut S,
    table: &TableName,
    findings: &mut Vec<Finding>,
) -> Result<(), OperatorError> {
    if table.name.len() > S::NAME_BYTES_MAX {
        findings.push(Finding::error(format!(
            "the name of table {table} has more than {} bytes; choose a shorter one with the setting `table`",
            S::NAME_BYTES_MAX
        )));
    } else if let Some(sql) = session.grant_create(table).await?
        && findings
            .iter()
            .all(|finding| finding.sql.as_ref() != Some(&sql))
    {
        let message =
            format!("the user may not create tables such as {table}, which it does not find");
        findings.push(Finding::error(message).with_sql(sql));
    }
    Ok(())
}

/// Lets the database plan each kind of statement, which also covers roles and inherited rights.
async fn check_privileges<S: Session>(
    session: &mut S,
    table: &Table,
    appends: bool,
) -> Result<Option<Finding>, OperatorError> {
    let name = table.name.quoted::<S>();
    let written = table.columns.iter().rfind(|column| !column.is_generated);
    let column = written
        .map(|column| S::quote(&column.name))
        .unwrap_or_default();
    let attempts = [
        (
            "INSERT",
            format!("INSERT INTO {name} ({column}) VALUES (DEFAULT)"),
        ),
        ("SELECT", format!("SELECT {column} FROM {name}")),
        ("UPDATE", format!("UPDATE {name} SET {column} = DEFAULT")),
        ("DELETE", format!("DELETE FROM {name}")),
    ];
    let mut missing = Vec::new();
    for (privilege, sql) in attempts
        .iter()
        .take(if appends { 1 } else { attempts.len() })
    {
        match session
            .run("check a privilege", &format!("EXPLAIN {sql}"))
            .await
        {
            Err(error) if error.kind == ErrorKind::Unauthorized => missing.push(*privilege),
            Err(error) if error.kind.is_retriable() => return Err(error),
            _ => {}
        }
    }
    if missing.is_empty() {
        return Ok(None);
    }
    let message = format!(
        "the user lacks {} on table {}",
        missing.join(", "),
        table.name
    );
    let grant = format!(
        "GRANT {} ON {name} TO {};",
        missing.join(", "),
        session.grantee().await?
    );
    // Without a unique index the sink can only append.
    let is_fatal = missing.contains(&"INSERT") || !table.keys.is_empty();
    let finding = if is_fatal {
        Finding::error(message)
    } else {
        Finding::warning(message)
    };
    Ok(Some(finding.with_sql(grant)))
}

fn risks<S: Session>(table: &Table, appends: bool) -> Vec<Finding> {
    let name = &table.name;
    let mut findings = Vec::new();
    if !table.has_transactions {
        findings.push(lacks_transactions::<S>(name));
    }
    if !appends && table.unique_indexes.len() > 1 {
        findings.push(Finding::warning(format!(
            "table {name} has the unique indexes {}. A value that moves between two rows can violate those beside the key, because compaction and partitions change the order of rows; such a row goes to the error policy",
            table.unique_indexes.join(", ")
        )));
    }
    findings
}
