//! Functions whose state is ten times their memory, under kills.

use super::{PATIENCE, START_MS, deploy, produce, random, rows, until_state, values};
use millstream_e2e::{Node, eventually};
use millstream_testing::scale;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const KILLS: u64 = 5;
/// All times are whole hours, so the time for which a slow test is idle changes nothing.
pub(super) const HOUR_MS: u64 = 3_600_000;
const ROUND_HOURS: u64 = 10;
pub(super) const GAP_HOURS: u64 = 15;
pub(super) const EXPIRY_HOURS: u64 = 30;
/// Least memory of a state or row.
const KEY_BYTES: u64 = 160;

/// The outputs that the modes `quiet` and `lookup` must write.
#[derive(Default)]
pub(super) struct Model {
    /// Count and hour of the last event, by user.
    states: BTreeMap<u64, (u64, u64)>,
    table: BTreeMap<u64, u64>,
    pub(super) counts: Vec<Value>,
    pub(super) lookups: Vec<Value>,
}

impl Model {
    pub(super) fn event(&mut self, user: u64, hour: u64) -> Value {
        let key = user.to_string();
        let (mut count, last) = self.states.get(&user).copied().unwrap_or((0, hour));
        if hour >= last + GAP_HOURS {
            self.counts.push(json!({"key": key, "quiet": count}));
        }
        if hour >= last + EXPIRY_HOURS {
            count = 0;
        }
        self.states.insert(user, (count + 1, hour));
        self.counts.push(json!({"key": key, "count": count + 1}));
        let found = self.table.get(&user);
        self.lookups.push(json!({"user": key, "found": found}));
        let value = json!({"user": key}).to_string();
        json!({"key": key, "timestamp": START_MS + hour * HOUR_MS, "value": value})
    }

    /// Changes or deletes a row, before the events of an hour.
    pub(super) fn row(&mut self, user: u64, hour: u64) -> Value {
        let value = (!random(user + hour).is_multiple_of(5)).then_some(hour);
        match value {
            Some(value) => self.table.insert(user, value),
            None => self.table.remove(&user),
        };
        let value = value.map(|value| value.to_string());
        json!({"key": user.to_string(), "timestamp": START_MS + hour * HOUR_MS - 1, "value": value})
    }

    /// Returns an event at which all timers fire and all states expire.
    pub(super) fn end(&mut self, hour: u64) -> Value {
        let quiet = |(user, (count, _)): (u64, _)| json!({"key": user.to_string(), "quiet": count});
        let states = std::mem::take(&mut self.states);
        self.counts.extend(states.into_iter().map(quiet));
        self.event(u64::MAX, hour + EXPIRY_HOURS)
    }
}

pub(super) fn assert_outputs(node: &Node, topic: &str, mut expected: Vec<Value>, key: &str) {
    let mut found = values(node, topic, expected.len());
    for outputs in [&mut expected, &mut found] {
        outputs.sort_by_cached_key(|output| output[key].to_string());
    }
    let mut pairs = found.iter().zip(&expected);
    assert_eq!(pairs.find(|(one, other)| one != other), None, "{topic}");
    assert_eq!(found.len(), expected.len(), "{topic}");
}

#[test]
fn timers_expiry_and_a_table_of_ten_times_the_memory_are_exact_after_kills() {
    let limit = 32_768 * scale();
    let users = 4500 * scale();
    let per_hour = 150 * scale();
    let mut node = Node::start(&["log.retention.ms=-1"]);
    for topic in ["events", "users"] {
        node.ok(&["topic", "create", topic, "--partitions", "1"]);
    }
    let guest = millstream_e2e::guest::conformance("rust");
    let options = format!("--input events --table users --state-bytes {limit}");
    deploy(
        &node,
        "lookups",
        &guest,
        &json!({"mode": "lookup"}),
        &options,
    );
    let settings = json!({"mode": "quiet", "gap_ms": GAP_HOURS * HOUR_MS, "expire_ms": EXPIRY_HOURS * HOUR_MS});
    let options = options + " --event-time --watermark-delay-ms 0";
    deploy(&node, "counts", &guest, &settings, &options);
    let mut model = Model::default();
    for round in 0..=KILLS {
        until_state(&node, "counts", "running");
        let first = round * ROUND_HOURS;
        let changed = (0..users).filter(|user| user % 3 == round % 3);
        produce(&node, "users", changed.map(|user| model.row(user, first)));
        let numbers = first * per_hour..(first + ROUND_HOURS) * per_hour;
        let events = numbers.map(|number| model.event(random(number) % users, number / per_hour));
        produce(&node, "events", events);
        if round == 0 {
            // Its first records find the newest rows, which must not be those of the next round.
            node.ok(&["wait", "function/lookups"]);
        }
        if round < KILLS {
            // The delay moves the kill through the phases of a commit, and of the move to disk.
            std::thread::sleep(Duration::from_millis(random(round) % 300));
            node.kill_and_restart();
        }
    }
    let hour = (KILLS + 1) * ROUND_HOURS;
    let states = model.states.values();
    let alive = states
        .filter(|(_, last)| last + EXPIRY_HOURS > hour)
        .count();
    assert!(alive.min(model.table.len()) as u64 * KEY_BYTES > 10 * limit);
    produce(&node, "events", std::iter::once(model.end(hour)));
    assert_outputs(&node, "counts", model.counts, "key");
    assert_outputs(&node, "lookups", model.lookups, "user");
    for function in ["counts", "lookups"] {
        let described = rows(&node, &["function", "describe", function, "-o", "json"]).remove(0);
        let status = &described["status"];
        assert!(status["disk_bytes"].as_u64() > Some(0), "{described}");
    }
    let user = model.table.keys().map(u64::to_string);
    for user in user.take(3) {
        eventually("the state has expired", PATIENCE, || {
            let shown = node.run(&["function", "state", "counts", &user]);
            let message = String::from_utf8_lossy(&shown.stderr);
            message.contains("has no state").then_some(())
        });
    }
}
