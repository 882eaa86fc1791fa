//! The prerequisites of capturing changes, each with the SQL that provides it, and the list of
//! tables to choose from.

use super::catalog::{Catalog, Relation, tables};
use super::session::Session;
use super::slot::{Slot, create_publication};
use super::sql::{Sql, get, qualified};
use crate::connection::quote;
use millstream_connect::{Finding, OperatorError, Severity, Table, TableColumn};
use millstream_connector_database::source::{
    Format, Scope, Settings, TableName, check_table_count,
};
use millstream_types::ErrorKind;

const ACTION: &str = "check the prerequisites";
/// Maximum number of tables that `discover` lists.
const DISCOVERED_MAX: usize = 5000;

const SERVER: &str = "
    SELECT current_setting('wal_level'),
        current_setting('max_replication_slots')::int8,
        (SELECT count(*) FROM pg_replication_slots WHERE slot_name <> $1::text),
        current_setting('max_wal_senders')::int8,
        (SELECT count(*) FROM pg_stat_replication WHERE pid NOT IN (
            SELECT active_pid FROM pg_replication_slots WHERE slot_name = $1::text AND active)),
        (SELECT coalesce(database::text, 'none') FROM pg_replication_slots
            WHERE slot_name = $1::text AND database IS DISTINCT FROM current_database()),
        (SELECT rolsuper OR rolreplication FROM pg_roles WHERE rolname = current_user),
        (SELECT pg_has_role(oid, 'USAGE') FROM pg_roles WHERE rolname = 'rds_replication'),
        current_setting('max_slot_wal_keep_size') = '-1',
        current_setting('synchronous_standby_names') LIKE '%*%'";

const PUBLICATION: &str = "
    SELECT has_database_privilege(current_database(), 'CREATE'), pg_has_role(pubowner, 'USAGE'),
        pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot,
        to_jsonb(p) ->> 'pubgencols'
    FROM (SELECT) one LEFT JOIN pg_publication p ON pubname = $1::text";

/// Fails with a retriable error on a standby, which may be about to be promoted.
pub(super) async fn check_primary(sql: &Sql) -> Result<(), OperatorError> {
    if !get::<bool>(
        &sql.row(ACTION, "SELECT pg_is_in_recovery()", &[]).await?,
        0,
    )? {
        return Ok(());
    }
    let reason = "the server is a standby; `url` must lead to the primary";
    Err(sql
        .server
        .failure(ErrorKind::Unavailable, "capture changes", reason))
}

