//! `CREATE FUNCTION`, in the cases that need more than statements. The others are in `tests/sql`.

use super::{GUEST, deploy, run};
use crate::views::shop::{Shop, TIMEOUT};
use millstream_e2e::{Node, eventually};

/// Queries in which a second call for the retraction of a row would leave a row behind.
const IMPURE: [&str; 5] = [
    "SELECT dice(_value) AS d FROM latest(t)",
    "SELECT _value AS v FROM latest(t) WHERE md5(dice(_value)::text) < '8'",
    "SELECT dice(_value) AS d, max(dice(_key)) AS m FROM latest(t) GROUP BY 1",
    "SELECT a._key AS a, b._key AS b FROM latest(t) a JOIN latest(t) b ON dice(a._key) % 7 = dice(b._key) % 7 AND md5(dice(a._value || b._value)::text) < '8'",
    "SELECT dice(count(*)::text) AS d FROM latest(t) GROUP BY _value",
];

const CARTS: &str = r#"CREATE FUNCTION shout(words text) RETURNS text AS 'upper';
    CREATE FUNCTION items(cart text) RETURNS TABLE(sku text, n int) AS 'split';
    CREATE TABLE carts (id bigint, cart text);
    INSERT INTO carts (_key, id, cart) VALUES ('3', 3, '[{"sku":"a","n":4}]');
    CREATE STREAM lines AS SELECT id, shout(sku) AS sku FROM carts LEFT JOIN items(cart) ON true;
    CREATE MATERIALIZED VIEW totals AS SELECT shout(sku) AS sku, sum(n) AS n FROM latest(carts), items(cart) GROUP BY 1"#;

#[test]
fn streams_keep_a_replaced_function_and_queries_can_be_cancelled() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    for mode in ["upper", "keep", "split"] {
        deploy(&node, mode, &[]);
    }
    shop.sql(CARTS);
    shop.expect("SELECT sku FROM lines", &["A"]);
    shop.expect("SELECT sku FROM totals", &["A"]);
    streams_keep_their_component(&node);
    cancellation_interrupts_the_guest(&node);
}

fn streams_keep_their_component(node: &Node) {
    let shop = Shop(node);
    let filter = GUEST.replace("conformance/conformance", "filter/filter");
    run(
        node,
        &format!("function deploy upper {filter} --unset settings"),
    );
    let large = r#"{"id":1,"user":"u","kind":"k","amount":1000.0}"#;
    assert_eq!(
        shop.rows(&format!("SELECT shout('{large}') ->> 'fee'")),
        ["29.3"]
    );
    shop.sql("CREATE OR REPLACE FUNCTION shout(words text) RETURNS text AS 'keep'");
    run(node, "stream restart lines");
    run(node, "stream restart totals");
    shop.sql(r#"INSERT INTO carts (_key, id, cart) VALUES ('5', 5, '[{"sku":"c","n":1}]')"#);
    shop.expect("SELECT sku FROM lines WHERE id = 5", &["C"]);
    shop.expect("SELECT sku FROM totals", &["A", "C"]);
    shop.sql("CREATE OR REPLACE MATERIALIZED VIEW totals AS SELECT shout(sku) AS sku, sum(n) AS n FROM latest(carts), items(cart) GROUP BY 1");
    shop.expect("SELECT sku FROM totals", &["a", "c"]);
}

fn cancellation_interrupts_the_guest(node: &Node) {
    let shop = Shop(node);
    run(
        node,
        &format!(r#"function deploy keep {GUEST} --settings {{"faults":true}} --cpu-ms 60000"#),
    );
    let running_guests = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
        let states = threads
            .filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("stat")).ok());
        states
            .filter(|state| state.contains("(sql-guest) R"))
            .count()
    };
    assert_eq!(shop.rows("SELECT shout('ready')"), ["ready"]);
    std::thread::scope(|scope| {
        scope.spawn(|| shop.refuses("SELECT shout('!loop')", "cancelled"));
        let id = eventually("the query runs", TIMEOUT, || {
            shop.rows("SELECT id FROM system.queries WHERE sql LIKE 'SELECT shout%'")
                .pop()
        });
        assert_eq!(shop.rows("SELECT count(*) FROM items('[{}]')"), ["1"]);
        eventually("the guest runs", TIMEOUT, || {
            (running_guests() > 0).then_some(())
        });
        shop.sql(&format!("CANCEL QUERY {id}"));
    });
    eventually("the guest has ended", TIMEOUT / 3, || {
        (running_guests() == 0).then_some(())
    });
}

#[test]
fn views_with_a_random_function_are_empty_after_all_rows_are_deleted() {
    let mut node = Node::start(&[]);
    deploy(&node, "random", &[]);
    run(&node, "topic create t");
    let shop = Shop(&node);
    let rows = |value: fn(u32) -> String| {
        String::from_iter((0..80).map(|key| format!("{key}|{}\n", value(key))))
    };
    shop.produce("t", &rows(|key| (key / 2).to_string()));
    shop.sql("CREATE FUNCTION dice(a text) RETURNS bigint AS 'random'");
    assert_eq!(shop.rows("SELECT count(DISTINCT dice('a')) FROM t"), ["80"]);
    for (index, query) in IMPURE.iter().enumerate() {
        shop.sql(&format!("CREATE MATERIALIZED VIEW v{index} AS {query}"));
        shop.expect(&format!("SELECT count(*) > 0 FROM v{index}"), &["true"]);
    }
    shop.produce("t", &rows(|key| (key / 4).to_string()));
    shop.expect("SELECT count(*) FROM v4", &["20"]);
    node.kill_and_restart();
    let shop = Shop(&node);
    shop.produce("t", &rows(|_| String::new()));
    for index in 0..IMPURE.len() {
        shop.expect(&format!("SELECT count(*) FROM v{index}"), &["0"]);
    }
    shop.expect(
        "SELECT max(state_bytes) < 500 FROM system.materialized_views",
        &["true"],
    );

    shop.sql(
        "CREATE TABLE ticks AS SELECT to_timestamp(value) AS at FROM generate_series(1, 1000)",
    );
    shop.sql("CREATE MATERIALIZED VIEW closed WITH (lateness = '1 second') AS
        SELECT date_bin(INTERVAL '1 second', at) AS start, dice(count(*)::text) AS d FROM ticks GROUP BY 1");
    shop.expect("SELECT count(*) FROM closed", &["1000"]);
    shop.expect(
        "SELECT state_bytes < 5000 FROM system.materialized_views WHERE name = 'closed'",
        &["true"],
    );
}
