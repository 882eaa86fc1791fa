//! Changes whose harm shows only downstream: the plan names it, or avoids it.

use super::{Folder, ORDER, ORDERS, start_node};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::Node;
use serde_json::{Value, json};
use std::collections::BTreeSet;

impl Folder<'_> {
    /// Returns the losses of the plan as `CAUSE EFFECT OBJECT`, except the deletions.
    fn harms(&self) -> Vec<String> {
        let output = self.expect("diff --prune -o json", 0, &[]);
        let mut harms = BTreeSet::new();
        for row in output.lines().flat_map(serde_json::from_str::<Value>) {
            for loss in row["losses"].as_array().unwrap() {
                let parts =
                    ["cause", "effect", "object"].map(|key| loss[key].as_str().unwrap_or("?"));
                harms.extend((parts[1] != "deleted").then(|| parts.join(" ")));
            }
        }
        harms.into_iter().collect()
    }

    /// Returns the apply that accepts exactly the losses that `diff` names.
    fn accepting(&self) -> String {
        let plan = self.expect("diff --prune", 0, &["To accept them: "]);
        let (_, options) = plan.split_once("To accept them: ").unwrap();
        format!("apply --prune {}", options.lines().next().unwrap())
    }

    fn sql(&self, statements: &str) -> &Self {
        self.write("sql/a.sql", statements)
    }

    fn settled(&self, query: &str) -> Vec<String> {
        self.expect("wait", 0, &[]);
        self.rows(query)
    }
}

#[test]
fn a_renamed_step_replays_only_as_a_named_loss() {
    let node = start_node();
    let folder = Folder::new(&node, "replay");
    folder
        .with_filter()
        .write("schemas/out-value.json", ORDER)
        .sql(
            "CREATE MATERIALIZED VIEW total AS SELECT count(*) AS n FROM out;
         CREATE MATERIALIZED VIEW newest AS SELECT count(*) AS n FROM latest(out);
         CREATE MATERIALIZED VIEW above AS SELECT max(n) AS n FROM total",
        );
    let declare = |step: &str, from: &str| {
        let fields = if step.starts_with("rule") {
            "input.topic = 'in'\npattern.user = ['ada']\ntarget.topic = 'out'"
        } else {
            "source = 'filter.wasm'\ninputs = ['in']\noutputs = ['out']"
        };
        folder.declare(&format!(
            "[topic.in]\n[topic.out]\n[{}]\n{fields}\n{from}",
            step.replace('/', ".")
        ))
    };
    declare("function/a", "").converge("apply");
    folder.produce("in", ORDERS);
    assert_eq!(folder.settled("SELECT n FROM above"), ["1"]);
    assert_eq!(declare("function/a", "on_error = 'skip'").harms(), [""; 0]);
    for (old, new) in [("function/a", "function/b"), ("function/b", "rule/c")] {
        let harmed = ["topic/out", "view/above", "view/total"];
        assert_eq!(
            declare(new, "").harms(),
            harmed.map(|one| format!("{new} duplicates {one}"))
        );
        let apply = format!("apply --prune --accept-loss {old}");
        folder.expect(&apply, 1, &["from = \"latest\"", "nothing was changed"]);
        declare(new, "from = 'latest'").expect(
            "apply",
            1,
            &["view/total: each new record can count twice"],
        );
        folder.converge(&apply);
        assert_eq!(folder.settled("SELECT n FROM above"), ["1"]);
    }
    let added = "from = 'earliest'\ntargets = [{ id = 'more', topic = 'out' }]";
    declare("rule/c", added).expect("apply", 1, &["loss: view/total: old rows"]);
    folder.expect(
        "function deploy direct filter.wasm --input in --to out",
        0,
        &["warning: this harms view/total"],
    );
    assert_eq!(folder.settled("SELECT n FROM above"), ["2"]);
}

