//! Wrong clocks, gaps in the input, and a year of a pipeline.

mod retention;
mod year;

use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
const FREQUENT_RETENTION: &str = "log.retention.check.interval.ms=200";

fn ok(node: &Node, line: &str) -> String {
    node.ok(&Vec::from_iter(line.split(' ')))
}

/// Returns the rows of a statement as CSV, without the heading.
fn sql(node: &Node, statement: &str) -> String {
    let text = node.ok(&["sql", "-o", "csv", "-c", statement]);
    Vec::from_iter(text.lines().skip(1)).join("\n")
}

fn until_rows(node: &Node, query: &str, expected: &str) {
    let mut last = String::new();
    eventually(&format!("{query} gives {expected:?}"), PATIENCE, || {
        let rows = sql(node, query);
        if rows != last {
            println!("{query}: {rows}");
            last = rows;
        }
        (last == expected).then_some(())
    });
}

fn until_problems(node: &Node, kind: &str, subjects: &str) {
    let query = format!("SELECT subject FROM system.problems WHERE kind = '{kind}' ORDER BY 1");
    until_rows(node, &query, subjects);
}

fn produce(node: &Node, arguments: &str, lines: &str) {
    let line = format!("topic produce {arguments} --http {}", node.http);
    run_program(Command::new(binary()).args(line.split(' ')), lines);
}

