//! Ownership of the bucket, the wait for a restore, and the decision to keep a backup.

use super::{BACKUP, Store, TIMEOUT, ok, produce, refused};
use millstream_e2e::{Node, binary, eventually, join_token, run_program};
use std::process::Command;

const OFTEN: &str = "tier.backup.interval.ms=100";
const WAITING: &[&str] = &["waiting for a restore", "tier restore", "tier new-cluster"];

fn production(store: &Store, settings: &[&str]) -> Node {
    let node = store.node(&[&[BACKUP], settings].concat());
    ok(&node, "topic create orders -p 1");
    produce(&node, "orders", "one\n");
    ok(&node, "tier backup");
    node
}

/// Returns the status code of a POST.
fn post(node: &Node, path: &str, body: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*", "-o", "/dev/null"])
        .args(["-w", "%{http_code}", "--json", body])
        .arg(format!("http://{}{path}", node.http));
    run_program(&mut curl, "")
}

#[test]
fn empty_nodes_with_the_same_token_wait_and_leave_the_bucket_alone() {
    let store = Store::new();
    let token = join_token();
    drop(production(&store, &[&token]));
    let before = store.objects("*");
    let mut node = store.node(&[BACKUP, OFTEN, "tier.interval.ms=10", &token]);
    refused(&node, "topic create orders", WAITING);
    refused(&node, "tier backup", WAITING);
    for statement in ["CREATE TABLE t (n int)", "INSERT INTO orders VALUES (1)"] {
        let error = node.fails(&["sql", "-c", statement]);
        assert!(error.contains(WAITING[0]), "{statement}: {error}");
    }
    for (path, body) in [
        ("/v1/topics/orders/records", r#"{"records":[{"value":1}]}"#),
        ("/subjects/s/versions", r#"{"schema":"\"int\""}"#),
        ("/v1/functions/absent/resume", "{}"),
    ] {
        assert_eq!(post(&node, path, body), "503", "{path}");
    }
    node.kill_and_restart();
    assert!(ok(&node, "tier status").contains(WAITING[0]));
    let status = node.status("table");
    assert!(
        status.contains("critical: the cluster is waiting for a restore"),
        "{status}"
    );
    refused(&node, "cluster status", WAITING);
    let waited = node.run(&["cluster", "status", "--wait", "1"]);
    let warning = String::from_utf8_lossy(&waited.stderr);
    assert!(warning.contains(WAITING[0]), "{warning}");
    let mut curl = Command::new("curl");
    curl.args(["-s", "--noproxy", "*"]);
    let problems = run_program(
        curl.arg(format!("http://{}/v1/cluster/problems", node.http)),
        "",
    );
    assert!(problems.contains("\"waiting_for_restore\""), "{problems}");
    eventually("the log says so", TIMEOUT, || node.log().find(WAITING[0]));

    let declared = ok(&node, "tier new-cluster");
    assert!(declared.contains("its own prefix"), "{declared}");
    ok(&node, "topic create orders -c remote.storage.enable=true");
    produce(&node, "orders", "other\n");
    refused(&node, "tier offload orders", &["another cluster"]);
    refused(&node, "tier backup", &["another cluster"]);
    ok(&node, "topic delete orders");
    assert!(node.stop());
    assert_eq!(store.objects("*"), before);

    let own = Store::new();
    node.restart_with(&format!("tier.url={}", own.0.path().display()));
    ok(&node, "topic create orders");
    assert!(ok(&node, "tier backup").contains("checkpoint "));
}

#[test]
fn empty_nodes_wait_for_an_unreachable_bucket() {
    let store = Store::new();
    drop(production(&store, &[]));
    // A link to itself makes every request for the checkpoints fail.
    let folder = store.0.path().join("millstream=cluster");
    let away = store.0.path().join("millstream=away");
    std::fs::rename(&folder, &away).unwrap();
    std::os::unix::fs::symlink(&folder, &folder).unwrap();
    let node = store.node(&[BACKUP]);
    refused(&node, "topic create orders", &["until it can read"]);
    std::fs::remove_file(&folder).unwrap();
    std::fs::rename(&away, &folder).unwrap();
    eventually("the node finds the backup", TIMEOUT, || {
        ok(&node, "tier status").find(WAITING[0])
    });
    // Clients must not create the other topics meanwhile.
    ok(&node, "tier restore orders --yes");
    refused(&node, "topic create other", WAITING);
    ok(&node, "tier restore --yes");
    ok(&node, "topic create other");
    assert_eq!(ok(&node, "topic consume orders"), "one\n");
}

#[test]
fn an_old_cluster_that_returns_changes_nothing_in_the_bucket() {
    let store = Store::new();
    let token = join_token();
    let mut old = production(&store, &[&token, "tier.interval.ms=10"]);
    ok(&old, "topic create cold -p 1 -c remote.storage.enable=true");
    produce(&old, "cold", "kept\n");
    ok(&old, "tier offload cold");
    ok(&old, "tier backup");
    old.kill();
    let mut new = store.node(&[&token]);
    ok(&new, "tier restore --yes");
    new.kill();
    let before = store.objects("*");
    old.restart();
    produce(&old, "cold", "late\n");
    refused(&old, "tier offload cold", &[]);
    refused(&old, "tier backup", &["another cluster"]);
    ok(&old, "topic delete cold");
    ok(&old, "topic delete orders");
    assert!(old.stop());
    assert_eq!(store.objects("*"), before);
    new.restart();
    assert_eq!(ok(&new, "topic consume cold"), "kept\n");

    // The restored cluster keeps its backup without the option, and is lost as well.
    produce(&new, "orders", "two\n");
    ok(&new, "tier backup");
    drop(new);
    let third = store.node(&[&token]);
    refused(&third, "topic create orders", WAITING);
    ok(&third, "tier restore --yes");
    assert_eq!(ok(&third, "topic consume orders"), "one\ntwo\n");
}

#[test]
fn an_old_copy_of_the_data_folder_does_not_replace_the_backup() {
    let store = Store::new();
    let mut node = production(&store, &[]);
    // No checkpoint lies between this decision and the copy.
    ok(&node, "tier backup --start");
    node.kill();
    let copy = node.folder().join("copy");
    run_program(Command::new("cp").arg("-r").arg(node.data()).arg(&copy), "");
    node.restart();
    produce(&node, "orders", "two\n");
    ok(&node, "tier backup");
    node.kill();
    let before = store.objects("*");
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(&copy, node.data()).unwrap();
    let mut accept = Command::new(binary());
    run_program(accept.args(["cluster", "accept-copy"]).arg(node.data()), "");
    node.restart();
    refused(&node, "tier backup", &["newer than these nodes", "--start"]);
    assert_eq!(store.objects("*"), before);

    ok(&node, "tier backup --start");
    ok(&node, "tier backup");
    let rehearsal = store.node(&[]);
    ok(&rehearsal, "tier restore --rehearsal");
    assert_eq!(ok(&rehearsal, "topic consume orders"), "one\n");
}

#[test]
fn only_a_command_ends_the_backup() {
    let store = Store::new();
    let mut node = production(&store, &[]);
    ok(&node, "topic create cold -c remote.storage.enable=true");
    node.kill();
    node.restart_with("tier.backup.enable=false");
    produce(&node, "orders", "two\n");
    ok(&node, "tier offload cold");
    ok(&node, "tier backup");
    let rehearsal = store.node(&[]);
    ok(&rehearsal, "tier restore --rehearsal");
    assert_eq!(ok(&rehearsal, "topic consume orders"), "one\ntwo\n");

    node.kill();
    node.restart_with("tier.url=");
    refused(&node, "tier backup", &["has no tier.url", "--end"]);
    assert!(ok(&node, "tier backup --end").contains("backup: off"));
    node.kill();
    node.restart_with(&format!("tier.url={}", store.0.path().display()));
    node.kill();
    node.restart_with(BACKUP);
    refused(&node, "tier backup", &["is off", "--start"]);
    ok(&node, "tier backup --start");
    assert!(ok(&node, "tier backup").contains("checkpoint "));
}

#[test]
fn an_ended_backup_expires() {
    let store = Store::new();
    let node = production(&store, &[OFTEN]);
    ok(&node, "tier backup --end");
    eventually("the copies are deleted", TIMEOUT, || {
        store.objects("orders/*").is_empty().then_some(())
    });
}
