//! Sources that refuse, fail or differ. They are Millstream nodes, which start faster than Kafka.

use super::{
    TIMEOUT, assert_has, call, create, get, promote, row, script, spec, until, until_equal,
};
use millstream_e2e::{Node, Tap, eventually, run_program};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

fn create_topic(node: &Node, name: &str, options: &[&str]) {
    let options = options.iter().flat_map(|option| ["--config", *option]);
    let args = ["topic", "create", name, "--partitions", "1"].into_iter();
    node.ok(&args.chain(options).collect::<Vec<_>>());
}

fn produce(node: &Node, topic: &str, count: usize) {
    let mut command = Command::new(millstream_e2e::binary());
    command.args(["topic", "produce", topic, "--http", &node.http]);
    run_program(&mut command, &"record\n".repeat(count));
}

fn until_end(node: &Node, topic: &str, end: u64) {
    eventually(&format!("{topic} ends at {end}"), TIMEOUT, || {
        let topic = get(node, &format!("/v1/topics/{topic}"));
        (topic["partition_details"][0]["high_watermark"] == end).then_some(())
    });
}

/// Waits until the first copy is complete and stored, and pauses the link.
fn pause(node: &Node) {
    eventually("the first copy is complete", TIMEOUT, || {
        let link = get(node, "/v1/connectors/old");
        (link["progress"]["phase"] == "streaming" && link["lag"] == 0).then_some(())
    });
    node.ok(&["connector", "pause", "old"]);
    until(node, "the link is paused", |link| link["state"] == "paused");
}

fn until_problem(node: &Node, words: &str) {
    eventually(&format!("a problem has {words:?}"), TIMEOUT, || {
        let problems = get(node, "/v1/cluster/problems");
        problems.to_string().contains(words).then_some(())
    });
}

#[test]
fn a_topic_that_differs_stops_and_the_others_go_on() {
    let source = Node::start(&["log.cleaner.backoff.ms=100"]);
    let node = Node::start(&[]);
    for name in ["kept", "overtaken", "recreated", "taken", "gone"] {
        create_topic(&source, name, &[]);
        produce(&source, name, 3);
    }
    let compacted = [
        "cleanup.policy=compact",
        "segment.ms=100",
        "min.cleanable.dirty.ratio=0.001",
    ];
    create_topic(&source, "keys", &compacted);
    script(&["compact", &source.kafka, "keys"]);
    create_topic(&node, "taken", &[]);
    let settings = json!({"url": source.kafka, "topics": ["*", "absent"]});
    let probed = call(&node, "POST", "/v1/connectors/validate", &spec(&settings));
    assert_has(&probed, &["exist here, and are not copied: taken"]);
    create(&node, &settings);
    pause(&node);

    change_topics(&source);
    node.ok(&["connector", "resume", "old"]);

    let link = until(&node, "four topics stop", |link| {
        link["topics"].to_string().matches("\"stopped\"").count() == 4 && link["lag"] == 0
    });
    for (topic, words) in [
        (
            "overtaken",
            ["starts at offset 5", "copy ends at 3", "--force"],
        ),
        (
            "recreated",
            ["created again", "--force", "topic delete recreated"],
        ),
        ("gone", ["deleted in the source", "--force", "'gone'"]),
        (
            "keys",
            ["compacted the offsets", "delete.retention.ms", "--force"],
        ),
        ("taken", ["exists here", "exclude_topics", "not_copied"]),
        ("absent", ["does not list it", "Describe", "not_copied"]),
    ] {
        assert_has(row(&link, "topic", topic), &words);
    }
    until_equal(&source.kafka, &node.kafka, &["kept"]);
    for (topic, end) in [
        ("overtaken", 3),
        ("recreated", 3),
        ("gone", 3),
        ("taken", 0),
    ] {
        until_end(&node, topic, end);
    }
    stops_end_only_by_their_remedies(&node);
}

fn change_topics(source: &Node) {
    source.ok(&[
        "topic",
        "alter",
        "keys",
        "--config",
        "delete.retention.ms=100",
    ]);
    script(&["compact", &source.kafka, "keys"]);
    produce(source, "overtaken", 2);
    call(source, "DELETE", "/v1/topics/gone", &Value::Null);
    call(source, "DELETE", "/v1/topics/recreated", &Value::Null);
    source.ok(&["topic", "empty", "overtaken", "--yes"]);
    create_topic(source, "recreated", &[]);
    produce(source, "recreated", 5);
    source.ok(&["topic", "alter", "kept", "--partitions", "2"]);
    produce(source, "kept", 4);
}

