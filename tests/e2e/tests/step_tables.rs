//! Streams and functions that keep the key of the table that they read.

use crate::bad_input::harness::{assert_contains, file};
use crate::views::shop::Shop;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use millstream_testing::{Rng, seed};
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const PEOPLE: &str =
    "CREATE TABLE people (id bigint PRIMARY KEY, tenant text, n bigint) WITH (partitions = 4)";
/// It fails on a delete, as a script does whose author has not thought of one.
const FILTER: &str = "export function process(record, out) {
    const row = record.json();
    if (row.n === 0) throw new Error('no number');
    if (row.tenant === 'a') out.json({ ...row, n: -row.n });
}";
const KEEP: &str = "export function process(record, out) { out.keep() }";
/// Rows with these and higher ids never belong to the tenant `a`.
const SECRET_IDS: u64 = 30;

/// The result of a step for a row's tenant and number.
type Rule = fn(&str, i64) -> Option<i64>;
const OUTPUTS: [(&str, Rule); 5] = [
    ("filtered", |tenant, n| (tenant == "a").then_some(n)),
    ("chained", |tenant, n| (tenant == "a" && n > 2).then_some(n)),
    ("divided", |_, n| 60_i64.checked_div(n)),
    ("eager", |tenant, n| (tenant == "a").then_some(n)),
    ("negated", |tenant, n| {
        (tenant == "a" && n != 0).then_some(-n)
    }),
];

fn ok(node: &Node, line: &str) -> String {
    printed(node, &Vec::from_iter(line.split(' ')))
}

/// Runs a command that must succeed, and returns its output with its warnings.
fn printed(node: &Node, args: &[&str]) -> String {
    let output = node.run(args);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{args:?}: {text}");
    text
}

fn deploy(node: &Node, name: &str, script: &str, options: &str) -> String {
    let script = file(node, &format!("{name}.js"), script);
    ok(node, &format!("function deploy {name} {script} {options}"))
}

fn is_table(node: &Node, topic: &str) -> bool {
    let described = node.ok(&["topic", "describe", topic, "-o", "json"]);
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    let options = &described["configs"];
    options["primary.key"].is_string() && options["cleanup.policy"] == "compact"
}

/// The rows that `people` must have.
struct People {
    rng: Rng,
    rows: BTreeMap<u64, (&'static str, i64)>,
}

impl People {
    fn create(node: &Node) -> Self {
        Shop(node).sql(&format!(
            "{PEOPLE};
             CREATE STREAM filtered WITH (partitions = 3, shards = 2) AS SELECT id, n FROM people WHERE tenant = 'a';
             CREATE STREAM chained AS SELECT * FROM filtered WHERE n > 2;
             CREATE STREAM divided WITH (on_error = 'dead-letter') AS SELECT id, 60 / n AS n FROM people;
             CREATE STREAM eager WITH (processing_guarantee = 'at-least-once') AS SELECT id, n FROM people WHERE tenant = 'a'"
        ));
        let options = "-i people -t negated --same-schema --on-error skip --commit-interval-ms 500";
        deploy(node, "negated", FILTER, options);
        Self {
            rng: Rng(seed(1)),
            rows: BTreeMap::new(),
        }
    }

    /// Returns statements that can be repeated.
    fn changes(&mut self) -> String {
        let mut statements = Vec::new();
        for _ in 0..25 {
            let id = self.rng.below(SECRET_IDS + 10);
            if self.rng.below(4) == 0 {
                self.rows.remove(&id);
                statements.push(format!("DELETE FROM people WHERE id = {id}"));
                continue;
            }
            let is_own = id < SECRET_IDS && self.rng.below(3) > 0;
            let tenant = if is_own { "a" } else { "b" };
            let n = self.rng.below(6).cast_signed();
            self.rows.insert(id, (tenant, n));
            statements.push(format!(
                "INSERT INTO people VALUES ({id}, '{tenant}', {n}) ON CONFLICT (id) DO UPDATE SET tenant = '{tenant}', n = {n}"
            ));
        }
        statements.join("; ")
    }

    fn change(&mut self, node: &Node) {
        let changes = self.changes();
        eventually("the changes are committed", TIMEOUT, || {
            node.run_if_alive(&["sql", "-c", &changes])
        });
    }

