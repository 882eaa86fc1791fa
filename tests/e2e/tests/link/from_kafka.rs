//! The source is Apache Kafka, with compaction, deleted records, aborted and open transactions, all
//! codecs and `LogAppendTime`.

use super::{TIMEOUT, assert_has, call, create, get, promote, row, script, until, until_equal};
use millstream_e2e::{Cluster, Interactive, Kafka, Node, eventually};
use millstream_testing::{Rng, scale, seed};
use serde_json::{Value, json};

const TOPICS: [&str; 4] = ["compacted", "emptied", "mixed", "stamped"];

#[test]
fn topics_a_group_and_schemas_move_with_their_offsets() {
    let kafka = Kafka::start();
    let source = kafka.bootstrap.as_str();
    let registry = Node::start(&[]);
    let node = Node::start(&[]);
    script(&["fill", source]);
    script(&["hang", source]);
    let mut consumed = script(&["consume", source, "billing", "mixed", "33"]);
    registry.ok(&[
        "topic",
        "create",
        "payments",
        "--partitions",
        "1",
        "--brokers",
        source,
    ]);
    pay(source, &registry, &["amount"], "0a");
    let url = format!("http://{}", registry.http.trim_start_matches("http://"));
    create(
        &node,
        &json!({"url": source, "topics": ["*"], "registry": url}),
    );

    // The lag counts the offsets behind the open transaction.
    let link = until(&node, "the group is ready", |link| {
        link["lag"] == 4 && row(link, "group", "billing")["state"] == "ready"
    });
    assert_eq!(row(&link, "topic", "emptied")["lag"], 0);
    assert_eq!(
        row(&link, "topic", "mixed")["options_left_out"],
        json!(["min.insync.replicas"])
    );
    assert_eq!(
        (&link["subjects"], &link["warnings"]),
        (&json!(1), &json!([]))
    );
    until_equal(source, &node.kafka, &TOPICS);
    assert_eq!(
        get(&node, "/v1/topics/compacted")["configs"]["cleanup.policy"],
        "compact"
    );
    assert_eq!(get(&node, "/v1/links")[0]["topics"], 5);
    assert!(script(&["produce", &node.kafka, "stamped", "00"])[0]["error"].is_string());
    a_view_follows_a_new_schema(source, &registry, &node);

    let refused = promote(&node, &json!({"timeout_seconds": 2}));
    assert_has(
        &refused,
        &[
            "partition 1 of topic 'mixed'",
            "open transaction",
            "from offset 80",
        ],
    );
    script(&["fence", source]);
    let promotion = promote(&node, &json!({}));
    assert_eq!(
        promotion["promoted"][2],
        json!({"topic": "mixed", "end_offsets": [80, 85]}),
        "{promotion}"
    );
    let records = until_equal(source, &node.kafka, &TOPICS);

    let rest = script(&["consume", &node.kafka, "billing", "mixed", "1000"]);
    assert_has(&rest[0]["metadata"], &["noted"]);
    consumed.extend(rest);
    let mixed = records.into_iter().filter(|line| line["topic"] == "mixed");
    assert_eq!(places(consumed), places(mixed.collect()));

    new_producers_lose_nothing(&node);
}

/// This cluster gives out the producer ids that the source's batches had.
fn new_producers_lose_nothing(node: &Node) {
    for offset in (80..92).step_by(2) {
        let sent = script(&["produce", &node.kafka, "mixed", "01", "02"]);
        assert_eq!(
            (&sent[0]["offset"], &sent[1]["offset"]),
            (&json!(offset), &json!(offset + 1))
        );
    }
    assert_eq!(
        get(node, "/v1/topics/mixed")["partition_details"][0]["high_watermark"],
        92
    );
}

/// Returns the partitions and offsets of the records among the lines, sorted.
fn places(lines: Vec<Value>) -> Vec<(i64, i64)> {
    let place = |line: Value| line["partition"].as_i64().zip(line["offset"].as_i64());
    let mut places: Vec<_> = lines.into_iter().filter_map(place).collect();
    places.sort_unstable();
    places
}

/// Registers a schema with these numbers, and writes a record with it.
fn pay(source: &str, registry: &Node, fields: &[&str], avro: &str) {
    let fields: Vec<Value> = (fields.iter())
        .map(|name| json!({"name": name, "type": "long", "default": 0}))
        .collect();
    let schema = json!({"type": "record", "name": "Payment", "fields": fields});
    let body = json!({"schema": schema.to_string()});
    let id = call(registry, "POST", "/subjects/payments-value/versions", &body)["id"].as_u64();
    script(&[
        "produce",
        source,
        "payments",
        &format!("00{:08x}{avro}", id.unwrap()),
    ]);
}

fn a_view_follows_a_new_schema(source: &str, registry: &Node, node: &Node) {
    node.ok(&[
        "sql",
        "-c",
        "CREATE MATERIALIZED VIEW paid AS SELECT sum(amount) AS total FROM payments",
    ]);
    pay(source, registry, &["fee", "amount"], "020e");
    eventually("the view has both amounts", TIMEOUT, || {
        let rows = node.run_if_alive(&["sql", "-c", "SELECT total FROM paid", "-o", "csv"])?;
        (rows == "total\n12\n").then_some(())
    });
}

#[test]
#[ignore = "kills a node MILLSTREAM_SCALE times, and Apache Kafka a sixth as often"]
fn records_stay_equal_through_kills_of_both_sides() {
    let mut rng = Rng(seed(75));
    let mut kafka = Kafka::start();
    let source = kafka.bootstrap.clone();
    let mut cluster = Cluster::start(3, &[]);
    script(&["fill", &source]);
    let load = Interactive::script("link.py", &["load", &source]);
    create(&cluster.nodes[0], &json!({"url": source, "topics": ["*"]}));
    for kill in 0..scale() {
        let rounds = load.seen().len() + 1 + rng.index(20);
        eventually("the load goes on", TIMEOUT * 2, || {
            (load.seen().len() >= rounds).then_some(())
        });
        if kill % 6 == 0 {
            kafka.kill_and_restart();
        }
        // Every second kill hits the node that runs the link.
        let owner = get(&cluster.nodes[0], "/v1/connectors/old")["node"].as_u64();
        let owner = owner.filter(|node| kill % 2 == 0 && (1..=3).contains(node));
        let victim = owner.map_or(rng.index(3), |node| usize::try_from(node - 1).unwrap());
        cluster.nodes[victim].kill_and_restart();
        cluster.until_in_sync(3);
    }
    load.leave();
    script(&["fence", &source]);
    let promotion = promote(&cluster.nodes[1], &json!({"timeout_seconds": 120}));
    assert_eq!(
        promotion["promoted"].as_array().map(Vec::len),
        Some(4),
        "{promotion}"
    );
    let lines = until_equal(&source, &cluster.bootstrap(), &TOPICS);
    assert!(lines.len() > 200, "{}", lines.len());
}
