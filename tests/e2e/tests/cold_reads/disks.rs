//! Tiered topics leave the disks of all replicas, also while these are full or the bucket is down.

use super::{Bucket, FAST, FETCHED, NO_TIMEOUT, SCRIPT, Setup, status, until, until_failure};
use millstream_e2e::{Cluster, Node, run_program, run_script};
use std::path::Path;
use std::process::Command;

const OPTIONS: &str =
    "-p 1 -c remote.storage.enable=true -c retention.ms=-1 -c segment.ms=9000000000000";

fn ok(node: &Node, command: &str) -> String {
    node.ok(&Vec::from_iter(command.split(' ')))
}

fn fill(node: &Node, topic: &str, kilobytes: &str) {
    let _ = run_script(
        SCRIPT,
        &["fill", &node.kafka, "", topic, "1", kilobytes],
        &[],
    );
}

/// Returns the data folder as the node sees it, which can be a mount of its own.
fn data(node: &Node) -> String {
    format!("/proc/{}/root{}", node.pid(), node.data().display())
}

/// Returns the size of the records, aborts and cached chunks in a folder of the data folder.
fn bytes_in(node: &Node, folder: &str) -> u64 {
    let files = std::fs::read_dir(format!("{}/{folder}", data(node)));
    let size = |path: &Path| {
        let counts = ["log", "txnindex", "chunk"].contains(&path.extension()?.to_str()?);
        counts.then_some(path.metadata().ok()?.len())
    };
    files
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|file| size(&file.path()))
        .sum()
}

fn on_disks(cluster: &Cluster, folder: &str) -> u64 {
    cluster
        .nodes
        .iter()
        .map(|node| bytes_in(node, folder))
        .sum()
}

/// A segment waits for the marker of an abort, which comes after the response.
fn offload(node: &Node, topic: &str) {
    until("all records are cold", || {
        let done = node.run_if_alive(&["tier", "offload", topic, "--drop-local"]);
        let row = &status(node, topic)[0];
        done.is_some() && row["local_start"] == row["high_watermark"]
    });
}

fn until_three_in_sync(node: &Node, topic: &str) {
    until("three replicas are in sync", || {
        let described = crate::cold::rows(&ok(node, &format!("topic describe {topic} -o json")));
        described[0]["partition_details"][0]["isr"][2].is_number()
    });
}

/// Stops the last node, and offloads new records of topic `t`.
fn miss_records(cluster: &mut Cluster) {
    assert!(cluster.nodes[2].stop());
    cluster.until_fenced(2);
    fill(&cluster.nodes[0], "t", "3000");
    offload(&cluster.nodes[0], "t");
}

#[test]
fn an_offload_empties_the_disks_of_all_replicas() {
    let bucket = Bucket::start("faithful");
    let cluster = Cluster::start(3, &bucket.settings(&[FAST]));
    let node = &cluster.nodes[0];
    ok(node, &format!("topic create t {OPTIONS}"));
    fill(node, "t", "3000");
    let _ = run_script("transactional.py", &["abort", &node.kafka, "t", "id"], &[]);
    offload(node, "t");
    until("the disks are empty", || on_disks(&cluster, "t-0") == 0);
    assert_eq!(ok(node, "topic consume t").lines().count(), 3000);
    fill(node, "t", "100");
    until("the status has the bytes of all disks", || {
        let bytes = on_disks(&cluster, "t-0");
        bytes > 300_000 && status(node, "t")[0]["bytes_hot"] == bytes
    });
}

#[test]
#[ignore = "a second size, beside `cluster::moves`; `cargo xtask test --all` runs it"]
fn returning_and_new_replicas_skip_what_is_uploaded() {
    let bucket = Bucket::start("faithful");
    let mut cluster = Cluster::start(3, &bucket.settings(&[FAST]));
    ok(&cluster.nodes[0], &format!("topic create t {OPTIONS}"));
    fill(&cluster.nodes[0], "t", "100");
    miss_records(&mut cluster);
    cluster.nodes[2].restart();
    let node = &cluster.nodes[0];
    until_three_in_sync(node, "t");
    let sum = |metric| -> u64 { cluster.nodes.iter().map(|node| node.metric(metric)).sum() };
    let read_for_returning = sum(FETCHED);

    ok(node, &format!("topic create new {OPTIONS} --replicas 1"));
    fill(node, "new", "68000");
    ok(node, "tier offload new");
    fill(node, "new", "10");
    let sent = || sum("kafka_server_brokertopicmetrics_replicationbytesout_total");
    let before = sent();
    ok(node, "topic alter new --replicas 3");
    until_three_in_sync(node, "new");
    // A new leader compares its last uploaded batch with the bucket, and nothing else is read.
    let copied = (read_for_returning, sent() - before);
    assert!(copied.0 < 200_000 && copied.1 < 200_000, "{copied:?}");
    assert_eq!(ok(node, "topic consume t").lines().count(), 3100);
}