    fn check(&self, node: &Node) {
        eventually("all steps have caught up", TIMEOUT, || {
            node.run_if_alive(&["wait"])
        });
        let shop = Shop(node);
        for (output, rule) in OUTPUTS {
            let rows = self.rows.iter();
            let rows =
                rows.filter_map(|(id, (tenant, n))| Some(format!("{id},{}", rule(tenant, *n)?)));
            let mut expected = Vec::from_iter(rows);
            expected.sort();
            let found = shop.rows(&format!("SELECT id, n FROM {output}"));
            assert_eq!(found, expected, "{output}");
        }
        for output in ["filtered", "chained", "eager", "negated"] {
            // Each delete follows a row with its key.
            let needless = format!(
                "SELECT _key FROM (SELECT _key, _op, lag(_op) OVER (PARTITION BY _key ORDER BY _offset) AS earlier
                 FROM \"{output}$changes\") c WHERE _op = 'd' AND coalesce(earlier, 'd') = 'd'"
            );
            assert_eq!(shop.rows(&needless), [""; 0], "{output}");
        }
    }
}

#[test]
fn outputs_follow_random_changes_through_kills() {
    let mut node = Node::start(&[]);
    let mut people = People::create(&node);
    for _ in 0..3 {
        people.change(&node);
        people.change(&node);
        node.kill_and_restart();
    }
    people.change(&node);
    people.check(&node);
}

#[test]
fn outputs_follow_random_changes_through_a_failover() {
    let mut cluster = Cluster::start(3, &[]);
    let mut people = People::create(&cluster.nodes[0]);
    people.change(&cluster.nodes[0]);
    let victim = cluster.busiest();
    let survivor = (victim + 1) % 3;
    people.change(&cluster.nodes[survivor]);
    cluster.nodes[victim].kill();
    cluster.until_fenced(victim);
    people.change(&cluster.nodes[survivor]);
    people.check(&cluster.nodes[survivor]);
}

/// The step remembers fewer keys than these.
#[test]
fn a_filter_finds_the_keys_that_have_left_its_memory() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; CREATE STREAM own AS SELECT id FROM people WHERE tenant = 'a'"
    ));
    for first in [0, 35_000, 70_000] {
        shop.sql(&format!(
            "INSERT INTO people SELECT i, CASE WHEN i % 10 = 0 THEN 'b' ELSE 'a' END, 0 FROM generate_series({first}, {first} + 34999) AS t(i)"
        ));
        ok(&node, "wait");
    }
    shop.sql("UPDATE people SET tenant = 'c' WHERE id % 1000 < 10");
    ok(&node, "wait");
    let deletes = "SELECT count(*) FROM \"own$changes\" WHERE _op = 'd'";
    assert_eq!(shop.rows(deletes), ["945"]);
    assert_eq!(shop.rows("SELECT count(*) FROM own"), ["93555"]);
}

#[test]
fn a_masked_copy_of_a_captured_table_has_one_row_for_each_person() {
    let key = "id, since, fee, code";
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.create_database("reports");
    database.sql(
        "shop",
        &format!("CREATE TABLE people (id int, name text, email text, since timestamptz DEFAULT '2026-01-01 10:00:00.5+02',
             fee numeric(6, 2) DEFAULT 1.5, code uuid DEFAULT gen_random_uuid(), PRIMARY KEY ({key}));
         INSERT INTO people VALUES (1, 'ada', 'a@x'), (2, 'bob', 'b@x'), (3, 'eve', 'e@x')"),
    );
    let node = Node::start(&[]);
    // The function is older than its table.
    let mask =
        "export function process(record, out) { out.json({ ...record.json(), email: '***' }) }";
    let options = "-i shop.public.people -t by_function --same-schema --no-wait";
    deploy(&node, "mask", mask, options);
    let [source, target] = ["shop", "reports"].map(|name| database.url(name));
    let create = "connector create shop --type postgres-cdc --set tables=people";
    ok(&node, &format!("{create} --set url={source}"));
    Shop(&node).sql(&format!(
        "CREATE STREAM by_stream AS SELECT {key}, name, '***' AS email FROM \"shop.public.people\""
    ));
    let create = "connector create copy --type postgres --topic by_* --set table={topic} --no-wait";
    ok(&node, &format!("{create} --set url={target}"));
    database.sql(
        "shop",
        "UPDATE people SET name = 'Ada' WHERE id = 1; DELETE FROM people WHERE id = 3",
    );
    let query =
        |table: &str, email: &str| format!("SELECT {key}, name, {email} FROM {table} ORDER BY id");
    let expected = database.sql("shop", &query("people", "'***'"));
    for table in ["by_function", "by_stream"] {
        eventually(&format!("{table} is {expected}"), TIMEOUT, || {
            let found = database.try_sql("reports", &query(table, "email")).ok()?;
            (found == expected).then_some(())
        });
        let count = format!("SELECT count(*) FROM {table}");
        assert_eq!(Shop(&node).rows(&count), ["2"]);
        let found = format!("SELECT name FROM {table} WHERE id = 1 AND fee = 1.5");
        assert_eq!(Shop(&node).rows(&found), ["Ada"]);
    }
}

