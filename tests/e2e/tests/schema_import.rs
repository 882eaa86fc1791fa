//! `schema import` from a registry with users, and the modes of the registry.

use millstream_e2e::{Node, binary};
use serde_json::{Value, json};
use std::process::{Command, Output};

const USERS: &str = "sasl.users=root:secret";

/// Sends a request as the first user, and returns the body of the response.
fn call(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let output = Command::new("curl")
        .args(["-s", "--noproxy", "*", "-u", "root:secret", "-X", method])
        .args(["--json", &body.to_string(), &format!("{}{path}", node.http)])
        .output();
    serde_json::from_slice(&output.unwrap().stdout).unwrap()
}

fn get(node: &Node, path: &str) -> Value {
    call(node, "GET", path, &Value::Null)
}

fn register(node: &Node, subject: &str, body: &Value) -> Value {
    call(node, "POST", &format!("/subjects/{subject}/versions"), body)
}

fn import(from: &Node, to: &Node) -> Output {
    Command::new(binary())
        .args(["schema", "import", "--from", &from.http, "--http", &to.http])
        .envs([
            ("MILLSTREAM_FROM_USER", "root"),
            ("MILLSTREAM_USER", "root"),
        ])
        .envs([
            ("MILLSTREAM_FROM_PASSWORD", "secret"),
            ("MILLSTREAM_PASSWORD", "secret"),
        ])
        .output()
        .unwrap()
}

/// Gives a registry sparse ids, a reference, a deleted version, and one schema under two ids.
fn fill(node: &Node) {
    let int = json!({"schema": "\"int\"", "id": 100_001, "version": 4});
    assert_eq!(register(node, "n-value", &int)["error_code"], 42205);
    call(node, "PUT", "/mode", &json!({"mode": "IMPORT"}));
    let order = json!({"schemaType": "PROTOBUF", "id": 90, "schema": "import 'a/b.proto'; message O { optional B b = 1; }",
        "references": [{"name": "a/b.proto", "subject": "a/b.proto", "version": 1}]});
    for (subject, body) in [
        ("n-value", int),
        ("n-value", json!({"schema": "\"string\"", "id": 8})),
        ("m-value", json!({"schema": "\"int\"", "id": 9})),
        (
            "a%2Fb.proto",
            json!({"schemaType": "PROTOBUF", "schema": "message B {}", "id": 7}),
        ),
        ("o-value", order),
    ] {
        assert_eq!(register(node, subject, &body)["id"], body["id"]);
    }
    assert_eq!(
        register(node, "x", &json!({"schema": "\"long\""}))["error_code"],
        42205
    );
    node.ok(&["schema", "mode", "readwrite"]);
    node.ok(&["schema", "delete", "n-value", "--version", "5"]);
    call(
        node,
        "PUT",
        "/config/n-value",
        &json!({"compatibility": "NONE"}),
    );
}

#[test]
fn a_registry_is_copied_with_its_ids() {
    let from = Node::start(&[USERS]);
    let mut to = Node::start(&[USERS]);
    fill(&from);
    let denied = to.fails(&["schema", "import", "--from", &from.http]);
    assert!(denied.contains("MILLSTREAM_FROM_USER"), "{denied}");
    to.ok(&["schema", "mode", "readonly"]);
    for _ in 0..2 {
        let output = import(&from, &to);
        assert!(output.status.success(), "{output:?}");
    }
    to.kill_and_restart();
    for (query, count) in [("", 4), ("deleted=true", 5), ("offset=3&limit=2", 1)] {
        let path = format!("/schemas?{query}");
        assert_eq!(get(&to, &path), get(&from, &path));
        assert_eq!(get(&to, &path).as_array().unwrap().len(), count);
    }
    assert_eq!(get(&to, "/config/n-value")["compatibilityLevel"], "NONE");
    assert!(
        to.fails(&["schema", "delete", "n-value"])
            .contains("READONLY")
    );
    let long = json!({"schema": "\"long\""});
    assert_eq!(register(&to, "own", &long)["error_code"], 42205);
    to.ok(&["schema", "mode", "readwrite", "--subject", "own"]);
    assert_eq!(register(&to, "own", &long)["id"], 100_002);

    register(&from, "later", &json!({"schema": "\"float\""}));
    register(&from, "own", &json!({"schema": "\"double\""}));
    let output = import(&from, &to);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    for words in [
        "5 of 7 versions",
        "100002 belongs to another schema",
        "has the id 100002 here",
    ] {
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(get(&to, "/schemas/ids/100002")["schema"], long["schema"]);
}
