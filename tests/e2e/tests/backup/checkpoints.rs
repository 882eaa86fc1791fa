//! Checkpoints of one node: rehearsals, damage, other clusters, an unavailable store, and costs.

use super::{BACKUP, Store, TIMEOUT, ok, produce, refused};
use millstream_e2e::{Node, batches, eventually};
use std::path::Path;

const OFTEN: &str = "tier.backup.interval.ms=100";
const REQUESTS: &str = "millstream_tier_requests_total";

/// Starts a node with a plain and a compacted topic in its backup.
fn production(store: &Store, settings: &[&str]) -> Node {
    let node = store.node(&[&[BACKUP], settings].concat());
    ok(&node, "topic create plain -p 1");
    ok(&node, "topic create table -p 1 -c cleanup.policy=compact");
    produce(&node, "plain", "one\n");
    produce(&node, "table -k key", "value\n");
    ok(&node, "tier backup");
    node
}

/// Damages an object, or repairs that damage.
fn flip(object: &Path) {
    let mut content = std::fs::read(object).unwrap();
    content[50] ^= 1;
    std::fs::write(object, content).unwrap();
}

fn requests(node: &Node, operation: &str) -> u64 {
    node.metric(&format!("{REQUESTS}{{operation=\"{operation}\"}}"))
}

#[test]
fn a_rehearsal_only_reads_and_a_restore_takes_over() {
    let store = Store::new();
    let old = production(&store, &[]);
    refused(&old, "tier restore --yes", &["itself", "empty nodes"]);
    let before = store.objects("*");
    let mut rehearsal = store.node(&[BACKUP, OFTEN, "tier.interval.ms=10"]);
    refused(
        &rehearsal,
        "tier restore",
        &["nothing was changed", "--yes"],
    );
    ok(&rehearsal, "tier restore --rehearsal");
    produce(&rehearsal, "plain", "rehearsed\n");
    ok(&rehearsal, "topic delete table");
    assert!(rehearsal.stop());
    rehearsal.restart();
    assert_eq!(ok(&rehearsal, "topic consume plain"), "one\nrehearsed\n");
    ok(
        &rehearsal,
        "topic alter plain -c remote.storage.enable=true",
    );
    for command in [
        "tier offload plain",
        "tier backup",
        "tier restore table --yes",
    ] {
        refused(&rehearsal, command, &["is a rehearsal"]);
    }
    assert_eq!(store.objects("*"), before);

    let new = store.node(&[BACKUP]);
    ok(&new, "tier new-cluster");
    ok(&new, "topic create other");
    refused(
        &new,
        "tier backup",
        &["belongs to another cluster", "its own prefix"],
    );
    refused(&new, "tier restore --yes", &["\"other\"", "empty nodes"]);
    ok(&new, "topic delete other");
    ok(&new, "tier restore plain --yes");
    ok(&new, "tier restore --yes");
    refused(&old, "tier backup", &["belongs to another cluster"]);
    assert!(ok(&old, "tier status").contains("belongs to another cluster"));
    refused(&old, "tier restore --yes", &["older copy", "empty nodes"]);
    ok(&old, "topic delete plain");
    eventually("the old cluster leaves the objects alone", TIMEOUT, || {
        old.log()
            .contains("the backup of another cluster")
            .then_some(())
    });
    assert_eq!(ok(&new, "topic consume plain"), "one\n");
    assert_eq!(ok(&new, "topic consume table"), "value\n");
}

