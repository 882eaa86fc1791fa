//! A changed byte on disk: every reader gets an error, the damaged record is not copied, and a
//! command repairs the partition.

use millstream_e2e::{Node, binary, eventually, run_program};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const VALUES: [&str; 3] = ["first", "second", "third"];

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
