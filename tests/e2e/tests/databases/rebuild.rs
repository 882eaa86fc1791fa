//! Targets of sinks that differ from their topics, on a real node.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_redis::testing::Redis;
use millstream_e2e::{Node, eventually};

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn until_described(node: &Node, sink: &str, part: &str) {
    eventually(part, TIMEOUT, || {
        let described = node.run(&["connector", "describe", sink, "-o", "json"]);
        String::from_utf8_lossy(&described.stdout)
            .contains(part)
            .then_some(())
    });
}

#[test]
fn snapshots_follow_another_key_of_a_view_and_growth_warns() {
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    let redis = Redis::start(&[]);
    let mut node = Node::start(&[]);
    let sql = |sql: &str| node.ok(&["sql", "-c", sql]);
    let group_by = |key: &str| {
        sql(&format!(
            "CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT {key}, sum(n) AS n FROM t GROUP BY {key}"
        ))
    };
    sql(
        "CREATE TABLE t (id bigint PRIMARY KEY, k text, n bigint); INSERT INTO t VALUES (1, 'a', 6), (2, 'a', 7)",
    );
    group_by("id");
    let sinks = [("postgres", database.url("shop")), ("redis", redis.url())];
    let create = |sink: &str, url: &str| {
        let command =
            format!("connector create {sink} --type {sink} --topic v --set url={url} --no-wait");
        String::from_utf8(node.run(&Vec::from_iter(command.split(' '))).stderr).unwrap()
    };
    for (sink, url) in &sinks {
        assert!(!create(sink, url).contains("has rows"));
        ok(&node, &format!("wait {sink}"));
        ok(&node, &format!("connector delete {sink}"));
    }
    group_by("k");
    for (sink, url) in &sinks {
        assert!(create(sink, url).contains("has rows"));
        let is_redis = *sink == "redis";
        until_described(&node, sink, "another writer");
        let ended = node.run(&["connector", "snapshot", sink]);
        assert_eq!(ended.status.success(), is_redis, "{ended:?}");
        ok(&node, &format!("connector snapshot {sink} --yes"));
        ok(&node, &format!("wait {sink}"));
    }
    assert_eq!(database.sql("shop", "SELECT sum(n) FROM v").trim(), "13");
    assert_eq!(redis.cli(&["KEYS", "v:*"]), "v:a");

    // The former key is still a column, but the view has only one row.
    ok(&node, "connector delete redis");
    ok(&node, "connector delete postgres");
    sql("CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT max(k) AS k, sum(n) AS n FROM t");
    create("postgres", &database.url("shop"));
    ok(&node, "connector snapshot postgres --yes");
    ok(&node, "wait postgres");
    sql("INSERT INTO t VALUES (3, 'b', 1)");
    ok(&node, "wait postgres");
    assert_eq!(database.sql("shop", "SELECT sum(n) FROM v").trim(), "14");

    ok(&node, "topic alter t --partitions 9");
    node.kill_and_restart();
    let url = redis.url();
    ok(
        &node,
        &format!("connector create late --type redis --topic t --set url={url}"),
    );
    until_described(&node, "late", "has grown to 9 partitions");
}
