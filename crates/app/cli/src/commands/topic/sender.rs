//! Sends records in batches and reports those that fail.

use super::record::NewRecord;
use crate::backend::Appender;
use millstream_command::Error;
use millstream_types::ErrorKind;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Most records in one request.
const REQUEST_RECORDS: usize = 1_000;
/// Most bytes in one request with more than one record.
const REQUEST_BYTES: usize = 1 << 20;

pub struct Sender<'a> {
    appender: Appender<'a>,
    schema: Option<&'static str>,
    /// The files that records come from; empty if they are lines of standard input.
    files: &'a [PathBuf],
    pending: Vec<NewRecord>,
    /// The line number, or the index in `files`, of each pending record.
    origins: Vec<usize>,
    bytes: usize,
    /// Number of appended records.
    pub appended: usize,
    /// Number of failed records.
    pub failed: usize,
    /// Set when a record failed because of its schema.
    pub has_schema_mismatch: bool,
    /// Set if a record whose write failed may still be in the log.
    pub has_unknown_outcome: bool,
    has_warned: bool,
}

#[derive(Serialize)]
struct Request<'a> {
    records: &'a [NewRecord],
    schema: Option<&'static str>,
    partial: bool,
}

#[derive(Deserialize)]
struct Response {
    appended: usize,
    failed: Vec<FailedRecord>,
    warning: Option<String>,
}

#[derive(Deserialize)]
struct FailedRecord {
    record: usize,
    kind: ErrorKind,
    message: String,
}

impl<'a> Sender<'a> {
    pub fn new(appender: Appender<'a>, schema: Option<&'static str>, files: &'a [PathBuf]) -> Self {
        let pending = Vec::new();
        let origins = Vec::new();
        Self {
            appender,
            schema,
            files,
            pending,
            origins,
            bytes: 0,
            appended: 0,
            failed: 0,
            has_schema_mismatch: false,
            has_unknown_outcome: false,
            has_warned: false,
        }
    }

    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Adds the record of line or file `origin`. Sends the pending records first if the batch is
    /// full.
    pub async fn push(
        &mut self,
        origin: usize,
        bytes: usize,
        record: NewRecord,
    ) -> Result<(), Error> {
        if self.bytes + bytes > REQUEST_BYTES || self.pending.len() >= REQUEST_RECORDS {
            self.send().await?;
        }
        self.pending.push(record);
        self.origins.push(origin);
        self.bytes += bytes;
        Ok(())
    }

    /// Sends the pending records. Reports and counts records that the node refuses.
    pub async fn send(&mut self) -> Result<(), Error> {
        let records = std::mem::take(&mut self.pending);
        let origins = std::mem::take(&mut self.origins);
        self.bytes = 0;
        let (Some(first), Some(last)) = (origins.first(), origins.last()) else {
            return Ok(());
        };
        let body = Request {
            records: &records,
            schema: self.schema,
            partial: true,
        };
        let answer: Result<Response, Error> = match self.appender.append(&body).await {
            Err(Error::Node(message)) => {
                origins
                    .iter()
                    .for_each(|origin| self.fail(*origin, &message));
                return Ok(());
            }
            outcome => outcome,
        };
        let answer = answer.map_err(|error| {
            let from = self.describe_origin(*first);
            let to = if first == last {
                String::new()
            } else {
                format!(" to {}", self.describe_origin(*last))
            };
            let appended = record_count_text(self.appended);
            Error::Node(format!(
                "{appended} appended; {from}{to} may not be appended: {error}"
            ))
        })?;
        self.appended += answer.appended;
        if let Some(warning) = answer.warning.filter(|_| !self.has_warned) {
            eprintln!("warning: {warning}");
            self.has_warned = true;
        }
        for failed in answer.failed {
            self.has_unknown_outcome |= failed.kind == ErrorKind::Timeout;
            let origin = origins.get(failed.record).copied().unwrap_or_default();
            self.fail(origin, &failed.message);
        }
        Ok(())
    }

    fn describe_origin(&self, origin: usize) -> String {
        self.files.get(origin).map_or_else(
            || format!("line {origin}"),
            |file| file.display().to_string(),
        )
    }

    /// Reports why a line or file was not appended.
    pub fn fail(&mut self, origin: usize, reason: &str) {
        self.failed += 1;
        self.has_schema_mismatch |= reason.contains("does not fit its schema");
        eprintln!("{}: {reason}", self.describe_origin(origin));
    }
}

/// `1 record`, `2 records`.
pub fn record_count_text(records: usize) -> String {
    if records == 1 {
        "1 record".to_owned()
    } else {
        format!("{records} records")
    }
}
