//! Checks the server's settings, the account's privileges and the tables.

use super::catalog::{Described, selected};
use super::client::{Client, literal, qualified};
use crate::connection::{Flavor, error_code};
use millstream_connect::{Finding, OperatorError, Severity};
use millstream_connector_database::source::{Scope, TableName};
use millstream_types::ErrorKind;
use mysql_async::BinlogStreamRequest;
use std::collections::HashMap;
use std::time::Duration;

const RETENTION_SECONDS_MIN: u64 = 24 * 3600;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PRIVILEGE_ERRORS: [u16; 2] = [1045, 1227];

/// The global variables of a server that matter to the source.
pub(super) struct Variables {
    values: HashMap<String, String>,
    flavor: Flavor,
}

impl Variables {
    pub async fn load(client: &mut Client) -> Result<Self, OperatorError> {
        let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'binlog%' OR Variable_name IN \
            ('log_bin', 'gtid_mode', 'log_slave_updates', 'log_replica_updates', 'version', 'basedir')";
        let rows = client.rows("read the server's settings", sql).await?;
        let values = rows
            .iter()
            .map(|row| (row.get(0).into(), row.get(1).into()));
        Ok(Self {
            values: values.collect(),
            flavor: client.flavor,
        })
    }

    /// Returns the settings without which the binlog lacks changes.
    pub fn errors(&self) -> Vec<Finding> {
        if self.get("binlog_row_metadata").is_empty() {
            let version = self.get("version");
            return vec![Finding::error(format!(
                "the server has version {version}: expected MySQL 8.0 or MariaDB 10.5, or later"
            ))];
        }
        let mut findings = Vec::new();
        if self.get("log_bin") != "ON" {
            findings.push(Finding::error(
                "log_bin is OFF: expected ON; add `log-bin` to the section [mysqld] of the \
                 server's option file (and remove `skip-log-bin`), and restart the server",
            ));
        }
        for (name, expected, note) in [
            (
                "binlog_format",
                "ROW",
                "; open sessions must then reconnect",
            ),
            (
                "binlog_row_image",
                "FULL",
                "; open sessions must then reconnect",
            ),
            ("binlog_row_metadata", "FULL", ""),
            (
                "binlog_row_value_options",
                "",
                "; open sessions must then reconnect",
            ),
        ] {
            let value = self.get(name);
            if value == expected {
                continue;
            }
            let (scope, place) = match self.flavor {
                Flavor::MySql => ("PERSIST", "or in the parameters of a hosted server"),
                Flavor::MariaDb => ("GLOBAL", "and in the server's option file"),
            };
            let message = format!(
                "{name} is '{value}': expected '{expected}'; set it as an administrator, {place}{note}"
            );
            findings.push(
                Finding::error(message).with_sql(format!("SET {scope} {name} = '{expected}';")),
            );
        }
        findings
    }

    fn warnings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mode = self.get("gtid_mode");
        if self.flavor == Flavor::MySql && mode != "ON" {
            let message = format!(
                "gtid_mode is {mode}, so the connector cannot follow a failover to another server \
                 without a new snapshot; if you need that, turn it on before the first start"
            );
            let steps = ["OFF", "OFF_PERMISSIVE", "ON_PERMISSIVE", "ON"].into_iter();
            let steps = steps.skip_while(|step| *step != mode).skip(1);
            let steps = steps.map(|step| format!(" SET PERSIST gtid_mode = {step};"));
            let sql = "SET PERSIST enforce_gtid_consistency = ON;".to_owned()
                + &steps.collect::<String>();
            findings.push(Finding::warning(message).with_sql(sql));
        }
        findings
    }

    fn get(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }
}

/// Fails if the binlog would lack changes of the tables.
pub(super) async fn require(client: &mut Client, scope: &Scope) -> Result<(), OperatorError> {
    let variables = Variables::load(client).await?;
    let mut findings = variables.errors();
    findings.extend(omissions(client, &variables, scope).await);
    let text = |finding: &Finding| match &finding.sql {
        Some(sql) => format!("{} ({sql})", finding.message),
        None => finding.message.clone(),
    };
    match findings.iter().map(text).collect::<Vec<_>>().join(". ") {
        message if message.is_empty() => Ok(()),
        message => Err(OperatorError::new(ErrorKind::Invalid, message)),
    }
}

/// Lists everything that is missing or risky.
pub(super) async fn probe(
    mut client: Client,
    scope: &Scope,
) -> Result<Vec<Finding>, OperatorError> {
    let variables = Variables::load(&mut client).await?;
    let mut findings = variables.errors();
    findings.extend(omissions(&mut client, &variables, scope).await);
    findings.extend(variables.warnings());
    findings.extend(short_retention(&mut client, &variables).await);
    let user = client
        .row("read the account", "SELECT CURRENT_USER()")
        .await?;
    let (user, host) = user.get(0).rsplit_once('@').unwrap_or((user.get(0), "%"));
    let account = format!("{}@{}", literal(user), literal(host));
    let tables = selected(&mut client, scope).await?;
    millstream_connector_database::source::check_table_count(tables.len())?;
    for table in tables {
        for mut finding in table_findings(&mut client, (&table, scope), &account).await {
            // The connector runs without a table that only a wildcard selects.
            if !scope.names.contains(&table) {
                finding.severity = Severity::Warning;
            }
            findings.push(finding);
        }
    }
    let is_refusal = |error: mysql_async::Error| {
        error_code(&error).is_some_and(|code| PRIVILEGE_ERRORS.contains(&code))
    };
    let mut missing = Vec::new();
    if client.binlog_status().await.is_err_and(is_refusal) {
        missing.push("REPLICATION CLIENT");
    }
    // The request registers a replica, which needs the privilege however it was granted.
    let request = BinlogStreamRequest::new(u32::MAX)
        .with_filename(b"none")
        .with_non_blocking();
    let stream = client.conn.get_binlog_stream(request);
    if client
        .server
        .limited(REQUEST_TIMEOUT, stream)
        .await
        .is_err_and(is_refusal)
    {
        missing.push("REPLICATION SLAVE");
    }
    if !missing.is_empty() {
        let missing = missing.join(", ");
        let message =
            format!("the account {account} lacks {missing}, so it cannot read the binlog");
        findings.push(
            Finding::error(message).with_sql(format!("GRANT {missing} ON *.* TO {account};")),
        );
    }
    Ok(findings)
}