#[test]
fn any_other_step_writes_events_and_says_so() {
    let node = Node::start(&[]);
    Shop(&node).sql(&format!(
        "{PEOPLE}; CREATE TABLE others (id bigint PRIMARY KEY)"
    ));
    for (index, (query, reason)) in [
        ("n FROM people", "key column \"id\""),
        ("id + 1 AS id FROM people", "key column \"id\""),
        ("n AS id, id AS n FROM people", "key column \"id\""),
        ("id, unnest(ARRAY[n, n]) AS n FROM people", "key column"),
        ("id FROM people PARTITION BY id", "PARTITION BY"),
        ("p.id FROM people p JOIN others o ON o.id = p.n", "join"),
        ("id, _op AS op FROM \"people$changes\"", ""),
    ]
    .into_iter()
    .enumerate()
    {
        let statement = format!("CREATE STREAM s{index} AS SELECT {query}");
        let answer = printed(&node, &["sql", "-c", &statement]);
        assert_eq!(
            answer.contains("writes an event"),
            !reason.is_empty(),
            "{query}: {answer}"
        );
        assert_contains(&answer, &[reason]);
        assert!(!is_table(&node, &format!("s{index}")), "{query}");
    }
    let into_table = "CREATE STREAM s WITH (topic = 'others') AS SELECT id FROM people WHERE n > 0";
    assert_contains(
        &printed(&node, &["sql", "-c", into_table]),
        &["must not delete"],
    );
    for (index, (options, reason)) in [
        ("-i people", "--same-schema"),
        ("-i people --same-schema --state", "state"),
        ("-i people --same-schema -t second", "several"),
        ("-i people$changes --same-schema", ""),
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("f{index}");
        let answer = deploy(&node, &name, KEEP, &format!("-t {name} {options}"));
        assert_eq!(
            answer.contains("writes an event"),
            !reason.is_empty(),
            "{options}: {answer}"
        );
        assert_contains(&answer, &[reason]);
        ok(&node, &format!("wait function/{name}"));
        assert!(!is_table(&node, &name), "{options}");
    }
}

#[test]
fn events_have_no_key_that_their_query_hides() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; CREATE TABLE others (id bigint PRIMARY KEY); INSERT INTO people VALUES (1, 'a', 1), (2, 'a', 2)"
    ));
    let join = "FROM people p LEFT JOIN others o ON o.id = p.n";
    // Each query has the number of its records, and of those with a key.
    let cases = [
        ("md5(id::text) AS id FROM people".to_owned(), "2,0"),
        ("id AS person FROM people".to_owned(), "2,0"),
        (format!("p.id, p.n {join}"), "2,0"),
        (format!("p._key, p.n {join}"), "3,3"),
        ("_key, n FROM people".to_owned(), "3,3"),
        ("n FROM people PARTITION BY n".to_owned(), "2,2"),
        ("n, _op AS op FROM \"people$changes\"".to_owned(), "3,0"),
        ("id, _op AS op FROM \"people$changes\"".to_owned(), "3,3"),
    ];
    for (index, (query, _)) in cases.iter().enumerate() {
        shop.sql(&format!("CREATE STREAM s{index} AS SELECT {query}"));
    }
    ok(&node, "wait");
    shop.sql("DELETE FROM people WHERE id = 1");
    ok(&node, "wait");
    for (index, (query, expected)) in cases.iter().enumerate() {
        let counts = format!("SELECT count(*) AS records, count(_key) AS keyed FROM s{index}");
        assert_eq!(shop.rows(&counts), [*expected], "{query}");
    }
    for query in [
        "id, tenant AS _key FROM people".to_owned(),
        format!("p.n, o._key {join}"),
    ] {
        shop.refuses(
            &format!("CREATE STREAM s AS SELECT {query}"),
            "PARTITION BY",
        );
    }
}

