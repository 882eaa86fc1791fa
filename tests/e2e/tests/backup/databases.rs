//! Sinks and sources after the loss of all disks. Their other side has not gone back in time.

use super::{BACKUP, Store, TIMEOUT, count_events, deploy_counter, ok, produce};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use std::ops::Range;
use std::process::Command;

const GUIDE: &str = include_str!("../../../../docs/guides/disaster-recovery.md");

fn send(node: &Node, numbers: Range<u32>) {
    let lines: String = numbers.map(|n| format!("{{\"n\":{n}}}\n")).collect();
    produce(node, "numbers", &lines);
}

/// Waits until a list has `count` numbers, and checks that they are those from 0.
fn until_all(what: &str, count: usize, list: impl Fn() -> Option<String>) {
    let mut numbers = eventually(&format!("{what} has {count} records"), TIMEOUT, || {
        let text = list()?;
        let words = text.split(|letter: char| !letter.is_ascii_digit());
        let numbers: Vec<usize> = words.filter_map(|word| word.parse().ok()).collect();
        (numbers.len() >= count).then_some(numbers)
    });
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..count), "{what}");
}

fn sinks_write_each_new_record_once(engine: Engine, kind: &str) {
    let database = Database::start(engine);
    database.create_database("reports");
    let store = Store::new();
    let lake = Store::new();
    let folders = format!("connector.folders={}", lake.0.path().display());
    let in_table = |count| {
        let list = || database.try_sql("reports", "SELECT n FROM numbers").ok();
        until_all("the table", count, list);
    };
    let in_both = |count| {
        in_table(count);
        let read = |object| std::fs::read_to_string(object).ok();
        let list = || lake.objects("*.jsonl").into_iter().map(read).collect();
        until_all("the folder", count, list);
    };
    let restore = |lost: Node| {
        drop(lost);
        let node = store.node(&[BACKUP, &folders]);
        ok(&node, "tier restore --yes");
        node
    };
    let resume = |node: &Node| {
        ok(node, "connector resume table");
        ok(node, "connector resume lake");
    };
    let mut node = store.node(&[BACKUP, &folders]);
    ok(&node, "topic create numbers -p 1");
    let url = database.url("reports");
    let create = format!("connector create table --type {kind} --topic numbers --set url={url}");
    ok(&node, &create);
    let create = format!(
        "connector create lake --type object-store --topic numbers --set url=file://{} --set format=json-lines --set roll_ms=100",
        lake.0.path().display()
    );
    ok(&node, &create);
    // The groups are behind in the checkpoint, and one object has saved and lost records.
    ok(&node, "connector pause table");
    ok(&node, "connector pause lake");
    send(&node, 0..100);
    ok(&node, "tier backup");
    send(&node, 100..150);
    resume(&node);
    in_both(150);

    node = restore(node);
    send(&node, 150..230);
    resume(&node);
    in_both(230);
    node = restore(node);
    resume(&node);
    send(&node, 230..240);
    in_both(240);

    // A copy of the data folder goes back without a restore from the bucket.
    ok(&node, "connector delete lake");
    ok(&node, "connector pause table");
    assert!(node.stop());
    let copy = node.folder().join("copy");
    run_program(Command::new("cp").arg("-a").arg(node.data()).arg(&copy), "");
    node.restart();
    ok(&node, "connector resume table");
    send(&node, 240..250);
    in_table(250);
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(&copy, node.data()).unwrap();
    let mut accept = Command::new(binary());
    run_program(accept.args(["cluster", "accept-copy"]).arg(node.data()), "");
    node.restart();
    send(&node, 250..270);
    ok(&node, "connector resume table");
    in_table(270);
}

#[test]
fn postgres_and_object_sinks_write_each_new_record_once() {
    sinks_write_each_new_record_once(Engine::Postgres, "postgres");
}

#[test]
#[ignore = "a second database; `cargo xtask test --all` runs it"]
fn mysql_and_object_sinks_write_each_new_record_once() {
    sinks_write_each_new_record_once(Engine::Mysql, "mysql");
}

