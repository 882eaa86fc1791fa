//! The stored position in the binlog, and the check that a server's binlog continues from it.

use super::client::{Client, Texts};
use super::gtid::GtidSet;
use crate::connection::Flavor;
use millstream_connect::OperatorError;
use millstream_types::ErrorKind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Time for a server to apply the transactions that we have read, as after a failover.
const CATCH_UP_SECONDS: u32 = 5;

/// The count must fit into the high bits of the number of a change.
const FAILOVERS_MAX: u8 = 15;

/// An offset in a binlog file of one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub file: String,
    pub offset: u64,
}

impl Place {
    /// Converts a row that starts with a file and an offset.
    pub fn of(row: &Texts) -> Self {
        Self {
            file: row.get(0).to_owned(),
            offset: row.number(1),
        }
    }

    /// Returns the present end of the binlog. It is past every transaction that a query can see.
    pub async fn end(client: &mut Client) -> Result<Self, OperatorError> {
        match client.binlog_status().await {
            Ok(status) => Ok(Self::of(&status)),
            Err(error) => Err(client.server.error("read the binlog's position", &error)),
        }
    }

    pub fn has_reached(&self, other: &Self) -> bool {
        (self.file_number(), self.offset) >= (other.file_number(), other.offset)
    }

    /// Moves to the end of an event. Its header has only the low 32 bits, or 0 if it has no place
    /// of its own.
    pub fn advance(&mut self, end: u32) {
        let low = self.offset as u32;
        let has_wrapped = end != 0 && low.saturating_sub(end) > u32::MAX / 2;
        if end > low || has_wrapped {
            self.offset += u64::from(end.wrapping_sub(low));
        }
    }

    fn file_number(&self) -> u64 {
        let number = self.file.rsplit('.').next();
        number.and_then(|it| it.parse().ok()).unwrap_or(0)
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

/// A point between two transactions. Stored: never rename a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The server that `place` refers to.
    pub server: String,
    pub place: Place,
    /// Creation time of the file in seconds, or 0. It tells apart files of the same name.
    pub file_created: u32,
    /// The transactions that were read, if the server had `gtid_mode=ON` at the first start. Only
    /// this part is valid on other servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gtids: Option<GtidSet>,
    /// The prepared XA transactions, each with the selected tables that it changes.
    #[serde(default)]
    pub prepared: BTreeMap<String, BTreeSet<String>>,
    /// The dropped columns as `DATABASE.TABLE.COLUMN`. Records still have their values, which are
    /// wrong for a new column of the same name.
    #[serde(default)]
    pub dropped_columns: BTreeSet<String>,
    /// Number of failovers since the last transaction. Each server splits a transaction into other
    /// events, so the numbers of changes from an earlier server must not match.
    #[serde(default)]
    pub failovers: u8,
}

impl Position {
    /// Returns the present end of the log.
    pub async fn current(client: &mut Client) -> Result<Self, OperatorError> {
        let mut gtids = None;
        if client.flavor == Flavor::MySql {
            let mode = client.row("read gtid_mode", "SELECT @@gtid_mode").await?;
            if mode.get(0) == "ON" {
                gtids = Some(gtid_set(client, "gtid_executed").await?);
            }
        }
        Ok(Self {
            server: client.identity().await?,
            place: Place::end(client).await?,
            gtids,
            ..Self::default()
        })
    }

    /// Returns the position on the server of `client`, or the reason why its binlog does not
    /// continue from here.
    pub async fn resume(
        mut self,
        client: &mut Client,
    ) -> Result<Result<Self, String>, OperatorError> {
        let server = client.identity().await?;
        if server == self.server {
            let files = client
                .rows("list the binlog files", "SHOW BINARY LOGS")
                .await?;
            let files: Vec<Place> = files.iter().map(Place::of).collect();
            if let Some(reason) = self.gap_in(&files) {
                return Ok(Err(reason));
            }
        } else if self.gtids.as_ref().is_none_or(GtidSet::is_empty)
            || client.flavor != Flavor::MySql
        {
            return Ok(Err(format!(
                "the server has {server}, but the position {} belongs to {}; only MySQL with \
                 gtid_mode=ON can continue on another server",
                self.place, self.server
            )));
        } else {
            self.server = server;
            self.place = Place::default();
            self.failovers = (self.failovers + 1).min(FAILOVERS_MAX);
        }
        let Some(read) = &self.gtids else {
            return Ok(Ok(self));
        };
        Ok(gap_in_gtids(client, read).await?.map_or(Ok(self), Err))
    }

