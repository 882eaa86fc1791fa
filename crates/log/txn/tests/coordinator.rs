//! Decisions of the transaction coordinator as tables of requests, responses and writes.

mod chains;

use millstream_txn::{
    AddRequest, Change, Config, Effects, EndRequest, Error, Identity, InitRequest, ListFilter, Now,
    Outcome, Partition, Reply, Shard, StoredRecord, Ticket, TransactionState, Version, Waiter,
    WriteError,
};
use millstream_types::{ProducerEpoch, ProducerId, TimestampMs};

const ID: &str = "tx";
const WAITER: Waiter = Waiter(1);
const PRODUCER: ProducerId = ProducerId(7);
const FRESH: ProducerId = ProducerId(8);

fn at(ms: i64) -> Now {
    Now {
        wall: TimestampMs(ms),
        elapsed_ms: u64::try_from(ms).unwrap(),
    }
}

fn me(epoch: i16) -> Identity {
    Identity {
        producer: PRODUCER,
        epoch: ProducerEpoch(epoch),
    }
}

fn partition(index: i32) -> Partition {
    Partition {
        topic: "t".to_owned(),
        index,
    }
}

/// A shard whose writes succeed immediately, and its log.
struct Harness {
    shard: Shard,
    log: Vec<StoredRecord>,
    endings: Vec<millstream_txn::Ending>,
    now: Now,
    fails: Option<WriteError>,
}

impl Harness {
    fn new() -> Self {
        let mut harness = Self {
            shard: Shard::new(Config::default(), 0),
            log: Vec::new(),
            endings: Vec::new(),
            now: at(0),
            fails: None,
        };
        harness.shard.loaded(harness.now);
        harness
    }

    /// Creates a shard with one initialized transactional id whose epoch was increased to `epoch`.
    fn at_epoch(epoch: i16) -> Self {
        let mut harness = Self::new();
        let mut given = harness.init(None);
        while given.unwrap().epoch < ProducerEpoch(epoch) {
            given = harness.init(None);
        }
        harness
    }

    fn run(&mut self, effects: Effects) -> Vec<(Waiter, Reply)> {
        let mut replies = effects.replies;
        self.endings.extend(effects.endings);
        for write in effects.writes {
            let outcome = self.fails.map_or(Ok(()), Err);
            if outcome.is_ok() {
                self.log.push(write.record);
            }
            let later = self.shard.written(write.ticket, outcome, self.now);
            replies.extend(self.run(later));
        }
        replies
    }

    fn one(&mut self, effects: Effects) -> Reply {
        let replies = self.run(effects);
        let [(WAITER, reply)] = replies.as_slice() else {
            panic!("one answer: {replies:?}")
        };
        reply.clone()
    }

    fn init(&mut self, expected: Option<Identity>) -> Reply {
        let fresh = Some(if self.shard.is_empty() {
            PRODUCER
        } else {
            FRESH
        });
        let request = InitRequest {
            id: ID.to_owned(),
            timeout_ms: 1_000,
            expected,
            fresh,
        };
        let effects = self.shard.init(&request, WAITER, self.now);
        self.one(effects)
    }

    fn add_as(&mut self, identity: Identity, indexes: &[i32], version: Version) -> Reply {
        let partitions = indexes.iter().map(|index| partition(*index)).collect();
        let request = AddRequest {
            id: ID.to_owned(),
            identity,
            partitions,
            version,
        };
        let effects = self.shard.add(&request, WAITER, self.now);
        self.one(effects)
    }

    fn add(&mut self, identity: Identity, indexes: &[i32]) -> Reply {
        self.add_as(identity, indexes, Version::EpochBump)
    }

    fn end_as(&mut self, identity: Identity, outcome: Outcome, version: Version) -> Reply {
        let request = EndRequest {
            id: ID.to_owned(),
            identity,
            outcome,
            version,
            fresh: Some(FRESH),
        };
        let effects = self.shard.end(&request, WAITER, self.now);
        self.one(effects)
    }

    fn end(&mut self, identity: Identity, outcome: Outcome) -> Reply {
        self.end_as(identity, outcome, Version::EpochBump)
    }

