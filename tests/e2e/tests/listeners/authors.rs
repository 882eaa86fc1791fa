//! Deployments and open reads end with the rights of their users.

use crate::listeners::TIMEOUT;
use crate::listeners::http::{Curl, USERS};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};
use serde_json::json;
use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;

const RECORD: &str = r#"POST /v1/topics/salaries/records {"records": [{"value": {"a": 1}}]}"#;

/// Creates the topic `salaries` with one record, and the user ann, who may read it.
fn populate(node: &Node) -> [Curl; 2] {
    let users = ["root", "ann"].map(|name| Curl::user(node, name));
    users[0].create_user("bob", "write");
    users[0].create_user("ann", "none");
    node.ok(&["topic", "create", "salaries"]);
    users[0].expect(200, RECORD);
    read_right(node, "create");
    users
}

fn read_right(node: &Node, verb: &str) {
    node.ok(&[
        "acl",
        verb,
        "ann",
        "--operation",
        "read",
        "--topic",
        "salaries",
    ]);
}

fn create_stream(user: &Curl, name: &str) {
    let sql = format!("CREATE STREAM {name} AS SELECT _value FROM salaries");
    user.expect(201, &format!("POST /v1/streams {}", json!({"sql": sql})));
}

fn until_paused(root: &Curl, path: &str, words: &str) {
    let row = eventually(&format!("{path} is paused"), TIMEOUT, || {
        let row = root.json(200, &format!("GET /v1/{path}"));
        (row["state"] == "paused" && row["pause_reason"].is_string()).then_some(row)
    });
    assert!(row["error"].as_str().unwrap().contains(words), "{row}");
}

/// Waits for the condition of the alert `MillstreamPausedAfterError`.
fn until_alert(node: &Node) {
    eventually("the metrics show the pause", TIMEOUT, || {
        let text = Curl::user(node, "root").expect(200, "GET /metrics");
        let mut set = text
            .lines()
            .filter(|line| line.contains("name=\"copy\"") && !line.ends_with(" 0"));
        let is_active =
            |line: &str| line.starts_with("millstream_tasks{") && !line.contains("paused");
        let is_stopped = !set.clone().any(is_active);
        (is_stopped && set.any(|line| line.starts_with("millstream_task_last_error"))).then_some(())
    });
}

fn count(root: &Curl, topic: &str) -> usize {
    root.send(&format!("GET /v1/topics/{topic}/records"))
        .1
        .matches("\"offset\"")
        .count()
}

fn until_copied(root: &Curl, topic: &str, records: usize) {
    eventually("the records are copied", TIMEOUT, || {
        (count(root, topic) == records).then_some(())
    });
}

#[test]
fn deployments_pause_when_the_rights_of_their_author_end() {
    let mut node = Node::start(&[USERS]);
    let [root, ann] = populate(&node);
    let bob = Curl::user(&node, "bob");
    node.ok(&[
        "acl",
        "create",
        "ann",
        "--operation",
        "all",
        "--topic",
        "copy",
    ]);
    create_stream(&ann, "copy");
    create_stream(&bob, "other");
    until_copied(&root, "copy", 1);
    assert!(node.ok(&["stream", "list", "-o", "csv"]).contains(",ann,"));
    let authors = node.ok(&["sql", "-c", "SELECT author FROM system.streams"]);
    assert!(
        authors.contains("ann") && authors.contains("bob"),
        "{authors}"
    );

    read_right(&node, "delete");
    until_paused(&root, "streams/copy", "read on topic \"salaries\"");
    until_alert(&node);
    node.kill_and_restart();
    until_paused(&root, "streams/copy", "stream take-over copy");
    until_alert(&node);
    root.expect(200, RECORD);
    until_copied(&root, "other", 2);
    assert_eq!(count(&root, "copy"), 1);
    bob.expect(409, "POST /v1/streams/copy/resume {}");
    ann.expect(403, "POST /v1/streams/copy/take-over {}");
    read_right(&node, "create");
    ann.expect(200, "POST /v1/streams/copy/resume {}");
    until_copied(&root, "copy", 2);

    node.ok(&["user", "delete", "ann"]);
    until_paused(&root, "streams/copy", "\"ann\" was deleted");
    node.ok(&["user", "alter", "bob", "--role", "read-only"]);
    until_paused(&root, "streams/other", "write on topic \"other\"");
    node.ok(&["stream", "take-over", "copy"]);
    root.expect(200, RECORD);
    until_copied(&root, "copy", 3);
    assert_eq!(root.json(200, "GET /v1/streams/copy")["author"], "root");
}

#[test]
fn author_removed_from_the_options_is_deleted() {
    let mut node = Node::start(&["sasl.users=root:root-password,ann:ann-password"]);
    let [root, ann] = ["root", "ann"].map(|name| Curl::user(&node, name));
    node.ok(&["topic", "create", "salaries"]);
    create_stream(&ann, "copy");
    node.kill();
    node.restart_with(USERS);
    until_paused(&root, "streams/copy", "\"ann\" was deleted");
}

#[test]
fn quiet_follows_end_with_the_right_to_read() {
    let node = Node::start(&[USERS]);
    let [_, ann] = populate(&node);
    let requests = [
        "GET /v1/topics/salaries/records?follow=true",
        r#"POST /v1/sql/follow {"query": "SELECT _value FROM salaries"}"#,
        r#"POST /v1/sql {"query": "SELECT value FROM salaries, generate_series(1, 1000000000000) WHERE value <= 20000 OR value % 7 = 8"}"#,
    ];
    let followers = requests.map(|request| {
        let mut curl = ann.command(request).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(curl.stdout.take().unwrap());
        let mut first = String::new();
        output.read_line(&mut first).unwrap();
        assert!(!first.contains("error"), "{first}");
        (curl, output)
    });
    read_right(&node, "delete");
    for (mut curl, mut output) in followers {
        let mut rest = String::new();
        output.read_to_string(&mut rest).unwrap();
        assert!(
            rest.contains("lacks the permission read"),
            "{:?}",
            rest.lines().nth_back(2)
        );
        curl.wait().unwrap();
    }
}

#[test]
fn a_source_needs_the_rights_on_the_topics_that_it_chooses() {
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.sql(
        "shop",
        "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)",
    );
    let node = Node::start(&[USERS]);
    let [root, ann] = ["root", "ann"].map(|name| Curl::user(&node, name));
    root.create_user("ann", "admin");
    let denial = |verb: &str| {
        let line = format!("acl {verb} ann --deny --operation write --topic shop.public.items");
        node.ok(&Vec::from_iter(line.split(' ')));
    };
    denial("create");
    let settings = json!({"url": database.url("shop"), "tables": ["items"]});
    let source = json!({"name": "shop", "type": "postgres-cdc", "settings": settings});
    ann.expect(201, &format!("POST /v1/connectors {source}"));
    eventually("the topic is refused", TIMEOUT, || {
        root.expect(200, "GET /v1/connectors/shop")
            .contains("lacks the permission write")
            .then_some(())
    });
    root.expect(404, "GET /v1/topics/shop.public.items");
    denial("delete");
    ann.expect(200, "POST /v1/connectors/shop/restart {}");
    until_copied(&root, "shop.public.items", 1);
    denial("create");
    until_paused(
        &root,
        "connectors/shop",
        "write on topic \"shop.public.items\"",
    );
}
