//! Tombstones on their way through a stream with `PARTITION BY`.

use super::run;
use crate::bad_input::harness::file;
use crate::views::shop::Shop;
use millstream_e2e::Node;

/// The query of a stream, and the key of its row and of its tombstone.
const SAME_KEYS: [(&str, &str); 5] = [
    ("_key AS k FROM plain PARTITION BY k", "a"),
    (
        "* FROM users WHERE name = 'ada' OR _raw_value IS NULL PARTITION BY id",
        "1",
    ),
    (
        "id AS u FROM (SELECT name, id FROM users) s PARTITION BY u",
        "1",
    ),
    (
        "* FROM days PARTITION BY day, id",
        r#"{"day":"2026-07-01","id":1}"#,
    ),
    ("* FROM names PARTITION BY name", "ada"),
];
const OTHER_KEYS: [&str; 4] = [
    "* FROM users PARTITION BY name",
    "id + 1 AS id FROM users PARTITION BY id",
    "* FROM days PARTITION BY id",
    "p._value AS v FROM plain p LEFT JOIN latest(users) u ON u.name = p._key PARTITION BY v",
];

#[test]
fn a_delete_follows_its_row_or_is_a_problem() {
    let node = Node::start(&[]);
    let shop = Shop(&node);
    run(&node, "topic create plain");
    shop.produce("plain", "a|1\na|\n");
    shop.sql(
        "CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'ada');
         CREATE TABLE days (id bigint, day date, PRIMARY KEY (id, day)); INSERT INTO days VALUES (1, '2026-07-01');
         CREATE MATERIALIZED VIEW names AS SELECT name, count(*) AS n FROM users GROUP BY name",
    );
    shop.expect("SELECT n FROM names", &["1"]);
    shop.sql("DELETE FROM users; DELETE FROM days");
    let queries = SAME_KEYS.iter().map(|(query, _)| query).chain(&OTHER_KEYS);
    let mut inputs = String::new();
    for (index, query) in queries.enumerate() {
        shop.sql(&format!(
            "CREATE STREAM s{index} AS SELECT {query}; SELECT 1"
        ));
        inputs += &format!(" --input s{index}");
    }
    for (index, (_, key)) in SAME_KEYS.iter().enumerate() {
        let query = format!("SELECT _raw_value IS NULL FROM s{index} WHERE _key = '{key}'");
        shop.expect(&query, &["false", "true"]);
    }
    let problems = "SELECT subject FROM system.problems WHERE kind = 'deletes_dropped' AND message LIKE '%dropped 1 %function hits%'";
    assert_eq!(shop.rows(problems), [""; 0]);
    let script = file(&node, "hits.js", "export function process() {}");
    run(
        &node,
        &format!("function deploy hits {script} --to out --state{inputs}"),
    );
    shop.expect(
        problems,
        &["stream s5", "stream s6", "stream s7", "stream s8"],
    );
}