fn pause(node: &Node, (kind, name): (&str, &str)) {
    ok(node, &format!("{kind} pause {name}"));
    eventually(&format!("{name} has paused"), PATIENCE, || {
        let described = ok(node, &format!("{kind} describe {name} -o json"));
        described.contains(r#""state":"paused""#).then_some(())
    });
}

fn count(node: &Node, topic: &str) -> usize {
    ok(node, &format!("topic consume {topic}")).lines().count()
}

fn until_empty(node: &Node, topic: &str) {
    eventually(&format!("{topic} is empty"), PATIENCE, || {
        let records = node.run_if_alive(&["topic", "consume", topic]);
        records.filter(String::is_empty)
    });
}

/// Deploys the function `counter`, which counts the records of each key of `events`.
fn deploy_counter(node: &Node) {
    let guest = millstream_e2e::guest::conformance("rust");
    let options = r#"--input events --to counts --state --settings {"mode":"count"}"#;
    ok(
        node,
        &format!("function deploy counter {} {options}", guest.display()),
    );
}

fn last_count(node: &Node) -> Value {
    let counts = ok(node, "topic consume counts");
    serde_json::from_str::<Value>(counts.lines().last().unwrap()).unwrap()["count"].take()
}

#[test]
fn a_node_that_is_ahead_of_the_majority_deletes_nothing_by_age() {
    let mut cluster = Cluster::start(
        3,
        &[
            FREQUENT_RETENTION,
            "offsets.retention.check.interval.ms=200",
            "offsets.retention.minutes=10080",
            "offsets.topic.num.partitions=3",
        ],
    );
    for node in &mut cluster.nodes {
        node.set_clock_ahead(Duration::ZERO);
        node.kill_and_restart();
    }
    cluster.until_in_sync(3);
    let first = &cluster.nodes[0];
    // With one replica, each node leads one partition, also after a restart.
    ok(first, "topic create events -p 3 --replicas 1");
    ok(
        first,
        "topic create small -p 3 --replicas 1 -c retention.bytes=0",
    );
    let fill = |node: &Node, topic: &str| {
        (0..3).for_each(|index| produce(node, &format!("{topic} --partition {index}"), "x\n"));
    };
    fill(first, "events");
    ok(
        first,
        "group reset billing --topic events --to latest --create --yes",
    );
    let keeps_all = |node: &Node, ahead: usize| {
        until_problems(node, "clock_wrong", &format!("node {}", ahead + 1));
        // A whole round of retention lies between two deletions by size.
        for _ in 0..2 {
            fill(node, "small");
            until_empty(node, "small");
        }
        assert_eq!(count(node, "events"), 3);
        assert!(ok(node, "group list").contains("billing"));
    };
    for (index, node) in cluster.nodes.iter().enumerate() {
        node.set_clock_ahead(30 * DAY);
        keeps_all(node, index);
        let recent = "SELECT count(*) FROM events WHERE _timestamp > now() - INTERVAL '1 hour'";
        assert_eq!(sql(node, recent), "3");
        node.set_clock_ahead(Duration::ZERO);
    }
    cluster.nodes[2].set_clock_ahead(30 * DAY);
    cluster.nodes[2].kill_and_restart();
    keeps_all(&cluster.nodes[0], 2);

    cluster
        .nodes
        .iter()
        .for_each(|node| node.set_clock_ahead(30 * DAY));
    until_empty(&cluster.nodes[0], "events");
    eventually("the offsets expire", PATIENCE, || {
        (!ok(&cluster.nodes[0], "group list").contains("billing")).then_some(())
    });
}

#[test]
fn a_stored_time_in_the_future_is_a_problem_with_a_remedy() {
    let node = &mut Node::start_with_clock(&[]);
    ok(node, "topic create events -p 1");
    produce(node, "events -k all", "{\"n\":1}\n");
    deploy_counter(node);
    sql(
        node,
        "CREATE MATERIALIZED VIEW recent AS SELECT count(*) AS n FROM events WHERE _timestamp > now() - INTERVAL '1 hour'",
    );
    sql(
        node,
        "CREATE MATERIALIZED VIEW timeless AS SELECT count(*) AS n FROM events",
    );
    ok(node, "bus create clock");
    node.ok(&[
        "schedule",
        "create",
        "tick",
        "rate(1 second)",
        "--bus",
        "clock",
    ]);
    ok(node, "wait");
    assert_eq!(sql(node, "SELECT n FROM recent"), "1");

    node.set_clock_ahead(DAY / 12);
    until_rows(node, "SELECT n FROM recent", "0");
    produce(node, "events -k all", "{\"n\":2}\n");
    ok(node, "wait");
    let has_fired =
        r#"SELECT count(*) > 0 FROM "bus.clock" WHERE _timestamp > now() - INTERVAL '1 hour'"#;
    until_rows(node, has_fired, "true");
    node.set_clock_ahead(Duration::ZERO);
    node.kill_and_restart();
    until_problems(
        node,
        "time_in_future",
        "function counter\nschedule tick\nstream recent",
    );

    let fired = count(node, "bus.clock");
    ok(node, "schedule accept-loss tick");
    ok(node, "function accept-loss counter");
    ok(node, "stream reset recent --to earliest --yes");
    produce(node, "events -k all", "{\"n\":3}\n");
    ok(node, "wait");
    assert_eq!(sql(node, "SELECT n FROM recent"), "3");
    assert_eq!(last_count(node), 3);
    eventually("the schedule fires", PATIENCE, || {
        (count(node, "bus.clock") > fired).then_some(())
    });
    until_problems(node, "time_in_future", "");
}

#[test]
fn a_gap_is_accepted_with_the_state_and_no_state_is_deleted_unasked() {
    let node = &Node::start(&[]);
    ok(node, "topic create events -p 1");
    let write = || produce(node, "events -k all", "{\"n\":1}\n");
    write();
    deploy_counter(node);
    sql(
        node,
        "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM events",
    );
    sql(
        node,
        "CREATE STREAM copied AS SELECT _offset AS place FROM events",
    );
    ok(
        node,
        r#"rule create all --topic events --to-topic matched --pattern {"n":[1]}"#,
    );
    ok(node, "wait");
    let readers = [
        ("function", "counter"),
        ("stream", "total"),
        ("stream", "copied"),
        ("rule", "all"),
    ];
    let each = |verb: &str| readers.map(|(kind, name)| ok(node, &format!("{kind} {verb} {name}")));
    readers.into_iter().for_each(|one| pause(node, one));
    write();
    ok(node, "topic empty events --yes");
    write();
    each("resume");
    eventually("all advise to accept the loss", PATIENCE, || {
        each("describe")
            .iter()
            .all(|text| text.contains("accept-loss"))
            .then_some(())
    });
    for &(kind, name) in &readers[..2] {
        for command in [
            &[kind, "reset", name, "--to", "earliest"][..],
            &[kind, "delete", name],
        ] {
            let refusal = node.fails(command);
            assert!(refusal.contains("--yes to delete the state"), "{refusal}");
        }
    }
    // The second call finds no gap, and must repeat nothing.
    for _ in 0..2 {
        each("accept-loss");
        ok(node, "wait");
        assert_eq!(sql(node, "SELECT n FROM total"), "2");
        assert_eq!(sql(node, "SELECT place FROM copied ORDER BY 1"), "0\n2");
        assert_eq!(last_count(node), 2);
        assert_eq!(count(node, "matched"), 2);
    }
}

#[test]
fn a_position_that_cannot_be_read_keeps_records_and_is_a_problem() {
    let mut cluster = Cluster::start(3, &[FREQUENT_RETENTION]);
    let node = &cluster.nodes[0];
    ok(
        node,
        "topic create old -p 1 --replicas 3 -c retention.from.arrival=false",
    );
    sql(
        node,
        "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM old",
    );
    ok(node, "wait");
    pause(node, ("stream", "total"));
    let state = "__millstream_state_stream_total";
    ok(node, &format!("topic alter {state} --replicas 1"));
    let [owner]: [usize; 1] = eventually("the state has one replica", PATIENCE, || {
        let topic = ok(node, &format!("topic describe {state} -o json"));
        let mut topic: Value = serde_json::from_str(&topic).unwrap();
        serde_json::from_value(topic["partition_details"][0]["replicas"].take()).ok()
    });
    assert!(cluster.nodes[owner - 1].stop());
    let node = &cluster.nodes[owner % 3];
    produce(node, "old --json", "{\"value\":\"x\",\"timestamp\":1}\n");
    let unknown = "SELECT count(*) FROM system.problems WHERE kind = 'position_unknown'";
    until_rows(node, unknown, "1");
    assert_eq!(count(node, "old"), 1);
    cluster.nodes[owner - 1].restart();
    until_problems(&cluster.nodes[0], "records_held", "stream total");
    until_rows(&cluster.nodes[0], unknown, "0");
}
