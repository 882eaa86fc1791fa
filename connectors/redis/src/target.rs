//! The keys of one partition.
//!
//! A Redis that restarts, fails over or is flushed loses keys without an error. So a partition also
//! has a key with its offset, which every transaction watches. If that key is missing or older, the
//! task goes back and writes the rows again.

use crate::connection::{Connection, text};
use crate::settings::{Format, Settings};
use async_trait::async_trait;
use millstream_connect::changes::MetadataColumn;
use millstream_connect::{
    Error, Failure, OperatorError, Refill, Report, Row, RowTarget, Rows, SinkContext,
    TargetIdentity,
};
use millstream_runtime::Clock;
use millstream_task::Topics;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use redis::{Pipeline, Value};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// Start of the keys with offsets.
pub(crate) const OFFSET_PREFIX: &str = "millstream:offset:";
/// Interval at which an idle task checks that the server still has its offset.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of keys that one [`scan`] looks at.
const SCAN_KEYS: usize = 1000;

pub(crate) struct Keys {
    settings: Arc<Settings>,
    prefix: String,
    connection: Connection,
    offset_key: String,
    /// Offset that the server has.
    stored: Offset,
    has_started: bool,
    next_check: Duration,
    identity: TargetIdentity,
    clock: Arc<dyn Clock>,
    topics: Arc<dyn Topics>,
    topic: String,
    partition: TopicPartition,
}

#[async_trait]
impl RowTarget for Keys {
    async fn write(&mut self, rows: &Rows<'_>) -> Result<Vec<Failure>, OperatorError> {
        let mut commands = transaction();
        let mut failures = Vec::new();
        for row in &rows.rows {
            if let Err(reason) = add_row(&self.settings, &self.prefix, row, &mut commands) {
                failures.push(row.failure(reason));
            }
        }
        self.require_offset().await?;
        self.execute(commands).await?;
        Ok(failures)
    }

    async fn metadata_columns(&mut self) -> Result<Vec<MetadataColumn>, OperatorError> {
        let setting = self.settings.metadata_columns.as_deref();
        Ok(MetadataColumn::chosen(setting, |_| true))
    }

    fn report_to(&mut self, report: Report) {
        self.identity.report = Some(report);
    }

    async fn start_at(&mut self, committed: Offset) -> Result<Option<Offset>, OperatorError> {
        let Some(report) = self.identity.report.clone() else {
            return Ok(None);
        };
        // Without this fact the task is new or was reset, and its own offset counts.
        let fact = format!("offset of {}", self.partition);
        let mut start = committed;
        let stored = self.watch_offset().await?.unwrap_or(Offset::ZERO);
        if report.remembers(&fact).await? {
            let first = self.topics.bounds(self.partition).await?.log_start;
            start = stored.max(first).min(committed);
            if stored < first.min(committed) {
                report.warn(format!(
                    "Redis has lost keys, and topic {} no longer has all records that they came from",
                    self.topic
                )).await?;
            } else if start < committed {
                report.notice(format!(
                    "Redis lacked rows of topic {}, so the sink has gone back to write them: it was emptied or restarted, or `url`, `prefix` or `format` has changed",
                    self.topic
                ));
            }
        }
        self.store_offset(start).await?;
        report.remember(&fact).await?;
        self.has_started = true;
        Ok(Some(start))
    }

    async fn has_foreign_rows(&mut self) -> Result<bool, OperatorError> {
        // The offset shows that a new `url` leads to the same data, as after a failover.
        if self.watch_offset().await?.is_some() && !self.has_started {
            return Ok(false);
        }
        let prefixes = std::slice::from_ref(&self.prefix);
        match first_rows(&mut self.connection, prefixes, || false).await {
            Err(error) if !error.kind.is_retriable() => {
                self.identity.warn(format!("the prefix {:?} may have had rows before this sink started, whose search for them failed: {error}", self.prefix)).await?;
                Ok(false)
            }
            keys => Ok(!keys?.is_empty()),
        }
    }

