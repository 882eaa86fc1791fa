//! A changed byte on disk: every reader gets an error, the damaged record is not copied, and
//! another replica or a command repairs the partition.

use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const VALUES: [&str; 3] = ["first", "second", "third"];

fn until_equal(cluster: &Cluster, content: &[u8]) {
    eventually("the logs are equal", Duration::from_secs(60), || {
        let is_equal = |node: &Node| std::fs::read(log(node)).is_ok_and(|stored| stored == content);
        cluster.nodes.iter().all(is_equal).then_some(())
    });
}

/// Changes one byte of a value in the topic's log.
fn damage(node: &Node, value: &str) {
    replace_byte(&log(node), value);
}

fn replace_byte(path: &Path, value: &str) {
    let mut content = std::fs::read(path).unwrap();
    let at = content
        .windows(value.len())
        .position(|bytes| bytes == value.as_bytes())
        .unwrap();
    content[at] = b'X';
    std::fs::write(path, content).unwrap();
}

fn log(node: &Node) -> PathBuf {
    node.data().join("orders-0/00000000000000000000.log")
}

#[test]
fn damaged_records_are_reported_skipped_and_repaired() {
    let mut node = Node::start(&[]);
    node.ok(&["topic", "create", "orders", "--partitions", "1"]);
    for value in VALUES {
        run_program(
            Command::new(binary()).args(["topic", "produce", "orders", "--http", &node.http]),
            value,
        );
    }
    assert!(node.stop());
    damage(&node, "first");
    node.restart();
    for reader in [
        &["topic", "consume", "orders"][..],
        &["sql", "-c", "SELECT * FROM orders"],
    ] {
        let error = node.fails(reader);
        assert!(
            error.contains("orders-0") && error.contains("(offset 0)"),
            "{reader:?}: {error}"
        );
    }
    assert_eq!(
        node.ok(&["topic", "consume", "orders", "--from", "1"]),
        "second\nthird\n"
    );
    assert_eq!(node.metric("millstream_log_damaged_batches"), 1);

    // The last batch is checked at every start. Until it is repaired, its partition stays offline.
    assert!(node.stop());
    damage(&node, "third");
    node.restart();
    let data = node.data().display().to_string();
    let advice = format!("`millstream log check {data}/orders-0`");
    eventually("the log names the command", Duration::from_secs(10), || {
        node.log().contains(&advice).then_some(())
    });
    let refused = node.fails(&["log", "repair", &data, "--yes"]);
    assert!(refused.contains("a node is running in"), "{refused}");
    assert!(node.stop());
    let listed = node.fails(&["log", "check", &data]);
    assert!(
        listed.contains("damaged ranges: 2, in partitions: 1"),
        "{listed}"
    );
    let repaired = node.ok(&["log", "repair", &data, "--yes"]);
    assert_eq!(repaired.matches("removed").count(), 2, "{repaired}");
    assert!(node.ok(&["log", "check", &data]).contains("no damage"));
    node.restart();
    run_program(
        Command::new(binary()).args(["topic", "produce", "orders", "--http", &node.http]),
        "fourth",
    );
    assert_eq!(node.ok(&["topic", "consume", "orders"]), "second\nfourth\n");
}

#[test]
fn replicas_repair_each_other_and_give_up_only_what_none_has() {
    let patience = Duration::from_secs(60);
    let mut cluster = Cluster::start(3, &[]);
    let first = &cluster.nodes[0];
    first.ok(&["topic", "create", "orders", "--partitions", "1"]);
    for value in VALUES {
        let mut produce = Command::new(binary());
        run_program(
            produce.args(["topic", "produce", "orders", "--http", &first.http]),
            value,
        );
    }
    let intact = std::fs::read(log(first)).unwrap();
    let consume = ["topic", "consume", "orders"];

    // The first reader waits for the repair.
    let described = first.ok(&["topic", "describe", "orders", "-o", "json"]);
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    let leader = &described["partition_details"][0]["leader"];
    let leader = cluster
        .status(0)
        .iter()
        .position(|row| row["node"] == *leader);
    let leader = &cluster.nodes[leader.unwrap()];
    damage(leader, "second");
    // A follower would read its own replica.
    assert_eq!(leader.ok(&consume), "first\nsecond\nthird\n");
    until_equal(&cluster, &intact);

    // `log repair` removes nothing that another replica has.
    let repair = |node: &mut Node| {
        let answer = node.ok(&["log", "repair", &node.data().display().to_string(), "--yes"]);
        assert!(answer.contains("start the node"), "{answer}");
        node.restart();
    };
    eventually(
        "the data folders say that they have replicas",
        patience,
        || {
            let is_marked = |node: &Node| node.data().join("millstream.replicated").exists();
            cluster.nodes.iter().all(is_marked).then_some(())
        },
    );
    assert!(cluster.nodes[1].stop());
    damage(&cluster.nodes[1], "third");
    repair(&mut cluster.nodes[1]);
    until_equal(&cluster, &intact);
    cluster.until_in_sync(3);
    // Until then the consent also covers new damage.
    let consent = log(&cluster.nodes[1]).with_file_name("millstream.loss-accepted");
    eventually("the consent ends with the repair", patience, || {
        (!consent.exists()).then_some(())
    });

    cluster.nodes.iter().for_each(|node| damage(node, "second"));
    let error = cluster.nodes[0].fails(&consume);
    assert!(error.contains("(offset 1)"), "{error}");
    let error = cluster.nodes[0].fails(&["cluster", "status"]);
    assert!(error.contains("critical problem"), "{error}");
    let status = cluster.nodes[0].status("table");
    assert!(status.contains("records 1 to 1 are damaged"), "{status}");
    assert!(cluster.nodes[2].stop());
    repair(&mut cluster.nodes[2]);
    for node in &cluster.nodes {
        eventually("every node has given up the record", patience, || {
            let folder = node.data().join("orders-0").display().to_string();
            node.run_if_alive(&["log", "check", &folder])?;
            (node.run_if_alive(&consume)? == "first\nthird\n").then_some(())
        });
    }
}