#[test]
fn a_renamed_column_of_a_stream_does_not_empty_the_totals() {
    let node = start_node();
    let folder = Folder::new(&node, "columns");
    let declare = |column: &str, summed: &str| {
        folder.declare("").sql(&format!(
            "CREATE TABLE sales (buyer text, amount bigint);
             CREATE STREAM paid WITH (topic = 'paid') AS SELECT buyer, amount AS {column} FROM sales;
             CREATE MATERIALIZED VIEW sums AS SELECT buyer, sum({summed}) AS n FROM paid GROUP BY 1"
        ))
    };
    declare("amount", "amount").converge("apply");
    folder.rows("INSERT INTO sales VALUES ('ada', 7)");
    assert_eq!(folder.settled("SELECT n FROM sums"), ["7"]);
    let lost = ["view/sums history view/sums"];
    assert_eq!(declare("cents", "cents").harms(), lost);
    declare("cents", "amount").expect("diff", 1, &["view/sums", "amount"]);
    folder.rows("CREATE MATERIALIZED VIEW other AS SELECT max(amount) AS n FROM paid");
    declare("cents", "coalesce(cents, amount)").expect(
        "diff",
        1,
        &["view/other: topic/paid loses the column \"amount\""],
    );
    folder.rows("DROP MATERIALIZED VIEW other");
    folder.converge("apply");
    folder.rows("INSERT INTO sales VALUES ('ada', 2)");
    assert_eq!(folder.settled("SELECT n FROM sums"), ["9"]);
    assert_eq!(declare("cents", "cents").harms(), lost);
    assert_eq!(declare("amount", "amount").harms(), lost);
    // A stream with a new name continues the topic of the old one.
    let renamed = |columns: &str, summed: &str| {
        folder.sql(&format!(
            "CREATE TABLE sales (buyer text, amount bigint);
             CREATE STREAM heir WITH (topic = 'paid', start = 'latest') AS SELECT buyer, {columns} FROM sales;
             CREATE MATERIALIZED VIEW sums AS SELECT buyer, sum({summed}) AS n FROM paid GROUP BY 1"
        ))
    };
    assert_eq!(renamed("amount", "amount").harms(), lost);
    renamed("amount AS cents", "coalesce(cents, amount)")
        .converge("apply --prune --accept-loss stream/paid");
    renamed("amount AS cents, 1 AS one", "coalesce(cents, amount)").converge("apply");
    assert_eq!(renamed("amount AS cents, 1 AS one", "cents").harms(), lost);
}

#[test]
fn statements_follow_the_columns_that_they_read() {
    let node = start_node();
    let folder = Folder::new(&node, "stars");
    let declare = |added: &str, unread: &str| {
        let rule = "[rule.copy]\ninput.topic = 'changes'\npattern.n = [8]\ntarget.topic = 'copy'\nsame_schema = true";
        folder.declare(rule).sql(&format!(
            "CREATE TABLE items (id bigint PRIMARY KEY, n bigint{added});
             CREATE STREAM changes AS SELECT * FROM items;
             CREATE MATERIALIZED VIEW whole AS SELECT * FROM items;
             CREATE MATERIALIZED VIEW sums AS SELECT id, {unread} sum(n) AS n FROM whole GROUP BY 1;
             CREATE MATERIALIZED VIEW top AS SELECT max(n) AS n FROM sums"
        ))
    };
    declare("", "count(*) AS c,").converge("apply");
    folder.rows("INSERT INTO items VALUES (1, 5)");
    let plan = declare(", note text", "count(*) AS c,").expect(
        "diff",
        0,
        &["stream/changes", "view/whole"],
    );
    assert!(!plan.contains("view/sums"), "{plan}");
    folder.converge("apply");
    declare(", note text", "").converge("apply");
    folder.expect("stream restart top", 0, &[]);
    folder.rows("INSERT INTO items VALUES (2, 8, 'new')");
    assert_eq!(folder.settled("SELECT n FROM top"), ["8"]);
    for reader in ["changes", "copy", "whole"] {
        assert_eq!(
            folder.rows(&format!("SELECT note FROM {reader} WHERE id = 2")),
            ["new"]
        );
    }
}

#[test]
fn a_reverted_column_stays_and_blocks_no_later_change() {
    let node = start_node();
    let folder = Folder::new(&node, "revert");
    let declare = |columns: &str| {
        folder.declare("").sql(&format!(
            "CREATE TABLE items (id bigint PRIMARY KEY, {columns});
             CREATE TABLE events (id bigint, {columns});
             CREATE STREAM changes AS SELECT * FROM events;
             CREATE MATERIALIZED VIEW whole AS SELECT * FROM items"
        ))
    };
    declare("n bigint").converge("apply");
    declare("note text, n bigint").converge("apply");
    folder.rows("INSERT INTO items VALUES (1, 'kept', 5)");
    for (columns, kept) in [
        ("n bigint", Some("(note)")),
        ("note text, n bigint", None),
        ("n bigint, size int", Some("(note)")),
        ("n bigint", Some("(note, size)")),
    ] {
        let output = declare(columns).expect("apply", 0, kept.as_slice());
        assert_eq!(output.contains("keeps the columns"), kept.is_some());
        folder.expect("diff", 0, &["no changes"]);
        assert_eq!(folder.settled("SELECT note FROM whole"), ["kept"]);
    }
    folder.rows("INSERT INTO items (id, n) VALUES (2, 6)");
    declare("renamed bigint").expect("diff", 1, &["not compatible"]);
}

