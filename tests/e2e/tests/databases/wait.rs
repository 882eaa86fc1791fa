//! After `millstream wait`, a commit of the database has passed a stream, a function, a diamond of
//! views and a sink. The long forms have 25 rounds for each unit of `MILLSTREAM_SCALE`.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use millstream_testing::scale;

const FILTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../guests/filter/filter.wasm");
/// One branch of the diamond is longer than the other.
const VIEWS: &str = "CREATE MATERIALIZED VIEW short AS SELECT count(*) AS n FROM large;
    CREATE MATERIALIZED VIEW first AS SELECT count(*) AS n FROM large;
    CREATE MATERIALIZED VIEW long WITH (inline = false) AS SELECT sum(n) AS n FROM first;
    CREATE MATERIALIZED VIEW total WITH (key = 'id', inline = false) AS
        SELECT 1 AS id, s.n + l.n AS n FROM short s, long l";
const ROUNDS_PER_KILL: u64 = 8;

#[test]
fn postgres_is_never_stale_on_one_node() {
    run(Engine::Postgres, 1, 6);
}

#[test]
#[ignore = "three nodes; `cargo xtask test --all` runs it"]
fn postgres_is_never_stale_on_three_nodes() {
    run(Engine::Postgres, 3, 25 * scale());
}

#[test]
#[ignore = "three nodes; `cargo xtask test --all` runs it"]
fn mysql_is_never_stale_on_three_nodes() {
    run(Engine::Mysql, 3, 25 * scale());
}

fn run(engine: Engine, size: usize, rounds: u64) {
    let database = Database::start(engine);
    let mut cluster = Cluster::start(size, &[]);
    deploy(engine, &database, &cluster.nodes[0]);
    let prelude = match engine {
        Engine::Postgres => "SET synchronous_commit = off;",
        Engine::Mysql => "",
    };
    for round in 1..=rounds {
        let insert = format!("{prelude} INSERT INTO orders VALUES ({round}, 500)");
        database.sql("shop", &insert);
        let asked = usize::try_from(round).unwrap() % size;
        let victim = (round % ROUNDS_PER_KILL == 4).then_some((asked + 1) % size);
        match victim {
            Some(victim) if victim == asked => cluster.nodes[victim].kill_and_restart(),
            Some(victim) => cluster.nodes[victim].kill(),
            None => {}
        }
        let node = &cluster.nodes[asked];
        node.ok(&["wait", "connector/copy", "--timeout", "180"]);
        let expected = (2 * (round + 1)).to_string();
        let copied = database.sql("reports", "SELECT n FROM total");
        assert_eq!(copied, expected, "the sink in round {round}");
        assert_eq!(total(node), expected, "the view in round {round}");
        if let Some(victim) = victim.filter(|victim| *victim != asked) {
            cluster.nodes[victim].restart();
            cluster.until_in_sync(size);
        }
    }
    cluster.nodes[0].ok(&["verify", "shop", "copy", "--load", "100"]);
    if size == 1 {
        new_table_is_awaited(&database, &cluster.nodes[0]);
    }
}

fn deploy(engine: Engine, database: &Database, node: &Node) {
    database.create_database("shop");
    database.create_database("reports");
    database.sql(
        "shop",
        "CREATE TABLE orders (id int PRIMARY KEY, amount int); INSERT INTO orders VALUES (0, 500)",
    );
    let (kind, schema) = match engine {
        Engine::Postgres => ("postgres", "public"),
        Engine::Mysql => ("mysql", "shop"),
    };
    let ok = |line: &str, last: &str| node.ok(&Vec::from_iter(line.split(' ').chain([last])));
    ok(
        &format!("connector create shop --type {kind}-cdc --partitions 3 --set tables=* --set"),
        &format!("url={}", database.url("shop")),
    );
    ok(
        "sql -c",
        &format!(
            r#"CREATE STREAM events AS
                SELECT id, 'ada' AS "user", 'order' AS kind, amount FROM "shop.{schema}.orders""#
        ),
    );
    ok("function deploy large --input events --to large", FILTER);
    ok("sql -c", VIEWS);
    ok(
        &format!(
            "connector create copy --no-wait --type {kind} --topic total --set table=total --set"
        ),
        &format!("url={}", database.url("reports")),
    );
}

/// Reads the view. Only a query that fails, as during a failover, is repeated.
fn total(node: &Node) -> String {
    let rows = eventually("the view can be read", TIMEOUT, || {
        let ended = node.run(&["sql", "-o", "csv", "-c", "SELECT n FROM total"]);
        ended.status.success().then_some(ended.stdout)
    });
    let rows = String::from_utf8(rows).unwrap();
    rows.lines().nth(1).unwrap_or_default().to_owned()
}

fn new_table_is_awaited(database: &Database, node: &Node) {
    database.sql(
        "shop",
        "CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1), (2)",
    );
    node.ok(&["wait", "shop"]);
    let count = r#"SELECT count(*) AS n FROM "shop.public.users""#;
    assert_eq!(node.ok(&["sql", "-o", "csv", "-c", count]), "n\n2\n");
    node.ok(&["connector", "pause", "shop"]);
    let refusal = node.fails(&["wait", "view/total"]);
    assert!(refusal.contains("connector/shop is paused"), "{refusal}");
}
