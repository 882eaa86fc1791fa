//! Links: the move from Apache Kafka with the same offsets, and sources that misbehave.

mod bad_input;
mod copies;
mod from_kafka;
mod standby;

use millstream_e2e::{Node, eventually, run_script};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request, and returns the body of the response, or null without one.
fn call(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let output = Command::new("curl")
        .args(["-s", "--noproxy", "*", "-X", method])
        .args(["--json", &body.to_string(), &format!("{}{path}", node.http)])
        .output();
    serde_json::from_slice(&output.unwrap().stdout).unwrap_or_default()
}

fn get(node: &Node, path: &str) -> Value {
    call(node, "GET", path, &Value::Null)
}

fn spec(settings: &Value) -> Value {
    json!({"name": "old", "type": "link", "settings": settings})
}

/// Creates or changes the link "old".
fn create(node: &Node, settings: &Value) {
    let created = call(node, "POST", "/v1/connectors", &spec(settings));
    assert_eq!(created["name"], "old", "{created}");
}

fn promote(node: &Node, request: &Value) -> Value {
    call(node, "POST", "/v1/links/old/promote", request)
}

/// Waits for a status of the link, and prints each different one for the case of a failure.
fn until(node: &Node, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    eventually(what, TIMEOUT, || {
        let link = get(node, "/v1/links/old");
        if link != last {
            println!("{link}");
            last = link.clone();
        }
        is_reached(&link).then_some(link)
    })
}

/// Returns the row of a topic or a group, or null.
fn row<'a>(link: &'a Value, kind: &str, name: &str) -> &'a Value {
    let mut rows = link[format!("{kind}s")].as_array().into_iter().flatten();
    rows.find(|row| row[kind] == name).unwrap_or(&Value::Null)
}

fn script(args: &[&str]) -> Vec<Value> {
    run_script("link.py", args, &[])
}

#[track_caller]
fn assert_has(value: &Value, words: &[&str]) {
    let text = value.to_string().replace("\\\"", "'");
    assert!(
        words.iter().all(|word| text.contains(word)),
        "expected {words:?} in {text}"
    );
}

/// Waits until both clusters give a consumer the same records, and returns them.
fn until_equal(source: &str, copy: &str, topics: &[&str]) -> Vec<Value> {
    let dump = |bootstrap: &str| script(&[&["dump", bootstrap], topics].concat());
    let expected = dump(source);
    eventually(
        "the copy has the records of the source",
        TIMEOUT / 10,
        || {
            let found = dump(copy);
            let difference = expected.iter().zip(&found).find(|(a, b)| a != b);
            println!(
                "{} of {} lines; {difference:?}",
                found.len(),
                expected.len()
            );
            (found == expected).then_some(())
        },
    );
    expected
}
