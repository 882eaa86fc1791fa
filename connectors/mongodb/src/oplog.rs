//! Entries of the oplog, which show how far the server is, and that its history is still the same.
//!
//! A change stream continues silently on a server that was restored from a backup, or on a new
//! replica set. So the position has a *witness*: an entry that is at least as new as all that was
//! read, from the stream or by a snapshot. A server that has the witness has all writes before it.

use crate::server::Server;
use millstream_connect::OperatorError;
use mongodb::bson::raw::cstr;
use mongodb::bson::{RawDocument, RawDocumentBuf, Timestamp, rawdoc};
use serde::{Deserialize, Serialize};
use std::fmt;

const ACTION: &str = "read the oplog";

/// A cluster time: seconds since the Unix epoch, and a counter. It is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Time(pub u32, pub u32);

impl Time {
    pub const fn timestamp(self) -> Timestamp {
        Timestamp {
            time: self.0,
            increment: self.1,
        }
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let second = chrono::DateTime::from_timestamp(self.0.into(), 0);
        write!(f, "{}", second.unwrap_or_default())
    }
}

/// The identity of an entry. Stored: never rename a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub time: Time,
    /// Number of the election whose primary has written the entry.
    pub term: i64,
    /// That primary's clock. Two copies of a server can both reach the same time and term.
    wall_ms: i64,
}

impl Entry {
    /// Returns the newest entry that a majority has, once that includes `seen`.
    pub async fn newest(server: &Server, seen: Time) -> Result<Self, OperatorError> {
        Self::edge(server, -1, majority(seen)).await
    }

    /// Returns the newest entry of the primary, which an election can still undo.
    pub async fn last_written(server: &Server) -> Result<Self, OperatorError> {
        Self::edge(server, -1, rawdoc! {}).await
    }

    /// Checks that the server still has this witness.
    ///
    /// # Errors
    /// `Conflict` with the way on if it does not.
    pub async fn confirm(self, server: &Server) -> Result<(), OperatorError> {
        let mut command = query(1, majority(self.time));
        command.append(cstr!("filter"), rawdoc! { "ts": self.time.timestamp() });
        let found = server.first(ACTION, &server.local, command).await?;
        if found.and_then(|it| Self::parse(&it)) == Some(self) {
            return Ok(());
        }
        let oldest = Self::edge(server, 1, rawdoc! {}).await?;
        if oldest.time > self.time {
            return Err(overwritten(server, self.time));
        }
        Err(server.lost(&format!(
            "the oplog of {} lacks the write of {}, which was read already: the server was restored from a backup, or is another one",
            server.origin, self.time
        )))
    }

    async fn edge(
        server: &Server,
        direction: i32,
        concern: RawDocumentBuf,
    ) -> Result<Self, OperatorError> {
        let found = server.first(ACTION, &server.local, query(direction, concern));
        let entry = found.await?.and_then(|it| Self::parse(&it));
        entry.ok_or_else(|| server.unexpected("no entry of its oplog"))
    }

    fn parse(entry: &RawDocument) -> Option<Self> {
        let Timestamp { time, increment } = entry.get_timestamp("ts").ok()?;
        Some(Self {
            time: Time(time, increment),
            // The first entry of a replica set precedes its first election.
            term: entry.get_i64("t").unwrap_or(0),
            wall_ms: entry.get_datetime("wall").ok()?.timestamp_millis(),
        })
    }
}

/// Returns the read concern of a command that must see all writes up to `seen`, and no write that
/// an election can undo.
pub(crate) fn majority(seen: Time) -> RawDocumentBuf {
    rawdoc! { "level": "majority", "afterClusterTime": seen.timestamp() }
}

/// Creates the error for an oplog that starts after the position.
pub(crate) fn overwritten(server: &Server, position: Time) -> OperatorError {
    server.lost(&format!(
        "the oplog of {} no longer reaches back to the position {position}: newer writes have replaced it (raise minRetentionHours with replSetResizeOplog), or the replica set is a new one",
        server.origin
    ))
}

fn query(direction: i32, concern: RawDocumentBuf) -> RawDocumentBuf {
    rawdoc! {
        "find": "oplog.rs",
        "sort": { "$natural": direction },
        "limit": 1,
        "projection": { "ts": 1, "t": 1, "wall": 1 },
        "readConcern": concern,
    }
}
