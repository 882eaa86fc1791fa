//! Random queries, with which tests compare two ways to run SQL. Odd seeds read large tables, and
//! half of all seeds compare the order of the rows.

use millstream_e2e::Node;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;

/// The grammar of the random statements with which views are tested.
const GRAMMAR: &str = include_str!("../../../crates/processing/dataflow/src/tests/grammar.txt");
/// Each table with its partitions, and the rows of its large form.
const TABLES: [(&str, u32, u32); 4] = [
    ("a", 4, 5000),
    ("b", 3, 5000),
    ("t", 2, 1500),
    ("u", 1, 300),
];
/// Removes `latest`, which stays on one node, and the clock from the grammar.
const PLAIN: [(&str, &str); 6] = [
    ("\n  ", " "),
    ("latest({tu})", "{tu}"),
    ("latest(t)", "t{size}"),
    ("latest(u)", "u{size}"),
    ("_timestamp AS ts", "to_timestamp_micros(ms * 1000) AS ts"),
    ("now()", "to_timestamp(1000000)"),
];
/// Makes the grammar read the large tables, without results of quadratic size.
const LARGE: [(&str, &str); 7] = [
    ("FROM a ", "FROM a{size} "),
    ("FROM b ", "FROM b{size} "),
    ("{tu}", "{tu}{size}"),
    ("{size}", "_large"),
    ("x.k < y.k", "x.k > y.k AND x.k < 9 AND y.k > 1"),
    (" | array_agg(n)\n", "\n"),
    ("AND UNBOUNDED FOLLOWING", "AND 9 FOLLOWING"),
];

/// Outcome of a query.
#[derive(Debug, PartialEq)]
pub struct Answer {
    /// The rows, or the error.
    pub rows: Result<Vec<String>, String>,
    pub warnings: String,
}

/// Runs a query, and sorts its rows unless it ends with an `ORDER BY`.
pub fn answer(node: &Node, query: &str) -> Answer {
    let output = node.run(&["sql", "-o", "json", "-c", query]);
    let [rows, warnings] =
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    if !output.status.success() {
        return Answer {
            rows: Err(warnings.lines().last().unwrap_or_default().to_owned()),
            warnings: String::new(),
        };
    }
    let mut rows = Vec::from_iter(rows.lines().map(str::to_owned));
    if query
        .rsplit_once("ORDER BY")
        .is_none_or(|(_, rest)| rest.contains(')'))
    {
        rows.sort();
    }
    Answer {
        rows: Ok(rows),
        warnings,
    }
}

pub fn create(node: &Node, table: &str, partitions: u32) {
    node.ok(&["sql", "-c", &format!(
        "CREATE TABLE {table} (id bigint, k bigint, n bigint, f double precision, s text, ms bigint) WITH (partitions = {partitions})"
    )]);
}

/// Inserts rows with `keys` values of `k`, of which 1 is the most frequent. `salt` varies the rows.
pub fn insert(node: &Node, table: &str, salt: u32, rows: RangeInclusive<u32>, keys: u32) {
    let (first, last) = rows.into_inner();
    node.ok(&["sql", "-c", &format!(
        "INSERT INTO {table} (_key, id, k, n, f, s, ms) SELECT v::text, v + 1000 * {salt}, \
         CASE WHEN v % 47 = 0 THEN 1 ELSE nullif(v % {keys}, {salt}) END, nullif(v * {salt} % 11, 3) - 2, \
         (v % 13)::float / 4, nullif(chr((97 + v % 5)::int), 'e'), v * 1250 % 50000 \
         FROM generate_series({first}, {last}) g(v)"
    )]);
}

