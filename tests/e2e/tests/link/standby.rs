//! A promoted standby has the topics of queues, delays and streams, but not their progress.

use super::{TIMEOUT, assert_has, create, get, promote, row, until};
use millstream_e2e::{Node, eventually, run_program};
use serde_json::json;
use std::process::Command;

const STREAM: &str = "CREATE STREAM big WITH (topic = 'big') AS SELECT n FROM orders";

fn ok(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn assert_refused(node: &Node, line: &str, words: &str) {
    let error = node.fails(&Vec::from_iter(line.split(' ')));
    assert!(error.contains(words), "{error}");
}

fn produce(node: &Node, arguments: &str, value: &str) {
    let mut command = Command::new(millstream_e2e::binary());
    command.args(["topic", "produce", "--http", &node.http]);
    run_program(command.args(arguments.split(' ')), value);
}

/// Waits for the value `last`, and returns all values.
fn values_up_to(node: &Node, topic: &str, last: &str) -> String {
    eventually(&format!("{topic} has {last}"), TIMEOUT, || {
        let values = ok(node, &format!("topic consume {topic} -f %v")).replace('\n', ";");
        values.contains(last).then_some(values)
    })
}

fn start_source() -> Node {
    let source = Node::start(&[]);
    for line in [
        "topic create orders --partitions 1",
        "topic create reminders --partitions 1",
        "delay create reminders",
        "queue create jobs",
        "queue create mail",
        "queue create other",
        "queue send jobs finished --delay 1s",
        "queue send mail open",
        "queue receive jobs --delete --wait 20s",
    ] {
        ok(&source, line);
    }
    produce(&source, "orders", r#"{"n":1}"#);
    ok(&source, "schema infer orders --register");
    source.ok(&["sql", "-c", STREAM]);
    produce(
        &source,
        "reminders.delayed --header millstream.deliver.after=3600000",
        "waits",
    );
    produce(&source, "reminders.delayed", "delivered");
    values_up_to(&source, "reminders", "delivered");
    values_up_to(&source, "big", "1");
    source
}

#[test]
fn a_queue_exists_only_after_its_copy_has_got_its_options() {
    let source = Node::start(&[]);
    ok(
        &source,
        "topic create queue.jobs -c retention.bytes=1000000",
    );
    let node = Node::start(&[]);
    create(
        &node,
        &json!({"url": source.kafka, "topics": ["queue.jobs"]}),
    );
    until(&node, "the topic is copied", |link| {
        row(link, "topic", "queue.jobs")["lag"] == 0
    });
    promote(&node, &json!({"force": true}));
    // These options make the first creation fail at the topic.
    ok(
        &node,
        "topic alter queue.jobs -c remote.storage.enable=true -c local.retention.ms=7200000",
    );
    let line = "queue create jobs --from earliest";
    assert_refused(
        &node,
        &format!("{line} --retention 1h"),
        "local.retention.ms",
    );
    ok(&node, line);
    let options = &get(&node, "/v1/topics/queue.jobs")["configs"];
    assert_eq!(options["retention.bytes"], "-1");
}

#[test]
fn objects_on_copied_topics_must_state_their_start() {
    let source = start_source();
    let node = Node::start(&[]);
    create(
        &node,
        &json!({"url": source.kafka, "topics": ["reminders"]}),
    );
    let link = until(&node, "the link has caught up", |link| link["lag"] == 0);
    assert_has(&link["warnings"], &["can't list them", "--registry"]);

    let topics = [
        "*",
        "big",
        "reminders.delayed",
        "queue.jobs",
        "queue.jobs.delayed",
        "queue.mail",
    ];
    let registry = format!("http://{}", source.http.trim_start_matches("http://"));
    create(
        &node,
        &json!({"url": source.kafka, "topics": topics, "registry": registry}),
    );
    let link = until(&node, "all is copied", |link| {
        link["lag"] == 0 && row(link, "topic", "big")["lag"] == 0
    });
    let objects = ["queue 'jobs'", "delay 'reminders'", "stream 'big'"];
    assert_has(&link["warnings"], &objects);
    assert_has(
        row(&link, "topic", "queue.other"),
        &["not_copied", "belongs to the queue 'other'"],
    );
    assert_refused(&node, "queue create jobs --from latest", "link promote");
    assert_refused(&node, "queue create reader --topic orders", "--from");
    assert_has(
        &promote(&node, &json!({"force": true}))["warnings"],
        &objects,
    );
    ok(&node, "link delete old");

    assert_refused(&node, "queue create jobs", "--from");
    ok(&node, "queue create jobs --from latest");
    ok(&node, "queue send jobs new --delay 1s");
    assert_eq!(ok(&node, "queue receive jobs -n 10 --wait 20s"), "new\n");
    ok(&node, "queue create mail --from earliest");
    ok(&node, "queue send mail later --delay 15m");
    assert_eq!(ok(&node, "queue receive mail -n 10"), "open\n");

    assert_refused(&node, "delay create reminders", "--from");
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    ok(&node, &format!("delay create reminders --from {now}"));
    produce(&node, "reminders.delayed", "new");
    assert_eq!(values_up_to(&node, "reminders", "new"), "delivered;new;");
    eventually("one reminder waits", TIMEOUT, || {
        (get(&node, "/v1/delays/reminders")["waiting"] == 1).then_some(())
    });

    let error = node.fails(&["sql", "-c", STREAM]);
    assert!(error.contains("start = 'latest'"), "{error}");
    node.ok(&["sql", "-c", &STREAM.replace(')', ", start = 'latest')")]);
    eventually("the stream has started", TIMEOUT, || {
        (get(&node, "/v1/streams/big")["status"]["caught_up"] == true).then_some(())
    });
    produce(&node, "orders", r#"{"n":2}"#);
    assert_eq!(values_up_to(&node, "big", "2"), r#"{"n":1};{"n":2};"#);

    ok(&node, "bus create shop");
    let rule = r#"rule create r --bus shop --pattern {"type":["a"]} --to-topic reminders"#;
    assert_refused(&node, rule, "must state its start");
    ok(&node, &format!("{rule} --from latest"));
}