    async fn commit(&mut self, next: Offset) -> Result<(), OperatorError> {
        self.require_offset().await?;
        self.store_offset(next).await
    }

    async fn tick(&mut self) -> Result<Option<Duration>, OperatorError> {
        if self.clock.elapsed() >= self.next_check {
            self.require_offset().await?;
        }
        Ok(Some(self.next_check))
    }
}

impl Keys {
    pub fn new(settings: &Arc<Settings>, context: &SinkContext) -> Result<Self, Error> {
        let address = settings
            .address()
            .map_err(|problem| Error::Spec(vec![problem]))?;
        let clock = context.runtime.clock.clone();
        let prefix = settings.prefix_of(&context.topic);
        Ok(Self {
            settings: settings.clone(),
            connection: Connection::new(address, clock.clone()),
            offset_key: format!(
                "{OFFSET_PREFIX}{}:{}:{}:{prefix}",
                context.connector, context.topic_id, context.partition
            ),
            prefix,
            stored: Offset::ZERO,
            has_started: false,
            next_check: Duration::ZERO,
            identity: TargetIdentity::new(context),
            clock,
            topics: context.topics.clone(),
            topic: context.topic.clone(),
            partition: TopicPartition::new(context.topic_id, PartitionIndex(context.partition)),
        })
    }

    /// Ends a [`transaction`], which the server applies only if the watched offset is unchanged.
    async fn execute(&mut self, mut commands: Pipeline) -> Result<(), OperatorError> {
        commands.cmd("EXEC");
        match self.connection.send(&commands).await?.last() {
            Some(Value::Array(_)) => Ok(()),
            _ => Err(moved()),
        }
    }

    async fn require_offset(&mut self) -> Result<(), OperatorError> {
        if self.watch_offset().await? != Some(self.stored) {
            return Err(moved());
        }
        self.next_check = self.clock.elapsed() + CHECK_INTERVAL;
        Ok(())
    }

    /// Returns the server's offset, unless it stands for keys of another type.
    async fn watch_offset(&mut self) -> Result<Option<Offset>, OperatorError> {
        let mut commands = redis::pipe();
        commands.cmd("UNWATCH").cmd("WATCH").arg(&self.offset_key);
        commands.cmd("GET").arg(&self.offset_key);
        let replies = self.connection.send(&commands).await?;
        let value = replies.last().and_then(text);
        let offset = value.and_then(|value| value.strip_suffix(self.settings.format.key_type()));
        Ok(offset
            .and_then(|offset| offset.trim_end().parse().ok())
            .map(Offset))
    }

    async fn store_offset(&mut self, offset: Offset) -> Result<(), OperatorError> {
        let value = format!("{} {}", offset.0, self.settings.format.key_type());
        let mut commands = transaction();
        commands.cmd("SET").arg(&self.offset_key).arg(value);
        self.execute(commands).await?;
        self.stored = offset;
        Ok(())
    }
}

/// Deletes the keys below the prefixes, except for the offsets of sinks.
pub(crate) async fn empty(
    mut connection: Connection,
    refill: &Refill,
) -> Result<(), OperatorError> {
    let prefixes = Vec::from_iter(refill.topics.iter().map(|it| it.target.name.clone()));
    if prefixes.iter().any(String::is_empty) {
        let reason = "with an empty `prefix` the sink cannot tell its keys from others; if the database has no others, run FLUSHDB, after which the sink writes its rows again";
        return Err(Refill::refusal(reason));
    }
    let mut cursor = "0".to_owned();
    loop {
        let (keys, next) = scan(&mut connection, &cursor, &prefixes).await?;
        if !refill.is_dry_run && !keys.is_empty() {
            let mut commands = redis::pipe();
            commands.cmd("DEL").arg(&keys);
            connection.send(&commands).await?;
        }
        if next == "0" || refill.is_dry_run {
            return Ok(());
        }
        cursor = next;
    }
}

