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