fn stops_end_only_by_their_remedies(node: &Node) {
    until_problem(node, "is stopped");
    assert_has(&get(node, "/v1/links"), &["is stopped", "\"lag\":null"]);
    assert_has(
        &promote(node, &json!({})),
        &["nothing was promoted", "is stopped"],
    );
    assert_has(
        &promote(node, &json!({"topics": ["taken"]})),
        &["has no copy"],
    );
    let reset = call(
        node,
        "POST",
        "/v1/connectors/old/reset",
        &json!({"to": "earliest"}),
    );
    assert_has(&reset, &["still copies"]);

    let forced = promote(node, &json!({"topics": ["overtaken"], "force": true}));
    assert_eq!(forced["promoted"][0]["end_offsets"], json!([3]), "{forced}");
    produce(node, "overtaken", 1);
    call(node, "DELETE", "/v1/topics/recreated", &Value::Null);
    node.ok(&["connector", "restart", "old"]);
    until_end(node, "recreated", 5);
    until(node, "the stop outlasts the restart", |link| {
        row(link, "topic", "keys")["state"] == "stopped"
    });
}

#[test]
fn a_source_that_is_down_truncated_or_written_to_late_is_reported() {
    let mut source = Node::start(&[]);
    let node = Node::start(&[]);
    for name in ["late", "orders"] {
        create_topic(&source, name, &[]);
        produce(&source, name, 3);
    }
    create(&node, &json!({"url": source.kafka, "topics": ["*"]}));
    until_end(&node, "late", 3);
    until_end(&node, "orders", 3);

    assert!(source.stop());
    let saved = source.folder().join("saved");
    run_program(
        Command::new("cp").arg("-a").arg(source.data()).arg(&saved),
        "",
    );
    let link = until(&node, "the outage shows", |link| {
        link["state"] == "retrying"
    });
    assert_has(
        &link["error"],
        &[&source.kafka, "tries again", "promote old --force"],
    );
    let forced = promote(&node, &json!({"topics": ["late"], "force": true}));
    assert_has(&forced["warnings"], &["unknown number of offsets"]);
    source.restart();
    produce(&source, "orders", 4);
    until_end(&node, "orders", 7);
    until(&node, "the outage is over", |link| link["error"].is_null());

    produce(&source, "late", 2);
    let link = until(&node, "the late records show", |link| {
        row(link, "topic", "late")["late_offsets"] == 2
    });
    assert_has(
        &link["warnings"],
        &["'late'", "3 to 4 of partition 0", "Move its producers"],
    );
    until_problem(&node, "offsets that are not here");
    until_end(&node, "late", 3);

    // The source loses its last four records.
    source.kill();
    std::fs::remove_dir_all(source.data()).unwrap();
    std::fs::rename(&saved, source.data()).unwrap();
    source.restart();
    let link = until(&node, "the topic stops", |link| {
        row(link, "topic", "orders")["state"] == "stopped"
    });
    assert_has(
        row(&link, "topic", "orders"),
        &["truncated partition 0 at offset 3", "ends at 7"],
    );
    until_end(&node, "orders", 7);
}

#[test]
fn a_wrong_password_is_named_and_acls_are_copied_after_a_preview() {
    let source = Node::start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.users=root:right-word",
    ]);
    let mut node = Node::start(&[]);
    source.ok(&[
        "acl",
        "create",
        "billing",
        "--operation",
        "read",
        "--topic",
        "orders",
    ]);
    let mut settings =
        json!({"url": source.kafka, "topics": ["*"], "user": "root", "password": "wrong-word"});
    let probed = call(&node, "POST", "/v1/connectors/validate", &spec(&settings));
    assert_eq!(probed["valid"], false, "{probed}");
    create(&node, &settings);
    let link = until(&node, "the link fails", |link| link["state"] == "failed");
    assert_has(
        &link["error"],
        &["'root'", "password is wrong", "`password`"],
    );
    assert!(!(link.to_string() + &node.log()).contains("wrong-word"));

    settings["password"] = json!("right-word");
    let probed = call(&node, "POST", "/v1/connectors/validate", &spec(&settings));
    assert_has(&probed, &["check these numbers", "groups 0"]);
    create(&node, &settings);
    let refused = call(&node, "POST", "/v1/links/old/acls", &json!({"apply": true}));
    assert_has(&refused, &["need an administrator"]);
    node.kill();
    node.restart_with("super.users=User:ANONYMOUS");
    let acls = |apply: bool| {
        call(
            &node,
            "POST",
            "/v1/links/old/acls",
            &json!({"apply": apply}),
        )
    };
    for apply in [false, true] {
        let copy = acls(apply);
        assert_has(
            &copy["acls"][0],
            &["User:billing", "read", "orders", "\"new\""],
        );
        assert_eq!(
            (&copy["applied"], &copy["users_to_create"]),
            (&json!(apply), &json!(["billing"]))
        );
    }
    assert_eq!(acls(false)["acls"][0]["state"], "exists");
}

fn commit(node: &Node, topic: &str, offset: u64) {
    let line = format!("group reset {topic}-readers --topic {topic} --to {offset} --create --yes");
    node.ok(&Vec::from_iter(line.split(' ')));
}

