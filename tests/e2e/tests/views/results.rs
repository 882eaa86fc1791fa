//! The results of views: as tables, as topics, and as a stream of changes.

use crate::views::shop::{REVENUE, Shop, TIMEOUT, customer, order};
use millstream_e2e::{Node, binary, clients_folder};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

#[test]
fn a_view_follows_both_sides_of_its_join() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.produce(
        "orders",
        &[
            order(1, 0, 1.5),
            order(1, 0, 2.0),
            order(2, 1, 4.0),
            order(3, 1, 8.0),
        ]
        .concat(),
    );
    let created = shop.sql(&format!(
        "CREATE MATERIALIZED VIEW revenue AS\n  {REVENUE};"
    ));
    assert_eq!(created, "materialized view revenue created, generation 1\n");
    assert_eq!(
        shop.rows("SELECT * FROM revenue"),
        [
            "DE,2020-01-01T10:00:00Z,2,3.5",
            "FR,2020-01-01T10:01:00Z,1,4.0"
        ]
    );
    shop.sql("CREATE MATERIALIZED VIEW total AS SELECT sum(amount) AS amount FROM revenue");
    shop.produce(
        "customers",
        &format!("{}{}2|\n", customer(1, "NO"), customer(3, "NO")),
    );
    shop.expect("SELECT country, amount FROM revenue", &["NO,3.5", "NO,8.0"]);
    shop.expect("SELECT * FROM total", &["11.5"]);
    assert_eq!(shop.rows("SELECT * FROM revenue"), shop.rows(REVENUE));
    let records = node.ok(&["topic", "consume", "revenue", "-f", "%k=%v."]);
    assert!(
        records.contains(r#"{"country":"DE","minute":"2020-01-01T10:00:00Z"}=."#),
        "{records}"
    );
    assert!(
        node.ok(&["topic", "describe", "revenue"])
            .contains("compact")
    );
    assert_eq!(
        shop.rows("SELECT DISTINCT _typed_key['country'] FROM latest(revenue)"),
        ["NO"]
    );

    node.ok(&["stream", "pause", "revenue"]);
    assert_eq!(
        shop.rows("SELECT amount FROM revenue WHERE country = 'NO'"),
        ["3.5", "8.0"]
    );
    assert_eq!(
        shop.rows(
            "SELECT amount FROM revenue WHERE minute = '2020-01-01T10:01:00Z' AND country = 'NO'"
        ),
        ["8.0"]
    );
    node.ok(&["stream", "resume", "revenue"]);

    replace_and_drop_views(&shop);
}

fn replace_and_drop_views(shop: &Shop<'_>) {
    let narrower = REVENUE.replace("GROUP BY", "WHERE o.amount > 5 GROUP BY");
    shop.sql(&format!(
        "CREATE OR REPLACE MATERIALIZED VIEW revenue AS {narrower}"
    ));
    assert_eq!(shop.rows("SELECT amount FROM revenue"), ["8.0"]);
    shop.expect("SELECT * FROM total", &["8.0"]);
    shop.refuses(
        "DROP MATERIALIZED VIEW revenue",
        "read by the materialized view \"total\"",
    );
    shop.sql("CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT _key, count(*) AS n FROM orders GROUP BY _key");
    shop.sql(
        "CREATE OR REPLACE MATERIALIZED VIEW revenue AS SELECT * FROM total WHERE _key = 'o1'",
    );
    assert_eq!(shop.rows("SELECT _key, n FROM revenue"), ["o1,2"]);
    shop.sql("DROP MATERIALIZED VIEW revenue; DROP MATERIALIZED VIEW total; DROP MATERIALIZED VIEW IF EXISTS total");
    assert_eq!(
        shop.rows("SELECT count(*) FROM system.topics WHERE name ~ 'revenue|total'"),
        ["0"]
    );
}

#[test]
fn decimals_stay_exact_in_json_and_avro() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.produce(
        "orders",
        &[order(1, 0, 0.1), order(1, 0, 0.2), order(10, 0, -7.0)].concat(),
    );
    let query = "SELECT customer_id, created_at, sum(amount::decimal(10, 2)) + 90071992547409930 AS total FROM orders GROUP BY 1, 2";
    for format in ["json", "avro"] {
        shop.sql(&format!(
            "CREATE MATERIALIZED VIEW as_{format} WITH (format = '{format}') AS {query}"
        ));
        assert_eq!(
            shop.rows(&format!("SELECT * FROM as_{format}")),
            shop.rows(query)
        );
        assert_eq!(
            shop.rows(&format!(
                "SELECT total FROM as_{format} WHERE customer_id = 1"
            )),
            ["90071992547409930.30"]
        );
    }
    let mut consumer = Command::new(clients_folder().join("python/bin/python"));
    consumer.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../clients/python/avro_view.py"
    ));
    let read = consumer
        .args([
            &node.kafka,
            &format!("http://{}", node.http),
            "as_avro",
            "2",
        ])
        .output()
        .unwrap();
    let expected =
        "1 2020-01-01 10:00:30+00:00 | 1 2020-01-01 10:00:30+00:00 90071992547409930.30\n";
    assert!(
        String::from_utf8_lossy(&read.stdout).contains(expected),
        "{read:?}"
    );
}

