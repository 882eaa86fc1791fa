//! Queries on all nodes. The first node has the default and runs every query alone. The others
//! distribute theirs.

use super::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Node, binary, eventually};
use serde_json::Value;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::{Child, Command, Stdio};

/// The grammar of the random statements with which views are tested.
const GRAMMAR: &str = include_str!("../../../processing/sql/src/dataflow/tests/grammar.txt");
const QUERIES: &str = include_str!("distributed/queries.sql");
const TABLES: [(&str, u32); 4] = [("a", 4), ("b", 3), ("t", 2), ("u", 1)];
const ENDLESS: &str = "SELECT max(md5(x.s || y.id)) FROM a x, a y";

pub fn sql(node: &Node, query: &str) -> Vec<Value> {
    json_lines(&node.ok(&["sql", "-o", "json", "-c", query]))
}

fn start(tables: &[(&str, u32)], rows: u32) -> Cluster {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&[])],
    };
    cluster.grow(3, &["sql.distributed.min.records=1"]);
    let run = |statement: String| cluster.nodes[0].ok(&["sql", "-c", &statement]);
    for (name, partitions) in tables {
        run(format!(
            "CREATE TABLE {name} (id bigint, k bigint, n bigint, f double precision, s text, ms bigint) WITH (partitions = {partitions})"
        ));
        for first in (1..=rows).step_by(100_000) {
            let last = rows.min(first + 99_999);
            run(format!(
                "INSERT INTO {name} (_key, id, k, n, f, s, ms) SELECT v::text, v + 1000 * {partitions}, nullif(v % 7, {partitions}), \
                 nullif(v * {partitions} % 11, 3) - 2, (v % 13)::float / 4, nullif(chr((97 + v % 5)::int), 'e'), v * 250 \
                 FROM generate_series({first}, {last}) g(v)"
            ));
        }
    }
    cluster
}

fn explain(node: &Node, query: &str) -> String {
    node.ok(&["sql", "-o", "json", "-c", &format!("EXPLAIN {query}")])
}

/// Returns whether a query succeeded, its sorted rows, and its warnings or error.
fn answer(node: &Node, query: &str) -> (bool, Vec<String>, String) {
    let output = node.run(&["sql", "-o", "json", "-c", query]);
    let mut rows = Vec::from_iter(
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .map(str::to_owned),
    );
    rows.sort();
    (
        output.status.success(),
        rows,
        String::from_utf8_lossy(&output.stderr).into(),
    )
}

#[test]
fn three_nodes_give_the_answers_of_one() {
    let cluster = start(&[("a", 4)], 200);
    let [alone, shared] = [&cluster.nodes[0], &cluster.nodes[1]];
    let file = alone.folder().join("bad");
    std::fs::write(&file, "no JSON").unwrap();
    alone.ok(&["topic", "produce", "a", "--raw", file.to_str().unwrap()]);
    let grouped =
        "SELECT k, sum(n * 2 + 1) AS x, count(DISTINCT s) AS y FROM a WHERE id % 3 > 0 GROUP BY k";
    for query in [
        grouped,
        "SELECT x.id, y.s FROM a x LEFT JOIN a y ON x.n = y.k AND x.id < y.id ORDER BY 1, 2 LIMIT 50",
        "SELECT id, avg(n) OVER (PARTITION BY k ORDER BY id ROWS 2 PRECEDING) AS x FROM a",
        "SELECT sum(100 / n) FROM a",
    ] {
        let plan = explain(shared, query);
        assert!(
            plan.contains("Runs on nodes 1, 2, 3") && plan.contains("Network"),
            "{plan}"
        );
        assert_eq!(answer(shared, query), answer(alone, query), "{query}");
    }
    assert!(answer(shared, grouped).2.contains("1 record does not fit"));
    let ran = explain(shared, &format!("ANALYZE {grouped}"));
    assert!(ran.contains("input_tasks=3"), "{ran}");
    assert!(!explain(alone, grouped).contains("Runs on"));
    let mixed = "SELECT count(*) AS n FROM a JOIN latest(a) l USING (id)";
    assert!(explain(shared, mixed).contains("Runs on one node"));
    assert_eq!(sql(shared, mixed)[0]["n"], 200);
}

