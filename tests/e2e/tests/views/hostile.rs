//! Hostile statements beside a producer and a healthy view. `MILLSTREAM_SCALE=2` runs all
//! of `hostile.txt`.

use crate::bad_input::harness::{deployment, file, resident_bytes};
use crate::views::shop::Shop;
use crate::views::workers::ROWS;
use millstream_e2e::{Bystander, Node};

/// Each error must have one of these texts.
const LIMITS: [&str; 7] = [
    "sql.memory.bytes",
    "node.memory.bytes",
    "sql.time.ms",
    "state_bytes",
    "nested too deeply",
    "the limit is",
    "the limit of",
];
const FOLLOW: &str = "/* follow */";
const HEALTHY: &str = "SELECT count(*) AS n, sum(_value::bigint) AS total FROM numbers";

#[test]
#[ignore = "a second set of statements; `cargo xtask test --all` runs it"]
fn huge_statements_harm_only_themselves() {
    run(&statements()[0], "sql.time.ms=30000");
}

#[test]
fn deep_and_endless_statements_harm_only_themselves() {
    run(&statements()[1], "sql.time.ms=1000");
}

fn run(statements: &[String], time_limit: &str) {
    let mut node = Node::start(&["sql.memory.bytes=32000000", "node.memory.bytes=536870912"]);
    Shop::create(&node).sql(&format!(
        "CREATE TABLE t AS {ROWS}; CREATE TABLE sink (s text)"
    ));
    node.ok(&["topic", "create", "numbers"]);
    Shop(&node).sql(&format!("CREATE MATERIALIZED VIEW healthy AS {HEALTHY}"));
    node.kill();
    node.restart_with(time_limit);
    let bystander = Bystander::start(&node);
    let before = resident_bytes(&node);
    let mut unexplained = Vec::new();
    for (index, statement) in statements.iter().enumerate() {
        Shop(&node).produce("numbers", &format!("k|{index}\n"));
        let error = error_of(&node, statement, &format!("h{index}"));
        let growth = peak_bytes(&node).saturating_sub(before) >> 20;
        println!(
            "{index}, {growth} MiB: {statement:.150}\n    {:.300}",
            error.trim()
        );
        if !LIMITS.iter().any(|limit| error.contains(limit)) {
            unexplained.push(index);
        }
    }
    assert!(unexplained.is_empty(), "no limit is named: {unexplained:?}");
    assert!(peak_bytes(&node) < before + (100 << 20));
    bystander.assert_unaffected(&node);
    let count = statements.len();
    deployment(&node, "stream", "healthy", |row| {
        row["lag"] == 0 && row["records_in"].as_u64() >= Some(count as u64)
    });
    // On a loaded machine, even this query can miss the low time limit.
    node.kill();
    node.restart_with("sql.time.ms=300000");
    Shop(&node).expect(
        "SELECT * FROM healthy",
        &[format!("{count},{}", (0..count).sum::<usize>())],
    );
}

/// Returns the error of a statement, or of the stream or view that it creates as `name`.
fn error_of(node: &Node, statement: &str, name: &str) -> String {
    let named = statement.replacen(" h ", &format!(" {name} "), 1);
    let path = file(node, "hostile.sql", &named);
    let mut args = vec!["sql", "-f", &path];
    args.extend(statement.starts_with(FOLLOW).then_some("--follow"));
    let output = node.run(&args);
    let error = String::from_utf8_lossy(&output.stderr);
    if named != statement && (output.status.success() || error.contains("was created")) {
        let row = deployment(node, "stream", name, |row| {
            row["state"] == "failed" || row["error"].to_string().contains("node.memory.bytes")
        });
        // One that lacks memory would retry without end.
        Shop(node).sql(&format!("DROP {} {name}", kind_of(statement)));
        return row["error"].to_string();
    }
    error.into()
}

fn kind_of(statement: &str) -> &'static str {
    if statement.starts_with("CREATE STREAM") {
        "STREAM"
    } else {
        "MATERIALIZED VIEW"
    }
}

fn peak_bytes(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let mut words = status.split_once("VmHWM:").unwrap().1.split_whitespace();
    words.next().unwrap().parse::<u64>().unwrap() << 10
}

/// Returns the statements for a high and for a low time limit.
fn statements() -> [Vec<String>; 2] {
    let is_long = millstream_testing::is_long();
    let table = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/views/hostile.txt"
    ))
    .unwrap();
    let (huge, endless) = table
        .split_once("# With a time limit of one second")
        .unwrap();
    let parts = [huge, endless].map(|part| parse(part, is_long));
    assert_eq!(
        parts[0].len() + parts[1].len(),
        if is_long { 200 } else { 20 }
    );
    parts
}

fn parse(table: &str, is_long: bool) -> Vec<String> {
    let lines = table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut statements = Vec::new();
    for line in lines.filter(|line| is_long || line.starts_with('*')) {
        let text = expand(line.trim_start_matches(['*', ' ']));
        let view = "CREATE MATERIALIZED VIEW h WITH (state_bytes = 10000000) AS";
        match text.strip_prefix("= ") {
            Some(expression) => statements.extend(
                ["", view, "CREATE STREAM h AS", FOLLOW]
                    .map(|head| format!("{head} SELECT {expression} AS x FROM t")),
            ),
            None => statements.push(text),
        }
    }
    statements
}

fn expand(line: &str) -> String {
    let mut text = String::new();
    for (index, piece) in line.split('`').enumerate() {
        match piece.split_once(':').filter(|_| index % 2 == 1) {
            Some((count, unit)) if !unit.contains('@') => {
                text += &unit.repeat(count.parse().unwrap())
            }
            Some((count, unit)) => text.extend((0..count.parse::<u32>().unwrap()).map(|at| {
                unit.replace('@', &at.to_string())
                    .replace('%', &(at + 1).to_string())
            })),
            None => text += piece,
        }
    }
    text
}