    /// Delivers all requested markers.
    fn mark(&mut self) {
        for ending in std::mem::take(&mut self.endings) {
            for partition in &ending.partitions {
                let effects = self
                    .shard
                    .marked(&ending.id, &ending.marker, partition, self.now);
                assert!(self.run(effects).is_empty());
            }
        }
    }

    fn state(&self) -> TransactionState {
        self.shard.describe(ID).unwrap().state
    }

    /// Simulates a crash: a new shard loads the log.
    fn reload(&mut self) {
        let mut shard = Shard::new(Config::default(), 1);
        for record in &self.log {
            shard.replay(Change::decode(&record.key, record.value.as_deref()).unwrap());
        }
        self.shard = shard;
        let effects = self.shard.loaded(self.now);
        self.endings.clear();
        assert!(self.run(effects).is_empty());
    }
}

fn concurrent() -> Reply {
    Err(Error::ConcurrentTransactions { id: ID.to_owned() })
}

/// Response to a commit of an aborted transaction.
fn aborted() -> Reply {
    Err(Error::InvalidTxnState {
        id: ID.to_owned(),
        state: TransactionState::CompleteAbort,
        requested: "commit",
    })
}

fn fenced(sent: i16, current: i16) -> Reply {
    Err(Error::ProducerFenced {
        sent: ProducerEpoch(sent),
        current: ProducerEpoch(current),
    })
}

fn invalid_state(state: TransactionState, requested: &'static str) -> Reply {
    Err(Error::InvalidTxnState {
        id: ID.to_owned(),
        state,
        requested,
    })
}

#[test]
fn a_transaction_commits_and_each_end_bumps_the_epoch() {
    let mut harness = Harness::at_epoch(0);
    for epoch in 0..3 {
        assert_eq!(harness.add(me(epoch), &[0]), Ok(me(epoch)));
        assert_eq!(harness.add(me(epoch), &[0, 1]), Ok(me(epoch)));
        let records = harness.log.len();
        assert_eq!(harness.add(me(epoch), &[1]), Ok(me(epoch)));
        assert_eq!(
            harness.log.len(),
            records,
            "what is known is not written again"
        );
        assert_eq!(harness.end(me(epoch), Outcome::Commit), Ok(me(epoch + 1)));
        assert_eq!(harness.state(), TransactionState::PrepareCommit);
        let ending = &harness.endings[0];
        assert_eq!(
            (ending.marker.epoch, ending.partitions.len()),
            (ProducerEpoch(epoch + 1), 2)
        );
        harness.mark();
        assert_eq!(harness.state(), TransactionState::CompleteCommit);
    }
}

#[test]
fn a_classic_client_keeps_its_epoch() {
    let mut harness = Harness::at_epoch(4);
    let partitions = [partition(0)].into_iter().collect();
    let request = AddRequest {
        id: ID.to_owned(),
        identity: me(4),
        partitions,
        version: Version::Classic,
    };
    let effects = harness.shard.add(&request, WAITER, harness.now);
    assert_eq!(harness.one(effects), Ok(me(4)));
    let commit = |harness: &mut Harness| harness.end_as(me(4), Outcome::Commit, Version::Classic);
    assert_eq!(commit(&mut harness), Ok(me(4)));
    assert_eq!(commit(&mut harness), concurrent());
    harness.mark();
    assert_eq!(commit(&mut harness), Ok(me(4)), "the same request again");
    let abort = harness.end_as(me(4), Outcome::Abort, Version::Classic);
    assert_eq!(
        abort,
        invalid_state(TransactionState::CompleteCommit, "abort")
    );
}