#[test]
fn a_blocked_deployment_is_a_problem_until_it_is_paused() {
    let node = Node::start(&["offsets.topic.num.partitions=1"]);
    node.ok(&["topic", "create", "orders", "--partitions", "1"]);
    let create = "CREATE STREAM amounts AS SELECT (_value->>'n')::bigint AS n FROM orders";
    node.ok(&["stream", "create", create]);
    let mut produce = Command::new(binary());
    run_program(
        produce.args(["topic", "produce", "orders", "--http", &node.http]),
        r#"{"n":"x"}"#,
    );
    let series = r#"millstream_problems{severity="warning",kind="deployment_blocked",subject="stream amounts"}"#;
    let until = |count| {
        eventually(
            "the metric follows the stream",
            Duration::from_secs(60),
            || (node.metric(series) == count).then_some(()),
        );
        node.ok(&["cluster", "status"])
    };
    assert!(until(1).contains("warning: stream amounts has failed: "));
    node.ok(&["stream", "pause", "amounts"]);
    assert!(!until(0).contains("stream amounts"));
}

#[test]
fn offline_group_is_not_reported_as_missing() {
    let mut node = Node::start(&["offsets.topic.num.partitions=1"]);
    node.ok(&["topic", "create", "orders"]);
    node.ok(&[
        "group", "reset", "billing", "--topic", "orders", "--to", "earliest", "--create", "--yes",
    ]);
    assert!(
        node.fails(&["group", "describe", "other"])
            .contains("does not exist")
    );
    assert!(node.stop());
    replace_byte(
        &node
            .data()
            .join("__consumer_offsets-0/00000000000000000000.log"),
        "billing",
    );
    node.restart();
    let error = node.fails(&["group", "describe", "billing"]);
    assert!(
        error.contains("partition 0 of __consumer_offsets") && !error.contains("does not exist"),
        "{error}"
    );
}

#[test]
fn groups_with_deleted_files_are_not_reported_as_missing() {
    let mut node = Node::start(&["offsets.topic.num.partitions=1"]);
    node.ok(&["topic", "create", "orders"]);
    node.ok(&[
        "group", "reset", "billing", "--topic", "orders", "--to", "earliest", "--create", "--yes",
    ]);
    assert!(node.stop());
    std::fs::remove_dir_all(node.data().join("__consumer_offsets-0")).unwrap();
    node.restart();
    eventually("the loss is named", Duration::from_secs(30), || {
        describe_fails_with(&node, "deleted or lost")
    });
    assert!(node.stop());
    node.ok(&["log", "repair", &node.data().display().to_string(), "--yes"]);
    node.restart();
    eventually("the loss is accepted", Duration::from_secs(30), || {
        describe_fails_with(&node, "does not exist")
    });
}

fn describe_fails_with(node: &Node, words: &str) -> Option<()> {
    node.fails(&["group", "describe", "billing"])
        .contains(words)
        .then_some(())
}

#[test]
fn secrets_leak_neither_on_disk_nor_in_errors() {
    use std::os::unix::fs::PermissionsExt;
    let node = Node::start(&[]);
    assert_eq!(
        std::fs::metadata(node.data().join("metadata"))
            .unwrap()
            .permissions()
            .mode()
            & 0o777,
        0o700
    );
    for args in [&["topic", "list"][..], &["topic", "list", "--help"]] {
        let output = Command::new(binary())
            .args(args)
            .env("MILLSTREAM_HTTP", "http://a:hush@127.0.0.1:1")
            .output()
            .unwrap();
        assert!(
            !String::from_utf8([output.stdout, output.stderr].concat())
                .unwrap()
                .contains("hush"),
            "{args:?}"
        );
    }
}

#[test]
fn the_offsets_topic_cannot_be_deleted_under_a_running_deployment() {
    const DELETE: &str = "import sys; from confluent_kafka.admin import AdminClient
admin = AdminClient({'bootstrap.servers': sys.argv[1]})
print(admin.delete_topics(['__consumer_offsets'])['__consumer_offsets'].exception())";
    let node = Node::start(&["offsets.topic.num.partitions=1"]);
    node.ok(&["topic", "create", "orders"]);
    node.ok(&[
        "sql",
        "-c",
        "CREATE STREAM copied AS SELECT _value AS v FROM orders",
    ]);
    eventually(
        "the stream has read its offsets",
        Duration::from_secs(60),
        || {
            node.data()
                .join("__consumer_offsets-0")
                .exists()
                .then_some(())
        },
    );
    let delete = || {
        let python = millstream_e2e::clients_folder().join("python/bin/python");
        String::from_utf8(
            Command::new(python)
                .args(["-c", DELETE, &node.kafka])
                .output()
                .unwrap()
                .stdout,
        )
        .unwrap()
    };
    let refused = delete();
    assert!(refused.contains("TOPIC_EXCEPTION"), "{refused}");
    node.ok(&["stream", "pause", "copied"]);
    assert_eq!(delete(), "None\n");
}
