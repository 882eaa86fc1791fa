//! Checks a server before the sink writes to it, and changes nothing there.

use crate::connection::{Connection, NO_CLUSTERS, text};
use crate::settings::{Format, Settings};
use crate::target::{OFFSET_PREFIX, first_rows};
use millstream_connect::{Finding, OperatorError, SetupContext};
use millstream_task::is_pattern;
use millstream_types::ErrorKind;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time for which a probe looks for rows. The sink of a table looks at all keys when it starts.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn findings(settings: &Settings, context: &SetupContext) -> Vec<Finding> {
    let address = match settings.address() {
        Ok(address) => address,
        Err(problem) => return vec![Finding::error(problem.to_string())],
    };
    let mut findings = context.shared_targets("prefix", |topic| {
        format!("the keys {}ID", settings.prefix_of(topic))
    });
    let topics = context.topics.iter().filter(|topic| !is_pattern(topic));
    let prefixes = Vec::from_iter(topics.map(|topic| settings.prefix_of(topic)));
    let mut connection = Connection::new(address, context.runtime.clock.clone());
    let checked = async {
        findings.extend(check_server(&mut connection).await?);
        let others = find_other_keys(&mut connection, &prefixes, settings.format, context).await;
        findings.extend(others.ok().flatten());
        queue_writes(&mut connection, &prefixes, settings).await
    };
    if let Err(error) = checked.await {
        findings.push(Finding::error(error.message));
    }
    findings
}

async fn check_server(connection: &mut Connection) -> Result<Option<Finding>, OperatorError> {
    let mut commands = redis::pipe();
    commands.cmd("INFO");
    let replies = match connection.send(&commands).await {
        // The sink itself does not need this command.
        Err(error) if !error.kind.is_retriable() => return Ok(None),
        replies => replies?,
    };
    let info = replies.first().and_then(text).unwrap_or_default();
    let values = BTreeMap::from_iter(info.lines().filter_map(|line| line.split_once(':')));
    let value = |name: &str| values.get(name).copied().unwrap_or_default();
    if value("cluster_enabled") == "1" {
        return Err(OperatorError::new(ErrorKind::Invalid, NO_CLUSTERS));
    }
    let policy = value("maxmemory_policy");
    let evicts = !matches!(value("maxmemory"), "" | "0") && policy != "noeviction";
    Ok(evicts.then(|| Finding::warning(format!(
        "Redis has the maxmemory-policy {policy}, so it may evict rows, which come back only with their next change; for a complete copy run CONFIG SET maxmemory-policy noeviction"
    ))))
}

/// Looks for keys that seem to belong to an application, or to an earlier sink.
async fn find_other_keys(
    connection: &mut Connection,
    prefixes: &[String],
    format: Format,
    context: &SetupContext,
) -> Result<Option<Finding>, OperatorError> {
    let clock = &context.runtime.clock;
    let deadline = clock.elapsed() + SEARCH_TIME_MAX;
    let keys = first_rows(connection, prefixes, || clock.elapsed() >= deadline).await?;
    if keys.is_empty() {
        return Ok(None);
    }
    let mut commands = redis::pipe();
    for key in &keys {
        commands.cmd("TYPE").arg(key);
    }
    let types = connection.send(&commands).await?;
    let wanted = format.key_type();
    let mut found = keys.iter().zip(types.iter().filter_map(text));
    let other = found.find(|(_, found)| *found != wanted && *found != "none");
    if other.is_none() && context.is_new {
        let target = format!("the prefix of the key {:?}", keys[0]);
        return Ok(Some(context.foreign_rows(&target)));
    }
    Ok(other.map(|(key, found)| Finding::warning(format!(
        "the key {key:?} is a {found}, and the sink replaces it by a {wanted} if a row has that id; if an application uses such keys, choose another `prefix`"
    ))))
}

/// Queues the sink's commands in a transaction that never runs. The server checks permissions,
/// memory and its role at that point.
async fn queue_writes(
    connection: &mut Connection,
    prefixes: &[String],
    settings: &Settings,
) -> Result<(), OperatorError> {
    let offset_key = format!("{OFFSET_PREFIX}0");
    let mut commands = redis::pipe();
    commands
        .cmd("WATCH")
        .arg(&offset_key)
        .cmd("GET")
        .arg(&offset_key)
        .cmd("MULTI");
    connection.send(&commands).await?;
    commands.clear();
    commands.cmd("SET").arg(&offset_key).arg(0);
    for key in prefixes.iter().map(|prefix| format!("{prefix}0")) {
        commands.cmd("DEL").arg(&key);
        match settings.format {
            Format::Json => commands.cmd("SET").arg(&key).arg(0),
            Format::Hash => commands.cmd("HSET").arg(&key).arg(0).arg(0),
        };
        if let Some(ttl_ms) = settings.ttl_ms {
            commands.cmd("PEXPIRE").arg(&key).arg(ttl_ms);
        }
    }
    connection.send(&commands).await.map(drop)
}