#[test]
fn every_end_gets_kafkas_answer() {
    use Outcome::{Abort, Commit};
    use TransactionState as S;
    // The state has epoch 5. The epoch was 4 before the last decision to end the transaction.
    let table: [(S, i16, Outcome, Reply); 20] = [
        (S::Empty, 5, Commit, invalid_state(S::Empty, "commit")),
        (S::Empty, 5, Abort, Ok(me(6))),
        (S::Empty, 4, Abort, fenced(4, 5)),
        (S::Ongoing, 5, Commit, Ok(me(6))),
        (S::Ongoing, 5, Abort, Ok(me(6))),
        (S::Ongoing, 4, Commit, fenced(4, 5)),
        (S::Ongoing, 6, Commit, fenced(6, 5)),
        (S::PrepareCommit, 4, Commit, concurrent()),
        // A transition in progress is reported before the producer's identity is checked.
        (S::PrepareCommit, 4, Abort, concurrent()),
        (S::PrepareCommit, 5, Commit, concurrent()),
        (S::PrepareAbort, 4, Abort, concurrent()),
        (S::PrepareAbort, 4, Commit, concurrent()),
        (S::PrepareAbort, 3, Abort, concurrent()),
        (S::CompleteCommit, 4, Commit, Ok(me(5))),
        (
            S::CompleteCommit,
            4,
            Abort,
            invalid_state(S::CompleteCommit, "abort"),
        ),
        (
            S::CompleteCommit,
            5,
            Commit,
            invalid_state(S::CompleteCommit, "commit"),
        ),
        (S::CompleteCommit, 5, Abort, Ok(me(6))),
        (S::CompleteAbort, 4, Abort, Ok(me(5))),
        (
            S::CompleteAbort,
            4,
            Commit,
            invalid_state(S::CompleteAbort, "commit"),
        ),
        (S::CompleteAbort, 3, Abort, fenced(3, 5)),
    ];
    for (state, epoch, outcome, expected) in table {
        let mut harness = match state {
            S::Empty => Harness::at_epoch(5),
            S::Ongoing => {
                let mut harness = Harness::at_epoch(5);
                harness.add(me(5), &[0]).unwrap();
                harness
            }
            decided => {
                let mut harness = Harness::at_epoch(4);
                harness.add(me(4), &[0]).unwrap();
                let how = if matches!(decided, S::PrepareCommit | S::CompleteCommit) {
                    Commit
                } else {
                    Abort
                };
                harness.end(me(4), how).unwrap();
                if matches!(decided, S::CompleteCommit | S::CompleteAbort) {
                    harness.mark();
                }
                harness
            }
        };
        assert_eq!(harness.state(), state);
        assert_eq!(
            harness.end(me(epoch), outcome),
            expected,
            "{state:?}, epoch {epoch}, {outcome:?}"
        );
    }
}

#[test]
fn only_the_current_producer_adds_partitions() {
    let mut harness = Harness::at_epoch(1);
    assert_eq!(harness.add(me(0), &[0]), fenced(0, 1));
    let stranger = Identity {
        producer: ProducerId(99),
        ..me(1)
    };
    let refused = Err(Error::InvalidProducerIdMapping {
        id: ID.to_owned(),
        sent: ProducerId(99),
    });
    assert_eq!(harness.add(stranger, &[0]), refused);
    harness.add(me(1), &[0]).unwrap();
    let requested = [partition(0), partition(1)].into_iter().collect();
    assert_eq!(
        harness.shard.verify(ID, me(1), &requested),
        Ok([partition(0)].into_iter().collect())
    );
    harness.end(me(1), Outcome::Commit).unwrap();
    assert_eq!(
        harness.add(me(2), &[0]),
        concurrent(),
        "the markers are on their way"
    );
    assert_eq!(
        harness.shard.verify(ID, me(2), &requested),
        Err(Error::ConcurrentTransactions { id: ID.to_owned() })
    );
    harness.mark();
    assert_eq!(
        harness.shard.verify(ID, me(2), &requested),
        Ok(std::collections::BTreeSet::new())
    );
}

#[test]
fn a_new_instance_fences_the_old_one_and_aborts_its_transaction() {
    let mut harness = Harness::at_epoch(0);
    harness.add(me(0), &[0]).unwrap();
    assert_eq!(harness.init(None), concurrent());
    assert_eq!(harness.state(), TransactionState::PrepareAbort);
    assert_eq!(
        harness.endings[0].marker.epoch,
        ProducerEpoch(1),
        "the end of a transaction fences by itself"
    );
    assert_eq!(harness.init(None), concurrent());
    assert_eq!(harness.end(me(0), Outcome::Commit), concurrent());
    harness.mark();
    assert_eq!(harness.end(me(0), Outcome::Commit), aborted());
    assert_eq!(harness.init(None), Ok(me(2)));
    assert_eq!(harness.end(me(0), Outcome::Commit), fenced(0, 2));
}

