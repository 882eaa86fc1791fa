//! The buckets of the releases before 0.4, while the cleaners run every moment and the node is
//! killed. Their cold records stay as long as they are needed, and no longer.

use super::{ARCHIVES, SETTINGS, accept_copy, contents, mounting_runner, unpack};
use millstream_e2e::{Node, eventually};
use millstream_testing::{Rng, seed};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(120);
const FAST: [&str; 2] = ["tier.interval.ms=50", "tier.backup.interval.ms=100"];
/// An archive, one of its tiered topics, and the number of committed records there.
const CASES: [(&str, &str, usize); 4] = [
    ("format-1", "cold", 1),
    ("0.1.0", "cold", 1),
    ("0.2.0", "cold", 1),
    ("0.3.0", "paged", 130),
];

fn start(archive: &str, prepare_data: impl FnOnce(&Path)) -> Node {
    let runner = |folder: &Path| {
        unpack(
            &Path::new(ARCHIVES).join(format!("{archive}.tar.zst")),
            folder,
        );
        prepare_data(&folder.join("data"));
        mounting_runner(folder)
    };
    Node::start_with_runner(runner, &[&SETTINGS[..], &FAST].concat())
}

/// Returns the files below a folder of the bucket. It tolerates concurrent deletions.
fn objects(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |path: PathBuf| {
        if path.is_dir() {
            objects(&path)
        } else {
            vec![path]
        }
    };
    entries.flat_map(|entry| below(entry.path())).collect()
}

fn records(node: &Node, topic: &str) -> String {
    let consume = || node.run_if_alive(&["topic", "consume", topic]);
    eventually("the topic is read", WAIT, consume)
}

/// Writes checkpoints until the old ones and their copies of `topic` have expired.
fn outlive_old_backup(node: &Node, topic: &str) {
    let is_old = |path: &PathBuf| {
        let object: Value =
            serde_json::from_slice(&fs::read(path).unwrap_or_default()).unwrap_or_default();
        let is_backup = object["records"].is_array() || path.parent().unwrap().ends_with("backup");
        is_backup && object["format"].as_u64().is_some_and(|format| format < 5)
    };
    let mut count = 0;
    eventually("the old backup has expired", WAIT, || {
        count += 1;
        let _ = node.run(&[
            "topic",
            "alter",
            topic,
            "-c",
            &format!("segment.jitter.ms={count}"),
        ]);
        let folders = ["millstream=cluster", topic].map(|it| node.folder().join("bucket").join(it));
        let mut all = folders.iter().flat_map(|folder| objects(folder));
        (!all.any(|path| is_old(&path))).then_some(())
    });
}

/// Restores the bucket of a node that has no data, and kills it once on the way.
fn restore(node: &mut Node, rng: &mut Rng) {
    let moment = rng.millis(1000);
    std::thread::scope(|scope| {
        scope.spawn(|| node.run(&["tier", "restore", "--yes"]));
        std::thread::sleep(moment);
        node.signal("KILL");
    });
    node.kill_and_restart();
    let output = node.run(&["tier", "restore", "--yes"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() || error.contains("nothing is left to restore"),
        "{error}"
    );
}

/// Checks the old records beside a new segment, after a restore of the new backup, and their expiry.
fn assert_kept_and_expired(mut node: Node, topic: &str, count: usize, rng: &mut Rng) {
    let old = records(&node, topic);
    assert_eq!(old.lines().count(), count);
    let new = node.folder().join("new");
    fs::write(&new, "new").unwrap();
    node.ok(&["topic", "produce", topic, new.to_str().unwrap()]);
    node.ok(&["tier", "offload", topic, "--drop-local"]);
    outlive_old_backup(&node, topic);
    node.verify_equal(&[&format!("topic/{topic}")]);
    node.ok(&["tier", "backup"]);
    assert!(records(&node, topic) == format!("{old}new\n"));

    node.kill();
    fs::remove_dir_all(node.data()).unwrap();
    node.restart();
    restore(&mut node, rng);
    assert!(records(&node, topic) == format!("{old}new\n"));

    node.ok(&["topic", "empty", topic, "--yes"]);
    let mut count = 0;
    eventually("only manifests are left", WAIT, || {
        count += 1;
        node.ok(&[
            "topic",
            "alter",
            topic,
            "-c",
            &format!("segment.jitter.ms={count}"),
        ]);
        let left = objects(&node.folder().join("bucket").join(topic));
        left.iter()
            .all(|path| path.extension().is_some_and(|it| it == "json"))
            .then_some(())
    });
}

#[test]
fn old_segments_outlast_an_upgrade_in_place() {
    let mut rng = Rng(seed(1));
    for (archive, topic, count) in CASES {
        let mut node = start(archive, accept_copy);
        node.kill();
        for _ in 0..3 {
            node.start_and_kill(rng.millis(3000));
        }
        node.restart();
        assert_kept_and_expired(node, topic, count, &mut rng);
    }
}

#[test]
fn old_segments_outlast_a_restore() {
    let mut rng = Rng(seed(1));
    for (archive, topic, count) in CASES {
        let mut node = start(archive, |data| fs::remove_dir_all(data).unwrap());
        restore(&mut node, &mut rng);
        assert_kept_and_expired(node, topic, count, &mut rng);
    }
}

#[test]
fn a_rehearsal_reads_an_old_bucket_and_changes_nothing() {
    for (archive, topic, count) in CASES {
        let node = start(archive, |data| fs::remove_dir_all(data).unwrap());
        let before = contents(&node.folder().join("bucket"));
        node.ok(&["tier", "restore", "--rehearsal", "--yes"]);
        assert_eq!(records(&node, topic).lines().count(), count);
        assert!(contents(&node.folder().join("bucket")) == before);
    }
}

#[test]
fn an_old_bucket_without_a_backup_restores_its_cold_records() {
    for (archive, topic, count) in CASES {
        let node = start(archive, |data| {
            fs::remove_dir_all(data).unwrap();
            fs::remove_dir_all(data.with_file_name("bucket/millstream=cluster/checkpoints"))
                .unwrap();
        });
        node.ok(&["tier", "restore", "--yes", topic]);
        assert_eq!(records(&node, topic).lines().count(), count);
    }
}
