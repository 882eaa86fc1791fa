//! Context of one decision: time, settings, and the collected timers, writes and responses.

use crate::cluster::Cluster;
use crate::config::Config;
use crate::consumer::Next;
use crate::effects::{Effects, Producer, Reply, Write, WriteError};
use crate::layout::Change;
use crate::timers::Timers;
use crate::{Error, request::JoinRefused};
use bytes::Bytes;
use millstream_types::{Now, ProducerId, Ticket, Waiter};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Action to take after the write of a group's records has succeeded or failed.
#[derive(Debug)]
pub(crate) enum Continuation {
    Nothing,
    /// The leader's assignments take effect.
    Assign {
        group: Arc<str>,
        generation: i32,
        assignments: BTreeMap<String, Bytes>,
    },
    /// A static member gets its new id.
    Replaced(Box<Replaced>),
    /// The offsets take effect when the producer's transaction commits.
    Hold(ProducerId),
    /// A group of the consumer protocol continues.
    Consumer {
        group: Arc<str>,
        next: Next,
    },
}

/// Replacement of a static member that is being written.
#[derive(Debug)]
pub(crate) struct Replaced {
    pub(crate) group: Arc<str>,
    pub(crate) old: crate::member::Member,
    pub(crate) new_id: Arc<str>,
    pub(crate) waiter: Waiter,
    pub(crate) leader_before: Option<Arc<str>>,
    pub(crate) supports_skipping_assignment: bool,
}

/// A write whose outcome the shell has not reported yet.
#[derive(Debug)]
pub(crate) struct PendingWrite {
    pub(crate) ticket: Ticket,
    pub(crate) changes: Vec<Change>,
    pub(crate) then: Continuation,
    /// Responses to send after the write.
    pub(crate) held: Vec<(Waiter, Reply)>,
}

/// Writes in progress, in log order.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) queue: VecDeque<PendingWrite>,
    next: u64,
}

impl Pending {
    pub(crate) fn next_ticket(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }
}

/// Context of one decision.
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) timers: &'a mut Timers,
    pub(crate) pending: &'a mut Pending,
    pub(crate) effects: &'a mut Effects,
}

impl Context<'_> {
    pub(crate) fn reply(&mut self, waiter: Waiter, reply: Reply) {
        self.effects.replies.push((waiter, reply));
    }

    pub(crate) fn refuse_join(&mut self, waiter: Waiter, member: &str, error: Error) {
        self.reply(
            waiter,
            Reply::Join(Err(JoinRefused {
                member: member.to_owned(),
                error,
            })),
        );
    }

    /// Requests a write of `changes`, followed by `then`. Returns `then` if the changes do not fit
    /// Kafka's layout.
    pub(crate) fn write(
        &mut self,
        changes: Vec<Change>,
        then: Continuation,
    ) -> Result<(), Continuation> {
        self.write_in(None, changes, then)
    }

    /// Like [`Context::write`], within `transaction` if there is one.
    pub(crate) fn write_in(
        &mut self,
        transaction: Option<Producer>,
        changes: Vec<Change>,
        then: Continuation,
    ) -> Result<(), Continuation> {
        let Some(records) = changes
            .iter()
            .map(Change::encode)
            .collect::<Option<Vec<_>>>()
        else {
            return Err(then);
        };
        let ticket = Ticket(self.pending.next_ticket());
        self.effects.writes.push(Write {
            ticket,
            records,
            transaction,
        });
        self.pending.queue.push_back(PendingWrite {
            ticket,
            changes,
            then,
            held: Vec::new(),
        });
        Ok(())
    }

    /// Answers `waiter` after this decision's writes, or immediately without writes.
    pub(crate) fn reply_when_written(&mut self, waiter: Waiter, reply: Reply) {
        match self.pending.queue.back_mut() {
            Some(last) if !self.effects.writes.is_empty() => last.held.push((waiter, reply)),
            _ => self.reply(waiter, reply),
        }
    }
}

/// Error for a request to `group` whose records could not be written.
pub(crate) fn write_error(group: &str, cause: WriteError) -> Error {
    let group = group.to_owned();
    match cause {
        WriteError::NotAvailable => Error::CoordinatorNotAvailable { group },
        WriteError::NotLeader => Error::NotCoordinator { group },
        WriteError::TooLarge => Error::RecordTooLarge { group },
        // Only transaction markers can fail this way, and their writer gets the cause itself.
        WriteError::ProducerFenced | WriteError::CoordinatorFenced => {
            Error::ProducerFenced { group }
        }
        WriteError::NotInTransaction => Error::NotInTransaction { group },
    }
}