#[test]
fn a_client_recovers_from_an_error_unless_it_is_fenced() {
    let mut harness = Harness::at_epoch(0);
    assert_eq!(harness.init(Some(me(0))), Ok(me(1)));
    assert_eq!(
        harness.init(Some(me(0))),
        Ok(me(1)),
        "it did not hear the answer"
    );
    assert_eq!(harness.init(None), Ok(me(2)));
    assert_eq!(harness.init(Some(me(1))), fenced(1, 2));
    let stranger = Identity {
        producer: ProducerId(3),
        ..me(2)
    };
    assert_eq!(harness.init(Some(stranger)), fenced(2, 2));
    assert_eq!(harness.init(Some(me(2))), Ok(me(3)));
}

#[test]
fn a_client_that_has_missed_its_new_epoch_goes_on_after_a_failover() {
    let mut harness = Harness::at_epoch(3);
    harness.add(me(3), &[0]).unwrap();
    harness.end(me(3), Outcome::Commit).unwrap();
    harness.reload();
    harness.mark();
    assert_eq!(harness.init(Some(me(3))), Ok(me(4)));
    assert_eq!(harness.init(None), Ok(me(5)));
    harness.reload();
    assert_eq!(
        harness.init(Some(me(4))),
        fenced(4, 5),
        "another instance has taken over"
    );
}

#[test]
fn exhausted_epochs_rotate_the_producer_id() {
    let last = i16::MAX - 1;
    let after = Identity {
        producer: FRESH,
        epoch: ProducerEpoch(0),
    };
    let mut harness = Harness::at_epoch(last);
    assert_eq!(harness.init(Some(me(last))), Ok(after));
    assert_eq!(
        harness.init(Some(me(last))),
        Ok(after),
        "it did not hear the answer"
    );

    let mut harness = Harness::at_epoch(last);
    harness.add(me(last), &[0]).unwrap();
    assert_eq!(harness.end(me(last), Outcome::Commit), Ok(after));
    assert_eq!(
        harness.endings[0].marker.epoch,
        ProducerEpoch(i16::MAX),
        "of the producer id that wrote"
    );
    assert_eq!(harness.endings[0].marker.producer, PRODUCER);
    harness.mark();
    assert_eq!(
        harness.end(me(last), Outcome::Commit),
        Ok(after),
        "it did not hear the answer"
    );
    assert_eq!(harness.add(after, &[0]), Ok(after));

    let mut harness = Harness::at_epoch(last);
    harness.add(me(last), &[0]).unwrap();
    assert_eq!(harness.init(None), concurrent());
    assert_eq!(harness.endings[0].marker.epoch, ProducerEpoch(i16::MAX));
    harness.mark();
    assert_eq!(harness.init(None), Ok(after));
}

#[test]
fn a_producer_id_is_asked_for_only_when_it_is_needed() {
    let mut harness = Harness::new();
    let mut request = InitRequest {
        id: ID.to_owned(),
        timeout_ms: 1_000,
        expected: None,
        fresh: None,
    };
    let effects = harness.shard.init(&request, WAITER, harness.now);
    assert_eq!(harness.one(effects), Err(Error::IdsExhausted));
    request.fresh = Some(PRODUCER);
    let effects = harness.shard.init(&request, WAITER, harness.now);
    assert_eq!(harness.one(effects), Ok(me(0)));
    request.fresh = None;
    let effects = harness.shard.init(&request, WAITER, harness.now);
    assert_eq!(harness.one(effects), Ok(me(1)));
}

