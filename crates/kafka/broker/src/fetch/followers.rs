//! Fetch sessions of followers. A session belongs to a connection between two brokers. Unlike a
//! consumer's fetch, a follower's fetch reads only the partitions that have changed, so that its
//! cost does not depend on the number of partitions.
//!
//! ```text
//!   positions in the request --+
//!   ChangedPartitions ---------+--> due partitions --read--> response
//!   rest of the last response -+
//! ```

use millstream_partition::{ChangedPartitions, FetchPosition};
use millstream_types::{BrokerEpoch, BrokerId, Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

/// Session id in responses. One connection has one session, so the number has no meaning.
const SESSION: i32 = 1;

// Epochs of requests without an existing session, as in `session`.
const NO_SESSION: i32 = -1;
const INITIAL_EPOCH: i32 = 0;
/// Tagged field without content for [`FetchPosition::copies_tiered`], far above Kafka's own tags.
pub(crate) const COPIES_TIERED_TAG: i32 = 10_000;

/// Position of a follower in one partition, with the size limit of its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    pub(crate) position: FetchPosition,
    pub(crate) max_bytes: i32,
}

/// Session fields of a follower's request.
#[derive(Debug, Clone)]
pub(crate) struct FollowerRequest {
    pub(crate) broker: BrokerId,
    /// Epoch of the broker's registration (KIP-903).
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) epoch: i32,
    pub(crate) wanted: Vec<FollowerPosition>,
    pub(crate) forgotten: Vec<TopicPartition>,
}

/// Fields of the last response about a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reported {
    pub(crate) high_watermark: Offset,
    pub(crate) log_start: Offset,
    pub(crate) local_start: Offset,
    pub(crate) error_code: i16,
}

struct Followed {
    wanted: FollowerPosition,
    reported: Option<Reported>,
}

/// Session of one follower.
pub(crate) struct FollowerSession {
    pub(crate) broker: BrokerId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) changes: ChangedPartitions,
    epoch: i32,
    followed: BTreeMap<TopicPartition, Followed>,
    /// Partitions to read, in the order in which they share the size limit of a response.
    due: VecDeque<TopicPartition>,
    is_due: BTreeSet<TopicPartition>,
    /// Partitions that had records or an error in the last response. These partitions are read
    /// again even if the follower sends no new position.
    answered: Vec<TopicPartition>,
}

impl FollowerSession {
    fn new(broker: BrokerId, broker_epoch: BrokerEpoch) -> Self {
        Self {
            broker,
            broker_epoch,
            changes: ChangedPartitions::default(),
            epoch: INITIAL_EPOCH,
            followed: BTreeMap::new(),
            due: VecDeque::new(),
            is_due: BTreeSet::new(),
            answered: Vec::new(),
        }
    }

    /// Session id for the response.
    pub(crate) const fn id(&self) -> i32 {
        if self.epoch == NO_SESSION { 0 } else { SESSION }
    }

    fn apply(&mut self, request: FollowerRequest) {
        for wanted in request.wanted {
            let id = wanted.position.partition;
            let reported = self
                .followed
                .get(&id)
                .and_then(|followed| followed.reported);
            self.followed.insert(id, Followed { wanted, reported });
            self.add_due(id);
        }
        for id in &request.forgotten {
            self.followed.remove(id);
        }
        let answered = std::mem::take(&mut self.answered);
        answered.into_iter().for_each(|id| self.add_due(id));
    }

    fn add_due(&mut self, id: TopicPartition) {
        if self.followed.contains_key(&id) && self.is_due.insert(id) {
            self.due.push_back(id);
        }
    }

    /// Adds the partitions that have changed.
    pub(crate) fn note_changes(&mut self) {
        let changed = self.changes.take();
        changed.into_iter().for_each(|id| self.add_due(id));
    }

    /// Takes the next partition to read.
    pub(crate) fn next_due(&mut self) -> Option<FollowerPosition> {
        loop {
            let id = self.due.pop_front()?;
            self.is_due.remove(&id);
            if let Some(followed) = self.followed.get(&id) {
                return Some(followed.wanted);
            }
        }
    }

    /// Partitions that are due but do not fit into the response.
    pub(crate) fn rest(&self) -> impl Iterator<Item = FollowerPosition> {
        self.due
            .iter()
            .filter_map(|id| Some(self.followed.get(id)?.wanted))
    }

    /// Returns whether the response has something that the follower does not know.
    pub(crate) fn has_changed(&self, id: TopicPartition, reported: Reported) -> bool {
        self.followed
            .get(&id)
            .is_none_or(|followed| followed.reported != Some(reported))
    }

    /// Returns whether the leader has deleted records since the last response, so that the follower
    /// must delete them too.
    pub(crate) fn has_deleted(&self, id: TopicPartition, log_start: Offset) -> bool {
        let reported = self
            .followed
            .get(&id)
            .and_then(|followed| followed.reported);
        reported.is_some_and(|reported| reported.log_start < log_start)
    }

    /// Records the response for a partition. `needs_answer` is set if the response has records, an
    /// error or a diverging epoch.
    pub(crate) fn record_response(
        &mut self,
        id: TopicPartition,
        reported: Reported,
        needs_answer: bool,
    ) {
        if let Some(followed) = self.followed.get_mut(&id) {
            followed.reported = Some(reported);
        }
        if needs_answer {
            self.answered.push(id);
        }
    }
}

