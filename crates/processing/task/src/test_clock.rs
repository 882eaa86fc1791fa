//! The clock of `millstream test`, whose wall time moves only when a test sets it. In a *round*,
//! every stateful task reads its inputs to their end, fires its due timers and commits, so that the
//! test can check the results for that time.

use async_trait::async_trait;
use millstream_runtime::{Clock, Jumps, Publish, SystemClock};
use millstream_types::TimestampMs;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A clock whose wall time moves only when it is set. Elapsed time and sleeps are real, so commits,
/// retries and timeouts go on.
pub struct TestClock {
    real: SystemClock,
    shared: watch::Sender<Shared>,
}

#[derive(Debug)]
struct Shared {
    now: TimestampMs,
    /// Number of the last round that was opened.
    round: u64,
    last_member: u64,
    members: BTreeMap<u64, Report>,
}

/// State of a task at the end of its last round.
#[derive(Debug, Clone, Copy, Default)]
struct Report {
    round: u64,
    commits: u64,
    next_timer: Option<TimestampMs>,
}

/// Result of a round. If two are equal, no stateful task has started or committed between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Round {
    /// Id of the attempt and number of its commits, for each running stateful task.
    pub commits: Vec<(u64, u64)>,
    /// Time of the first timer that is not due yet.
    pub next_timer: Option<TimestampMs>,
}

/// An attempt of a stateful task. Rounds wait for it until it is dropped.
pub(crate) struct Member {
    clock: Arc<TestClock>,
    id: u64,
}

impl TestClock {
    /// Creates a clock that stands at `now`.
    #[must_use]
    pub fn new(now: TimestampMs) -> Self {
        Self {
            real: SystemClock::new(),
            shared: watch::Sender::new(Shared {
                now,
                round: 0,
                last_member: 0,
                members: BTreeMap::new(),
            }),
        }
    }

    /// Moves the wall time.
    pub fn set(&self, now: TimestampMs) {
        self.shared.publish_with(|shared| shared.now = now);
        self.jumps().into_iter().for_each(Jumps::announce);
    }

    /// Returns when every running stateful task has read its inputs to their end, fired its due
    /// timers, flushed at the present time and committed.
    pub async fn round(&self) -> Round {
        self.shared.publish_with(|shared| shared.round += 1);
        self.until(|shared| shared.members.keys().all(|id| !shared.awaits(*id)))
            .await;
        let shared = self.shared.borrow();
        let members = shared.members.iter();
        let timers = members.clone().filter_map(|(_, one)| one.next_timer);
        Round {
            commits: members.map(|(id, one)| (*id, one.commits)).collect(),
            next_timer: timers.filter(|at| *at > shared.now).min(),
        }
    }

    pub(crate) fn join(self: &Arc<Self>) -> Member {
        let mut id = 0;
        self.shared.publish_with(|shared| {
            shared.last_member += 1;
            id = shared.last_member;
            shared.members.insert(id, Report::default());
        });
        let clock = self.clone();
        Member { clock, id }
    }

    async fn until(&self, condition: impl FnMut(&Shared) -> bool) {
        // This clock is the sender, so the channel stays open.
        self.shared.subscribe().wait_for(condition).await.ok();
    }
}

impl std::fmt::Debug for TestClock {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.shared.fmt(formatter)
    }
}

#[async_trait]
impl Clock for TestClock {
    fn now(&self) -> TimestampMs {
        self.shared.borrow().now
    }

    fn jumps(&self) -> Option<&Jumps> {
        self.real.jumps()
    }

    fn safety_tick(&self) -> Option<Duration> {
        self.real.safety_tick()
    }

    fn elapsed(&self) -> Duration {
        self.real.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        self.real.sleep(duration).await;
    }
}

impl Shared {
    fn awaits(&self, member: u64) -> bool {
        let report = self.members.get(&member);
        report.is_some_and(|report| report.round < self.round)
    }
}

impl Member {
    /// Returns the number of the round that waits for this task, if one does.
    pub fn open_round(&self) -> Option<u64> {
        let shared = self.clock.shared.borrow();
        shared.awaits(self.id).then_some(shared.round)
    }

    /// Returns when a round waits for `member`, and never without one.
    pub async fn until_round(member: Option<&Self>) {
        match member {
            Some(Self { clock, id }) => clock.until(|shared| shared.awaits(*id)).await,
            None => std::future::pending().await,
        }
    }

    /// Ends the task's part in `round`, which was open before its last read.
    pub fn report(&self, round: u64, commits: u64, next_timer: Option<TimestampMs>) {
        let report = Report {
            round,
            commits,
            next_timer,
        };
        self.clock.shared.publish_with(|shared| {
            shared.members.insert(self.id, report);
        });
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.clock.shared.publish_with(|shared| {
            shared.members.remove(&self.id);
        });
    }
}
