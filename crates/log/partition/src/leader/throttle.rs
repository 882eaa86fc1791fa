//! Limits the rate at which new replicas catch up (compare KIP-73).
//!
//! The rate applies to the backlog: the bytes that a follower lacked at its first fetch. The leader
//! releases the backlog bit by bit, and serves the follower while its lag is above the rest. Records
//! that are produced meanwhile therefore cost nothing, and a move ends under any load.
//!
//! A follower with a backlog does not count for the high watermark, so no producer waits for a
//! throttle. For this reason the leader also enforces its share of the follower's rate.

use crate::PartitionHandle;
use crate::partition::Partition;
use millstream_metadata::Image;
use millstream_metadata::throttles::{self, FOLLOWER_RATE, LEADER_RATE};
use millstream_types::{BrokerId, LeaderEpoch, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Backlog that is not throttled, because one fetch copies it.
const FREE_BYTES: u64 = 1 << 20;
/// Limit of the backlog that one fetch releases.
const RELEASE_BYTES_MAX: u64 = 2 << 20;
/// Time for which an unused rate is saved. It exceeds the time between two fetches.
const BURST: Duration = Duration::from_millis(250);
/// Interval at which the leaders that share a follower's rate are counted.
const SHARES_INTERVAL: Duration = Duration::from_secs(1);

/// Rates of this broker as a leader.
#[derive(Default)]
pub(crate) struct Throttle {
    sent: Budget,
    received: BTreeMap<BrokerId, Budget>,
    /// Leaders of the throttled replicas of each broker.
    sources: BTreeMap<BrokerId, BTreeSet<BrokerId>>,
    sources_expire_at: Duration,
}

/// Backlog of one throttled follower.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    leader_epoch: LeaderEpoch,
    begun_at: Duration,
    initial_bytes: u64,
    /// Part that is not released yet.
    held_bytes: u64,
}

/// A token bucket.
#[derive(Default)]
struct Budget {
    /// Time up to which the rate is used.
    used_to: Duration,
}

impl Budget {
    fn available(&mut self, rate: u64, now: Duration) -> u64 {
        self.used_to = self.used_to.max(now.saturating_sub(BURST));
        let saved = now.saturating_sub(self.used_to).as_micros();
        u64::try_from(saved * u128::from(rate) / 1_000_000).unwrap_or(u64::MAX)
    }

    fn spend(&mut self, bytes: u64, rate: u64) {
        self.used_to += Duration::from_micros(bytes * 1_000_000 / rate.max(1));
    }
}

impl Throttle {
    /// Takes the bytes that both rates allow now.
    fn release(
        &mut self,
        image: &Image,
        (leader, follower): (BrokerId, BrokerId),
        now: Duration,
    ) -> u64 {
        if now >= self.sources_expire_at {
            self.sources = sources(image);
            self.sources_expire_at = now + SHARES_INTERVAL;
        }
        let shares = self.sources.get(&follower).map_or(1, BTreeSet::len) as u64;
        let send_rate = throttles::rate(image, leader, LEADER_RATE);
        let receive_rate = throttles::rate(image, follower, FOLLOWER_RATE) / shares;
        let received = self.received.entry(follower).or_default();
        let bytes = RELEASE_BYTES_MAX
            .min(self.sent.available(send_rate, now))
            .min(received.available(receive_rate, now));
        self.sent.spend(bytes, send_rate);
        received.spend(bytes, receive_rate);
        bytes
    }
}

fn sources(image: &Image) -> BTreeMap<BrokerId, BTreeSet<BrokerId>> {
    let mut sources: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
    for topic in image.topics() {
        for (index, state) in topic.partitions() {
            let replicas = state.replicas.iter().copied();
            for follower in replicas.filter(|one| throttles::applies(topic, (index, state), *one)) {
                sources.entry(follower).or_default().insert(state.leader);
            }
        }
    }
    sources
}

impl Partition {
    /// Returns whether a follower may read from `offset` now.
    pub(crate) fn admits(&self, follower: BrokerId, offset: Offset) -> bool {
        if self.replica.lock().assignment().isr.contains(&follower) {
            return true;
        }
        let image = self.isr_changes.image();
        let found = image.topic(self.id.topic).zip(image.partition(self.id));
        let throttled = found.filter(|(topic, state)| {
            throttles::applies(topic, (self.id.partition, *state), follower)
        });
        let Some((_, state)) = throttled else {
            self.backlogs.lock().remove(&follower);
            return true;
        };
        let now = self.runtime.clock.elapsed();
        let lag = self.log.size_from(offset);
        let new = Backlog {
            leader_epoch: state.leader_epoch,
            begun_at: now,
            initial_bytes: lag,
            held_bytes: lag,
        };
        let mut backlogs = self.backlogs.lock();
        backlogs.retain(|_, backlog| backlog.leader_epoch == state.leader_epoch);
        let backlog = backlogs.entry(follower).or_insert(new);
        if backlog.held_bytes <= FREE_BYTES || lag == 0 {
            // This fetch did not count for the in-sync replicas yet, so another one must follow.
            return std::mem::take(&mut backlog.held_bytes) == 0 || lag > 0;
        }
        let mut throttle = self.isr_changes.throttle.lock();
        let released = throttle.release(&image, (state.leader, follower), now);
        // Retention may have deleted a part of the backlog.
        let held = backlog.held_bytes.min(lag + RELEASE_BYTES_MAX);
        backlog.held_bytes = held.saturating_sub(released);
        lag > backlog.held_bytes
    }

    /// Returns whether a throttle holds the follower back.
    pub(crate) fn is_throttled(&self, follower: BrokerId) -> bool {
        let backlogs = self.backlogs.lock();
        backlogs
            .get(&follower)
            .is_some_and(|backlog| backlog.held_bytes > 0)
    }
}

impl PartitionHandle {
    /// Estimates the time in which a new replica copies `lag_bytes`, from its progress so far.
    #[must_use]
    pub fn catch_up_time(&self, follower: BrokerId, lag_bytes: u64) -> Option<Duration> {
        let backlog = *self.0.backlogs.lock().get(&follower)?;
        let elapsed = self
            .0
            .runtime
            .clock
            .elapsed()
            .saturating_sub(backlog.begun_at);
        let left = lag_bytes.max(backlog.held_bytes);
        let copied = backlog.initial_bytes.saturating_sub(left);
        let millis = (elapsed.as_millis() * u128::from(left)).checked_div(u128::from(copied))?;
        u64::try_from(millis).ok().map(Duration::from_millis)
    }
}