#[test]
fn a_new_name_does_not_hide_lost_history() {
    let node = start_node();
    let folder = Folder::new(&node, "history");
    let declare = |stream: &str, options: &str, view: &str| {
        folder.declare("").sql(&format!(
            "CREATE TABLE sales (amount bigint);
             CREATE STREAM {stream} {options} AS SELECT amount FROM sales;
             CREATE MATERIALIZED VIEW {view} AS SELECT sum(amount) AS n FROM {stream}"
        ))
    };
    declare("a", "", "v").converge("apply");
    folder.rows("INSERT INTO sales VALUES (7)");
    assert_eq!(folder.settled("SELECT n FROM v"), ["7"]);
    assert_eq!(declare("b", "", "v").harms(), [""; 0]);
    let lost = ["view/v history view/v"];
    assert_eq!(declare("b", "WITH (start = 'latest')", "v").harms(), lost);
    folder.expect("topic empty sales --yes", 0, &[]);
    assert_eq!(declare("b", "", "v").harms(), lost);
    assert_eq!(declare("a", "", "w").harms(), [""; 0]);
    folder.expect("topic empty a --yes", 0, &[]);
    assert_eq!(folder.harms(), ["view/w history view/w"]);
}

#[test]
fn a_queue_follows_a_renamed_stream() {
    let node = start_node();
    let folder = Folder::new(&node, "queue");
    let declare = |name: &str| {
        folder
            .declare(&format!("[queue.jobs]\ntopic = '{name}'"))
            .sql(&format!(
                "CREATE TABLE sales (n bigint); CREATE STREAM {name} AS SELECT n FROM sales"
            ))
    };
    declare("a").converge("apply");
    folder.rows("INSERT INTO sales VALUES (7)");
    assert_eq!(declare("b").harms(), ["queue/jobs duplicates queue/jobs"]);
    folder.converge(&folder.accepting());
}

#[test]
fn a_change_reaches_the_readers_behind_another_view() {
    let node = start_node();
    let folder = Folder::new(&node, "above");
    let declare = |factor: u8, key: &str| {
        folder.declare("").sql(&format!(
            "CREATE TABLE sales (a text, b text, n bigint);
             CREATE VIEW plain AS SELECT a, b, n * {factor} AS n FROM sales;
             CREATE MATERIALIZED VIEW sums AS SELECT {key}, sum(n) AS n FROM plain GROUP BY {key};
             CREATE MATERIALIZED VIEW top AS SELECT a, max(n) AS n FROM sums GROUP BY 1;
             CREATE STREAM log AS SELECT * FROM \"top$changes\""
        ))
    };
    declare(1, "a").converge("apply");
    folder.rows("INSERT INTO sales VALUES ('a', 'x', 1), ('a', 'y', 2)");
    assert_eq!(folder.settled("SELECT n FROM top"), ["3"]);
    declare(2, "a").expect("diff", 0, &["loss: stream/log: old rows"]);
    declare(1, "a, b").converge(&folder.accepting());
    assert_eq!(folder.settled("SELECT n FROM top"), ["2"]);
    folder.expect("topic empty sales --yes", 0, &[]);
    declare(2, "a").expect("diff", 1, &["view/sums", "allow_history_loss"]);
}

#[test]
fn replicas_need_their_nodes() {
    let node = start_node();
    Folder::new(&node, "replicas")
        .declare("[topic.t]\nreplicas = 3")
        .expect(
            "diff",
            1,
            &["topic/t: it has replicas = 3, but the cluster has 1 node"],
        );
}

/// The table `orders` in PostgreSQL, and a node that knows its URL.
struct Shop {
    database: Database,
    node: Node,
}

const URL: &str = "url = '${env:MILLSTREAM_SECRET_URL}'";
const BY_BUYER: &str = "SELECT buyer, count(*) AS n FROM orders GROUP BY 1";

