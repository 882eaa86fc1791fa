//! The content of checkpoints after deletions and failures, and the work after a restore.

use super::{BACKUP, Store, TIMEOUT, count_events, deploy_counter, ok, produce, refused};
use millstream_e2e::{Cluster, Node, eventually};
use serde_json::Value;

const FAST: &str = "tier.interval.ms=10";

/// Writes a checkpoint, and returns its number.
fn back_up(node: &Node) -> u64 {
    let status: Value = serde_json::from_str(&ok(node, "tier backup -o json")).unwrap();
    status["checkpoint"].as_u64().unwrap()
}

#[test]
fn later_deletions_leave_a_checkpoint_whole() {
    let store = Store::new();
    let old = store.node(&[BACKUP, FAST]);
    deploy_counter(&old);
    count_events(&old, 100, 100);
    ok(&old, "topic create plain -p 1");
    ok(&old, "topic create cold -p 1 -c remote.storage.enable=true");
    produce(&old, "plain", "one\n");
    produce(&old, "cold", "one\n");
    ok(&old, "tier offload cold --drop-local");
    let number = back_up(&old);
    ok(&old, "function pause count");
    ok(&old, "function reset count --to earliest --yes");
    ok(&old, "topic delete plain");
    ok(&old, "topic delete cold");
    eventually("the bucket knows of the deletions", TIMEOUT, || {
        (store.objects("deleted/*").len() == 3).then_some(())
    });
    back_up(&old);
    let checkpoint = format!("tier restore --checkpoint {number}");
    refused(&old, "tier restore plain --yes", &[&checkpoint]);
    ok(&old, &format!("{checkpoint} plain cold --yes"));
    for topic in ["plain", "cold"] {
        produce(&old, topic, "two\n");
        assert_eq!(ok(&old, &format!("topic consume {topic}")), "one\ntwo\n");
    }
    drop(old);

    let node = store.node(&[BACKUP]);
    ok(&node, &format!("{checkpoint} --yes"));
    ok(&node, "function resume count");
    count_events(&node, 10, 110);
    assert_eq!(ok(&node, "topic consume cold"), "one\n");
}

#[test]
fn an_undone_deletion_holds_the_users_of_the_topic() {
    let store = Store::new();
    let old = store.node(&[BACKUP]);
    refused(&old, "tier backup", &["first topic"]);
    let status = ok(&old, "tier status");
    assert!(!status.contains("fail"), "{status}");
    deploy_counter(&old);
    count_events(&old, 10, 10);
    let number = back_up(&old);
    count_events(&old, 5, 15);
    for topic in ["events", "counts"] {
        ok(&old, &format!("topic delete {topic}"));
    }
    eventually("the function fails", TIMEOUT, || {
        ok(&old, "function list").find("was deleted")
    });
    let restore = format!("tier restore --checkpoint {number} events counts");
    refused(&old, &restore, &["\"count\" is paused by the restore"]);
    ok(&old, &format!("{restore} --yes"));
    eventually("the function says why it is paused", TIMEOUT, || {
        ok(&old, "function list").find("paused by the restore")
    });
    refused(&old, "function resume count", &["events", "reset"]);
    ok(&old, "function reset count --to earliest --yes");
    back_up(&old);
    drop(old);

    // A restore also names the deployments that are paused in its checkpoint.
    let node = store.node(&[BACKUP]);
    refused(&node, "tier restore", &["earlier restore: function count"]);
    ok(&node, "tier restore --yes");
    ok(&node, "function resume count");
    eventually("the function counts the events again", TIMEOUT, || {
        let counts = ok(&node, "topic consume counts");
        (counts.matches("\"count\":10}").count() == 2).then_some(())
    });
}

#[test]
fn a_deleted_topic_leaves_the_bucket_with_its_last_checkpoint() {
    let store = Store::new();
    let node = store.node(&[BACKUP, FAST, "tier.backup.interval.ms=100"]);
    ok(
        &node,
        "topic create cold -p 1 -c remote.storage.enable=true",
    );
    produce(&node, "cold", "secret\n");
    ok(&node, "tier offload cold");
    back_up(&node);
    ok(&node, "topic delete cold");
    back_up(&node);
    ok(&node, "topic create other");
    eventually("the objects are deleted", TIMEOUT, || {
        store.objects("cold/*").is_empty().then_some(())
    });
}

