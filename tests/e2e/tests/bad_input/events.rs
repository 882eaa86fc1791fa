//! Invalid CloudEvents, buses and rules.

use crate::bad_input::harness::{assert_contains, assert_refused, deployment, file, post};
use millstream_e2e::{Bystander, Node};

const ONE: &str = "application/cloudevents+json";
const BATCH: &str = "application/cloudevents-batch+json";

fn with(rest: &str) -> String {
    format!(r#"{{"specversion":"1.0","source":"/s","type":"t",{rest}}}"#)
}

/// Content type, body, and expected parts of the error message.
fn invalid_events() -> Vec<(&'static str, String, &'static [&'static str])> {
    [events_with_invalid_attributes(), invalid_bodies()].concat()
}

fn events_with_invalid_attributes() -> Vec<(&'static str, String, &'static [&'static str])> {
    vec![
        (
            ONE,
            r#"{"specversion":"1.0","id":"1","source":"/s"}"#.into(),
            &[
                "type: expected a string, since it is required",
                "found nothing",
            ],
        ),
        (
            ONE,
            r#"{"specversion":"0.3","id":"1","source":"/s","type":"t"}"#.into(),
            &["specversion: expected \"1.0\", found \"0.3\""],
        ),
        (
            ONE,
            with(r#""id":"""#),
            &["id: expected a string that is not empty"],
        ),
        (
            ONE,
            with(r#""id":7"#),
            &["id: expected a string that is not empty, found 7"],
        ),
        (
            ONE,
            with(r#""id":"1","time":"yesterday""#),
            &[
                "time: expected a time as in RFC 3339",
                "found \"yesterday\"",
            ],
        ),
        (
            ONE,
            with(r#""id":"1","Bad-Name":"x""#),
            &["Bad-Name: expected an attribute name of lower-case letters"],
        ),
        (
            ONE,
            with(r#""id":"1","data":1,"data_base64":"AA==""#),
            &["data_base64: expected nothing, since there is data"],
        ),
        (
            ONE,
            with(r#""id":"1","data_base64":"***""#),
            &["data_base64: expected a string in base64, found \"***\""],
        ),
    ]
}

fn invalid_bodies() -> Vec<(&'static str, String, &'static [&'static str])> {
    vec![
        (
            ONE,
            r#"{"specversion":"#.into(),
            &["the body is not JSON", "line 1 column 15"],
        ),
        (ONE, String::new(), &["the body is not JSON", "EOF"]),
        (ONE, "[1]".into(), &["expected a JSON object, found [1]"]),
        (ONE, "[".repeat(100_000), &["the body is not JSON"]),
        (
            BATCH,
            format!("[{},{{\"id\":\"6\"}}]", with(r#""id":"5""#)),
            &["event 2 of the batch is not a CloudEvent 1.0", "source"],
        ),
        (
            BATCH,
            "{}".into(),
            &["batch: expected a JSON array of events, found {}"],
        ),
        (
            BATCH,
            "[[]]".into(),
            &["event 1 of the batch", "expected a JSON object"],
        ),
        (
            "application/json",
            "{}".into(),
            &[
                "content type \"application/json\" is not a CloudEvent's",
                "ce-* headers",
            ],
        ),
        (
            "text/plain",
            "hello".into(),
            &[
                "does not take the content type \"text/plain\"",
                "application/cloudevents+json",
            ],
        ),
        (
            ONE,
            with(&format!(r#""id":"1","data":"{}""#, "x".repeat(1_000_000))),
            &["(id \"1\") has 1000", "at most 1000000 are accepted"],
        ),
    ]
}

#[test]
fn invalid_cloud_event_is_refused_with_the_attribute() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    node.ok(&["bus", "create", "shop"]);
    for (content_type, body, words) in invalid_events() {
        let (status, answer) = post(
            &node,
            "/v1/buses/shop/events",
            &[("content-type", content_type)],
            body,
        );
        assert_eq!(status, 400, "{answer}");
        let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
        assert_eq!(answer["error"]["kind"], "invalid");
        assert_contains(answer["error"]["message"].as_str().unwrap(), words);
        bystander.wait_for_progress();
    }
    let binary = [
        ("ce-specversion", "1.0"),
        ("ce-id", "1"),
        ("ce-source", "/s"),
    ];
    let (status, answer) = post(&node, "/v1/buses/shop/events", &binary, "x");
    assert_eq!(status, 400, "{answer}");
    assert_contains(&answer, &["type: expected a string, since it is required"]);
    let event = with(r#""id":"1""#);
    let (status, answer) = post(
        &node,
        "/v1/buses/none/events",
        &[("content-type", ONE)],
        event.clone(),
    );
    assert_eq!(status, 404, "{answer}");
    assert_contains(
        &answer,
        &[
            "bus \\\"none\\\" does not exist",
            "millstream bus create none",
        ],
    );
    let broken = file(&node, "broken.json", "{\"specversion\":");
    assert_refused(
        &node,
        &["bus", "put", "shop", &broken],
        2,
        &["broken.json is not a CloudEvent in JSON", "column 15"],
    );
    // None of the invalid events is on the bus, which still accepts valid ones.
    assert_eq!(node.ok(&["topic", "consume", "bus.shop"]), "");
    assert_eq!(
        post(
            &node,
            "/v1/buses/shop/events",
            &[("content-type", ONE)],
            event
        )
        .0,
        202
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn an_invalid_rule_is_refused_with_the_field_name() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["bus", "create", "shop"]);
    invalid_patterns_are_refused(&node);
    invalid_sources_and_targets_are_refused(&node);
    invalid_bus_commands_are_refused(&node);
    assert!(
        node.ok(&["rule", "list", "-o", "json"]).is_empty(),
        "nothing of that is deployed"
    );
    bystander.assert_unaffected(&node);
}

fn invalid_bus_commands_are_refused(node: &Node) {
    assert_refused(
        node,
        &["bus", "create", "bad name"],
        1,
        &["\"bus.bad name\"", "ASCII alphanumerics"],
    );
    assert_refused(node, &["bus", "create", "shop"], 1, &["already exists"]);
    assert_refused(
        node,
        &["bus", "describe", "none"],
        1,
        &["bus \"none\" does not exist"],
    );
}

fn assert_rule_refused(node: &Node, args: &[&str], code: i32, words: &[&str]) {
    assert_refused(
        node,
        &[&["rule", "create", "r"], args].concat(),
        code,
        words,
    );
}

fn invalid_patterns_are_refused(node: &Node) {
    let create =
        |args: &[&str], code: i32, words: &[&str]| assert_rule_refused(node, args, code, words);
    let on = |pattern: &'static str| ["--bus", "shop", "--to-topic", "out", "--pattern", pattern];
    create(
        &on("{\"type\":"),
        2,
        &["--pattern can't be read", "column 8"],
    );
    create(
        &on(r#"{"type":"x"}"#),
        1,
        &["rule \"r\": pattern field type: expected a list of tests, or an object, found \"x\""],
    );
    create(
        &on(r#"{"d":{"n":[{"numerc":[">",1]}]}}"#),
        1,
        &["pattern field d.n", "numeric", "found {\"numerc\""],
    );
    create(
        &on(r#"{"n":[{"numeric":[">","x"]}]}"#),
        1,
        &[
            "pattern field n[0].numeric: expected a list such as",
            "found [\">\",\"x\"]",
        ],
    );
}

fn invalid_sources_and_targets_are_refused(node: &Node) {
    let create =
        |args: &[&str], code: i32, words: &[&str]| assert_rule_refused(node, args, code, words);
    let to = ["--to-topic", "out"];
    create(
        &["--bus", "none", "--pattern", r#"{"a":[1]}"#, to[0], to[1]],
        1,
        &["bus \"none\" does not exist", "millstream bus create none"],
    );
    create(
        &[
            "--bus",
            "shop",
            "--pattern",
            r#"{"a":[1]}"#,
            "--to-url",
            "nowhere",
        ],
        1,
        &[
            "target.http.url: expected an address such as https://",
            "found \"nowhere\"",
        ],
    );
    create(
        &["--bus", "shop", "--pattern", r#"{"a":[1]}"#],
        2,
        &["the rule has no target", "--to-topic"],
    );
    create(
        &["--bus", "shop", to[0], to[1]],
        1,
        &["missing field `pattern`"],
    );
    create(
        &["--topic", "out", "--pattern", r#"{"a":[1]}"#, to[0], to[1]],
        1,
        &[
            "would read its own output",
            "\"out\"",
            "choose another topic",
        ],
    );
    let deep = format!("{}[1]{}", "{\"a\":".repeat(2_000), "}".repeat(2_000));
    create(
        &["--bus", "shop", "--pattern", &deep, to[0], to[1]],
        2,
        &["--pattern can't be read: recursion limit exceeded"],
    );
}

#[test]
fn rule_can_skip_invalid_events() {
    let node = Node::start(&[]);
    let bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "mixed"]);
    let records = r#"{"records":[{"value":"{\"a\":1}"},{"value":"not JSON"},{"value":null},{"value":"{\"a\":1}"}]}"#;
    assert_eq!(
        post(
            &node,
            "/v1/topics/mixed/records",
            &[("content-type", "application/json")],
            records
        )
        .0,
        200
    );
    let rule = [
        "rule",
        "create",
        "ones",
        "--topic",
        "mixed",
        "--pattern",
        r#"{"a":[1]}"#,
    ];
    node.ok(&[
        &rule[..],
        &["--to-topic", "matched", "--dead-letter-topic", "letters"],
    ]
    .concat());
    deployment(&node, "rule", "ones", |row| row["lag"] == 0);
    assert_eq!(node.ok(&["topic", "consume", "matched"]).lines().count(), 2);
    bystander.assert_unaffected(&node);
}
