//! Table tests of the in-sync replicas: which followers leave, join, and hold back the high
//! watermark.

use super::*;

const ME: BrokerId = BrokerId(1);
const B: BrokerId = BrokerId(2);
const C: BrokerId = BrokerId(3);
const LAG_MAX: u64 = 30;

/// A leader of epoch 5 with 10 records, and a clock in seconds.
struct Leader {
    replica: Replica,
    now: u64,
    partition_epoch: i32,
}

impl Leader {
    fn new(isr: &[BrokerId]) -> Self {
        let replica = Replica::new(ME, Offset(0), Offset(10), Offset(0));
        let mut leader = Self {
            replica,
            now: 1_000,
            partition_epoch: 0,
        };
        leader.assign(isr);
        leader
    }

    fn assign(&mut self, isr: &[BrokerId]) {
        self.partition_epoch += 1;
        let assignment = Assignment {
            leader: ME,
            leader_epoch: LeaderEpoch(5),
            partition_epoch: self.partition_epoch,
            replicas: vec![ME, B, C],
            isr: isr.to_vec(),
            min_isr: 1,
            has_eligible: false,
            offline: Vec::new(),
        };
        self.replica.assign(&assignment).unwrap();
    }

    fn fetch_as(
        &mut self,
        broker: BrokerId,
        broker_epoch: i64,
        log_end: i64,
    ) -> Result<Progress, Error> {
        let fetched = Fetched {
            broker,
            broker_epoch: BrokerEpoch(broker_epoch),
            log_start: Offset(0),
            log_end: Offset(log_end),
            is_eligible: true,
        };
        self.replica.fetched(
            &fetched,
            Duration::from_secs(LAG_MAX),
            Duration::from_secs(self.now),
        )
    }

    fn fetch(&mut self, broker: BrokerId, log_end: i64) -> Progress {
        self.fetch_as(broker, 7, log_end).unwrap()
    }

    fn append(&mut self, log_end: i64) -> bool {
        self.replica.appended(Offset(log_end))
    }

    /// Lets time pass, with the checks that the partition makes.
    fn wait(&mut self, seconds: u64) -> bool {
        let mut is_due = false;
        for _ in 0..seconds {
            self.now += 1;
            let now = Duration::from_secs(self.now);
            is_due |= self
                .replica
                .check_followers(Duration::from_secs(LAG_MAX), now, |_, _| true)
                .needs_isr_change;
        }
        is_due
    }

    fn requested(&mut self) -> Option<Vec<BrokerId>> {
        let request = self.replica.request_isr()?;
        assert_eq!(
            (request.leader_epoch, request.partition_epoch),
            (LeaderEpoch(5), self.partition_epoch)
        );
        Some(request.isr.into_iter().map(|(broker, _)| broker).collect())
    }
}

#[test]
fn a_follower_that_lost_committed_records_leaves_until_it_has_them_again() {
    let mut leader = Leader::new(&[ME, B]);
    leader.fetch(B, 10);
    assert_eq!(leader.replica.high_watermark(), Offset(10));
    assert!(leader.fetch(B, 0).needs_isr_change);
    assert_eq!(leader.requested(), Some(vec![ME]));
    leader.assign(&[ME]);
    assert!(!leader.fetch(B, 9).needs_isr_change);
    assert!(leader.fetch(B, 10).needs_isr_change);
    assert_eq!(leader.requested(), Some(vec![ME, B]));
}

#[test]
fn a_follower_joins_once_it_has_all_committed_records() {
    let mut leader = Leader::new(&[ME]);
    assert_eq!(leader.replica.high_watermark(), Offset(10));
    assert!(!leader.fetch(B, 4).needs_isr_change);
    assert!(leader.fetch(B, 10).needs_isr_change);
    assert_eq!(leader.requested(), Some(vec![ME, B]));
    assert_eq!(leader.requested(), None, "one change at a time");
    assert!(!leader.fetch(B, 10).needs_isr_change);
    leader.assign(&[ME, B]);
    assert!(!leader.fetch(B, 10).needs_isr_change);
}

#[test]
fn a_follower_that_keeps_up_holds_the_high_watermark_so_that_it_can_join() {
    let mut leader = Leader::new(&[ME]);
    leader.fetch(B, 10);
    assert!(!leader.append(20));
    assert_eq!(leader.replica.high_watermark(), Offset(10));
    leader.fetch(B, 15);
    assert_eq!(leader.replica.high_watermark(), Offset(15));
    leader.wait(LAG_MAX + 1);
    assert_eq!(
        leader.replica.high_watermark(),
        Offset(20),
        "it stopped fetching"
    );
}