#[test]
fn an_offline_topic_is_old_and_holds_only_its_deployments() {
    let store = Store::new();
    let target = tempfile::tempdir().unwrap();
    let url = format!("tier.url={}", store.0.path().display());
    let folders = format!("connector.folders={}", target.path().display());
    let settings = [BACKUP, &url, &folders, "offsets.topic.num.partitions=3"];
    let mut cluster = Cluster::start(3, &settings);
    let node = &cluster.nodes[0];
    ok(node, "topic create scratch -p 3 --replicas 1");
    ok(node, "topic create orders -p 1");
    for topic in ["scratch", "orders"] {
        let target = format!("--set url=file://{}", target.path().display());
        let create = format!("connector create {topic} --type object-store --topic {topic}");
        ok(node, &format!("{create} {target}"));
    }
    (0..3).for_each(|index| produce(node, &format!("scratch --partition {index}"), "kept\n"));
    back_up(node);
    cluster.nodes[2].kill();
    cluster.until_fenced(2);
    let node = &cluster.nodes[0];
    produce(node, "orders", "later\n");
    refused(node, "tier backup", &["everything except 1 old topic"]);
    let status = ok(node, "tier status");
    assert!(status.contains("\"scratch\" is old (saved "), "{status}");
    drop(cluster);

    let node = store.node(&[&folders]);
    let restored = node.run(&["tier", "restore", "--yes"]);
    let printed = String::from_utf8([restored.stdout, restored.stderr].concat()).unwrap();
    for words in [
        "partitions of scratch are",
        "connector \"scratch\" stays paused",
        "resume them: connector orders\n",
    ] {
        assert!(printed.contains(words), "{printed}");
    }
    assert_eq!(ok(&node, "topic consume orders"), "later\n");
    assert_eq!(ok(&node, "topic consume scratch"), "kept\n".repeat(3));
    ok(&node, "connector resume orders");
    refused(
        &node,
        "connector resume scratch",
        &["stays paused", "reset"],
    );
    eventually("the connector says why", TIMEOUT, || {
        ok(&node, "connector describe scratch").find("stays paused")
    });
    ok(&node, "connector restart scratch");
    ok(&node, "connector resume scratch");
}

#[test]
fn a_restore_outlasts_an_outage_and_leaves_topics_as_they_were() {
    let store = Store::new();
    let old = store.node(&[BACKUP]);
    ok(
        &old,
        "topic create plain -p 1 -c local.retention.ms=7200000",
    );
    produce(&old, "plain -k key", "one\n");
    back_up(&old);
    drop(old);
    // A link to itself makes every request for the topic fail.
    let folder = store.0.path().join("plain");
    let away = store.0.path().join("millstream=away");
    std::fs::rename(&folder, &away).unwrap();
    std::os::unix::fs::symlink(&folder, &folder).unwrap();
    let node = store.node(&[BACKUP]);
    let lists = || node.metric("millstream_tier_requests_total{operation=\"list\"}");
    std::thread::scope(|scope| {
        let before = lists();
        let restore = scope.spawn(|| ok(&node, "tier restore --yes"));
        eventually("the restore repeats its request", TIMEOUT, || {
            (lists() > before + 12 || restore.is_finished()).then_some(())
        });
        // An exchange in two steps would show the topic without objects.
        let link = store.0.path().join("millstream=link");
        std::os::unix::fs::symlink(&away, &link).unwrap();
        std::fs::rename(&link, &folder).unwrap();
    });
    let status = ok(&node, "tier status");
    assert!(status.starts_with("backup: checkpoint "), "{status}");
    assert_eq!(status.lines().count(), 1, "{status}");
    ok(&node, "topic alter plain -c retention.ms=3600000");
    ok(&node, "topic alter plain -c cleanup.policy=compact");
    assert_eq!(ok(&node, "topic consume plain"), "one\n");
}

#[test]
fn a_restored_table_has_its_index() {
    let store = Store::new();
    let token = millstream_e2e::join_token();
    let old = store.node(&[BACKUP, &token]);
    let sql = |node: &Node, text: &str| node.ok(&["sql", "-o", "csv", "-c", text]);
    sql(
        &old,
        "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX by_n ON t (n);
         INSERT INTO t VALUES (1, 5), (2, 7), (3, 7); DELETE FROM t WHERE id = 3",
    );
    back_up(&old);
    drop(old);
    let new = store.node(&[&token]);
    ok(&new, "tier restore --yes");
    let query = "SELECT id FROM t WHERE n = 7";
    assert_eq!(sql(&new, query), "id\n2\n");
    let plan = sql(&new, &format!("EXPLAIN ANALYZE {query}"));
    assert!(plan.contains("IndexScan: t, index=by_n"), "{plan}");
}
