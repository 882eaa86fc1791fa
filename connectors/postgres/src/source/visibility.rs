//! Decides whether queries see the transactions that the log has already delivered.
//!
//! A commit is in the WAL before it is visible, for as long as it waits for a synchronous standby.

use super::catalog::Relation;
use super::sql::{Sql, get};
use millstream_connect::OperatorError;
use millstream_connector_database::source::TableName;
use std::collections::BTreeMap;

/// Transactions that have written to any of some tables, with their processes.
const WRITERS: &str = "
    SELECT DISTINCT virtualtransaction, coalesce('process ' || pid, 'a prepared transaction')
    FROM pg_locks
    WHERE locktype = 'relation' AND relation = ANY ($1) AND granted
        AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')";

/// The transactions that a query sees. The log has only the lower half of an id, which wraps around.
pub(super) struct Snapshot {
    next: u32,
    running: Vec<u32>,
}

impl Snapshot {
    /// Parses the text of a `pg_snapshot`.
    pub fn parse(text: &str) -> Option<Self> {
        let id = |text: &str| text.parse::<u64>().ok().map(|id| id as u32);
        let mut ids = text.split([':', ',']).filter_map(id).skip(1);
        Some(Self {
            next: ids.next()?,
            running: ids.collect(),
        })
    }

    /// Returns whether a committed transaction is visible.
    pub fn sees(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.next).cast_signed() < 0 && !self.running.contains(&xid)
    }
}

#[derive(Default)]
pub(super) struct Visibility {
    /// Delivered transactions that no query has seen yet.
    unseen: Vec<u32>,
    /// For each table, its id and the writers that were open at its first chunk and still are.
    writers: BTreeMap<TableName, (u64, Vec<(String, String)>)>,
}

impl Visibility {
    pub fn deliver(&mut self, xid: u32) {
        self.unseen.push(xid);
    }

    /// Forgets the transactions that a snapshot sees.
    pub fn observe(&mut self, snapshot: &Snapshot) {
        self.unseen.retain(|xid| !snapshot.sees(*xid));
    }

    /// Returns whether all delivered transactions were visible in the last observed snapshot.
    pub fn is_current(&self) -> bool {
        self.unseen.is_empty()
    }

    pub fn has_seen(&self, xid: u32) -> bool {
        !self.unseen.contains(&xid)
    }

    /// Returns whether the transactions that wrote to a table before this session's first chunk
    /// have ended. The log omits their changes from before the table was published, and an earlier
    /// session may have delivered them while they were invisible.
    pub async fn is_settled(
        &mut self,
        sql: &Sql,
        relation: &Relation,
    ) -> Result<bool, OperatorError> {
        let table = &relation.table;
        let known = self
            .writers
            .get(&table.name)
            .filter(|(id, _)| *id == table.id);
        if known.is_some_and(|(_, writers)| writers.is_empty()) {
            return Ok(true);
        }
        let mut open = Vec::new();
        for row in sql
            .query("read the locks", WRITERS, &[&relation.tree])
            .await?
        {
            open.push((get(&row, 0)?, get(&row, 1)?));
        }
        open.retain(|writer| known.is_none_or(|(_, writers)| writers.contains(writer)));
        let is_settled = open.is_empty();
        self.writers.insert(table.name.clone(), (table.id, open));
        Ok(is_settled)
    }

    /// Returns the writers that a table's snapshot waits for.
    pub fn writers(&self, table: &TableName) -> Vec<&str> {
        let writers = self
            .writers
            .get(table)
            .into_iter()
            .flat_map(|(_, writers)| writers);
        writers.map(|(_, process)| process.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_and_later_transactions_stay_unseen_across_a_wraparound() {
        let mut visibility = Visibility::default();
        for xid in [u32::MAX - 1, u32::MAX, 3, 4, 5] {
            visibility.deliver(xid);
        }
        visibility
            .observe(&Snapshot::parse("4294967295:4294967301:4294967295,4294967300").unwrap());
        assert_eq!(visibility.unseen, [u32::MAX, 4, 5]);
    }
}