impl Shop {
    fn start() -> Self {
        let database = Database::start(Engine::Postgres);
        database.create_database("shop");
        database.sql(
            "shop",
            "CREATE TABLE orders (id int PRIMARY KEY, buyer text, city text);
             INSERT INTO orders VALUES (1, 'ada', 'rome'), (2, 'ada', 'oslo'), (3, 'bob', 'oslo')",
        );
        let url = format!("MILLSTREAM_SECRET_URL={}", database.url("shop"));
        let node =
            Node::start_with_runner(|_| vec!["env".to_owned(), url.clone()], &[super::USERS]);
        Self { database, node }
    }

    fn source(settings: &str) -> String {
        format!(
            "[connector.db]\ntype = 'postgres-cdc'\nsettings = {{ {URL}, tables = 'orders'{settings} }}\n"
        )
    }

    /// Declares a view of `orders`, and its sink to the table `report`.
    fn declare(&self, view: &str, query: &str) -> Folder<'_> {
        let folder = Folder::new(&self.node, "shop");
        let query = query.replace("orders", "latest(\"db.public.orders\")");
        let source = Self::source("");
        folder.sql(&format!("CREATE MATERIALIZED VIEW {view} AS {query}")).declare(&format!(
            "{source}[connector.out]\ntype = 'postgres'\ntopics = ['{view}']\nsettings = {{ {URL}, table = 'report' }}"
        ));
        folder
    }

    #[track_caller]
    fn assert_report(&self, query: &str) {
        let rows = |query: &str| self.database.sql("shop", &format!("{query} ORDER BY 1"));
        assert_eq!(rows("SELECT * FROM report"), rows(query));
    }
}

#[test]
fn the_table_of_a_sink_follows_its_view() {
    let shop = Shop::start();
    shop.declare("a", BY_BUYER).converge("apply");
    for (view, query) in [
        ("b", BY_BUYER.replace("GROUP", "WHERE id < 3 GROUP")),
        ("b", BY_BUYER.replace("buyer", "city")),
        (
            "b",
            "SELECT city, max(buyer) AS n FROM orders GROUP BY 1".to_owned(),
        ),
        ("a", BY_BUYER.to_owned()),
    ] {
        let folder = shop.declare(view, &query);
        let harms = folder.harms();
        folder.converge(&folder.accepting());
        shop.assert_report(&query);
        assert_eq!(harms, ["connector/out refill connector/out"]);
        assert_eq!(folder.get("/v1/connectors/out")["warnings"], json!([]));
    }
    shop.declare("a", &BY_BUYER.replace("AS n", "AS m"))
        .converge("apply");
    shop.database
        .sql("shop", "INSERT INTO orders VALUES (4, 'bob', 'rome')");
    shop.declare("a", BY_BUYER).converge("apply");
    shop.database
        .sql("shop", "ALTER TABLE report DROP COLUMN m");
    shop.assert_report(BY_BUYER);
    // The next apply remembers a refill that has failed.
    shop.database.sql(
        "shop",
        "CREATE TABLE pin (buyer text REFERENCES report (buyer)); INSERT INTO pin VALUES ('bob')",
    );
    let query = BY_BUYER.replace("GROUP", "WHERE id < 3 GROUP");
    let folder = shop.declare("c", &query);
    folder.expect(&folder.accepting(), 1, &["connector/out", "pin"]);
    shop.database.sql("shop", "DROP TABLE pin");
    folder.converge(&folder.accepting());
    shop.assert_report(&query);
}

#[test]
fn a_sink_is_judged_by_its_topics_and_tables() {
    let shop = Shop::start();
    let folder = Folder::new(&shop.node, "sinks");
    let declare = |name: &str, topic: &str, table: &str| {
        folder.sql("CREATE TABLE sales (n bigint)").declare(&format!(
            "[connector.{name}]\ntype = 'postgres'\ntopics = ['{topic}']\nsettings = {{ {URL}{table} }}"
        ))
    };
    declare("a", "sales", "").converge("apply");
    folder.rows("INSERT INTO sales VALUES (7)");
    assert_eq!(declare("a", "sal*", "").harms(), [""; 0]);
    assert_eq!(
        declare("b", "sal*", "").harms(),
        ["connector/b duplicates connector/b"]
    );
    assert_eq!(
        declare("a", "sales", ", table = 'other'").harms(),
        ["connector/a history connector/a"]
    );
}

