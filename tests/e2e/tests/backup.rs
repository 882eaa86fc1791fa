//! The backup of a cluster in an object store, and `tier restore`.

mod afterwards;
mod checkpoints;
mod databases;
mod disaster;
mod offloaded;
mod ownership;

use millstream_e2e::{Node, binary, eventually, run_program, run_script};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const BACKUP: &str = "tier.backup.enable=true";

/// A folder as the object store.
struct Store(tempfile::TempDir);

impl Store {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn node(&self, settings: &[&str]) -> Node {
        let url = format!("tier.url={}", self.0.path().display());
        Node::start(&[&[url.as_str()], settings].concat())
    }

    /// Returns the objects whose names end like this pattern of `find`.
    fn objects(&self, pattern: &str) -> BTreeSet<PathBuf> {
        let mut find = Command::new("find");
        find.arg(self.0.path())
            .args(["-type", "f", "-path", &format!("*/{pattern}")]);
        let found = String::from_utf8(find.output().unwrap().stdout).unwrap();
        found.lines().map(PathBuf::from).collect()
    }
}

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

#[track_caller]
fn refused(node: &Node, command: &str, words: &[&str]) {
    let error = node.fails(&Vec::from_iter(command.split(' ')));
    assert!(words.iter().all(|word| error.contains(word)), "{error}");
}

fn produce(node: &Node, topic_and_options: &str, lines: &str) {
    let mut command = Command::new(binary());
    command.args(["topic", "produce", "--http", &node.http]);
    run_program(command.args(topic_and_options.split(' ')), lines);
}

/// Deploys the function `count`, which numbers the records of `events` in `counts`.
fn deploy_counter(node: &Node) {
    ok(node, "topic create events -p 3");
    let guest = millstream_e2e::guest::conformance("rust");
    let options = r#"--input events --to counts --state --shards 3 --settings {"mode":"count"}"#;
    ok(
        node,
        &format!("function deploy count {} {options}", guest.display()),
    );
}

/// Sends `more` events, and checks that the function has counted `total`, each once.
fn count_events(node: &Node, more: usize, total: usize) {
    produce(node, "events -k all", &"event\n".repeat(more));
    let counts = eventually("the function counts the events", TIMEOUT, || {
        Some(ok(node, "topic consume counts")).filter(|all| all.lines().count() >= total)
    });
    let expected: String = (1..=total)
        .map(|n| format!("{{\"key\":\"all\",\"count\":{n}}}\n"))
        .collect();
    assert_eq!(counts, expected);
}

fn script(args: &[&str]) -> Value {
    run_script("backup.py", args, &[]).remove(0)
}
