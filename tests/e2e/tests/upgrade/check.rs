//! `millstream upgrade check` names what a start would do, and changes nothing.

use super::refusals::mend_frames;
use super::{ARCHIVES, contents, rich, unpack};
use crate::bad_input::harness::assert_contains;
use millstream_e2e::{Node, binary, eventually};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(60);
const VIEW: &str = "CREATE MATERIALIZED VIEW lowest AS SELECT k, min(n) AS m FROM t GROUP BY k";

pub struct Checked {
    code: i32,
    levels: Value,
    objects: Vec<Value>,
    error: String,
}

impl Checked {
    pub fn verdict(&self, name: &str) -> [&str; 2] {
        let object = self.objects.iter().find(|one| one["name"] == name);
        let object = object.unwrap_or_else(|| panic!("no {name}: {}", self.error));
        ["verdict", "reason"].map(|field| object[field].as_str().unwrap())
    }
}

fn run(folder: &Path, source: &str) -> Checked {
    let mut command = Command::new(binary());
    command.args(["upgrade", "check", "-o", "json"]);
    command.args(source.split(' ')).current_dir(folder);
    let output = command.output().unwrap();
    let lines = str::from_utf8(&output.stdout).unwrap().lines();
    let mut rows = lines.map(|line| serde_json::from_str(line).unwrap());
    Checked {
        code: output.status.code().unwrap(),
        levels: rows.next().unwrap_or_default(),
        objects: rows.collect(),
        error: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Runs the command in `folder`, which must stay as it is.
pub fn check(folder: &Path, source: &str) -> Checked {
    let before = contents(folder);
    let checked = run(folder, source);
    let after = contents(folder);
    for path in before.keys().chain(after.keys()) {
        let is_same = before.get(path) == after.get(path);
        assert!(is_same, "{source}: {} has changed", path.display());
    }
    checked
}

#[test]
fn nothing_in_the_archives_of_0_4_stops() {
    for archive in ["0.4.0.tar.zst", rich::ARCHIVE] {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        unpack(&Path::new(ARCHIVES).join(archive), folder);
        fs::remove_file(folder.join("data/.lock")).unwrap();
        let entries = fs::read_dir(folder.join("data")).unwrap();
        let names = Vec::from_iter(entries.map(|it| it.unwrap().file_name()));
        let with_state = Vec::from_iter(names.iter().filter_map(|name| {
            let name = name.to_str()?.strip_prefix("__millstream_state_stream_")?;
            name.strip_suffix("-0")
        }));
        assert!(with_state.len() >= 6, "{with_state:?}");
        for source in ["data", "--url bucket"] {
            let checked = check(folder, source);
            assert_eq!((checked.code, checked.error.as_str()), (0, ""), "{source}");
            assert_eq!(checked.levels["feature_level"], 2);
            for name in &with_state {
                let expected = ["spec rewritten", "its state fits"];
                assert_eq!(checked.verdict(name), expected, "{source}: {name}");
            }
        }
    }
}

/// Returns the sorted names of the objects that would stop. All others must have been checked.
pub fn stopping(folder: &Path, source: &str) -> Vec<String> {
    let checked = check(folder, source);
    assert!(!checked.objects.is_empty(), "{source}: {}", checked.error);
    let mut names = Vec::new();
    for object in &checked.objects {
        println!("{source}: {object}");
        assert_ne!(object["verdict"], "not checked");
        if object["verdict"] == "stops" {
            names.push(object["name"].as_str().unwrap().to_owned());
        }
    }
    assert_eq!(checked.code, i32::from(!names.is_empty()));
    names.sort();
    names
}

fn sql(node: &Node, statement: &str) -> String {
    node.ok(&["sql", "-o", "csv", "-c", statement])
}

fn node_with_view() -> Node {
    let node = Node::start(&[]);
    sql(&node, "CREATE TABLE t (k text, n int)");
    sql(&node, "INSERT INTO t VALUES ('a', 2), ('a', 5)");
    sql(&node, VIEW);
    assert_eq!(sql(&node, "SELECT m FROM lowest"), "m\n2\n");
    node
}

/// Replaces text in the stored specs, as if another version planned them differently.
fn replace_in_metadata(node: &Node, old: &str, new: &str) {
    replace_in_folder(&node.data(), old, new);
}

pub fn replace_in_folder(data: &Path, old: &str, new: &str) {
    for entry in fs::read_dir(data.join("metadata")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(old.as_bytes()));
        let places = Vec::from_iter(places);
        for at in &places {
            bytes[*at..at + old.len()].copy_from_slice(new.as_bytes());
        }
        if !places.is_empty() {
            mend_frames(&mut bytes);
            fs::write(path, bytes).unwrap();
        }
    }
}

#[test]
fn a_view_that_would_stop_is_named_and_then_stops_with_its_state() {
    let mut node = node_with_view();
    assert!(node.stop());
    let fits = ["continues", "its state fits"];
    assert_eq!(check(&node.data(), ".").verdict("lowest"), fits);

    replace_in_metadata(&node, "min(n)", "max(n)");
    let checked = check(&node.data(), ".");
    let stops = ["stops", "its state does not fit its plan"];
    assert_eq!((checked.code, checked.verdict("lowest")), (1, stops));
    assert_contains(&checked.error, &["1 object would stop"]);

    node.restart();
    sql(&node, "INSERT INTO t VALUES ('a', 3), ('b', 7)");
    eventually("the view stops", WAIT, || {
        let row = node.ok(&["stream", "list", "-o", "json"]);
        let row: Value = serde_json::from_str(&row).unwrap();
        (row["state"] == json!("failed")).then_some(())
    });
    let answer = node.run(&["sql", "-o", "csv", "-c", "SELECT m FROM lowest"]);
    assert_eq!(str::from_utf8(&answer.stdout).unwrap(), "m\n2\n");
    let warning = str::from_utf8(&answer.stderr).unwrap();
    assert_contains(warning, &["warning", "lowest", "out of date"]);
    assert!(node.stop());

    replace_in_metadata(&node, "max(n)", "min(n)");
    assert_eq!(check(&node.data(), ".").verdict("lowest"), fits);
    node.restart();
    eventually("the view continues", WAIT, || {
        let query = ["sql", "-o", "csv", "-c", "SELECT m FROM lowest ORDER BY k"];
        (node.run_if_alive(&query)? == "m\n2\n7\n").then_some(())
    });
}

#[test]
fn what_is_wrong_or_missing_is_never_reported_as_fine() {
    let mut node = node_with_view();
    sql(&node, "CREATE VIEW plain AS SELECT abs(n) AS a FROM t");
    let data = node.data();
    let running = run(&data, ".");
    assert_eq!(running.code, 1);
    assert_contains(&running.error, &["a node is running in"]);
    assert!(node.stop());
    for (source, words) in [
        ("missing", "is not the data folder of a node"),
        ("metadata", "is not the data folder of a node"),
        ("--url missing", "there is no folder missing"),
        ("--url metadata", "there is no backup"),
    ] {
        let checked = check(&data, source);
        assert_eq!(checked.code, 1, "{source}");
        assert_contains(&checked.error, &[words]);
    }

    let changelog = data.join("__millstream_state_stream_lowest-0");
    let segment = changelog.join("00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[30] ^= 1;
    fs::write(segment, bytes).unwrap();
    let damaged = check(&data, ".");
    assert_contains(
        &damaged.verdict("lowest").join(": "),
        &["stops: ", "damaged"],
    );

    fs::remove_dir_all(changelog).unwrap();
    let elsewhere = check(&data, ".");
    assert_eq!(
        (elsewhere.code, elsewhere.verdict("lowest")[0]),
        (0, "not checked")
    );
    assert_contains(&elsewhere.error, &["could not check 1 object"]);

    replace_in_metadata(&node, "abs(n)", "abz(n)");
    let unplanned = check(&data, ".").verdict("plain").join(": ");
    assert_contains(&unplanned, &["stops: its SQL does not plan", "abz"]);

    replace_in_metadata(&node, r#""query":"SELECT abz"#, r#""quer_":"SELECT abz"#);
    let unparsed = check(&data, ".").verdict("plain").join(": ");
    assert_contains(&unparsed, &["stops: its spec does not parse", "`query`"]);
}