/// Warns if the server keeps its binlog for less than a day. Amazon RDS has its own setting for that,
/// in a table that the account may be unable to read.
async fn short_retention(client: &mut Client, variables: &Variables) -> Option<Finding> {
    const RDS_HOURS: &str =
        "SELECT value FROM mysql.rds_configuration WHERE name = 'binlog retention hours'";
    const RDS_REMEDY: &str = "CALL mysql.rds_set_configuration('binlog retention hours', 168);";
    let rows = client.try_rows(RDS_HOURS).await.unwrap_or_default();
    let (cause, sql) = if let Some(hours) = rows.first().map(|row| row.number(0)) {
        if hours >= RETENTION_SECONDS_MIN / 3600 {
            return None;
        }
        (
            format!("RDS has {hours} `binlog retention hours`"),
            RDS_REMEDY,
        )
    } else if variables.get("basedir").starts_with("/rdsdbbin/") {
        let cause = "RDS has 0 `binlog retention hours` by default, and the account needs SELECT on mysql.rds_configuration to see another value";
        (cause.to_owned(), RDS_REMEDY)
    } else {
        let seconds: u64 = variables.get("binlog_expire_logs_seconds").parse().ok()?;
        if !(1..RETENTION_SECONDS_MIN).contains(&seconds) {
            return None;
        }
        let sql = "SET GLOBAL binlog_expire_logs_seconds = 604800;";
        (format!("binlog_expire_logs_seconds is {seconds}"), sql)
    };
    let message = format!("{cause}; a connector that stops for longer needs a new snapshot");
    Some(Finding::warning(message).with_sql(sql))
}

/// Finds filters and replication settings that keep changes out of the binlog. A query that fails
/// here finds nothing, because privileges are checked elsewhere or not required.
async fn omissions(client: &mut Client, variables: &Variables, scope: &Scope) -> Vec<Finding> {
    let wildcards = scope.wildcards.iter().flatten();
    let wildcards = wildcards.map(|database| TableName::new(database, "*"));
    let tables = Vec::from_iter(scope.names.iter().cloned().chain(wildcards));
    let status = client.binlog_status().await.unwrap_or_default();
    let lists =
        |column, table: &TableName| status.get(column).split(',').any(|it| it == table.schema);
    let is_logged = |table: &TableName| match status.get(2) {
        "" => !lists(3, table),
        _ => lists(2, table),
    };
    let filtered = tables.iter().filter(|table| !is_logged(table));
    let mut findings: Vec<Finding> = filtered
        .map(|table| {
            Finding::error(format!(
                "binlog-do-db or binlog-ignore-db keeps table {table} out of the binlog; change \
                 the server's option file, and restart the server"
            ))
        })
        .collect();
    if ![
        variables.get("log_slave_updates"),
        variables.get("log_replica_updates"),
    ]
    .contains(&"ON")
    {
        let sql = match client.flavor {
            Flavor::MySql => "SHOW REPLICA STATUS",
            Flavor::MariaDb => {
                "SELECT 1 FROM information_schema.GLOBAL_STATUS \
                WHERE VARIABLE_NAME = 'SLAVES_RUNNING' AND VARIABLE_VALUE > 0"
            }
        };
        if client
            .try_rows(sql)
            .await
            .is_ok_and(|rows| !rows.is_empty())
        {
            findings.push(Finding::error(
                "the server is a replica that does not log the changes of its primary; add \
                 `log-slave-updates` to its option file and restart it, or use the primary",
            ));
        }
    }
    findings
}

async fn table_findings(
    client: &mut Client,
    (table, scope): (&TableName, &Scope),
    account: &str,
) -> Vec<Finding> {
    let described = match Described::load(client, table, scope).await {
        Ok(Some(described)) => described,
        Ok(None) => {
            return vec![Finding::error(format!(
                "table {table} does not exist; create it, or correct `tables` (case matters)"
            ))];
        }
        Err(error) => {
            return vec![match error.kind {
                ErrorKind::Unauthorized => Finding::error(format!(
                    "the account {account} lacks SELECT on table {table}, or the table does not exist"
                ))
                .with_sql(format!("GRANT SELECT ON {} TO {account};", qualified(table))),
                ErrorKind::Timeout => Finding::warning(error.message),
                _ => Finding::error(error.message),
            }];
        }
    };
    let mut findings = Vec::from_iter(described.problem());
    if findings.is_empty() && described.table.key.is_empty() {
        findings.push(Finding::no_primary_key(table.to_string()));
    }
    if described.table.is_limited {
        findings.push(Finding::warning(format!(
            "the account {account} may read only some columns of table {table}, so its records lack the others"
        )));
    }
    findings.extend(described.table.gaps.into_iter().map(Finding::warning));
    findings
}