#[test]
fn a_stream_follows_a_widened_column_and_a_renamed_table() {
    let shop = Shop::start();
    let run = |sql: &str| shop.database.sql("shop", sql);
    run("ALTER TABLE orders ADD price numeric(6, 2) DEFAULT 1.25");
    let sums = "SELECT buyer, sum(price) AS n FROM orders GROUP BY 1";
    let view = sums.replace("orders", "sales");
    let statements = format!(
        "CREATE STREAM sales AS SELECT buyer, price FROM \"db.public.orders\"; CREATE MATERIALIZED VIEW a AS {view}"
    );
    let folder = shop.declare("a", &view);
    folder.sql(&statements).converge("apply");
    run("ALTER TABLE orders ALTER price TYPE numeric(9, 3)");
    run("INSERT INTO orders VALUES (4, 'bob', 'rome', 0.125)");
    folder.expect("wait connector/db", 0, &[]);
    folder.expect("wait", 1, &["sales"]);
    folder.command("stream resume sales").output().unwrap();
    folder.expect("wait stream/sales", 1, &["no longer fits"]);
    folder.converge(&folder.accepting());
    shop.assert_report(sums);

    run("ALTER TABLE orders RENAME TO purchases");
    let [source, statements] =
        [Shop::source(""), statements].map(|it| it.replace("orders", "purchases"));
    let harmed = ["topic/sales", "view/a"].map(|it| format!("stream/sales duplicates {it}"));
    assert_eq!(folder.declare(&source).sql(&statements).harms(), harmed);
}

#[test]
fn apply_does_not_succeed_with_a_stopped_sink() {
    let shop = Shop::start();
    shop.database.sql(
        "shop",
        "CREATE TABLE report (buyer text PRIMARY KEY, n bigint CHECK (n < 9))",
    );
    shop.declare("a", BY_BUYER).converge("apply");
    let folder = shop.declare("a", &BY_BUYER.replace("count(*)", "count(*) * 10"));
    folder.expect("apply", 1, &["all changes are made", "report_n_check"]);
    folder.expect("apply", 1, &["connector/out has failed"]);
    folder.expect("diff", 0, &["warning: connector/out has failed"]);
    folder.expect("connector pause out", 0, &[]);
    folder.converge("apply");
    for view in ["a", "b"] {
        shop.declare(view, &BY_BUYER.replace("buyer", "city"))
            .expect(
                "diff --prune",
                1,
                &["the key (city), for which table report has no unique index"],
            );
    }
}

#[test]
fn a_table_without_a_key_stays_a_topic_of_events() {
    let shop = Shop::start();
    shop.database.sql(
        "shop",
        "ALTER TABLE orders DROP CONSTRAINT orders_pkey, REPLICA IDENTITY FULL",
    );
    let folder = Folder::new(&shop.node, "events");
    let tables = Shop::source("") + "[topic.'db.public.orders']\npartitions = 3";
    folder.declare(&tables).converge("apply");
    assert_eq!(
        folder.get("/v1/topics/db.public.orders")["cleanup_policy"],
        "delete"
    );
}

#[test]
fn a_captured_table_keeps_its_options_and_its_read_columns() {
    let shop = Shop::start();
    let folder = shop.declare("a", BY_BUYER);
    let declare = |settings: &str, options: &str| {
        let source = Shop::source(settings);
        folder.declare(&format!(
            "{source}[topic.'db.public.orders']\npartitions = 3\n{options}"
        ))
    };
    declare("", "").converge("apply");
    let topic = folder.get("/v1/topics/db.public.orders");
    assert_eq!(topic["cleanup_policy"], "compact");
    assert_eq!(topic["partitions"], 3);
    declare("", "configs.'cleanup.policy' = 'delete'").expect(
        "diff",
        1,
        &["connector/db needs compact"],
    );
    declare(", exclude_columns = 'orders.buyer'", "").expect(
        "diff",
        1,
        &["view/a: topic/db.public.orders loses the column \"buyer\""],
    );
    folder.rows("CREATE STREAM events AS SELECT id FROM \"db.public.orders$changes\"");
    declare(", exclude_columns = 'orders.city'", "").expect(
        "diff",
        0,
        &["stream/events", "repeats = \"process\""],
    );
    folder.converge("apply");
}