#[test]
fn a_requested_replica_counts_until_the_quorum_has_decided() {
    let mut leader = Leader::new(&[ME, B]);
    leader.fetch(B, 10);
    leader.append(20);
    assert!(leader.wait(LAG_MAX + 2));
    assert_eq!(leader.requested(), Some(vec![ME]));
    assert_eq!(
        leader.replica.high_watermark(),
        Offset(10),
        "the shrink may be refused"
    );
    leader.assign(&[ME]);
    assert_eq!(leader.replica.high_watermark(), Offset(20));
}

#[test]
fn a_refused_change_can_be_requested_again() {
    let mut leader = Leader::new(&[ME]);
    leader.fetch(B, 10);
    assert!(leader.requested().is_some());
    leader
        .replica
        .forget_isr_request(LeaderEpoch(5), leader.partition_epoch - 1);
    assert_eq!(
        leader.requested(),
        None,
        "the refusal was for an older change"
    );
    leader
        .replica
        .forget_isr_request(LeaderEpoch(5), leader.partition_epoch);
    assert_eq!(leader.requested(), Some(vec![ME, B]));
}

/// Log end of a follower at a second.
type Position = fn(i64) -> i64;

#[test]
fn followers_leave_when_they_lag_for_too_long() {
    // Log end of the follower at each second while the leader appends 10 records a second, and
    // whether it leaves.
    let steady = |second: i64| 10 + 10 * (second - 5).max(0);
    let slower = |second: i64| 10 + 5 * second;
    let stopped = |_: i64| 10;
    let table: [(&str, Position, bool); 3] = [
        ("always 5 s behind", steady, false),
        ("half as fast", slower, true),
        ("stopped", stopped, true),
    ];
    for (name, position, leaves) in table {
        let mut leader = Leader::new(&[ME, B]);
        let mut is_due = false;
        for second in 0..100 {
            leader.append(10 + 10 * second);
            leader.fetch(B, position(second));
            is_due |= leader.wait(1);
        }
        assert_eq!(is_due, leaves, "{name}");
    }
}

#[test]
fn a_follower_of_an_idle_partition_stays() {
    let mut leader = Leader::new(&[ME, B, C]);
    leader.fetch(B, 10);
    leader.fetch(C, 10);
    assert!(!leader.wait(10 * LAG_MAX));
    leader.append(11);
    assert!(!leader.wait(LAG_MAX - 1), "it lags only since the append");
    leader.fetch(B, 11);
    assert!(leader.wait(2));
    assert_eq!(leader.requested(), Some(vec![ME, B]));
}

#[test]
fn in_sync_replicas_have_time_to_find_their_new_leader() {
    let mut leader = Leader::new(&[ME, B]);
    assert!(!leader.wait(LAG_MAX));
    assert!(leader.wait(2));
}

#[test]
fn fenced_brokers_do_not_join() {
    let mut leader = Leader::new(&[ME]);
    leader.fetch(B, 10);
    leader.append(20);
    let now = Duration::from_secs(leader.now);
    let progress =
        leader
            .replica
            .check_followers(Duration::from_secs(LAG_MAX), now, |broker, epoch| {
                (broker, epoch.0) != (B, 7)
            });
    assert_eq!(
        progress,
        Progress {
            is_advanced: true,
            needs_isr_change: false
        }
    );
    assert_eq!(leader.requested(), None);
}

#[test]
fn fetches_of_an_older_process_are_refused() {
    let mut leader = Leader::new(&[ME, B]);
    leader.fetch_as(B, 8, 10).unwrap();
    assert!(matches!(
        leader.fetch_as(B, 7, 3),
        Err(Error::NotAReplica { .. })
    ));
    let (_, follower) = leader.replica.followers().next().unwrap();
    assert_eq!(
        (follower.broker_epoch, follower.log_end),
        (BrokerEpoch(8), Offset(10))
    );
}

#[test]
fn a_new_minimum_keeps_the_requested_change() {
    let mut leader = Leader::new(&[ME]);
    leader.fetch(B, 10);
    assert_eq!(leader.requested(), Some(vec![ME, B]));
    let stricter = Assignment {
        min_isr: 2,
        ..leader.replica.assignment().clone()
    };
    leader.replica.assign(&stricter).unwrap();
    assert_eq!(leader.requested(), None, "the first request is still open");
}