#[test]
fn timeouts_have_a_cap() {
    let mut harness = Harness::new();
    for (timeout_ms, is_fine) in [
        (0, false),
        (-1, false),
        (1, true),
        (900_000, true),
        (900_001, false),
    ] {
        let request = InitRequest {
            id: ID.to_owned(),
            timeout_ms,
            expected: None,
            fresh: Some(PRODUCER),
        };
        let effects = harness.shard.init(&request, WAITER, harness.now);
        assert_eq!(harness.one(effects).is_ok(), is_fine, "{timeout_ms}");
    }
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_and_its_producer_fenced() {
    let mut harness = Harness::at_epoch(0);
    harness.add(me(0), &[0]).unwrap();
    for (ms, state) in [
        (999, TransactionState::Ongoing),
        (10_000, TransactionState::PrepareAbort),
    ] {
        harness.now = at(ms);
        let effects = harness.shard.tick(harness.now);
        assert!(harness.run(effects).is_empty());
        assert_eq!(harness.state(), state);
    }
    assert_eq!(harness.end(me(0), Outcome::Commit), concurrent());
    harness.mark();
    assert_eq!(harness.state(), TransactionState::CompleteAbort);
    assert_eq!(harness.end(me(0), Outcome::Commit), aborted());
    assert_eq!(harness.add(me(0), &[0]), fenced(0, 1));
    assert_eq!(
        harness.end(me(0), Outcome::Abort),
        Ok(me(1)),
        "it may go on after it has heard of it"
    );
}

#[test]
fn an_unused_id_expires() {
    let mut harness = Harness::at_epoch(0);
    let week = 7 * 24 * 3_600_000;
    for (ms, known) in [(week - 1, true), (week + 3_600_000, false)] {
        harness.now = at(ms);
        let effects = harness.shard.tick(harness.now);
        harness.run(effects);
        assert_eq!(harness.shard.describe(ID).is_ok(), known);
    }
    assert_eq!(harness.log.last().unwrap().value, None, "a tombstone");
    harness.reload();
    assert!(harness.shard.is_empty());
}

#[test]
fn a_prepared_transaction_completes_after_a_crash() {
    for outcome in [Outcome::Commit, Outcome::Abort] {
        let mut harness = Harness::at_epoch(0);
        harness.add(me(0), &[0, 1]).unwrap();
        harness.end(me(0), outcome).unwrap();
        harness.reload();
        let ending = &harness.endings[0];
        assert_eq!(
            (
                ending.marker.outcome,
                ending.partitions.len(),
                ending.marker.coordinator_epoch
            ),
            (outcome, 2, 1)
        );
        harness.mark();
        assert_eq!(
            harness.end(me(0), outcome),
            Ok(me(1)),
            "the client asks again"
        );
        harness.reload();
        assert!(harness.endings.is_empty());
    }
}

#[test]
fn a_failed_write_changes_nothing() {
    let mut harness = Harness::at_epoch(0);
    harness.fails = Some(WriteError::NotAvailable);
    let refused = Err(Error::CoordinatorNotAvailable { id: ID.to_owned() });
    assert_eq!(harness.add(me(0), &[0]), refused);
    assert_eq!(harness.init(None), refused);
    harness.fails = None;
    assert_eq!(harness.add(me(0), &[0]), Ok(me(0)));
    harness.fails = Some(WriteError::NotAvailable);
    assert_eq!(harness.end(me(0), Outcome::Commit), refused);
    harness.fails = None;
    assert_eq!(harness.state(), TransactionState::Ongoing);
    assert_eq!(harness.end(me(0), Outcome::Commit), Ok(me(1)));
    harness.fails = Some(WriteError::NotAvailable);
    harness.mark();
    assert_eq!(
        harness.state(),
        TransactionState::PrepareCommit,
        "every marker is there, but nothing says so"
    );
    harness.fails = None;
    harness.now = at(10_000);
    let effects = harness.shard.tick(harness.now);
    harness.run(effects);
    assert_eq!(harness.state(), TransactionState::CompleteCommit);
}

#[test]
fn a_fence_that_could_not_be_written_does_not_bump_twice() {
    for version in [Version::Classic, Version::EpochBump] {
        let mut harness = Harness::at_epoch(0);
        harness.add_as(me(0), &[0], version).unwrap();
        harness.fails = Some(WriteError::NotAvailable);
        for at_ms in [20_000, 40_000, 60_000] {
            harness.now = at(at_ms);
            let effects = harness.shard.tick(harness.now);
            assert!(harness.run(effects).is_empty());
            assert_eq!(harness.shard.describe(ID).unwrap().epoch, ProducerEpoch(0));
        }
        harness.fails = None;
        harness.now = at(80_000);
        let effects = harness.shard.tick(harness.now);
        assert!(harness.run(effects).is_empty());
        assert_eq!(
            harness.endings[0].marker.epoch,
            ProducerEpoch(1),
            "{version:?}"
        );
        harness.mark();
        assert_eq!(
            harness.add_as(me(0), &[0], version),
            Err(Error::ProducerFenced {
                sent: ProducerEpoch(0),
                current: ProducerEpoch(1)
            })
        );
        assert_eq!(
            harness.init(Some(me(0))),
            Ok(me(1)),
            "its producer goes on ({version:?})"
        );
    }
}

#[test]
fn concurrent_transitions_are_refused() {
    let mut harness = Harness::at_epoch(0);
    let partitions = [partition(0)].into_iter().collect();
    let request = AddRequest {
        id: ID.to_owned(),
        identity: me(0),
        partitions,
        version: Version::EpochBump,
    };
    let pending = harness.shard.add(&request, Waiter(9), harness.now);
    assert_eq!(harness.add(me(0), &[1]), concurrent());
    assert_eq!(harness.init(None), concurrent());
    assert_eq!(harness.end(me(0), Outcome::Abort), concurrent());
    let another = Identity {
        producer: FRESH,
        epoch: ProducerEpoch(0),
    };
    assert_eq!(
        harness.end(another, Outcome::Abort),
        concurrent(),
        "also to whom the id is not"
    );
    assert_eq!(harness.add(another, &[1]), concurrent());
    assert!(
        harness.end_as(another, Outcome::Abort, Version::Classic) != concurrent(),
        "a classic client is looked at first"
    );
    assert_eq!(harness.run(pending), [(Waiter(9), Ok(me(0)))]);
    let left = harness.shard.unload();
    assert!(left.replies.is_empty());
}

#[test]
fn waiters_fail_when_the_coordinator_unloads() {
    let mut harness = Harness::at_epoch(0);
    let partitions = [partition(0)].into_iter().collect();
    let request = AddRequest {
        id: ID.to_owned(),
        identity: me(0),
        partitions,
        version: Version::EpochBump,
    };
    let _ = harness.shard.add(&request, WAITER, harness.now);
    let gone = harness.shard.unload();
    assert_eq!(
        gone.replies,
        [(WAITER, Err(Error::NotCoordinator { id: ID.to_owned() }))]
    );
    assert_eq!(
        harness.shard.written(Ticket(1), Ok(()), harness.now),
        Effects::default()
    );
}

#[test]
fn lists_are_filtered() {
    let mut harness = Harness::at_epoch(0);
    harness.add(me(0), &[0]).unwrap();
    let now = TimestampMs(500);
    let count = |filter: ListFilter| harness.shard.list(&filter, now).len();
    let any = || ListFilter {
        longer_than_ms: -1,
        ..ListFilter::default()
    };
    assert_eq!(count(any()), 1);
    assert_eq!(
        count(ListFilter {
            states: vec![TransactionState::Empty],
            ..any()
        }),
        0
    );
    assert_eq!(
        count(ListFilter {
            states: vec![TransactionState::Ongoing],
            ..any()
        }),
        1
    );
    assert_eq!(
        count(ListFilter {
            producers: vec![FRESH],
            ..any()
        }),
        0
    );
    assert_eq!(
        count(ListFilter {
            producers: vec![PRODUCER],
            ..any()
        }),
        1
    );
    assert_eq!(
        count(ListFilter {
            longer_than_ms: 500,
            ..any()
        }),
        0
    );
    assert_eq!(
        count(ListFilter {
            longer_than_ms: 499,
            ..any()
        }),
        1
    );
}
