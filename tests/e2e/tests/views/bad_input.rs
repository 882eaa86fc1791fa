//! Statements that are refused, and inputs that change or break under a view.

use crate::views::shop::{Shop, order, produce};
use millstream_e2e::{Node, clients_folder};
use serde_json::json;
use std::process::Command;

const COUNT: &str = "AS SELECT count(*) AS n FROM orders";

#[test]
fn invalid_statements_suggest_a_fix() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    node.ok(&["topic", "create", "v"]);
    shop.sql(&format!("CREATE MATERIALIZED VIEW v {COUNT}; CREATE MATERIALIZED VIEW w AS SELECT max(n) AS n FROM v"));
    assert_eq!(shop.rows("SELECT * FROM v"), ["0"]);
    assert!(node.ok(&["topic", "describe", "v"]).contains("compact"));
    assert!(
        shop.sql(&format!("CREATE MATERIALIZED VIEW IF NOT EXISTS v {COUNT}"))
            .contains("already exists")
    );
    for (head, words) in [
        ("v", "CREATE OR REPLACE MATERIALIZED VIEW"),
        ("customers", "holds records"),
        ("orders", "the topic it reads"),
        ("__millstream_x", "internal state"),
        ("x WITH (start = 'latest')", "unknown view option \"start\""),
        ("x WITH (lateness = 'soon')", "a duration such as"),
    ] {
        shop.refuses(&format!("CREATE MATERIALIZED VIEW {head} {COUNT}"), words);
    }
    shop.refuses(
        "CREATE MATERIALIZED VIEW x WITH (format = 'avro') AS SELECT count(*) + 1 FROM orders",
        "with AS",
    );
    shop.refuses(
        "CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT count(*) AS n FROM w",
        "its own results",
    );
    shop.refuses(
        "CREATE OR REPLACE STREAM v AS SELECT amount FROM orders",
        "is a materialized view",
    );
    shop.refuses(
        "CREATE STREAM s WITH (topic = 'v') AS SELECT customer_id AS n FROM orders",
        "only the materialized",
    );
    assert!(
        node.fails(&["stream", "delete", "v", "--yes"])
            .contains("read by the materialized view \"w\"")
    );
    shop.refuses("DROP STREAM w", "write DROP MATERIALIZED VIEW");
    let floats = "AS SELECT (CASE _key WHEN '1' THEN 'NaN' ELSE 'inf' END)::double AS f FROM customers GROUP BY 1";
    shop.sql(&format!("CREATE MATERIALIZED VIEW f {floats}"));
    assert_eq!(shop.rows("SELECT * FROM f"), ["NaN", "inf"]);
    shop.sql(&format!(
        "CREATE OR REPLACE MATERIALIZED VIEW f WITH (format = 'avro') {floats}"
    ));
    assert_eq!(shop.rows("SELECT * FROM f"), ["NaN", "inf"]);
    shop.refuses("DROP MATERIALIZED VIEW x", "does not exist");
    shop.refuses(
        "SELECT * FROM latest(order_s)",
        "\"order_s\" does not exist",
    );
}

#[test]
fn a_view_keeps_its_schema_and_needs_a_reset_for_a_new_topic() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    node.ok(&["topic", "create", "raw"]);
    shop.produce("raw", "k|{\"city\":\"Oslo\"}\nk|{}\nk|not JSON\n");
    shop.refuses(
        "CREATE MATERIALIZED VIEW v AS SELECT city, count(*) AS n FROM raw GROUP BY city",
        "_value",
    );
    shop.sql("CREATE MATERIALIZED VIEW v AS SELECT _value->>'city' AS city, count(*) AS n FROM raw GROUP BY 1");
    assert_eq!(shop.rows("SELECT * FROM v"), [",2", "Oslo,1"]);
    shop.register(
        "raw-value",
        &json!({"type": "object", "properties": {"city": {"type": "string"}}}),
    );
    node.ok(&["stream", "restart", "v"]);
    shop.produce("raw", "k|{\"city\":\"Oslo\"}\n");
    shop.expect("SELECT * FROM v", &[",2", "Oslo,2"]);
    shop.sql("CREATE MATERIALIZED VIEW above AS SELECT sum(n) AS n FROM v");
    node.ok(&["topic", "delete", "raw"]);
    shop.expect_failure("v", "\"raw\"");
    shop.refuses("SELECT * FROM v", "out of date, because it has failed");
    shop.refuses("SELECT * FROM above", "its input \"v\" has failed");
    assert!(
        node.fails(&["sql", "--follow", "-c", "SELECT * FROM v"])
            .contains("out of date")
    );
    node.ok(&["stream", "pause", "v"]);
    assert_eq!(shop.rows("SELECT * FROM v"), [",2", "Oslo,2"]);
    node.ok(&["topic", "create", "raw"]);
    shop.produce("raw", "k|{\"city\":\"Rome\"}\n");
    node.ok(&["stream", "resume", "v"]);
    shop.expect_failure("v", "created again");
    node.ok(&["stream", "reset", "v", "--yes", "--to", "earliest"]);
    shop.expect(
        "SELECT DISTINCT state FROM system.materialized_views",
        &["running"],
    );
    shop.expect("SELECT * FROM v", &["Rome,1"]);
}

