//! Fetch sessions (KIP-227): the broker remembers the partitions that a client fetches, so that
//! requests and responses contain only changes. This module does no I/O.
//!
//! ```text
//!   epoch -1              no session: full request, full response
//!   epoch 0               create a session (and close the given one): full request, full response
//!   epoch n of session s  incremental; n must be the successor of the last epoch
//! ```

use millstream_types::{LeaderEpoch, Offset, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Idle time after which any new session may evict a session. Also the age from which a session
/// with more partitions may evict it.
const EVICTABLE_AFTER: Duration = Duration::from_secs(120);

// Epochs of requests without an existing session.
const NO_SESSION: i32 = -1;
const INITIAL_EPOCH: i32 = 0;

/// Topic key of a request: the id since version 13, the name before.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicKey {
    Id(TopicId),
    Name(Arc<str>),
}

/// A partition of a request or a session.
pub(crate) type Key = (TopicKey, i32);

/// Fetch position and limits of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionFetch {
    /// First offset to fetch.
    pub(crate) offset: Offset,
    /// Maximum number of bytes.
    pub(crate) max_bytes: i32,
    /// Leader epoch that the client believes to be current.
    pub(crate) leader_epoch: LeaderEpoch,
    /// Leader epoch of the client's last record, which reveals a truncation.
    pub(crate) last_fetched_epoch: LeaderEpoch,
}

/// Fields of a response that decide whether an incremental response includes the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// High watermark in the response. It is `NONE` with an error, so that the end of the error is
    /// reported too.
    pub(crate) high_watermark: Offset,
    /// Log start offset in the response.
    pub(crate) log_start: Offset,
    /// Size of the records in bytes.
    pub(crate) bytes: usize,
    /// Set for an error or a diverging epoch, which every response includes.
    pub(crate) is_mandatory: bool,
}

/// Reason to refuse a session request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The session does not exist, or not any more.
    NotFound,
    /// A request was lost or duplicated.
    Epoch,
    /// The session was created with topic names and continued with ids, or the reverse.
    TopicIds,
}

/// Session fields of a fetch request.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// Session id, 0 for none.
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// Set if the request identifies topics by id.
    pub(crate) by_id: bool,
    /// Partitions to add or update.
    pub(crate) wanted: Vec<(Key, PartitionFetch)>,
    /// Partitions to remove.
    pub(crate) forgotten: Vec<Key>,
}

/// Resolved session and partitions of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Context {
    /// Session id for the response, 0 for none.
    pub(crate) session: i32,
    /// Set if the response contains only changed partitions.
    pub(crate) incremental: bool,
    /// Partitions in the order in which they share the byte limit.
    pub(crate) partitions: Vec<(Key, PartitionFetch)>,
}

struct Cached {
    wanted: PartitionFetch,
    /// Key in `Session::order`.
    sequence: u64,
    /// High watermark of the last response.
    high_watermark: Offset,
    log_start: Offset,
}

struct Session {
    epoch: i32,
    by_id: bool,
    created: Duration,
    used: Duration,
    partitions: BTreeMap<Key, Cached>,
    /// Partitions that returned records move to the end, so that all get their turn within the byte
    /// limit of a response.
    order: BTreeMap<u64, Key>,
    next_sequence: u64,
}

impl Session {
    fn new(by_id: bool, now: Duration) -> Self {
        let partitions = BTreeMap::new();
        let order = BTreeMap::new();
        Self {
            epoch: 1,
            by_id,
            created: now,
            used: now,
            partitions,
            order,
            next_sequence: 0,
        }
    }

    fn upsert(&mut self, key: Key, wanted: PartitionFetch) {
        if let Some(cached) = self.partitions.get_mut(&key) {
            cached.wanted = wanted;
            return;
        }
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.order.insert(sequence, key.clone());
        self.partitions.insert(
            key,
            Cached {
                wanted,
                sequence,
                high_watermark: Offset::NONE,
                log_start: Offset::NONE,
            },
        );
    }

    fn forget(&mut self, key: &Key) {
        if let Some(cached) = self.partitions.remove(key) {
            self.order.remove(&cached.sequence);
        }
    }