#[test]
fn nothing_else_may_spoil_the_table_of_a_step() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 1);
         CREATE STREAM own AS SELECT id, n FROM people WHERE tenant = 'a'"
    ));
    let second =
        "CREATE STREAM s WITH (topic = 'own') AS SELECT id, n FROM people WHERE tenant = 'b'";
    shop.refuses(second, "second writer");
    shop.refuses(
        "CREATE OR REPLACE STREAM own AS SELECT n FROM people",
        "no longer keep its key",
    );
    let script = file(&node, "keep.js", KEEP);
    for line in [
        format!("function deploy f {script} -i people -t own"),
        format!("function deploy f {script} -i people -t o*"),
        r#"rule create r --topic people --pattern {"n":[1]} --to-topic own"#.to_owned(),
    ] {
        assert_contains(
            &node.fails(&Vec::from_iter(line.split(' '))),
            &["second writer"],
        );
    }
    for (name, result, words) in [
        (
            "moved",
            "{ key: '{\"id\":2}', json: { id: 2 } }",
            "has the key {\"id\":2}",
        ),
        (
            "hashed",
            "{ key: record.key, json: { id: 2 } }",
            "key column \"id\" is 2",
        ),
    ] {
        let script = format!("export function process(record, out) {{ out.row({result}) }}");
        let options = format!("-i people -t {name} --same-schema --no-wait");
        deploy(&node, name, &script, &options);
        let failure = node.fails(&["wait", &format!("function/{name}")]);
        assert_contains(&failure, &[words]);
        ok(&node, &format!("function pause {name}"));
        assert_eq!(shop.rows(&format!("SELECT id FROM {name}")), [""; 0]);
    }
}

#[test]
fn a_step_stops_where_its_table_would_be_wrong() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 1);
         CREATE STREAM own AS SELECT id FROM people WHERE tenant = 'a'; SELECT 1"
    ));
    ok(&node, "topic alter own --partitions 7");
    shop.sql("DELETE FROM people; CREATE STREAM behind AS SELECT id FROM own");
    for (name, words) in [("own", "its output"), ("behind", "its input")] {
        let failure = eventually(&format!("{name} has failed"), TIMEOUT, || {
            let described = node.ok(&["stream", "describe", name]);
            described.contains("more partitions").then_some(described)
        });
        assert_contains(&failure, &[words]);
    }

    ok(
        &node,
        "topic create lossy -c primary.key=id -c cleanup.policy=compact,delete",
    );
    shop.produce("lossy", "{\"id\":1}|{\"id\":1}\n");
    ok(&node, "topic empty lossy --yes");
    deploy(
        &node,
        "copy",
        KEEP,
        "-i lossy -t copy --same-schema --no-wait",
    );
    assert_contains(
        &node.fails(&["wait", "function/copy"]),
        &["lost its first records"],
    );
}

#[test]
fn a_reset_that_would_leave_wrong_rows_is_refused() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let create = "CREATE TABLE items (id bigint PRIMARY KEY) WITH (partitions = 1)";
    shop.sql(&format!(
        "{create}; INSERT INTO items VALUES (1), (2); CREATE STREAM own AS SELECT id FROM items"
    ));
    let refused = |place: &str, words: &str| {
        let line = format!("stream reset own --yes {place}");
        let error = node.fails(&Vec::from_iter(line.split(' ')));
        assert_contains(&error, &[words, "`millstream reprocess stream/own`"]);
    };
    ok(&node, "wait");
    ok(&node, "stream pause own");
    shop.sql("DELETE FROM items WHERE id = 1");
    for place in [
        "--to latest",
        "--to 2100-01-01T00:00:00Z",
        "--partition items:0 --to latest",
        "--partition items:0 --to skip",
    ] {
        refused(place, "would skip");
    }
    ok(&node, "stream reset own --yes --to earliest");
    ok(&node, "stream resume own");
    ok(&node, "wait");
    assert_eq!(shop.rows("SELECT id FROM own"), ["2"]);

    ok(&node, "stream pause own");
    ok(&node, "topic delete items --force");
    shop.sql(&format!("{create}; INSERT INTO items VALUES (3)"));
    refused("--to earliest", "created again");
    assert_contains(
        &node.fails(&["stream", "resume", "own"]),
        &["created again"],
    );
    ok(&node, "reprocess stream/own --yes --accept-loss topic/own");
    ok(&node, "stream resume own");
    shop.expect("SELECT id FROM own", &["3"]);
}