/// Creates the tables. A large one has most rows in its first partition, and an empty partition. With
/// `is_lake`, all but `t` have Iceberg tables, and a fifth of their rows only in the log.
pub fn load(node: &Node, is_lake: bool) {
    for (name, partitions, rows) in TABLES {
        let commit = |table: &str| {
            if is_lake && name != "t" {
                let interval = "lake.commit.interval.ms=86400000";
                node.ok(&[
                    "topic",
                    "alter",
                    table,
                    "-c",
                    "lake.enable=true",
                    "-c",
                    interval,
                ]);
                node.ok(&["lake", "commit", table]);
            }
        };
        create(node, name, partitions);
        insert(node, name, partitions, 1..=32, 7);
        commit(name);
        insert(node, name, partitions, 33..=40, 7);

        let large = format!("{name}_large");
        let grow = |count: u32| {
            if partitions > 1 {
                node.ok(&["topic", "alter", &large, "-p", &count.to_string()]);
            }
        };
        let fifth = rows / 5;
        create(node, &large, 1);
        insert(node, &large, partitions, 1..=3 * fifth, 1201);
        commit(&large);
        grow(partitions);
        insert(node, &large, partitions, 3 * fifth + 1..=4 * fifth, 1201);
        commit(&large);
        insert(node, &large, partitions, 4 * fifth + 1..=rows, 1201);
        grow(partitions + 1);
    }
}

/// Runs the query of each seed on both nodes, and fails at the end if rows or errors differed.
/// `inspect` gets each query that succeeded, with the warnings of `tested`.
pub fn compare(seeds: u64, reference: &Node, tested: &Node, mut inspect: impl FnMut(&str, &str)) {
    let mut different = Vec::new();
    for seed in millstream_testing::seeds(seeds).iter() {
        let mut query = generate(seed);
        let mut expected = answer(reference, &query).rows;
        if let Some(row) = expected.iter().flatten().next().filter(|_| seed % 4 >= 2) {
            let row: serde_json::Value = serde_json::from_str(row).unwrap();
            let columns = (1..=row.as_object().unwrap().len()).map(|column| column.to_string());
            let order = Vec::from_iter(columns).join(" DESC, ");
            query = format!("SELECT * FROM ({query}) ORDER BY {order}");
            expected = answer(reference, &query).rows;
        }
        let found = answer(tested, &query);
        println!("seed {seed}: {:?}", found.rows.as_ref().map(Vec::len));
        if found.rows != expected {
            let mut pairs = expected.iter().flatten().zip(found.rows.iter().flatten());
            let first = format!("{:?}", pairs.find(|(one, other)| one != other));
            let count = expected.as_ref().map(Vec::len);
            println!("DIFFERENT from {count:?}, first in {first:.600}\n{query}");
            different.push(millstream_testing::replay_hint(seed));
        } else if expected.is_ok() {
            inspect(&query, &found.warnings);
        }
    }
    assert!(different.is_empty(), "{different:#?}");
}

fn generate(seed: u64) -> String {
    let sized: &[_] = if seed % 2 == 1 {
        &LARGE
    } else {
        &[("{size}", "")]
    };
    let mut grammar = GRAMMAR.to_owned();
    for (from, to) in PLAIN.iter().chain(sized) {
        assert!(grammar.contains(from), "the grammar has lost {from:?}");
        grammar = grammar.replace(from, to);
    }
    let mut random = DefaultHasher::new();
    random.write_u64(seed);
    let start = if seed % 5 == 4 { "{over}" } else { "{query}" };
    expand(start, &grammar, &mut random)
}

/// Replaces each `{name}` by a random alternative of the rule with that name.
fn expand(text: &str, grammar: &str, random: &mut DefaultHasher) -> String {
    let Some((before, rest)) = text.split_once('{') else {
        return text.to_owned();
    };
    let (name, after) = rest.split_once('}').unwrap();
    let rule = grammar
        .lines()
        .find_map(|rule| rule.strip_prefix(name)?.strip_prefix(" ="));
    let alternatives: Vec<&str> = rule.expect(name).split(" | ").collect();
    name.hash(random);
    let chosen = alternatives[random.finish() as usize % alternatives.len()].trim();
    format!(
        "{before}{}{}",
        expand(chosen, grammar, random),
        expand(after, grammar, random)
    )
}
