//! Heartbeats of the brokers as the controller has heard them. Pure: the caller passes the time.

use millstream_types::{BrokerEpoch, BrokerId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between two heartbeats of a broker.
pub(crate) const INTERVAL: Duration = Duration::from_millis(300);
/// Silence after which the controller checks whether the broker's process still exists.
pub(crate) const SUSPICIOUS_AFTER: Duration = Duration::from_millis(450);

/// Heartbeats since this node became the controller. A new controller has received none yet, so all
/// timers restart.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    term: u64,
    brokers: BTreeMap<BrokerId, Session>,
}

#[derive(Debug, Clone, Copy)]
struct Session {
    epoch: BrokerEpoch,
    /// Time of the last heartbeat, or of the first check of the broker.
    last: Duration,
    has_heartbeat: bool,
    /// Set if a new process of the broker waits for its registration.
    is_returning: bool,
}

impl Session {
    const fn silent(epoch: BrokerEpoch, now: Duration) -> Self {
        Self {
            epoch,
            last: now,
            has_heartbeat: false,
            is_returning: false,
        }
    }
}

/// Judgement about a broker from its heartbeats alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Liveness {
    Regular,
    /// The broker may be dead. Only probing its port can confirm that before the timeout.
    Suspicious,
    /// The broker was silent for the whole session timeout.
    Expired,
}

impl Sessions {
    /// Starts all timers afresh if `term` is new.
    pub(crate) fn begin_term(&mut self, term: u64) {
        if self.term != term {
            *self = Self {
                term,
                ..Self::default()
            };
        }
    }

    pub(crate) fn heartbeat(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Duration) {
        let known = self
            .brokers
            .get(&broker)
            .is_some_and(|known| known.epoch > epoch);
        if !known {
            self.brokers.insert(
                broker,
                Session {
                    has_heartbeat: true,
                    ..Session::silent(epoch, now)
                },
            );
        }
    }

    /// Keeps the session of a restarted broker open while the controller defers its registration.
    pub(crate) fn note_returning(&mut self, broker: BrokerId, epoch: BrokerEpoch, now: Duration) {
        self.brokers.insert(
            broker,
            Session {
                is_returning: true,
                ..Session::silent(epoch, now)
            },
        );
    }

    /// Returns whether a process of this broker, the registered one or a new one, was heard within
    /// the last `timeout`.
    pub(crate) fn was_heard_recently(
        &self,
        broker: BrokerId,
        now: Duration,
        timeout: Duration,
    ) -> bool {
        let is_recent = |known: &Session| now.saturating_sub(known.last) < timeout;
        self.brokers
            .get(&broker)
            .is_some_and(|known| (known.has_heartbeat || known.is_returning) && is_recent(known))
    }

    /// Judges a registered broker.
    pub(crate) fn liveness(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        now: Duration,
        timeout: Duration,
    ) -> Liveness {
        let session = self
            .brokers
            .entry(broker)
            .or_insert(Session::silent(epoch, now));
        if session.epoch < epoch {
            *session = Session::silent(epoch, now);
        }
        let silence = now.saturating_sub(session.last);
        match () {
            () if silence >= timeout => Liveness::Expired,
            () if !session.has_heartbeat || silence >= SUSPICIOUS_AFTER => Liveness::Suspicious,
            () => Liveness::Regular,
        }
    }

    /// Returns whether a heartbeat of this broker arrived within the last `timeout`.
    pub(crate) fn is_alive(&self, broker: BrokerId, now: Duration, timeout: Duration) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|known| known.has_heartbeat && now.saturating_sub(known.last) < timeout)
    }

    /// Extends all sessions by the time for which this process was paused and could not receive
    /// heartbeats.
    pub(crate) fn extend_all(&mut self, time: Duration) {
        for session in self.brokers.values_mut() {
            session.last += time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const EPOCH: BrokerEpoch = BrokerEpoch(5);
    const TIMEOUT: Duration = Duration::from_secs(2);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_silent_broker_is_suspicious_and_then_expires() {
        let mut sessions = Sessions::default();
        sessions.begin_term(1);
        sessions.heartbeat(ONE, EPOCH, at(1_000));
        let liveness =
            [1_300, 1_450, 2_999, 3_000].map(|now| sessions.liveness(ONE, EPOCH, at(now), TIMEOUT));
        assert_eq!(
            liveness,
            [
                Liveness::Regular,
                Liveness::Suspicious,
                Liveness::Suspicious,
                Liveness::Expired
            ]
        );
    }

    #[test]
    fn a_new_controller_gives_every_broker_the_whole_timeout() {
        let mut sessions = Sessions::default();
        sessions.begin_term(1);
        sessions.heartbeat(ONE, EPOCH, at(1_000));
        sessions.begin_term(2);
        assert_eq!(
            sessions.liveness(ONE, EPOCH, at(60_000), TIMEOUT),
            Liveness::Suspicious
        );
        assert_eq!(
            sessions.liveness(ONE, EPOCH, at(61_999), TIMEOUT),
            Liveness::Suspicious
        );
        assert_eq!(
            sessions.liveness(ONE, EPOCH, at(62_000), TIMEOUT),
            Liveness::Expired
        );
    }

    #[test]
    fn a_new_registration_starts_a_new_session() {
        let mut sessions = Sessions::default();
        sessions.heartbeat(ONE, EPOCH, at(0));
        let newer = BrokerEpoch(6);
        assert_eq!(
            sessions.liveness(ONE, newer, at(9_000), TIMEOUT),
            Liveness::Suspicious
        );
        sessions.heartbeat(ONE, EPOCH, at(9_500));
        assert_eq!(
            sessions.liveness(ONE, newer, at(11_000), TIMEOUT),
            Liveness::Expired,
            "the old process does not count"
        );
    }

    #[test]
    fn a_paused_controller_expires_no_sessions() {
        let mut sessions = Sessions::default();
        sessions.heartbeat(ONE, EPOCH, at(0));
        sessions.extend_all(at(10_000));
        assert_eq!(
            sessions.liveness(ONE, EPOCH, at(10_100), TIMEOUT),
            Liveness::Regular
        );
        assert!(sessions.is_alive(ONE, at(10_100), TIMEOUT));
    }
}
