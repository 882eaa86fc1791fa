//! The other replicas of a partition, as their leader knows them from their fetch requests.

use millstream_types::{BrokerEpoch, BrokerId, Offset};
use std::collections::BTreeMap;
use std::time::Duration;

/// Position of a follower in a fetch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetched {
    pub broker: BrokerId,
    /// Epoch of the follower's registration, or `NONE` if the request does not name it (KIP-903).
    pub broker_epoch: BrokerEpoch,
    pub log_start: Offset,
    pub log_end: Offset,
    /// Set if the broker may join the in-sync replicas: it is registered under this epoch and not
    /// fenced.
    pub is_eligible: bool,
}

/// Progress of one follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Follower {
    /// Epoch of the registration under which the follower has fetched, or `NONE`.
    pub broker_epoch: BrokerEpoch,
    pub log_start: Offset,
    /// Log end offset, or `NONE` before the first fetch from this leader.
    pub log_end: Offset,
    /// Latest time at which the follower is known to have been caught up with the leader.
    caught_up_at: Option<Duration>,
    /// The leader's log end offset and the time of that reading. Once the follower reaches the
    /// offset, it counts as caught up at that time.
    target: Option<(Offset, Duration)>,
    /// Set if the last check found that the follower lags by more than `replica.lag.time.max.ms`.
    pub(crate) is_late: bool,
    /// Set while the follower keeps up and its broker may join the in-sync replicas.
    pub(crate) may_join: bool,
}

impl Follower {
    /// A follower that has not fetched from this leader yet.
    const UNKNOWN: Self = Self {
        broker_epoch: BrokerEpoch::NONE,
        log_start: Offset::NONE,
        log_end: Offset::NONE,
        caught_up_at: None,
        target: None,
        is_late: false,
        may_join: false,
    };

    /// Time since the follower was last caught up: zero if it is caught up now, `None` if it never
    /// was.
    #[must_use]
    pub fn lag(&self, leader_end: Offset, now: Duration) -> Option<Duration> {
        if self.log_end >= leader_end {
            Some(Duration::ZERO)
        } else {
            Some(now.saturating_sub(self.caught_up_at?))
        }
    }

    fn note_progress(&mut self, leader_end: Offset, now: Duration) {
        let has_all = self.log_end >= leader_end;
        match self.target {
            _ if has_all => self.caught_up_at = Some(now),
            Some((offset, at)) if self.log_end >= offset => {
                self.caught_up_at = self.caught_up_at.max(Some(at))
            }
            Some(_) => return,
            None => {}
        }
        self.target = Some((leader_end, now));
    }

    fn is_within(&self, lag_max: Duration, leader_end: Offset, now: Duration) -> bool {
        self.lag(leader_end, now).is_some_and(|lag| lag <= lag_max)
    }
}

/// Followers by broker. Empty on a broker that does not lead.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct Followers(pub(crate) BTreeMap<BrokerId, Follower>);

impl Followers {
    /// Keeps the followers among `replicas` and adds the new ones.
    pub(crate) fn set(&mut self, replicas: &[BrokerId], local: BrokerId) {
        self.0.retain(|broker, _| replicas.contains(broker));
        for broker in replicas.iter().filter(|broker| **broker != local) {
            self.0.entry(*broker).or_insert(Follower::UNKNOWN);
        }
    }

    /// Notes a fetch. Returns whether it counts: the broker is a follower, and no newer process of
    /// it has fetched.
    pub(crate) fn fetched(
        &mut self,
        fetched: &Fetched,
        lag_max: Duration,
        (leader_end, now): (Offset, Duration),
    ) -> bool {
        let Some(follower) = self.0.get_mut(&fetched.broker) else {
            return false;
        };
        if fetched.broker_epoch != BrokerEpoch::NONE && fetched.broker_epoch < follower.broker_epoch
        {
            return false;
        }
        follower.broker_epoch = fetched.broker_epoch;
        (follower.log_start, follower.log_end) = (fetched.log_start, fetched.log_end);
        follower.note_progress(leader_end, now);
        let keeps_up = follower.is_within(lag_max, leader_end, now);
        follower.is_late &= !keeps_up;
        follower.may_join = fetched.is_eligible && keeps_up;
        true
    }

    /// Finds out which followers are late. An in-sync follower gets the full
    /// `replica.lag.time.max.ms` for its first fetch from this leader.
    pub(crate) fn check(
        &mut self,
        lag_max: Duration,
        (leader_end, now): (Offset, Duration),
        is_in_sync: impl Fn(BrokerId) -> bool,
        is_eligible: impl Fn(BrokerId, BrokerEpoch) -> bool,
    ) {
        for (broker, follower) in &mut self.0 {
            if follower.caught_up_at.is_none() && is_in_sync(*broker) {
                follower.caught_up_at = Some(now);
            }
            follower.note_progress(leader_end, now);
            follower.is_late = !follower.is_within(lag_max, leader_end, now);
            let has_fetched = follower.log_end != Offset::NONE;
            follower.may_join =
                has_fetched && !follower.is_late && is_eligible(*broker, follower.broker_epoch);
        }
    }
}