#[test]
fn final_windows_close_and_late_rows_can_be_queried() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.produce(
        "orders",
        &[order(1, 0, 1.0), order(1, 0, 2.0), order(1, 5, 4.0)].concat(),
    );
    let query = "SELECT date_bin(INTERVAL '1 minute', created_at) AS minute, sum(amount) AS amount FROM orders GROUP BY 1";
    let options = "lateness = '1 minute', emit = 'final', idle_timeout = '200 ms'";
    shop.sql(&format!(
        "CREATE MATERIALIZED VIEW closed WITH ({options}) AS {query}"
    ));
    shop.sql(&format!(
        "CREATE MATERIALIZED VIEW clocked WITH ({options}, follow_clock = true) AS {query}"
    ));
    shop.expect("SELECT amount FROM closed", &["3.0"]);
    shop.expect("SELECT amount FROM clocked", &["3.0", "4.0"]);
    shop.produce(
        "orders",
        &(order(1, 0, 8.0) + &order(1, 0, 16.0).replace("2020", "2200")),
    );
    let late = "SELECT source_topic, source_offset, record->>'amount' FROM \"closed-late\"";
    shop.expect(late, &["orders,3,8.0", "orders,4,16.0"]);
    shop.expect(
        "SELECT late_rows FROM system.materialized_views",
        &["2", "2"],
    );
    let described: Value =
        serde_json::from_str(&node.ok(&["stream", "describe", "closed"])).unwrap();
    assert_eq!(
        described["status"]["query"]["watermark"],
        "2020-01-01T10:04:30.000Z"
    );
    assert_eq!(described["status"]["query"]["late_rows"], 2);
    assert_eq!(shop.rows("SELECT amount FROM closed"), ["3.0"]);
}

#[test]
fn late_rows_show_their_share_and_are_a_problem_while_they_last() {
    let node = Node::start_with_clock(&[]);
    let shop = Shop(&node);
    shop.sql("CREATE TABLE t (at timestamptz); INSERT INTO t VALUES ('2020-01-02');
        CREATE MATERIALIZED VIEW v WITH (lateness = '1 second') AS SELECT date_trunc('hour', at), count(*) FROM t GROUP BY 1");
    let problems = "SELECT count(*) FROM system.problems WHERE kind = 'late_rows'";
    for minute in 1..=3 {
        shop.sql("INSERT INTO t VALUES ('2020-01-01')");
        node.ok(&["wait"]);
        if minute == 1 {
            assert_eq!(shop.rows(problems), ["0"]);
        }
        node.set_clock_ahead(Duration::from_secs(61 * minute));
    }
    shop.expect(problems, &["1"]);
    let described: Value = serde_json::from_str(&node.ok(&["stream", "describe", "v"])).unwrap();
    assert_eq!(described["status"]["query"]["late_percent"], 75.0);
    node.set_clock_ahead(Duration::from_secs(1000));
    shop.expect(problems, &["0"]);
}

#[test]
fn a_follower_gets_the_rows_and_then_their_changes() {
    let node = Node::start(&[]);
    let shop = Shop::create(&node);
    shop.produce("orders", &order(1, 0, 1.0));
    shop.sql("CREATE MATERIALIZED VIEW counts WITH (format = 'avro') AS SELECT customer_id AS id, count(*) AS n FROM orders GROUP BY 1");
    let mut command = Command::new(binary());
    command.args([
        "sql",
        "--http",
        &node.http,
        "--follow",
        "-c",
        "SELECT n FROM counts WHERE n < 3",
    ]);
    let mut follower = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let output = BufReader::new(follower.stdout.take().unwrap());
    let (sender, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        output
            .lines()
            .try_for_each(|line| sender.send(line.unwrap()))
    });
    let next = || serde_json::from_str::<Value>(&lines.recv_timeout(TIMEOUT).unwrap()).unwrap();
    for n in [1, 2] {
        assert_eq!(
            next(),
            json!({"op": "upsert", "key": {"id": 1}, "row": {"n": n}})
        );
        shop.produce("orders", &order(1, 0, 1.0));
    }
    assert_eq!(next(), json!({"op": "delete", "key": {"id": 1}}));
    assert!(
        node.fails(&["sql", "--follow", "-c", "SELECT count(*) FROM orders"])
            .contains("create a materialized view")
    );
    shop.sql("DROP MATERIALIZED VIEW counts");
    let ended = follower.wait_with_output().unwrap();
    assert!(
        !ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("deleted"),
        "{ended:?}"
    );
}