#[test]
fn logs_without_ids_are_told_apart_and_moved_groups_are_not_set_back() {
    let tap = Tap::new();
    let source = Node::start(&[&format!("advertised.listeners=PLAINTEXT://{}", tap.address)]);
    tap.forward_to(&source.kafka);
    tap.hide_topic_ids();
    let node = Node::start(&[]);
    for name in ["emptied", "kept", "recreated"] {
        create_topic(&source, name, &[]);
        produce(&source, name, 5);
        commit(&source, name, 1);
    }
    source.ok(&["topic", "empty", "emptied", "--yes"]);
    create(&node, &json!({"url": tap.address, "topics": ["*"]}));
    pause(&node);
    for name in ["emptied", "recreated"] {
        call(
            &source,
            "DELETE",
            &format!("/v1/topics/{name}"),
            &Value::Null,
        );
        create_topic(&source, name, &[]);
        produce(&source, name, 7);
        commit(&source, name, 1);
    }
    produce(&source, "kept", 2);
    commit(&node, "kept", 5);
    commit(&node, "recreated", 5);
    node.ok(&["connector", "resume", "old"]);
    let link = until(&node, "the link has caught up", |link| link["lag"] == 0);
    for name in ["emptied", "recreated"] {
        assert_has(
            row(&link, "topic", name),
            &["stopped", "another record", "offset 4"],
        );
        until_end(&node, name, 5);
    }
    until_end(&node, "kept", 7);

    for name in ["kept", "recreated"] {
        call(&node, "DELETE", &format!("/v1/topics/{name}"), &Value::Null);
    }
    let offset =
        |group: &str| get(&node, &format!("/v1/groups/{group}"))["offsets"][0]["offset"].as_u64();
    until_end(&node, "kept", 7);
    assert_eq!(
        eventually("the group has an offset", TIMEOUT, || offset(
            "kept-readers"
        )),
        5
    );
    until(&node, "the other group has a warning", |link| {
        link["warnings"]
            .to_string()
            .contains("the group had moved here")
    });
    assert_eq!(offset("recreated-readers"), None);
}

#[test]
fn a_new_password_is_read_and_a_silent_source_has_no_lag() {
    // The proxy keeps its port through a restart.
    let tap = Tap::new();
    let mut source = Node::start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.users=root:first",
        &format!("advertised.listeners=SASL_PLAINTEXT://{}", tap.address),
    ]);
    tap.forward_to(&source.kafka);
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(&[&format!("connector.folders={}", folder.path().display())]);
    let file = folder.path().join("password");
    std::fs::write(&file, "first").unwrap();
    for name in ["a", "b", "c"] {
        create_topic(&source, name, &[]);
    }
    let password = format!("${{file:{}}}", file.display());
    create(
        &node,
        &json!({"url": tap.address, "topics": ["*"], "user": "root", "password": password}),
    );
    until(&node, "the link has caught up", |link| link["lag"] == 0);
    assert!(source.stop());
    source.restart_with("sasl.users=root:second");
    tap.forward_to(&source.kafka);
    until(&node, "the login fails", |link| {
        link["error"].to_string().contains("password is wrong") && link["lag"].is_null()
    });
    std::fs::write(&file, "second").unwrap();
    until(&node, "the link has caught up", |link| link["lag"] == 0);

    let force = |topic: &str| promote(&node, &json!({"topics": [topic], "force": true}));
    assert_eq!(force("a")["warnings"], json!([]));
    source.signal("STOP");
    assert_has(&force("b")["warnings"], &["'b' lacks an unknown number"]);
    let link = until(&node, "the lag is unknown", |link| {
        row(link, "topic", "c")["lag"].is_null()
    });
    assert!(
        row(&link, "topic", "c")["reason"].is_null(),
        "only a timeout has ended the lag of 0"
    );
    source.kill();
}

#[test]
fn a_malformed_response_does_not_stop_the_node() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = listener.local_addr().unwrap().to_string();
    // The thread runs until the test process ends.
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let _ = claim_many_brokers(stream);
        }
    });
    let node = Node::start(&[]);
    create(&node, &json!({"url": url, "topics": ["*"]}));
    let link = until(&node, "the error shows", |link| link["state"] == "retrying");
    assert_has(&link["error"], &[&url, "malformed", "2147483647 elements"]);
    node.ok(&["topic", "create", "alive"]);
}

/// Offers version 4 of Metadata, and answers it with a count that no memory could hold.
fn claim_many_brokers(mut stream: TcpStream) -> std::io::Result<()> {
    let versions = [0, 0, 0, 0, 0, 1, 0, 3, 0, 4, 0, 4];
    let metadata = [0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff];
    for body in [&versions[..], &metadata[..]] {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut request)?;
        let length = u32::try_from(4 + body.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length[..], &request[4..8], body].concat())?;
    }
    Ok(())
}