    fn in_order(&self) -> Vec<(Key, PartitionFetch)> {
        let keys = self.order.values();
        keys.filter_map(|key| Some((key.clone(), self.partitions.get(key)?.wanted)))
            .collect()
    }

    /// Records the state that the response reports; returns whether the response must include the
    /// partition.
    fn record_response(&mut self, key: &Key, outcome: Outcome, is_first: bool) -> bool {
        let Some(cached) = self.partitions.get_mut(key) else {
            return true;
        };
        let changed = cached.high_watermark != outcome.high_watermark
            || cached.log_start != outcome.log_start;
        cached.log_start = outcome.log_start;
        cached.high_watermark = outcome.high_watermark;
        if outcome.bytes > 0 && !is_first {
            self.order.remove(&cached.sequence);
            cached.sequence = self.next_sequence;
            self.order.insert(cached.sequence, key.clone());
            self.next_sequence += 1;
        }
        changed || outcome.is_mandatory || outcome.bytes > 0
    }
}

/// Fetch sessions of a broker, at most `slots`.
pub(crate) struct Sessions {
    slots: usize,
    sessions: BTreeMap<i32, Session>,
    /// Number of evictions since the last `take_evicted`.
    evicted: u64,
}

impl Sessions {
    /// Creates a cache for at most that many sessions.
    pub(crate) const fn new(slots: usize) -> Self {
        Self {
            slots,
            sessions: BTreeMap::new(),
            evicted: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the number of evictions since the last call.
    pub(crate) const fn take_evicted(&mut self) -> u64 {
        std::mem::replace(&mut self.evicted, 0)
    }

    /// Resolves the partitions of a request. A new session gets the random id `candidate` unless
    /// that id is taken.
    pub(crate) fn open(
        &mut self,
        request: Request,
        candidate: i32,
        now: Duration,
    ) -> Result<Context, Refused> {
        if !matches!(request.epoch, NO_SESSION | INITIAL_EPOCH) {
            return self.resume(request, now);
        }
        self.sessions.remove(&request.id);
        let mut session = 0;
        if request.epoch == INITIAL_EPOCH && self.make_room(request.wanted.len(), now) {
            let id = candidate.checked_abs().unwrap_or(1).max(1);
            if let std::collections::btree_map::Entry::Vacant(vacant) = self.sessions.entry(id) {
                let created = vacant.insert(Session::new(request.by_id, now));
                request
                    .wanted
                    .iter()
                    .for_each(|(key, wanted)| created.upsert(key.clone(), *wanted));
                session = id;
            }
        }
        Ok(Context {
            session,
            incremental: false,
            partitions: request.wanted,
        })
    }

    fn resume(&mut self, request: Request, now: Duration) -> Result<Context, Refused> {
        let session = self
            .sessions
            .get_mut(&request.id)
            .ok_or(Refused::NotFound)?;
        if session.epoch != request.epoch {
            return Err(Refused::Epoch);
        }
        if session.by_id != request.by_id {
            return Err(Refused::TopicIds);
        }
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.used = now;
        request
            .wanted
            .into_iter()
            .for_each(|(key, wanted)| session.upsert(key, wanted));
        request.forgotten.iter().for_each(|key| session.forget(key));
        let partitions = session.in_order();
        if partitions.is_empty() {
            self.sessions.remove(&request.id);
            return Ok(Context {
                session: 0,
                incremental: false,
                partitions,
            });
        }
        Ok(Context {
            session: request.id,
            incremental: true,
            partitions,
        })
    }

    /// Records the state of a partition that the response reports; returns whether the response
    /// must include it.
    pub(crate) fn record_response(
        &mut self,
        context: &Context,
        key: &Key,
        outcome: Outcome,
    ) -> bool {
        let session = self.sessions.get_mut(&context.session);
        let is_included = session
            .is_none_or(|session| session.record_response(key, outcome, !context.incremental));
        is_included || !context.incremental
    }

    fn make_room(&mut self, partitions: usize, now: Duration) -> bool {
        if self.sessions.len() < self.slots {
            return true;
        }
        let stale = |session: &Session| now.saturating_sub(session.used) > EVICTABLE_AFTER;
        let smaller = |session: &Session| {
            now.saturating_sub(session.created) > EVICTABLE_AFTER
                && session.partitions.len() < partitions
        };
        let oldest = self
            .sessions
            .iter()
            .filter(|(_, session)| stale(session))
            .min_by_key(|(_, session)| session.used);
        let smallest = || {
            let smaller = self.sessions.iter().filter(|(_, session)| smaller(session));
            smaller.min_by_key(|(_, session)| session.partitions.len())
        };
        let victim = oldest.or_else(smallest).map(|(id, _)| *id);
        let evicted = victim.is_some_and(|id| self.sessions.remove(&id).is_some());
        self.evicted += u64::from(evicted);
        evicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1000);

    fn key(partition: i32) -> Key {
        (TopicKey::Name("t".into()), partition)
    }

    fn wanted(offset: i64) -> PartitionFetch {
        let leader_epoch = LeaderEpoch::NONE;
        let last_fetched_epoch = LeaderEpoch::NONE;
        PartitionFetch {
            offset: Offset(offset),
            max_bytes: 100,
            leader_epoch,
            last_fetched_epoch,
        }
    }

    fn request(id: i32, epoch: i32, partitions: &[i32]) -> Request {
        let wanted = partitions
            .iter()
            .map(|partition| (key(*partition), wanted(0)))
            .collect();
        Request {
            id,
            epoch,
            by_id: false,
            wanted,
            forgotten: Vec::new(),
        }
    }

    fn outcome(high_watermark: i64, bytes: usize) -> Outcome {
        Outcome {
            high_watermark: Offset(high_watermark),
            log_start: Offset(0),
            bytes,
            is_mandatory: false,
        }
    }

    fn order(context: &Context) -> Vec<i32> {
        context
            .partitions
            .iter()
            .map(|((_, partition), _)| *partition)
            .collect()
    }

    #[test]
    fn without_a_session_everything_is_fetched() {
        let mut sessions = Sessions::new(10);
        let context = sessions.open(request(0, -1, &[1, 2]), 7, NOW).unwrap();
        assert_eq!(
            (context.session, context.incremental, order(&context)),
            (0, false, vec![1, 2])
        );
        assert!(sessions.record_response(&context, &key(1), outcome(0, 0)));
        assert_eq!(sessions.len(), 0);
    }

    #[test]
    fn a_session_answers_only_what_changed() {
        let mut sessions = Sessions::new(10);
        let first = sessions.open(request(0, 0, &[1, 2]), 7, NOW).unwrap();
        assert_eq!(first.session, 7);
        assert!(sessions.record_response(&first, &key(1), outcome(5, 0)));
        assert!(sessions.record_response(&first, &key(2), outcome(5, 0)));
        let second = sessions.open(request(7, 1, &[]), 8, NOW).unwrap();
        assert!(second.incremental);
        assert!(
            !sessions.record_response(&second, &key(1), outcome(5, 0)),
            "nothing new"
        );
        assert!(
            sessions.record_response(&second, &key(2), outcome(6, 0)),
            "the high watermark moved"
        );
    }

    #[test]
    fn errors_and_their_recovery_are_always_reported() {
        let mut sessions = Sessions::new(10);
        let first = sessions.open(request(0, 0, &[1]), 7, NOW).unwrap();
        assert!(sessions.record_response(&first, &key(1), outcome(5, 0)));
        let context = sessions.open(request(7, 1, &[]), 8, NOW).unwrap();
        let failed = Outcome {
            is_mandatory: true,
            ..outcome(-1, 0)
        };
        assert!(sessions.record_response(&context, &key(1), failed));
        assert!(sessions.record_response(&context, &key(1), outcome(5, 0)));
        assert!(!sessions.record_response(&context, &key(1), outcome(5, 0)));
    }

    #[test]
    fn a_partition_that_got_records_goes_to_the_end() {
        let mut sessions = Sessions::new(10);
        let first = sessions.open(request(0, 0, &[1, 2, 3]), 7, NOW).unwrap();
        sessions.record_response(&first, &key(1), outcome(5, 50));
        let second = sessions.open(request(7, 1, &[]), 8, NOW).unwrap();
        assert_eq!(
            order(&second),
            [1, 2, 3],
            "the session begins as it was asked for"
        );
        sessions.record_response(&second, &key(1), outcome(5, 50));
        let third = sessions.open(request(7, 2, &[]), 8, NOW).unwrap();
        assert_eq!(order(&third), [2, 3, 1]);
    }

    #[test]
    fn partitions_are_added_changed_and_forgotten() {
        let mut sessions = Sessions::new(10);
        sessions.open(request(0, 0, &[1, 2]), 7, NOW).unwrap();
        let mut change = request(7, 1, &[3]);
        change.wanted.push((key(1), wanted(9)));
        change.forgotten.push(key(2));
        let context = sessions.open(change, 8, NOW).unwrap();
        assert_eq!(
            context.partitions,
            [(key(1), wanted(9)), (key(3), wanted(0))]
        );
    }

    #[test]
    fn session_without_partitions_ends() {
        let mut sessions = Sessions::new(10);
        sessions.open(request(0, 0, &[1]), 7, NOW).unwrap();
        let mut last = request(7, 1, &[]);
        last.forgotten.push(key(1));
        assert_eq!(sessions.open(last, 8, NOW).unwrap().session, 0);
        assert_eq!(
            sessions.open(request(7, 2, &[]), 8, NOW),
            Err(Refused::NotFound)
        );
    }

    #[test]
    fn invalid_session_request_is_refused() {
        let mut sessions = Sessions::new(10);
        sessions.open(request(0, 0, &[1]), 7, NOW).unwrap();
        assert_eq!(
            sessions.open(request(9, 1, &[]), 8, NOW),
            Err(Refused::NotFound)
        );
        assert_eq!(
            sessions.open(request(0, -2, &[1]), 8, NOW),
            Err(Refused::NotFound)
        );
        assert_eq!(
            sessions.open(request(7, 2, &[]), 8, NOW),
            Err(Refused::Epoch)
        );
        let by_id = Request {
            by_id: true,
            ..request(7, 1, &[])
        };
        assert_eq!(sessions.open(by_id, 8, NOW), Err(Refused::TopicIds));
        assert!(sessions.open(request(7, 1, &[]), 8, NOW).is_ok());
    }

    #[test]
    fn a_full_fetch_closes_the_named_session() {
        let mut sessions = Sessions::new(10);
        sessions.open(request(0, 0, &[1]), 7, NOW).unwrap();
        assert_eq!(
            sessions.open(request(7, 0, &[1]), 8, NOW).unwrap().session,
            8
        );
        assert_eq!(
            sessions.open(request(8, -1, &[1]), 9, NOW).unwrap().session,
            0
        );
        assert_eq!(sessions.len(), 0);
    }

    #[test]
    fn full_cache_evicts_stale_or_smaller_sessions() {
        let mut sessions = Sessions::new(1);
        sessions.open(request(0, 0, &[1, 2]), 7, NOW).unwrap();
        assert_eq!(
            sessions
                .open(request(0, 0, &[1, 2, 3]), 8, NOW)
                .unwrap()
                .session,
            0,
            "too young to drop"
        );
        let later = NOW + EVICTABLE_AFTER + Duration::from_secs(1);
        sessions.open(request(7, 1, &[]), 8, later).unwrap();
        assert_eq!(
            sessions
                .open(request(0, 0, &[1]), 8, later)
                .unwrap()
                .session,
            0,
            "not larger than the one there"
        );
        assert_eq!(
            sessions
                .open(request(0, 0, &[1, 2, 3]), 8, later)
                .unwrap()
                .session,
            8
        );
        let much_later = later + EVICTABLE_AFTER + Duration::from_secs(1);
        assert_eq!(
            sessions
                .open(request(0, 0, &[1]), 9, much_later)
                .unwrap()
                .session,
            9,
            "the one there is stale"
        );
        assert_eq!((sessions.take_evicted(), sessions.take_evicted()), (2, 0));
    }
}