    /// `files` has the end of each binlog file, in order.
    fn gap_in(&self, files: &[Place]) -> Option<String> {
        let place = &self.place;
        let end = files.iter().find(|end| end.file == place.file);
        let last = end.or(files.last())?;
        if !last.has_reached(place) {
            return Some(format!(
                "the binlog ends at {last}, before the position {place}: it was reset, or the \
                 server was restored or has lost transactions"
            ));
        }
        let oldest = &files.first()?.file;
        (end.is_none() && self.gtids.is_none()).then(|| {
            format!(
                "binlog file {} is purged, and the oldest is {oldest}; raise \
                 binlog_expire_logs_seconds, or `binlog retention hours` on RDS, to keep them longer",
                place.file
            )
        })
    }
}

/// Creates the error for changes that cannot be read from the binlog.
pub(super) fn lost_changes(reason: &str, connector: &str) -> OperatorError {
    let message = format!(
        "{reason}. To continue with a new snapshot, run `millstream connector reset {connector} \
         --to earliest`"
    );
    OperatorError::new(ErrorKind::Conflict, message)
}

async fn gap_in_gtids(
    client: &mut Client,
    read: &GtidSet,
) -> Result<Option<String>, OperatorError> {
    let mode = client.row("read gtid_mode", "SELECT @@gtid_mode").await?;
    if mode.get(0) != "ON" {
        let mode = mode.get(0);
        return Ok(Some(format!(
            "gtid_mode is {mode}, but the position is a GTID set"
        )));
    }
    let wait = format!("DO WAIT_FOR_EXECUTED_GTID_SET('{read}', {CATCH_UP_SECONDS})");
    client.rows("wait for transactions", &wait).await?;
    let lacking = read.without(&gtid_set(client, "gtid_executed").await?);
    if !lacking.is_empty() {
        return Ok(Some(format!(
            "the server lacks the transactions {lacking}, which were read already: it is another \
             server, a restored one, or a replica that is behind (then resume the connector later)"
        )));
    }
    let purged = gtid_set(client, "gtid_purged").await?.without(read);
    Ok((!purged.is_empty()).then(|| {
        format!(
            "the transactions {purged} are purged from the binlog, and were not read; raise \
             binlog_expire_logs_seconds, or `binlog retention hours` on RDS, to keep them longer"
        )
    }))
}

async fn gtid_set(client: &mut Client, variable: &str) -> Result<GtidSet, OperatorError> {
    let sql = format!("SELECT @@GLOBAL.{variable}");
    let row = client.row(&format!("read {variable}"), &sql).await?;
    GtidSet::try_from(row.get(0).to_owned())
        .map_err(|text| OperatorError::new(ErrorKind::Invalid, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(file: &str, offset: u64) -> Place {
        let file = file.to_owned();
        Place { file, offset }
    }

    #[test]
    fn files_are_ordered_by_number() {
        assert!(place("b.1000000", 4).has_reached(&place("b.999999", 500)));
        assert!(!place("b.000002", 4).has_reached(&place("b.000002", 5)));
    }

    #[test]
    fn offsets_continue_beyond_four_gibibytes() {
        let mut cursor = place("b.1", u64::from(u32::MAX) - 10);
        cursor.advance(0);
        cursor.advance(20);
        cursor.advance(15);
        assert_eq!(cursor.offset, (1 << 32) + 20);
    }
}