/// Runs the commands of the guide's steps for the deployments.
fn resume_as_in_the_guide(node: &Node) {
    let (_, section) = GUIDE.split_once("## Resume the deployments\n").unwrap();
    let steps = section.split("\n\n").find(|part| part.starts_with("1. "));
    let quoted = steps.unwrap().split('`').skip(1).step_by(2);
    for command in quoted.filter_map(|text| text.strip_prefix("millstream ")) {
        let command = command
            .replace("SOURCE", "shop")
            .replace("VIEW", "revenue")
            .replace("FUNCTION", "count");
        ok(node, &command.replace("SINK", "report"));
        if command.contains("SINK") {
            ok(node, &command.replace("SINK", "copy"));
        }
    }
}

#[test]
#[ignore = "three nodes and a database, twice; `cargo xtask test --all` runs it"]
fn a_pipeline_equals_its_source_after_two_disasters() {
    const QUERY: &str = "SELECT country, sum(amount) AS amount FROM orders GROUP BY country";
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.create_database("reports");
    let change = |sql: &str| database.sql("shop", sql);
    change(
        "CREATE TABLE orders (id int PRIMARY KEY, country text NOT NULL, amount int NOT NULL);
         INSERT INTO orders SELECT n, 'C' || n % 5, n FROM generate_series(1, 1000) n",
    );
    let until_equal = |node: &Node| {
        let revenue = change(&format!("{QUERY} ORDER BY 1"));
        let view = "SELECT country, amount FROM revenue ORDER BY 1";
        let orders = "SELECT id, country, amount FROM orders ORDER BY 1";
        for (query, expected) in [(view, &revenue), (orders, &change(orders))] {
            eventually(&format!("the target has {query}"), TIMEOUT, || {
                let rows = database.try_sql("reports", query).ok();
                rows.filter(|rows| rows == expected)
            });
        }
        let rows = node
            .ok(&["sql", "-o", "csv", "-c", view])
            .replace(',', "\t");
        assert_eq!(rows.trim(), format!("country\tamount\n{revenue}"));
    };
    let store = Store::new();
    let url = format!("tier.url={}", store.0.path().display());
    let mut cluster = Cluster::start(3, &[BACKUP, &url]);
    let node = &cluster.nodes[0];
    let source = format!("--set url={} --set tables=orders", database.url("shop"));
    ok(
        node,
        &format!("connector create shop --type postgres-cdc {source}"),
    );
    let query = QUERY.replace("orders", "latest(\"shop.public.orders\")");
    node.ok(&[
        "sql",
        "-c",
        &format!("CREATE MATERIALIZED VIEW revenue AS {query}"),
    ]);
    let sink = format!("--type postgres --set url={}", database.url("reports"));
    ok(
        node,
        &format!("connector create report {sink} --topic revenue"),
    );
    let tables = "--topic shop.public.* --set table={table}";
    ok(node, &format!("connector create copy {sink} {tables}"));
    deploy_counter(node);
    count_events(node, 10, 10);
    for round in 1..=2 {
        let node = &cluster.nodes[0];
        until_equal(node);
        ok(node, "tier backup");
        change(&format!(
            "INSERT INTO orders VALUES (-1, 'gone', 7), (-1 - {round}, 'new', 8);
             UPDATE orders SET amount = amount + 1 WHERE id IN (11, 12);
             DELETE FROM orders WHERE id = {round}"
        ));
        count_events(node, 5, round * 10 + 5);
        until_equal(node);
        cluster.lose_disks();
        // No record of the restored cluster has to mention these two rows.
        change(
            "DELETE FROM orders WHERE id = -1; UPDATE orders SET amount = amount - 1 WHERE id = 11",
        );
        let node = &cluster.nodes[1];
        ok(node, "tier restore --yes");
        resume_as_in_the_guide(node);
        change("UPDATE orders SET amount = amount * 2 WHERE id = 500");
        until_equal(node);
        count_events(node, 10, round * 10 + 10);
        ok(node, "verify shop copy report --load 100");
    }
}
