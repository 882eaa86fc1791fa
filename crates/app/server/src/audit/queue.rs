//! Audit events that wait for their write, as lines of JSON. Refusals cannot crowd out changes.

use chrono::{DateTime, SecondsFormat};
use millstream_metadata::access::{AuditEvent, Outcome};
use serde_json::json;
use std::collections::VecDeque;

/// Limit of waiting events. Refusals may fill half of it.
const EVENTS_MAX: usize = 10_000;
const REFUSALS_PER_SECOND_MAX: usize = 100;
/// Limit of the refusals of one user, so that a client in a retry loop does not hide the refusals
/// of others.
const REFUSALS_PER_USER_MAX: usize = 20;
/// Size limit of each text in an event. Together with the limit of events per batch, it keeps a
/// batch below 1 MiB even if every byte is escaped.
const TEXT_BYTES_MAX: usize = 1_024;
const BATCH_EVENTS_MAX: usize = 40;

#[derive(Default)]
pub(super) struct Queue {
    node: i32,
    lines: VecDeque<String>,
    /// Unix time of the rate limit's window.
    second: i64,
    /// User of each refusal in that window.
    refused: Vec<String>,
    /// Events that were dropped and are not reported yet.
    dropped: u64,
}

impl Queue {
    pub(super) fn new(node: i32) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, event: AuditEvent<'_>, now_ms: i64) {
        let AuditEvent {
            caller,
            token,
            outcome,
            action,
            resource,
        } = event;
        let has_room = match outcome {
            Outcome::Changed => self.lines.len() < EVENTS_MAX,
            Outcome::Denied | Outcome::LoginFailed => {
                self.admits_refusal(truncate(&caller.user), now_ms)
            }
        };
        if !has_room {
            self.dropped += 1;
            return;
        }
        let mut line = json!({
            "time": time(now_ms), "node": self.node, "outcome": outcome,
            "user": truncate(&caller.user), "host": caller.host.to_canonical(), "protocol": caller.protocol,
            "action": truncate(action), "resource": truncate(resource),
        });
        if let Some(token) = token {
            line["token"] = truncate(token).into();
        }
        self.lines.push_back(line.to_string());
    }

    /// Queues an event with the number of dropped events, if there are any.
    pub(super) fn report_dropped(&mut self, now_ms: i64) {
        if self.dropped > 0 && self.lines.len() < EVENTS_MAX {
            let count = std::mem::take(&mut self.dropped);
            let line = json!({"time": time(now_ms), "node": self.node, "outcome": "dropped", "count": count});
            self.lines.push_back(line.to_string());
        }
    }

    /// Removes the next batch.
    pub(super) fn take(&mut self) -> Vec<String> {
        self.lines
            .drain(..self.lines.len().min(BATCH_EVENTS_MAX))
            .collect()
    }

    fn admits_refusal(&mut self, user: &str, now_ms: i64) -> bool {
        if self.second != now_ms / 1_000 {
            self.second = now_ms / 1_000;
            self.refused.clear();
        }
        let admits = self.lines.len() < EVENTS_MAX / 2
            && self.refused.len() < REFUSALS_PER_SECOND_MAX
            && self.refused.iter().filter(|other| *other == user).count() < REFUSALS_PER_USER_MAX;
        self.refused.extend(admits.then(|| user.to_owned()));
        admits
    }
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn time(ms: i64) -> String {
    DateTime::from_timestamp_millis(ms)
        .unwrap_or_default()
        .to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_metadata::access::Caller;

    fn push(queue: &mut Queue, user: &str, outcome: Outcome, now_ms: i64) {
        let caller = Caller {
            user: user.to_owned(),
            host: [127, 0, 0, 1].into(),
            protocol: "kafka",
        };
        queue.push(
            AuditEvent {
                caller: &caller,
                token: None,
                outcome,
                action: "read",
                resource: "topic:t",
            },
            now_ms,
        );
    }

    #[test]
    fn flood_of_refusals_hides_no_other_user() {
        let mut queue = Queue::new(1);
        (0..1_000).for_each(|at| push(&mut queue, "loud", Outcome::Denied, at));
        push(&mut queue, "quiet", Outcome::Denied, 999);
        queue.report_dropped(999);
        let lines = queue.take();
        assert_eq!(lines.len(), 22);
        assert!(
            lines[20].contains("quiet") && lines[21].contains(r#""count":980"#),
            "{lines:?}"
        );
    }

    #[test]
    fn refusals_leave_half_of_the_queue_to_changes() {
        let mut queue = Queue::new(1);
        (0..6_000).for_each(|second| push(&mut queue, "a", Outcome::LoginFailed, second * 1_000));
        assert_eq!(queue.lines.len(), EVENTS_MAX / 2);
        (0..6_000).for_each(|_| push(&mut queue, "a", Outcome::Changed, 0));
        assert_eq!((queue.lines.len(), queue.dropped), (EVENTS_MAX, 2_000));
    }
}