#[test]
fn damage_is_named_and_an_interrupted_restore_continues() {
    let store = Store::new();
    let old = production(&store, &[]);
    produce(&old, "plain", "two\n");
    ok(&old, "tier backup");
    drop(old);
    flip(store.objects("checkpoints/*").last().unwrap());
    let object = store.objects("table/*.log").pop_first().unwrap();
    let name = object.file_name().unwrap().to_str().unwrap();
    let mut node = store.node(&[BACKUP]);
    let content = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    refused(
        &node,
        "tier restore --yes",
        &[name, "is missing", "--without table"],
    );
    refused(&node, "tier restore --checkpoint 99", &["no checkpoint 99"]);

    std::fs::write(&object, content).unwrap();
    flip(&object);
    refused(
        &node,
        "tier restore --yes",
        &["an older checkpoint is used", name, "again"],
    );
    node.kill_and_restart();
    assert_eq!(ok(&node, "topic consume plain"), "one\n");
    refused(&node, "tier backup", &["\"table\" is not restored yet"]);
    flip(&object);
    assert!(ok(&node, "tier restore --yes").contains("restored 1 topic"));
    node.kill_and_restart();
    assert_eq!(ok(&node, "topic consume table"), "value\n");
    ok(&node, "tier backup");
}

#[test]
fn records_that_were_offloaded_after_the_checkpoint_stay_hidden() {
    let store = Store::new();
    let old = production(&store, &[]);
    ok(&old, "topic alter plain -c remote.storage.enable=true");
    ok(&old, "tier offload plain --drop-local");
    produce(&old, "plain", "two\n");
    ok(&old, "tier backup");
    produce(&old, "plain", "lost\n");
    ok(&old, "tier offload plain");
    drop(old);
    let node = store.node(&[]);
    ok(&node, "tier restore --yes");
    produce(&node, "plain", "three\n");
    ok(&node, "tier offload plain --drop-local");
    assert_eq!(ok(&node, "topic consume plain"), "one\ntwo\nthree\n");
}

#[test]
fn the_backup_catches_up_and_then_costs_no_writes() {
    let store = Store::new();
    let node = production(&store, &[OFTEN]);
    // A file in place of its folder makes the store refuse the writes of one topic.
    let obstacle = store.0.path().join("blocked");
    std::fs::write(&obstacle, "").unwrap();
    ok(&node, "topic create blocked -p 1");
    produce(&node, "blocked", "kept\n");
    eventually("the status shows the failure", TIMEOUT, || {
        let status = ok(&node, "tier status");
        (status.contains("\"blocked\" is old") && status.contains("write blocked/")).then_some(())
    });
    std::fs::remove_file(obstacle).unwrap();
    for line in ["two\n", "three\n", "four\n"] {
        produce(&node, "plain", line);
        ok(&node, "tier backup");
    }
    eventually(
        "only two checkpoints and their objects stay",
        TIMEOUT,
        || {
            let counts =
                ["checkpoints/*", "plain/*.log"].map(|pattern| store.objects(pattern).len());
            (counts == [2, 2]).then_some(())
        },
    );
    let puts = requests(&node, "put");
    assert!(!ok(&node, "tier backup").contains("fail"));
    assert_eq!(requests(&node, "put"), puts);
    drop(node);
    let node = store.node(&[]);
    ok(&node, "tier restore --yes");
    assert_eq!(ok(&node, "topic consume plain"), "one\ntwo\nthree\nfour\n");
    assert_eq!(ok(&node, "topic consume blocked"), "kept\n");
}

#[test]
#[ignore = "it writes a gibibyte, and only measures"]
fn requests_per_gibibyte_and_per_idle_day() {
    let store = Store::new();
    let node = production(&store, &["tier.backup.interval.ms=86400000"]);
    let measure = |what: &str, intervals: usize| {
        let operations = ["put", "list", "get", "delete"];
        let before = operations.map(|operation| requests(&node, operation));
        for _ in 0..intervals {
            ok(&node, "tier backup");
        }
        for (operation, before) in operations.into_iter().zip(before) {
            println!(
                "{what}: {} {operation}",
                requests(&node, operation) - before
            );
        }
    };
    batches(&["fill", &node.kafka, "plain", "5", "1073741824"]);
    measure("a GiB", 1);
    produce(&node, "table -k key", "next\n");
    measure("one record", 1);
    measure("the next two hours", 24);
    measure("an idle day with 2 partitions", 288);
}
