//! Kills the node while two file sources write, so that each also finds the open transaction of the
//! other.

use super::TIMEOUT;
use millstream_e2e::{Node, eventually};
use millstream_testing::Rng;
use serde_json::Value;
use std::fs::File;
use std::io::Write as _;
use std::ops::Range;

const ROWS_PER_KILL: u64 = 20_000;
/// Number of writes to the files between two kills, at most.
const PIECES: u64 = 20;
const SOURCES: [&str; 2] = ["first", "second"];

/// Waits for the last of `count` lines in a topic, and checks that each is there once, in order.
pub fn assert_lines(node: &Node, topic: &str, count: u64) {
    let number = |line: &str| serde_json::from_str::<Value>(line).unwrap()["line"].as_u64();
    eventually(&format!("{topic} has {count} lines"), TIMEOUT, || {
        let consumed = node.ok(&["topic", "consume", topic]);
        let mut next = 0;
        for line in consumed.lines() {
            assert_eq!(number(line), Some(next), "in {topic}");
            next += 1;
        }
        (next == count).then_some(())
    });
}

fn create(node: &Node, name: &str) -> File {
    let path = node.folder().join(name);
    let file = File::create(&path).unwrap();
    let path = format!("path={}", path.display());
    let create = ["connector", "create", name, "--type=file", "--topic", name];
    let settings = ["--set=format=json-lines", "--set=follow=true"];
    let more = ["--set=poll_interval_ms=10", "--set", &path];
    node.ok(&[&create[..], &settings, &more].concat());
    file
}

fn append(files: &mut [File], lines: Range<u64>) {
    let text: String = lines.map(|line| format!("{{\"line\":{line}}}\n")).collect();
    for file in files {
        file.write_all(text.as_bytes()).unwrap();
    }
}

#[test]
fn each_row_of_a_file_is_written_once_across_kills() {
    let kills = 4 * millstream_testing::scale();
    let mut rng = Rng(millstream_testing::seed(1));
    let mut node = Node::start(&[]);
    let mut files = SOURCES.map(|name| create(&node, name));
    let mut count = 0;
    for kill in 1..=kills {
        let end = kill * ROWS_PER_KILL;
        append(&mut files, count..count + 1);
        count += 1;
        eventually("the sources write", TIMEOUT, || {
            (node.metric("millstream_task_records_out_total") > 0).then_some(())
        });
        // The kill comes while the files still grow.
        for _ in 0..PIECES / 2 + rng.below(PIECES / 2) {
            append(&mut files, count..count + ROWS_PER_KILL / PIECES);
            count += ROWS_PER_KILL / PIECES;
            std::thread::sleep(rng.millis(40));
        }
        node.kill();
        append(&mut files, count..end);
        count = end;
        node.restart();
    }
    for name in SOURCES {
        assert_lines(&node, name, count);
    }
}

#[test]
fn a_value_above_the_limit_of_its_topic_is_written_after_the_remedy() {
    let node = Node::start(&[]);
    let path = node.folder().join("large");
    std::fs::write(&path, format!("a\n{}\nz\n", "x".repeat(3 << 20))).unwrap();
    let path = format!("--set=path={}", path.display());
    let create = [
        "connector",
        "create",
        "large",
        "--type=file",
        "--topic=large",
    ];
    let settings = ["--set=format=lines", "--set=row_bytes_max=4000000", &path];
    node.ok(&[&create[..], &settings, &["--no-wait"]].concat());
    let error = eventually("the connector fails", TIMEOUT, || {
        Some(node.ok(&["connector", "list"])).filter(|listed| listed.contains("rejected it"))
    });
    let remedy = "topic alter large --config max.message.bytes=4194304";
    assert!(error.contains(&format!("millstream {remedy}")), "{error}");
    node.ok(&remedy.split(' ').collect::<Vec<_>>());
    node.ok(&["connector", "resume", "large"]);
    eventually("all lines are there", TIMEOUT, || {
        let consumed = node.ok(&["topic", "consume", "large"]);
        let lengths: Vec<usize> = consumed.lines().map(str::len).collect();
        (lengths == [1, 3 << 20, 1]).then_some(())
    });
}

#[test]
fn types_of_a_file_outlast_a_kill_and_a_late_one_stops_its_readers() {
    let mut node = Node::start(&[]);
    let path = node.folder().join("f.csv");
    let mut file = File::create(&path).unwrap();
    file.write_all(b"zip;late\n01001;\n").unwrap();
    let create = format!(
        "connector create f --type=file --topic=f --set=follow=true --set=path={}",
        path.display()
    );
    node.ok(&Vec::from_iter(create.split(' ')));
    let sql = |node: &Node, query: &str| node.ok(&["sql", "-o", "csv", "-c", query]);
    let view = "CREATE OR REPLACE MATERIALIZED VIEW v AS SELECT max(late) AS m FROM f";
    sql(&node, view);
    sql(&node, "CREATE STREAM s AS SELECT * FROM f");
    sql(
        &node,
        "CREATE STREAM z AS SELECT zip FROM f WHERE _value->>'late' = '9'",
    );
    node.kill();
    file.write_all(b"35004;9\n35005;10\n").unwrap();
    node.restart();
    node.ok(&["wait", "z"]);
    assert_eq!(
        sql(
            &node,
            "SELECT _value->'zip' = '\"35004\"' AS is_text FROM z"
        ),
        "is_text\ntrue\n"
    );
    for reader in ["v", "s"] {
        let error = node.fails(&["wait", reader]);
        assert!(error.contains("from string to integer"), "{error}");
    }
    sql(&node, view);
    node.ok(&["wait", "v"]);
    assert_eq!(sql(&node, "SELECT m FROM v"), "m\n10\n");
}

#[test]
fn a_later_file_does_not_disturb_readers_of_unchanged_columns() {
    let node = Node::start(&[]);
    let [input, output] = ["in", "out"].map(|name| node.folder().join(name));
    std::fs::create_dir(&input).unwrap();
    std::fs::create_dir(&output).unwrap();
    let run = |line: &str| node.ok(&Vec::from_iter(line.split(' ')));
    let sql = |query: &str| node.ok(&["sql", "-o", "csv", "-c", query]);
    let load = |name: &str, kind: &str, folder: &std::path::Path, rest: &str| {
        let url = format!("--set=url=file://{}", folder.display());
        run(&format!(
            "connector create {name} --type={kind} {url} {rest}"
        ));
        run(&format!("wait connector/{name}"));
    };
    std::fs::write(input.join("a.csv"), "price,note,late,n\n9.5,,,1\n").unwrap();
    load(
        "f",
        "object-store-source",
        &input,
        "--topic=f --set=types.tax=int64",
    );
    load("o", "object-store", &output, "--topic=f --set=roll_ms=100");
    sql("CREATE STREAM s AS SELECT price, note, tax FROM f");
    sql("CREATE MATERIALIZED VIEW v AS SELECT sum(price) AS total FROM f");
    run("wait s v");
    let later = "price,note,late,n,tax\n12345.25,x,9,1.5,7\n1,,10,1,\n";
    std::fs::write(input.join("b.tmp"), later).unwrap();
    std::fs::rename(input.join("b.tmp"), input.join("b.csv")).unwrap();
    run("wait s v o");
    assert_eq!(sql("SELECT total FROM v"), "total\n12355.75\n");
    assert_eq!(sql("SELECT note FROM s WHERE tax = 7"), "note\nx\n");
    load("back", "object-store-source", &output, "--topic=back");
    assert_eq!(sql("SELECT max(late) AS m FROM back"), "m\n10\n");
}
