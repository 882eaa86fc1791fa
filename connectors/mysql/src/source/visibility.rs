//! Finds out whether queries see the transactions that were read from the binlog.
//!
//! A server sends a transaction to replicas before it commits it, and with semi-synchronous
//! replication long before. A chunk that is read in between would overwrite newer records.

use super::client::Client;
use super::position::Place;
use super::transactions::Transactions;
use crate::connection::Flavor;
use millstream_connect::OperatorError;

const ACTION: &str = "wait for commits";
const POLLS_MAX: usize = 100;

/// The number of commit groups that can be ahead of one that replicas have received, with that one.
const GROUPS_IN_FLIGHT_MAX: usize = 4;

/// The state that the queries of a transaction see.
pub(super) struct Snapshot {
    /// Its place in the binlog, which only MariaDB tells.
    pub place: Option<Place>,
}

/// Starts a transaction whose queries see everything that was read. Returns `None` and starts none
/// if the server has not committed all of it yet.
pub(super) async fn begin(
    client: &mut Client,
    read: &Transactions,
) -> Result<Option<Snapshot>, OperatorError> {
    if client.flavor == Flavor::MySql && !has_committed(client, read).await? {
        return Ok(None);
    }
    client
        .rows(
            ACTION,
            "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
        )
        .await?;
    if client.flavor == Flavor::MySql {
        return Ok(Some(Snapshot { place: None }));
    }
    let mut snapshot = Place::default();
    for row in client
        .rows(ACTION, "SHOW STATUS LIKE 'binlog_snapshot_%'")
        .await?
    {
        match row.get(0).to_ascii_lowercase().as_str() {
            "binlog_snapshot_file" => row.get(1).clone_into(&mut snapshot.file),
            _ => snapshot.offset = row.number(1),
        }
    }
    if snapshot.has_reached(&read.cursor) {
        return Ok(Some(Snapshot {
            place: Some(snapshot),
        }));
    }
    end(client).await.map(|()| None)
}

pub(super) async fn end(client: &mut Client) -> Result<(), OperatorError> {
    client.rows("end a transaction", "COMMIT").await.map(drop)
}

async fn has_committed(client: &mut Client, read: &Transactions) -> Result<bool, OperatorError> {
    if read.position.gtids.is_none() && !has_committed_anonymous(client).await? {
        return Ok(false);
    }
    // The position lacks an unfinished transaction, and all GTIDs if they were turned on later.
    let mut gtids = read.position.gtids.clone().unwrap_or_default();
    if let Some(gtid) = &read.last_gtid {
        gtids.insert(gtid.clone());
    }
    let sql = format!("SELECT GTID_SUBSET('{gtids}', @@GLOBAL.gtid_executed)");
    for _ in 0..POLLS_MAX {
        if gtids.is_empty() || client.row(ACTION, &sql).await?.get(0) == "1" {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Without GTIDs, MySQL does not tell which transactions are committed. But it counts those that
/// are logged and not committed, and commits them in order and in groups. So all that were read are
/// committed when the count is zero, or when it has fallen once for each group in flight.
async fn has_committed_anonymous(client: &mut Client) -> Result<bool, OperatorError> {
    let sql = "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'";
    let mut last = 0;
    let mut falls = 0;
    for _ in 0..POLLS_MAX {
        let count = client.row(ACTION, sql).await?.number(1);
        falls += usize::from(count < last);
        if count == 0 || falls == GROUPS_IN_FLIGHT_MAX {
            return Ok(true);
        }
        last = count;
    }
    Ok(false)
}
