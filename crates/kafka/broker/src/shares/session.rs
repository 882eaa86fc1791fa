//! Share sessions (KIP-932): the broker remembers the partitions that a member fetches, so that
//! requests contain only changes. This module does no I/O.
//!
//! ```text
//!   epoch 0    create a session, which replaces the member's previous one
//!   epoch n    continue; n must be the successor of the last epoch
//!   epoch -1   close the session and release the member's records
//! ```

use millstream_types::TopicId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Epoch of a request that creates a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// Epoch of a request that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// Member of a share group, which identifies the session.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    pub(crate) group: Arc<str>,
    pub(crate) id: Arc<str>,
}

pub(crate) type Partition = (TopicId, i32);

/// Reason to refuse a session request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The session does not exist.
    NotFound,
    /// A request was lost or duplicated.
    Epoch,
    /// The maximum number of sessions is reached.
    TooMany,
    /// The first request of a session contains acknowledgements.
    AcknowledgesFirst,
}

/// Session fields of a ShareFetch request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    pub(crate) epoch: i32,
    /// Set if the request contains acknowledgements.
    pub(crate) acknowledges: bool,
    /// Partitions to add.
    pub(crate) wanted: Vec<Partition>,
    /// Partitions to remove.
    pub(crate) forgotten: Vec<Partition>,
}

/// Resolved session and partitions of a share fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Context {
    /// Set if the response contains only changed partitions.
    pub(crate) incremental: bool,
    /// Set if the request closes the session.
    pub(crate) ends: bool,
    /// Partitions in the order in which they are read.
    pub(crate) partitions: Vec<Partition>,
}

struct Session {
    epoch: i32,
    connection: u64,
    /// Partitions in the order of their addition. The flag is set if the next response must include
    /// the partition.
    partitions: Vec<(Partition, bool)>,
}

/// Share sessions of a broker, at most `max`.
pub(crate) struct Sessions {
    max: usize,
    sessions: BTreeMap<Member, Session>,
}

const fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

impl Sessions {
    /// Creates a cache for at most `max` sessions.
    pub(crate) const fn new(max: usize) -> Self {
        Self {
            max,
            sessions: BTreeMap::new(),
        }
    }

    /// Resolves the partitions of a ShareFetch request. To close the session, the caller then calls
    /// [`Self::end`].
    pub(crate) fn fetch(
        &mut self,
        member: &Member,
        request: Request,
        connection: u64,
    ) -> Result<Context, Refused> {
        match request.epoch {
            FINAL_EPOCH => self.final_fetch(member),
            INITIAL_EPOCH => self.begin(member, request, connection),
            _ => self.resume(member, request),
        }
    }

    /// Returns whether a member of `group` has a session.
    pub(crate) fn has_member_of(&self, group: &Arc<str>) -> bool {
        let first = Member {
            group: group.clone(),
            id: Arc::from(""),
        };
        self.sessions
            .range(first..)
            .next()
            .is_some_and(|(member, _)| member.group == *group)
    }

    /// The last request of a session returns no records, even if it lists partitions.
    fn final_fetch(&self, member: &Member) -> Result<Context, Refused> {
        if !self.sessions.contains_key(member) {
            return Err(Refused::NotFound);
        }
        Ok(Context {
            incremental: true,
            ends: true,
            partitions: Vec::new(),
        })
    }

    fn begin(
        &mut self,
        member: &Member,
        request: Request,
        connection: u64,
    ) -> Result<Context, Refused> {
        if request.acknowledges {
            return Err(Refused::AcknowledgesFirst);
        }
        self.sessions.remove(member);
        if self.sessions.len() >= self.max {
            return Err(Refused::TooMany);
        }
        let mut session = Session {
            epoch: next_epoch(INITIAL_EPOCH),
            connection,
            partitions: Vec::new(),
        };
        request
            .wanted
            .iter()
            .for_each(|wanted| session.add_partition(*wanted, false));
        let partitions = session.rotated(INITIAL_EPOCH);
        self.sessions.insert(member.clone(), session);
        Ok(Context {
            incremental: false,
            ends: false,
            partitions,
        })
    }

    fn resume(&mut self, member: &Member, request: Request) -> Result<Context, Refused> {
        let session = self.sessions.get_mut(member).ok_or(Refused::NotFound)?;
        if session.epoch != request.epoch {
            return Err(Refused::Epoch);
        }
        request
            .wanted
            .iter()
            .for_each(|wanted| session.add_partition(*wanted, true));
        session
            .partitions
            .retain(|(partition, _)| !request.forgotten.contains(partition));
        session.epoch = next_epoch(session.epoch);
        Ok(Context {
            incremental: true,
            ends: false,
            partitions: session.rotated(request.epoch),
        })
    }

    /// Checks the session of a ShareAcknowledge request. To close the session, the caller then
    /// calls [`Self::end`].
    pub(crate) fn acknowledge(&mut self, member: &Member, epoch: i32) -> Result<(), Refused> {
        if epoch == INITIAL_EPOCH {
            return Err(Refused::Epoch);
        }
        let session = self.sessions.get_mut(member).ok_or(Refused::NotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok(());
        }
        if session.epoch != epoch {
            return Err(Refused::Epoch);
        }
        session.epoch = next_epoch(session.epoch);
        Ok(())
    }

    /// Records the state of a partition that the response reports; returns whether the response
    /// must include it.
    pub(crate) fn record_response(
        &mut self,
        member: &Member,
        partition: Partition,
        has_records: bool,
        failed: bool,
    ) -> bool {
        let session = self.sessions.get_mut(member);
        let known = session.and_then(|session| {
            session
                .partitions
                .iter_mut()
                .find(|(known, _)| *known == partition)
        });
        let Some((_, is_new)) = known else {
            return true;
        };
        // After an error, the next response includes the partition once more.
        std::mem::replace(is_new, failed) || has_records || failed
    }

    /// Closes the session of `member`. Returns `None` if there was none.
    pub(crate) fn end(&mut self, member: &Member) -> Option<()> {
        self.sessions.remove(member).map(|_| ())
    }

    /// Closes the sessions of a closed connection and returns their members.
    pub(crate) fn disconnected(&mut self, connection: u64) -> Vec<Member> {
        let ended = self
            .sessions
            .extract_if(.., |_, session| session.connection == connection);
        ended.map(|(member, _)| member).collect()
    }
}

impl Session {
    fn add_partition(&mut self, wanted: Partition, is_new: bool) {
        if !self.partitions.iter().any(|(known, _)| *known == wanted) {
            self.partitions.push((wanted, is_new));
        }
    }

    /// Rotates the partitions, so that each is read first in its turn.
    fn rotated(&self, epoch: i32) -> Vec<Partition> {
        let mut partitions: Vec<Partition> = self
            .partitions
            .iter()
            .map(|(partition, _)| *partition)
            .collect();
        let rotation = usize::try_from(epoch)
            .unwrap_or(0)
            .checked_rem(partitions.len())
            .unwrap_or(0);
        partitions.rotate_left(rotation);
        partitions
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
