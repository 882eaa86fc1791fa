//! Effects of a group decision, in order: records to write and requests to answer.

use crate::Error;
use crate::consumer::regex::Resolve;
use crate::request::{
    AlteredTopic, ByTopic, DeletedTopic, HeartbeatResponse, JoinRefused, JoinResponse, LeaveResult,
    PartitionResult, PersisterRequest, SyncResponse,
};
use millstream_record::StoredRecord;
use millstream_types::{ProducerEpoch, ProducerId, Ticket, Waiter};

/// Records of one atomic write. The shell appends writes in the order of the requests and reports
/// the outcomes in the same order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// Identifies the write in the reported outcome.
    pub ticket: Ticket,
    /// Records to append. Empty for the end of a transaction, because the caller supplies the
    /// marker.
    pub records: Vec<StoredRecord>,
    /// Producer of the transaction that the records belong to.
    pub transaction: Option<Producer>,
}

/// A transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// Reason why a write failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteError {
    /// The log cannot be written at the moment.
    NotAvailable,
    NotLeader,
    /// A record is larger than the topic allows.
    TooLarge,
    /// A newer instance of the transactional producer has written.
    ProducerFenced,
    /// A newer transaction coordinator has written.
    CoordinatorFenced,
    NotInTransaction,
}

/// Response to a waiting request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Join(Result<JoinResponse, JoinRefused>),
    Sync(Result<SyncResponse, Error>),
    /// Heartbeat of the consumer protocol or of a share group.
    Heartbeat(Result<HeartbeatResponse, Error>),
    Leave(Result<Vec<LeaveResult>, Error>),
    /// Offset commit or offset deletion.
    Offsets(Result<Vec<ByTopic<PartitionResult>>, Error>),
    /// Deletion of groups, or of a topic's offsets.
    Deleted(Vec<(String, Result<(), Error>)>),
    SharesDeleted(Result<Vec<DeletedTopic>, Error>),
    SharesAltered(Result<Vec<AlteredTopic>, Error>),
    /// End of a transaction.
    Ended(Result<(), WriteError>),
}

impl Reply {
    /// Response that refuses the same request with `error`.
    pub(crate) fn failed(self, error: &Error) -> Self {
        match self {
            Self::Join(answer) => {
                let member = answer.map_or_else(|refused| refused.member, |joined| joined.member);
                Self::Join(Err(JoinRefused {
                    member,
                    error: error.clone(),
                }))
            }
            Self::Sync(_) => Self::Sync(Err(error.clone())),
            Self::Heartbeat(_) => Self::Heartbeat(Err(error.clone())),
            Self::Leave(_) => Self::Leave(Err(error.clone())),
            Self::Offsets(_) => Self::Offsets(Err(error.clone())),
            Self::Deleted(answers) => {
                let failed = answers
                    .into_iter()
                    .map(|(group, result)| (group, result.and(Err(error.clone()))));
                Self::Deleted(failed.collect())
            }
            Self::SharesDeleted(_) => Self::SharesDeleted(Err(error.clone())),
            Self::SharesAltered(_) => Self::SharesAltered(Err(error.clone())),
            Self::Ended(_) => self,
        }
    }
}

/// Effects of one decision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    /// Records to append, in order.
    pub writes: Vec<Write>,
    /// Requests to answer now.
    pub replies: Vec<(Waiter, Reply)>,
    /// Number of completed rebalances. For the consumer protocol: number of new group epochs.
    pub rebalances_completed: u64,
    /// Patterns to match against all topic names.
    pub resolve: Vec<Resolve>,
    /// Requests to the share coordinator.
    pub shares: Vec<PersisterRequest>,
    /// Groups that are being deleted because of the limit on empty groups, for the node's log.
    pub evicted: Vec<String>,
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
        self.rebalances_completed += later.rebalances_completed;
        self.resolve.extend(later.resolve);
        self.shares.extend(later.shares);
        self.evicted.extend(later.evicted);
    }

    /// Returns whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
            && self.replies.is_empty()
            && self.resolve.is_empty()
            && self.shares.is_empty()
    }
}