/// Returns the first page of [`scan`] that has keys, unless the search `is_late` before that.
pub(crate) async fn first_rows(
    connection: &mut Connection,
    prefixes: &[String],
    is_late: impl Fn() -> bool,
) -> Result<Vec<String>, OperatorError> {
    let mut cursor = "0".to_owned();
    loop {
        let (keys, next) = scan(connection, &cursor, prefixes).await?;
        if !keys.is_empty() || next == "0" || is_late() {
            return Ok(keys);
        }
        cursor = next;
    }
}

/// Returns the keys of one page that can be rows below these prefixes, and the next cursor.
async fn scan(
    connection: &mut Connection,
    cursor: &str,
    prefixes: &[String],
) -> Result<(Vec<String>, String), OperatorError> {
    let mut commands = redis::pipe();
    commands.cmd("SCAN").arg(cursor).arg("COUNT").arg(SCAN_KEYS);
    if let [prefix] = prefixes {
        let pattern = prefix.replace(['*', '[', '\\'], "?") + "*";
        commands.arg("MATCH").arg(pattern);
    }
    let replies = connection.send(&commands).await?;
    let Some([next, Value::Array(keys)]) = replies.first().and_then(Value::as_sequence) else {
        let message = "the server does not answer SCAN like Redis; check `url`";
        return Err(OperatorError::new(ErrorKind::Invalid, message));
    };
    let mut keys = Vec::from_iter(keys.iter().filter_map(text).map(str::to_owned));
    keys.retain(|key| {
        prefixes.iter().any(|it| key.starts_with(it)) && !key.starts_with(OFFSET_PREFIX)
    });
    Ok((keys, text(next).unwrap_or("0").to_owned()))
}

fn transaction() -> Pipeline {
    let mut commands = redis::pipe();
    commands.cmd("MULTI");
    commands
}

fn moved() -> OperatorError {
    let message = "Redis no longer has the sink's last offset, because it has lost keys; the sink writes them again";
    OperatorError::new(ErrorKind::Fenced, message)
}

/// Adds the commands that replace the row's key, whatever type it has now.
fn add_row(
    settings: &Settings,
    prefix: &str,
    row: &Row,
    commands: &mut Pipeline,
) -> Result<(), String> {
    let key = format!("{prefix}{}", row.id);
    match (&row.document, settings.format) {
        (None, _) => {
            commands.cmd("DEL").arg(&key);
            return Ok(());
        }
        (Some(document), Format::Json) => {
            commands.cmd("SET").arg(&key).arg(document);
        }
        (Some(_), Format::Hash) => {
            let fields = hash_fields(row).map_err(|reason| {
                format!("it cannot become the hash {key:?}: {reason}; set format=json")
            })?;
            commands.cmd("DEL").arg(&key).cmd("HSET").arg(&key);
            for (name, value) in &fields {
                commands.arg(name).arg(&**value);
            }
        }
    }
    if let Some(ttl_ms) = settings.ttl_ms {
        commands.cmd("PEXPIRE").arg(&key).arg(ttl_ms);
    }
    Ok(())
}

/// Returns the fields that are not null: a string without its quotes, and other values as JSON.
fn hash_fields(row: &Row) -> Result<Vec<(String, Cow<'_, str>)>, String> {
    let mut fields = Vec::new();
    for (name, json) in row.members() {
        if json.starts_with('"') {
            let text = serde_json::from_str::<String>(json);
            let text = text.map_err(|error| format!("field {name:?} is no text ({error})"))?;
            fields.push((name, Cow::Owned(text)));
        } else if json != "null" {
            fields.push((name, Cow::Borrowed(json)));
        }
    }
    if fields.is_empty() {
        return Err("it has only nulls, and a hash needs a field".to_owned());
    }
    Ok(fields)
}