/// Returns all missing prerequisites and risks.
pub(super) async fn findings(
    sql: &Sql,
    settings: &Settings,
    slot: &Slot,
) -> Result<Vec<Finding>, OperatorError> {
    if let Some(rival) = slot.rival(sql).await? {
        return Ok(vec![Finding::error(format!(
            "another cluster's connector of this name reads database {:?}, through replication slot {rival}: correct `url`, or give this connector another name (`prefix` keeps its topics). Only if that cluster is gone for good, run SELECT pg_drop_replication_slot('{rival}')",
            sql.server.address.database()
        ))]);
    }
    let row = sql.row(ACTION, SERVER, &[&slot.name]).await?;
    let mut findings = server_errors(&row, &slot.name, &quote(sql.server.address.user()))?;
    let mut catalog = Catalog::new(&slot.publication, settings.scope::<Session>());
    let names = catalog.names(sql).await?;
    check_table_count(names.len())?;
    let relations = catalog.relations(sql, &names).await?;
    let named = &catalog.scope.names;
    for name in named {
        if !relations.iter().any(|other| other.table.name == *name) {
            findings.push(missing_table(sql, name).await?);
        }
    }
    let mut publishable = Vec::new();
    let mut owns_all = true;
    for relation in &relations {
        let problem = relation.problem(&relations);
        // Publishing a table with a problem could make the application's updates fail.
        if problem.is_none() && !relation.is_published {
            owns_all &= relation.is_owned;
            publishable.push(relation.source());
        }
        let missing = relation.missing_privileges(sql.server.address.user());
        for mut finding in missing.into_iter().chain(problem) {
            // The connector runs without a table that only a wildcard selects.
            if !named.contains(&relation.table.name) {
                finding.severity = Severity::Warning;
            }
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
        findings.extend(table_warnings(relation, settings.format));
    }
    findings.extend(publication(sql, &slot.publication, &publishable, owns_all).await?);
    if (relations.iter()).any(|it| it.has_full_identity || !it.generated.is_empty()) {
        findings.extend(generated_columns(sql, &slot.publication).await?);
    }
    findings.extend(server_warnings(&row)?);
    Ok(findings)
}

pub(super) async fn discover(sql: &Sql) -> Result<Vec<Table>, OperatorError> {
    let mut names = tables(sql, None).await?;
    names.truncate(DISCOVERED_MAX);
    let mut relations = Catalog::new("", Scope::default())
        .relations(sql, &names)
        .await?;
    relations.sort_by(|a, b| a.table.name.cmp(&b.table.name));
    let describe = |Relation { table, .. }: Relation| Table {
        name: table.name.to_string(),
        key: table
            .key_columns()
            .map(|column| column.name.clone())
            .collect(),
        columns: Vec::from_iter(table.columns.into_iter().map(|column| TableColumn {
            name: column.name,
            data_type: column.native,
        })),
        estimated_rows: table.estimated_rows,
    };
    Ok(relations.into_iter().map(describe).collect())
}

fn server_errors(
    row: &tokio_postgres::Row,
    slot: &str,
    user: &str,
) -> Result<Vec<Finding>, OperatorError> {
    const RESTART: &str =
        "change it as a superuser, or in the settings of a hosted server, and restart the server";
    let mut findings = Vec::new();
    let wal_level: &str = get(row, 0)?;
    if wal_level != "logical" {
        let message = format!("wal_level is {wal_level:?}, expected \"logical\": {RESTART}");
        findings.push(Finding::error(message).with_sql("ALTER SYSTEM SET wal_level = logical;"));
    }
    for (setting, at) in [("max_replication_slots", 1), ("max_wal_senders", 3)] {
        let limit: i64 = get(row, at)?;
        if get::<i64>(row, at + 1)? >= limit {
            let message =
                format!("{setting} is {limit}, and none is free for the connector: {RESTART}");
            let statement = format!("ALTER SYSTEM SET {setting} = {};", limit + 10);
            findings.push(Finding::error(message).with_sql(statement));
        }
    }
    if let Some(database) = get::<Option<&str>>(row, 5)? {
        findings.push(Finding::error(format!(
            "replication slot {slot} exists for another database ({database}): give the connector another name, or drop that slot if nothing uses it"
        )));
    }
    let is_rds_member: Option<bool> = get(row, 7)?;
    if !get::<bool>(row, 6)? && is_rds_member != Some(true) {
        let message = format!("user {user} may not use replication: allow it as a superuser");
        findings.push(Finding::error(message).with_sql(match is_rds_member {
            Some(_) => format!("GRANT rds_replication TO {user};"),
            None => format!("ALTER ROLE {user} REPLICATION;"),
        }));
    }
    Ok(findings)
}

fn server_warnings(row: &tokio_postgres::Row) -> Result<Vec<Finding>, OperatorError> {
    let mut findings = Vec::new();
    if get(row, 8)? {
        let message = "max_slot_wal_keep_size is unlimited, so the WAL can fill the database's disk while the connector is paused or down";
        let statement =
            "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB';\nSELECT pg_reload_conf();";
        findings.push(Finding::warning(message).with_sql(statement));
    }
    if get(row, 9)? {
        findings.push(Finding::warning(
            "synchronous_standby_names contains *, so the connector can become a synchronous standby that commits wait for: list the real standbys by name",
        ));
    }
    Ok(findings)
}

fn table_warnings(relation: &Relation, format: Format) -> Vec<Finding> {
    let name = &relation.table.name;
    let mut findings = Vec::new();
    if format == Format::Debezium && !relation.has_full_identity && relation.allows_full_identity {
        let message = format!(
            "updates of table {name} will have no `before`, which readers such as Flink's debezium-json need"
        );
        let statement = format!("ALTER TABLE {} REPLICA IDENTITY FULL;", qualified(name));
        findings.push(Finding::warning(message).with_sql(statement));
    }
    if relation.table.key.is_empty() && relation.has_full_identity {
        findings.push(Finding::no_primary_key(name.to_string()));
    }
    if !relation.generated.is_empty() {
        findings.push(Finding::warning(format!(
            "records of table {name} will lack its generated columns ({}), which PostgreSQL does not send: compute them in a view",
            relation.generated.join(", ")
        )));
    }
    findings
}

/// Checks that the publication exists with the `missing` tables, or that the user can make it so.
async fn publication(
    sql: &Sql,
    name: &str,
    missing: &[String],
    owns_missing: bool,
) -> Result<Vec<Finding>, OperatorError> {
    let row = sql.row(ACTION, PUBLICATION, &[&name]).await?;
    let user = quote(sql.server.address.user());
    let mut findings = Vec::new();
    let database = sql.server.address.database();
    let Some(is_owner) = get::<Option<bool>>(&row, 1)? else {
        if !(owns_missing && get(&row, 0)?) {
            let message = format!(
                "user {user} cannot create publication {name}, which takes CREATE on the database and ownership of the tables: create it as a superuser in database {database:?}"
            );
            let statement = create_publication(name, missing, sql.connection.version);
            findings.push(Finding::error(message).with_sql(statement));
        }
        return Ok(findings);
    };
    findings.extend(omission(&row, name)?);
    if !(missing.is_empty() || is_owner && owns_missing) {
        let message = format!(
            "user {user} cannot add tables to publication {name}, which takes ownership of it and of them: add them as a superuser in database {database:?}"
        );
        let statement = format!("ALTER PUBLICATION {name} ADD TABLE {};", missing.join(", "));
        findings.push(Finding::error(message).with_sql(statement));
    }
    Ok(findings)
}

/// Warns of a publication that could have stored generated columns. The connector does not alter it,
/// because topics would get columns that nobody has chosen.
async fn generated_columns(sql: &Sql, name: &str) -> Result<Option<Finding>, OperatorError> {
    let row = sql.row(ACTION, PUBLICATION, &[&name]).await?;
    Ok((get::<Option<&str>>(&row, 3)? == Some("n")).then(|| {
        let message = format!(
            "publication {name} leaves out stored generated columns, and a table with REPLICA IDENTITY FULL that gets one refuses the application's updates: publish them, after which the tables are copied again"
        );
        Finding::warning(message).with_sql(format!(
            "ALTER PUBLICATION {name} SET (publish_generated_columns = stored);"
        ))
    }))
}

/// Returns the finding for a publication whose options keep changes out of the log.
pub(super) async fn publication_problem(
    sql: &Sql,
    name: &str,
) -> Result<Option<Finding>, OperatorError> {
    omission(&sql.row(ACTION, PUBLICATION, &[&name]).await?, name)
}

fn omission(row: &tokio_postgres::Row, name: &str) -> Result<Option<Finding>, OperatorError> {
    Ok((get::<Option<bool>>(row, 2)? == Some(false)).then(|| {
        let message = format!(
            "publication {name} leaves out changes, or sends those of partitions under their own names"
        );
        Finding::error(message).with_sql(format!(
            "ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate', publish_via_partition_root = true);"
        ))
    }))
}

async fn missing_table(sql: &Sql, name: &TableName) -> Result<Finding, OperatorError> {
    let remedy = match tables(sql, Some(&name.name)).await?.first() {
        Some(similar) => format!("write {similar} in `tables` if you mean that one"),
        None => "create it, or correct `tables`".to_owned(),
    };
    let database = sql.server.address.database();
    Ok(Finding::error(format!(
        "table {name} does not exist in database {database:?}: {remedy}"
    )))
}
