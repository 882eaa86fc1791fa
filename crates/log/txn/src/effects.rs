//! Effects of a transaction decision: records to write, markers to send, requests to answer.

use crate::Error;
use crate::marker::{Marker, Version};
use crate::transaction::{Identity, Partition};
use millstream_record::StoredRecord;
use millstream_types::{Ticket, Waiter};
use std::collections::BTreeSet;
use std::sync::Arc;

/// One record to append to `__transaction_state`. The shell appends records in the order of the
/// requests and reports the outcomes in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// Identifies the write in [`crate::Shard::written`].
    pub ticket: Ticket,
    pub record: StoredRecord,
}

/// Reason why a write failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteError {
    /// The log cannot be written at the moment.
    NotAvailable,
    NotLeader,
    TooLarge,
}

/// Answer to a request: the producer id and epoch that the client uses from now on.
pub type Reply = Result<Identity, Error>;

/// A transaction whose outcome is stored. Each partition must receive the marker; the shell retries
/// until it does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    /// The transactional id.
    pub id: Arc<str>,
    pub marker: Marker,
    /// The client's `transaction.version`. It decides how strictly a partition checks the marker's
    /// epoch.
    pub version: Version,
    /// Partitions that still need the marker.
    pub partitions: BTreeSet<Partition>,
}

/// Effects of one decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in order.
    pub writes: Vec<Write>,
    /// Requests to answer now.
    pub replies: Vec<(Waiter, Reply)>,
    /// Transactions to end in their partitions.
    pub endings: Vec<Ending>,
}

impl Effects {
    pub(crate) fn answer(waiter: Waiter, reply: Reply) -> Self {
        Self {
            replies: vec![(waiter, reply)],
            ..Self::default()
        }
    }

    /// Appends the effects of a later decision.
    pub(crate) fn extend(&mut self, later: Self) {
        self.writes.extend(later.writes);
        self.replies.extend(later.replies);
        self.endings.extend(later.endings);
    }
}
