//! The conformance suite of sources that read a queue: a message is acknowledged only when it is in
//! the log or the error policy has dealt with it.

use super::{DEAD_LETTERS, Process, TOPIC, key, merged};
use crate::ConnectorTypes;
use millstream_task::{State, Topics};
use millstream_task_memory::Operation;
use millstream_types::ErrorKind;
use serde_json::{Value, json};

const APPEND_BYTES_MAX: usize = 2_000;

/// The broker that a source reads.
pub trait Queue {
    /// Returns `type` and `settings` of the source.
    fn spec(&self) -> Value;

    /// Sends messages and waits until the broker has them. It also works during an outage.
    fn send(&self, values: &[&str]);

    /// Begins or ends an outage between the source and the broker.
    fn set_available(&mut self, is_available: bool);
}

/// Runs all cases with one connector. It blocks, so call it from a plain `#[test]`.
pub fn check_queue(types: ConnectorTypes, queue: &mut dyn Queue) {
    let mut process = Process::start(types);
    let topics = process.node.topics.clone();
    topics.set_append_bytes_max(APPEND_BYTES_MAX);
    deploy(&process, queue, "fail");
    process.until("the source is ready", || {
        process.status().is_some_and(|status| status.caught_up)
    });

    // A kill between the receipt and the append loses nothing.
    topics.fail_next(Operation::Append, 10_000, ErrorKind::Unavailable);
    queue.send(&["1", "2"]);
    process.until_error(State::Retrying);
    process.kill();
    topics.clear_faults();
    queue.send(&["3"]);
    process.restart();
    assert_values(&process, &["1", "2", "3"]);

    queue.set_available(false);
    process.until_error(State::Retrying);
    queue.send(&["4"]);
    queue.set_available(true);
    assert_values(&process, &["1", "2", "3", "4"]);

    // The policy `fail` leaves a refused message in the queue.
    queue.send(&[&"x".repeat(APPEND_BYTES_MAX + 1), "5"]);
    let message = process.until_error(State::Failed);
    assert!(message.contains("rejected it"), "{message}");
    // A dead letter is the only copy of its message, so it is written whole or not at all.
    deploy(&process, queue, "dead-letter");
    let message = process.until_error(State::Retrying);
    assert!(message.contains("no other topic has"), "{message}");
    deploy(&process, queue, "skip");
    process.until("the message is skipped", || {
        (process.status()).is_some_and(|status| status.counts.records_failed > 0)
    });
    assert_values(&process, &["1", "2", "3", "4", "5"]);
    deploy(&process, queue, "dead-letter");
    let append_to = |name| Operation::AppendTo(topics.topic(name).unwrap().id);
    topics.fail_next(append_to(TOPIC), 10_000, ErrorKind::Invalid);
    queue.send(&["refused"]);
    process.until("a dead letter", || {
        topics.records(DEAD_LETTERS, 0).len() == 1
    });
    topics.clear_faults();

    // A kill between a refusal and its dead letter loses nothing. The source can store its position
    // at any time, and that append must not take the refusal.
    topics.fail_next(append_to(TOPIC), 10_000, ErrorKind::Invalid);
    topics.fail_next(append_to(DEAD_LETTERS), 10_000, ErrorKind::Unavailable);
    queue.send(&["6"]);
    process.until_error(State::Retrying);
    process.kill();
    topics.clear_faults();
    process.restart();
    assert_values(&process, &["1", "2", "3", "4", "5", "6"]);

    // An orderly restart repeats nothing.
    let before = process.node.values();
    process.block_on(process.host().restart(&key())).unwrap();
    queue.send(&["7"]);
    assert_values(&process, &["1", "2", "3", "4", "5", "6", "7"]);
    assert_eq!(process.node.values()[before.len()..], ["7"]);
}

fn deploy(process: &Process, queue: &dyn Queue, policy: &str) {
    let fields = json!({"topics": [TOPIC], "on_error": policy});
    process.deploy(merged(queue.spec(), fields));
}

/// Waits for the last value, and compares the first occurrences of all values.
#[track_caller]
fn assert_values(process: &Process, expected: &[&str]) {
    process.until("the last message arrives", || {
        process.node.values().last().map(String::as_str) == expected.last().copied()
    });
    let mut values = Vec::new();
    for value in process.node.values() {
        if !values.contains(&value) {
            values.push(value);
        }
    }
    assert_eq!(values, expected);
}