#[test]
fn a_follower_without_the_store_copies_all_and_reports_it() {
    let mut cluster = Cluster::start(3, &[FAST]);
    ok(&cluster.nodes[0], &format!("topic create t {OPTIONS}"));
    miss_records(&mut cluster);
    let message = until_failure(&cluster.nodes[0], "t", "follow");
    assert!(message.contains("give all nodes one tier.url"), "{message}");
    cluster.nodes[2].restart();
    until_three_in_sync(&cluster.nodes[0], "t");
    assert!(bytes_in(&cluster.nodes[2], "t-0") > 3_000_000);
}

/// Starts a node on a disk of 200 MiB, with 20 MB in small segments of topic `t`.
fn on_small_disk(proxy_mode: &str) -> Setup {
    let mount = r#"mkdir -p "$0" && mount -t tmpfs -o size=200m tmpfs "$0" && exec "$@""#;
    let runner = |folder: &Path| {
        let data = folder.join("data").display().to_string();
        Vec::from(["unshare", "-rm", "sh", "-c", mount, &data].map(str::to_owned))
    };
    let bucket = Bucket::start("faithful");
    let node = Node::start_with_runner(runner, &bucket.settings(&[FAST, NO_TIMEOUT]));
    let setup = Setup { node, bucket };
    setup.ok(&format!(
        "topic create t {OPTIONS} -c segment.bytes=3000000"
    ));
    setup
        .node
        .ok(&["sql", "-c", "CREATE STREAM reader AS SELECT 1 AS n FROM t"]);
    setup.ok("stream pause reader");
    setup.script(&["set_mode", proxy_mode]);
    fill(&setup.node, "t", "20000");
    setup
}

fn leave_free(node: &Node, bytes: &str) {
    let fill = r#"fallocate -l $(($(stat -f -c '%a * %S' "$0") - $1)) "$0/filler""#;
    run_program(
        Command::new("sh").args(["-c", fill, &data(node), bytes]),
        "",
    );
}

#[test]
fn retention_frees_a_full_disk_without_the_bucket() {
    // The paused stream holds the records against their age, but not on a full disk.
    // All must be due at once, because the hold returns when the first ones have freed the disk.
    for (mode, limit) in [("down", "retention.ms=1"), ("silent", "retention.bytes=1")] {
        let setup = on_small_disk(mode);
        leave_free(&setup.node, "100000");
        setup.ok(&format!("topic alter t -c {limit}"));
        until(limit, || bytes_in(&setup.node, "t-0") <= 3_000_000);
        fill(&setup.node, "t", "1000");
        setup.script(&["set_mode", "faithful"]);
        setup.ok("topic alter t -c retention.ms=-1 -c retention.bytes=-1");
        fill(&setup.node, "t", "10");
        offload(&setup.node, "t");
        let kept = 21_010 - status(&setup.node, "t")[0]["log_start"].as_u64().unwrap();
        assert_eq!(setup.script(&["replay", "t"]), kept);
    }
}

#[test]
fn a_replay_and_uploaded_segments_leave_a_short_disk_to_producers() {
    let setup = on_small_disk("faithful");
    let node = &setup.node;
    offload(node, "t");
    leave_free(node, "45000000");
    assert_eq!(setup.script(&["replay", "t"]), 20_000);
    assert_eq!(bytes_in(node, "cold-cache"), 0);
    // With a free share of 15 %, about 13 MB can stay.
    fill(node, "t", "20000");
    until("old segments go", || bytes_in(node, "t-0") < 14_000_000);
    assert!(bytes_in(node, "t-0") > 5_000_000, "the newest ones stay");
    assert_eq!(setup.script(&["replay", "t"]), 40_000);
}