#[test]
#[ignore = "more queries; `cargo xtask test --all` runs it"]
fn each_part_of_sql_gives_the_same_answer() {
    let cluster = start(&TABLES, 40);
    let documents = "CREATE TABLE j WITH (partitions = 3) AS SELECT _key, id, k, \
        jsonb_build_object('n', n, 's', s, 'tags', ARRAY[s]) AS body FROM a";
    cluster.nodes[0].ok(&["sql", "-c", documents]);
    let is_query = |line: &&str| !line.is_empty() && !line.starts_with("--");
    for query in QUERIES.lines().filter(is_query) {
        let [alone, shared] = [0, 1].map(|node| answer(&cluster.nodes[node], query));
        assert!(alone.0, "{query}: {}", alone.2);
        assert_eq!(shared, alone, "{query}");
    }
    let on_json = "SELECT body->'tags'->>0, count(*) FROM j GROUP BY 1";
    assert!(explain(&cluster.nodes[1], on_json).contains("Network"));
    assert!(!explain(&cluster.nodes[0], on_json).contains("Network"));
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn random_queries_give_the_same_answers() {
    let seeds = millstream_testing::seeds(500);
    let cluster = start(&TABLES, 40);
    // `latest` would keep a query on one node.
    let grammar = GRAMMAR
        .replace("\n  ", " ")
        .replace("latest({tu})", "{tu}")
        .replace("latest(t)", "t")
        .replace("latest(u)", "u");
    let mut distributed = 0;
    let mut different = Vec::new();
    for seed in seeds.iter() {
        let mut random = DefaultHasher::new();
        random.write_u32(seed as u32);
        let query = expand(
            if seed % 4 == 0 { "{over}" } else { "{query}" },
            &grammar,
            &mut random,
        );
        let [alone, shared] = [0, 1].map(|node| answer(&cluster.nodes[node], &query));
        if alone != shared {
            let [alone, shared] = [alone, shared].map(|one| format!("{one:?}"));
            eprintln!("{query}\n{alone:.400}\n{shared:.400}");
            different.push(millstream_testing::replay_hint(seed));
        } else if alone.0 {
            let plan = explain(&cluster.nodes[1], &query);
            distributed += u64::from(plan.contains("Network"));
            if let Some((_, reason)) = plan.split_once("Runs on one node") {
                println!("seed {seed} ran on one node{}", reason.trim());
            }
        }
    }
    assert!(different.is_empty(), "{different:#?}");
    let Some(seeds) = seeds.count() else { return };
    println!("{distributed} of {seeds} queries were distributed");
    assert!(distributed > seeds / 2);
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

/// Returns the fields of `/proc/PID/stat` after the name, as numbers.
fn process_stat(pid: u32) -> Option<Vec<u64>> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(
        stat.rsplit_once(") ")?
            .1
            .split(' ')
            .map(|field| field.parse().unwrap_or(0))
            .collect(),
    )
}

fn workers(node: &Node) -> Vec<u32> {
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| process_stat(*pid).is_some_and(|stat| stat[1] == u64::from(node.pid())))
        .collect()
}

/// Returns the CPU time of a node's running and ended workers, in hundredths of a second.
fn worker_cpu(node: &Node) -> u64 {
    let running: u64 = workers(node)
        .into_iter()
        .filter_map(process_stat)
        .map(|stat| stat[11] + stat[12])
        .sum();
    running + process_stat(node.pid()).map_or(0, |stat| stat[13] + stat[14])
}

/// Starts an endless query on the second node, and waits until the third works on it.
fn start_endless(cluster: &Cluster) -> Child {
    let before = worker_cpu(&cluster.nodes[2]);
    let client = Command::new(binary())
        .env("MILLSTREAM_HTTP", &cluster.nodes[1].http)
        .args(["sql", "-o", "json", "-c", ENDLESS])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("the third node works", PATIENCE, || {
        (worker_cpu(&cluster.nodes[2]) > before + 100).then_some(())
    });
    client
}

fn until_idle(cluster: &Cluster) {
    let total = || cluster.nodes.iter().map(worker_cpu).sum::<u64>();
    eventually("all workers are idle", PATIENCE, || {
        let before = total();
        std::thread::sleep(std::time::Duration::from_secs(1));
        (total() == before).then_some(())
    });
}

fn assert_fails(client: Child, expected: &str) {
    let output = client.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && output.stdout.is_empty() && error.contains(expected),
        "{output:?}"
    );
}

#[test]
#[ignore = "long; cargo xtask test --all runs it"]
fn every_node_works_and_a_lost_part_fails_the_query() {
    let cluster = start(&[("a", 6)], 300_000);
    let [alone, shared, third] = [0, 1, 2].map(|index| &cluster.nodes[index]);
    let query =
        "SELECT id % 1000 AS g, count(*) AS n, max(md5(s || id)) AS m FROM a GROUP BY 1 ORDER BY 1";
    let expected = sql(alone, query);
    assert_eq!(sql(shared, query), expected);
    let before = [alone, shared, third].map(worker_cpu);
    sql(shared, query);
    let used = [0, 1, 2].map(|index| worker_cpu(&cluster.nodes[index]) - before[index]);
    let shares = used.map(|one| 100 * one / used.iter().sum::<u64>());
    println!("CPU of the nodes' workers: {shares:?} %, {used:?} hundredths of a second");
    assert!(shares.iter().all(|share| *share >= 15));

    let mut cancelled = start_endless(&cluster);
    cancelled.kill().unwrap();
    cancelled.wait().unwrap();
    until_idle(&cluster);

    let client = start_endless(&cluster);
    for pid in workers(third) {
        Command::new("kill")
            .args(["-KILL", &pid.to_string()])
            .status()
            .unwrap();
    }
    assert_fails(client, "worker");
    until_idle(&cluster);

    let client = start_endless(&cluster);
    third.signal("STOP");
    assert_fails(client, "node 3 ran a part of this query");
    assert!(explain(shared, query).contains("Runs on nodes 1, 2:"));
    assert_eq!(sql(shared, query), expected);
    third.signal("CONT");
    until_idle(&cluster);
}