/// Sessions by connection.
#[derive(Default)]
pub(crate) struct FollowerSessions(Mutex<HashMap<u64, FollowerSession>>);

impl FollowerSessions {
    /// Takes the session of a connection while its request is handled. Returns `None` if the
    /// request does not continue it.
    pub(crate) fn take(
        &self,
        connection: u64,
        request: FollowerRequest,
    ) -> Option<FollowerSession> {
        let known = self.0.lock().remove(&connection);
        let mut session = match request.epoch {
            NO_SESSION | INITIAL_EPOCH => FollowerSession {
                epoch: request.epoch,
                ..FollowerSession::new(request.broker, request.broker_epoch)
            },
            epoch => known
                .filter(|session| session.epoch == epoch && session.broker == request.broker)?,
        };
        if session.epoch != NO_SESSION {
            session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        }
        session.apply(request);
        Some(session)
    }

    pub(crate) fn put(&self, connection: u64, session: FollowerSession) {
        if session.epoch != NO_SESSION {
            self.0.lock().insert(connection, session);
        }
    }

    /// Ends the session of a closed connection.
    pub(crate) fn remove(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::{LeaderEpoch, PartitionIndex, TopicId};

    fn id(index: i32) -> TopicPartition {
        TopicPartition::new(TopicId::ZERO, PartitionIndex(index))
    }

    fn wanted(index: i32, offset: i64) -> FollowerPosition {
        let position = FetchPosition {
            partition: id(index),
            offset: Offset(offset),
            log_start: Offset(0),
            leader_epoch: LeaderEpoch(0),
            last_fetched_epoch: LeaderEpoch(0),
            copies_tiered: false,
        };
        FollowerPosition {
            position,
            max_bytes: 100,
        }
    }

    fn request(epoch: i32, wanted: &[FollowerPosition]) -> FollowerRequest {
        let broker = BrokerId(2);
        let broker_epoch = BrokerEpoch(1);
        FollowerRequest {
            broker,
            broker_epoch,
            epoch,
            wanted: wanted.to_vec(),
            forgotten: Vec::new(),
        }
    }

    fn due(session: &mut FollowerSession) -> Vec<i32> {
        std::iter::from_fn(|| session.next_due())
            .map(|wanted| wanted.position.partition.partition.0)
            .collect()
    }

    const REPORTED: Reported = Reported {
        high_watermark: Offset(5),
        log_start: Offset(0),
        local_start: Offset(0),
        error_code: 0,
    };

    #[test]
    fn only_changed_partitions_are_read() {
        let sessions = FollowerSessions::default();
        let mut session = sessions
            .take(9, request(0, &[wanted(0, 0), wanted(1, 0), wanted(2, 0)]))
            .unwrap();
        assert_eq!((session.id(), due(&mut session)), (SESSION, vec![0, 1, 2]));
        session.record_response(id(1), REPORTED, true);
        session.record_response(id(2), REPORTED, false);
        sessions.put(9, session);
        let mut session = sessions.take(9, request(1, &[wanted(0, 7)])).unwrap();
        assert_eq!(
            due(&mut session),
            [0, 1],
            "the follower sent no new position for partition 1"
        );
        assert!(!session.has_changed(id(2), REPORTED));
        assert!(session.has_changed(
            id(2),
            Reported {
                high_watermark: Offset(6),
                ..REPORTED
            }
        ));
        sessions.put(9, session);
        assert!(due(&mut sessions.take(9, request(2, &[])).unwrap()).is_empty());
    }

    #[test]
    fn skipped_partitions_come_first_next_time() {
        let sessions = FollowerSessions::default();
        let mut session = sessions
            .take(9, request(0, &[wanted(0, 0), wanted(1, 0), wanted(2, 0)]))
            .unwrap();
        session.next_due();
        session.record_response(id(0), REPORTED, true);
        assert_eq!(session.rest().count(), 2);
        sessions.put(9, session);
        assert_eq!(
            due(&mut sessions.take(9, request(1, &[wanted(0, 5)])).unwrap()),
            [1, 2, 0]
        );
    }

    #[test]
    fn forgotten_partitions_are_not_read() {
        let sessions = FollowerSessions::default();
        let session = sessions
            .take(9, request(0, &[wanted(0, 0), wanted(1, 0)]))
            .unwrap();
        sessions.put(9, session);
        let forgets = FollowerRequest {
            forgotten: vec![id(0)],
            ..request(1, &[])
        };
        assert_eq!(due(&mut sessions.take(9, forgets).unwrap()), [1]);
    }

    #[test]
    fn a_session_ends_with_its_connection() {
        let sessions = FollowerSessions::default();
        sessions.put(9, sessions.take(9, request(0, &[wanted(0, 0)])).unwrap());
        assert!(
            sessions.take(8, request(1, &[])).is_none(),
            "another connection"
        );
        sessions.remove(9);
        assert!(sessions.take(9, request(1, &[])).is_none());
        sessions.put(9, sessions.take(9, request(0, &[wanted(0, 0)])).unwrap());
        assert!(
            sessions.take(9, request(5, &[])).is_none(),
            "a request is missing"
        );
    }
}