#[test]
fn a_view_continues_after_poison_rows_and_its_state_limit() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    let lines = [
        order(1, 0, 2.0),
        order(1, 0, 0.0),
        "o1|{\"amount\":\"much\"}\n".into(),
        order(1, 0, 5.0),
    ]
    .concat();
    assert!(produce(&node.http, &["orders", "--raw"], &lines));
    let query = "AS SELECT sum(10 / amount::int) AS n FROM orders";
    shop.refuses(
        &format!("CREATE MATERIALIZED VIEW v {query}"),
        "the record at offset 1 of orders-",
    );
    shop.refuses("SELECT n FROM latest(v)", "it has failed");
    let records = node.ok(&["topic", "consume", "v", "-f", "%v"]);
    assert_eq!(records.lines().last(), Some(r#"{"n":5}"#));
    shop.sql(&format!(
        "CREATE OR REPLACE MATERIALIZED VIEW v WITH (on_error = 'dead-letter') {query}"
    ));
    assert_eq!(
        shop.rows("SELECT n, (SELECT count(*) FROM \"v-dead-letters\") FROM v"),
        ["7,2"]
    );

    let groups = |limit: u32| {
        let query = "SELECT customer_id, count(*) AS n FROM orders GROUP BY 1, date_trunc('day', created_at)";
        format!(
            "CREATE OR REPLACE MATERIALIZED VIEW big WITH (on_error = 'skip', lateness = '1 day', state_bytes = {limit}) AS {query}"
        )
    };
    shop.sql(&groups(20_000));
    shop.produce(
        "orders",
        &(0..2000).map(|id| order(id, 0, 1.0)).collect::<String>(),
    );
    shop.expect("SELECT count(*), sum(n) FROM big", &["2000,2003"]);
    shop.expect(
        "SELECT state, disk_bytes > 0 FROM system.materialized_views WHERE name = 'big'",
        &["running,true"],
    );
    shop.sql(&groups(20_000_000));
    assert_eq!(shop.rows("SELECT count(*), sum(n) FROM big"), ["2000,2003"]);
}

/// Writes to the topic `v`, deletes its records and deletes it. Prints the name of each error.
const FOREIGN_CHANGES: &str = "
import sys
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient
config = {'bootstrap.servers': sys.argv[1]}
producer, admin = Producer(config), AdminClient(config)
producer.produce('v', key='{}', value='{}', on_delivery=lambda error, _: print(error.name()))
producer.flush()
for change in [lambda: admin.delete_records([TopicPartition('v', 0, 1)]), lambda: admin.delete_topics(['v'])]:
    for done in change().values():
        print(done.exception().args[0].name())
";

#[test]
fn only_a_view_changes_its_topic() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.sql(&format!("CREATE MATERIALIZED VIEW v {COUNT}"));
    let mut python = Command::new(clients_folder().join("python/bin/python"));
    let refused = python
        .args(["-c", FOREIGN_CHANGES, &node.kafka])
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&refused.stdout),
        "TOPIC_EXCEPTION\n".repeat(3),
        "{refused:?}"
    );
    assert!(!produce(&node.http, &["v", "--raw"], "{}|{\"n\":7}\n"));
    assert!(
        node.fails(&["topic", "delete", "v"])
            .contains("use DROP MATERIALIZED VIEW")
    );
    assert_eq!(shop.rows("SELECT * FROM v"), ["0"]);
    node.ok(&["stream", "delete", "v", "--yes"]);
    node.ok(&["topic", "delete", "v"]);
}
