//! The source's knowledge of its session at the broker, which is stored as its position.
//!
//! A broker answers each subscription with its retained messages, so the source subscribes only if
//! the session may lack a filter. The broker's "session present" cannot tell that alone: a connection
//! that ends before its subscription leaves an empty session. So each attempt is stored beforehand.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

const WARNINGS_MAX: usize = 8;
/// A connection that ends before this time counts as short.
const SHORT_CONNECTION: Duration = Duration::from_secs(10);
/// Number of short connections in a row that indicates another client with the same id.
const SHORT_CONNECTIONS_MAX: u32 = 3;
/// Time after which a broker has saved a subscription. Mosquitto saves every 30 minutes.
const SAVED_AFTER: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    /// Client id of the last session that had subscriptions.
    client_id: Option<String>,
    /// Filters that the session may have.
    filters: BTreeSet<String>,
    /// Set if the session has all of `filters` with QoS 1, unless the broker has lost it.
    is_subscribed: bool,
    /// Filters that were added or removed so recently that a crash of the broker can undo it. The
    /// session would still be present, so each connection repeats these changes.
    #[serde(default)]
    unsaved: BTreeSet<String>,
    short_connections: u32,
    /// Last value of the broker's count of dropped messages.
    dropped: Option<u64>,
    pub warnings: Vec<String>,
}

/// Changes of the subscriptions after a connection is accepted.
pub(crate) struct Changes {
    pub subscribe: Vec<String>,
    pub unsubscribe: Vec<String>,
}

impl Session {
    /// Notes an attempt to connect. Returns the changes for a broker that still has the session.
    pub fn attempt(&mut self, client_id: &str, wanted: &BTreeSet<String>) -> Changes {
        let is_known = self.is_subscribed && self.client_id.as_deref() == Some(client_id);
        let mut subscribe = Vec::from_iter(wanted.iter().cloned());
        if !self.filters.is_empty() {
            self.unsaved.extend(&self.filters ^ wanted);
        }
        subscribe.retain(|filter| !is_known || self.unsaved.contains(filter));
        let unsubscribe = self.unsaved.difference(wanted).cloned().collect();
        self.filters.extend(wanted.iter().cloned());
        self.is_subscribed = false;
        Changes {
            subscribe,
            unsubscribe,
        }
    }

    /// Notes that the broker has accepted the connection at the time `now`.
    pub fn connected(&mut self, client_id: &str, is_present: bool, now: &str) {
        match self.client_id.take() {
            Some(former) if former != client_id => self.warn(format!(
                "the client id has changed, so the messages that the broker keeps for {former:?} are not read: set `client_id` to it to get them"
            )),
            Some(_) if !is_present => self.warn(format!(
                "at {now} the broker no longer had the session {client_id:?}, so the messages since the last connection are lost: turn on the broker's persistence, raise its session expiry, and give no other client this id"
            )),
            former => self.client_id = former,
        }
    }

    /// Notes that the broker has made all changes. It has granted only QoS 0 for `downgraded`.
    pub fn subscribed(&mut self, client_id: &str, wanted: BTreeSet<String>, downgraded: &[String]) {
        self.client_id = Some(client_id.to_owned());
        self.filters = wanted;
        // The next connection asks for QoS 1 again.
        self.is_subscribed = downgraded.is_empty();
        if !downgraded.is_empty() {
            self.warn(downgrade_warning(downgraded));
        }
    }

    /// Notes that a connection of this age still works.
    pub fn still_connected(&mut self, age: Duration) {
        if age >= SAVED_AFTER {
            self.unsaved.clear();
        }
    }

    /// Notes that a connection of this age has ended with an error.
    pub fn disconnected(&mut self, client_id: &str, age: Duration) {
        self.short_connections = if age < SHORT_CONNECTION {
            SHORT_CONNECTIONS_MAX.min(self.short_connections + 1)
        } else {
            0
        };
        if self.short_connections == SHORT_CONNECTIONS_MAX {
            self.warn(format!(
                "{SHORT_CONNECTIONS_MAX} connections in a row ended within seconds, as they do if another client has the id {client_id:?}. The messages that it receives are missing here: give one of the two another `client_id`"
            ));
        }
    }

    /// Returns whether to subscribe to the count of dropped messages. Some brokers close the
    /// connection at a subscription to `$SYS`, which must not look like another client.
    pub const fn may_watch_drops(&self) -> bool {
        self.short_connections < SHORT_CONNECTIONS_MAX - 1
    }

    /// Notes the broker's count of dropped messages, which starts at 0 with the broker.
    pub fn count_drops(&mut self, count: u64) {
        let former = self.dropped.replace(count);
        if count > 0 && former.is_some_and(|former| former != count) {
            self.warn("the broker has dropped messages because the queue of a client was full, so they may be missing here: its log names the client. Raise its max_queued_messages and max_inflight_messages, or set `warn_of_drops` to false".to_owned());
        }
    }

    fn warn(&mut self, warning: String) {
        if self.warnings.contains(&warning) {
            return;
        }
        // The first warnings stay, because they date the first loss.
        self.warnings.truncate(WARNINGS_MAX - 1);
        self.warnings.push(warning);
    }
}

pub(crate) fn downgrade_warning(filters: &[String]) -> String {
    format!(
        "the broker grants only QoS 0 for {filters:?}, so their messages are lost while the source is not connected: allow QoS 1 at the broker (Mosquitto: max_qos), and restart the connector"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_of_0_1_0_keeps_its_subscriptions() {
        let stored = r#"{"client_id":"c","filters":["a/#"],"is_subscribed":true,"short_connections":0,"dropped":null,"warnings":[]}"#;
        let session: Session = serde_json::from_str(stored).unwrap();
        assert!(session.is_subscribed && session.unsaved.is_empty());
        assert_eq!(session.filters, ["a/#".to_owned()].into());
    }
}