#[test]
fn queries_tell_when_the_table_of_a_step_is_out_of_date() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 1);
         CREATE STREAM divided AS SELECT id, 60 / n AS n FROM people;
         CREATE STREAM chained AS SELECT id, n FROM divided;
         CREATE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM chained"
    ));
    ok(&node, "wait");
    shop.sql("UPDATE people SET n = 0");
    assert!(node.fails(&["wait", "stream/divided"]).contains("divided"));
    let queries = [
        "SELECT n FROM divided",
        "SELECT n FROM divided WHERE id = 1",
        "SELECT n FROM chained",
        "SELECT n FROM total",
    ];
    for query in queries {
        shop.refuses(query, "`millstream stream pause divided`");
    }
    ok(&node, "stream pause divided");
    for query in queries {
        let answer = printed(&node, &["sql", "-c", query]);
        assert_contains(&answer, &["60", "is out of date", "is paused"]);
    }
    shop.sql("CREATE STREAM late WITH (start = 'latest') AS SELECT id FROM people");
    let answer = printed(&node, &["sql", "-c", "SELECT id FROM late"]);
    assert_contains(&answer, &["can lack rows"]);
}

#[test]
fn reprocess_turns_earlier_events_into_a_table() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    let stream = |input: &str, tenant: &str| {
        shop.sql(&format!(
            "CREATE OR REPLACE STREAM own AS SELECT id, n FROM \"{input}\" WHERE tenant = '{tenant}'"
        ));
        ok(&node, "wait");
    };
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 1), (2, 'a', 1); UPDATE people SET n = 2;
         UPDATE people SET tenant = 'b' WHERE id = 2"
    ));
    stream("people$changes", "a");
    let problems = "SELECT subject FROM system.problems WHERE message LIKE '%`millstream reprocess stream/own`%'";
    assert_eq!(shop.rows(problems), [""; 0]);
    stream("people", "a");
    assert!(!is_table(&node, "own"));
    shop.expect(problems, &["stream own"]);
    let reprocess = "reprocess stream/own --yes --accept-loss topic/own";
    ok(&node, reprocess);
    assert!(is_table(&node, "own"));
    assert_eq!(shop.rows("SELECT id, n FROM own"), ["1,2"]);
    shop.expect(problems, &[""; 0]);

    stream("people", "b");
    ok(&node, reprocess);
    assert_eq!(shop.rows("SELECT id, n FROM own"), ["2,2"]);
    shop.sql("DELETE FROM people");
    shop.expect(
        "SELECT _key FROM \"own$changes\" WHERE _op = 'd'",
        &["\"{\"\"id\"\":2}\""],
    );
}

#[test]
fn a_view_in_avro_keeps_its_key_too() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 5), (2, 'b', 5), (3, 'c', 5);
         CREATE MATERIALIZED VIEW sums WITH (format = 'avro') AS SELECT tenant, max(n) AS n FROM people GROUP BY 1;
         CREATE STREAM by_stream AS SELECT tenant, n FROM sums WHERE n > 1"
    ));
    let script = "export function process(record, out) { if (record.json().n > 1) out.keep() }";
    deploy(&node, "f", script, "-i sums -t by_function --same-schema");
    shop.sql("UPDATE people SET n = id WHERE id < 3; DELETE FROM people WHERE id = 3");
    ok(&node, "wait");
    for output in ["by_stream", "by_function"] {
        assert_eq!(
            shop.rows(&format!("SELECT tenant, n FROM {output}")),
            ["b,2"]
        );
        let lookup = format!("SELECT n FROM {output} WHERE tenant = 'b'");
        assert_eq!(shop.rows(&lookup), ["2"]);
    }
}

#[test]
fn a_new_function_finds_a_table_that_was_loaded_after_its_input() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    shop.sql("CREATE TABLE orders (buyer bigint); INSERT INTO orders VALUES (1), (2)");
    shop.sql(&format!(
        "{PEOPLE}; INSERT INTO people VALUES (1, 'a', 1), (2, 'b', 1)"
    ));
    shop.sql("UPDATE people SET tenant = 'c' WHERE id = 2");
    let script = "import { table } from 'millstream';
        export function process(record, out) { out.value(table('people').get(record.json().buyer)?.tenant ?? 'none') }";
    for (name, options) in [("plain", ""), ("timed", " --event-time --key-by buyer")] {
        let options = format!("-i orders --table people -t {name}{options}");
        deploy(&node, name, script, &options);
        shop.expect(&format!("SELECT _value::text FROM {name}"), &["a", "c"]);
    }
}
