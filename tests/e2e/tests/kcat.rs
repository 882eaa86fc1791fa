//! kcat produces, consumes, looks up offsets by time, joins a group and prints metadata. It uses an
//! old librdkafka (2.0), in contrast to the other tests.

use millstream_e2e::{Node, run_program};
use std::process::Command;

/// Runs kcat with the arguments `words` against the first listener of the node, and returns its
/// standard output.
fn kcat(node: &Node, words: &str, input: &str) -> String {
    kcat_at(&node.kafka, words, input)
}

fn kcat_at(address: &str, words: &str, input: &str) -> String {
    let mut command = Command::new("kcat");
    run_program(
        command.args(["-q", "-b", address]).args(words.split(' ')),
        input,
    )
}

#[test]
fn kcat_produces_consumes_and_queries() {
    let node = Node::start(&["group.initial.rebalance.delay.ms=0"]);
    node.ok(&["topic", "create", "t", "--partitions", "2"]);
    for (partition, codec) in ["lz4", "zstd"].into_iter().enumerate() {
        let words = format!("-P -t t -p {partition} -K: -H origin=kcat -z {codec} -X acks=all");
        kcat(&node, &words, "a:1\nb:2\nc:3\n");
    }
    let read = kcat(
        &node,
        "-C -t t -p 1 -o beginning -e -f %p|%o|%k|%s|%h\\n",
        "",
    );
    assert_eq!(
        read,
        "1|0|a|1|origin=kcat\n1|1|b|2|origin=kcat\n1|2|c|3|origin=kcat\n"
    );
    let kcats = "%t|%p|%o|%k|%K|%s|%S|%T|%h|%%\\n";
    let own = ["topic", "consume", "t", "-p", "1", "-f"];
    let printed = kcat(
        &node,
        &format!("-C -t t -p 1 -o beginning -e -f {kcats}"),
        "",
    );
    assert_eq!(
        node.ok(&[&own[..], &[kcats]].concat()),
        printed,
        "format strings mean the same"
    );
    assert_eq!(
        kcat(&node, "-C -t t -p 0 -o -1 -e -f %s\\n", ""),
        "3\n",
        "the last one"
    );
    assert_eq!(
        kcat(&node, "-Q -t t:0:1", ""),
        "t [0] offset 0\n",
        "the first of that time or later"
    );
    let metadata: serde_json::Value = serde_json::from_str(&kcat(&node, "-L -t t -J", "")).unwrap();
    assert_eq!(
        metadata["topics"][0]["partitions"]
            .as_array()
            .unwrap()
            .len(),
        2,
        "{metadata}"
    );
    let mut grouped: Vec<String> = kcat(
        &node,
        "-G readers -X auto.offset.reset=earliest -c 6 -f %p%s\\n t",
        "",
    )
    .lines()
    .map(str::to_owned)
    .collect();
    grouped.sort();
    assert_eq!(grouped, ["01", "02", "03", "11", "12", "13"]);
    assert!(node.ok(&["group", "list"]).contains("readers"));
}

/// Before version 2.6.1, librdkafka repeats the wrong nonce in the last SCRAM message.
#[test]
fn kcat_logs_in_with_scram() {
    let node = Node::start(&[
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.users=ann:secret",
    ]);
    node.ok(&["topic", "create", "t"]);
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let login = format!(
            "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism={mechanism} -X sasl.username=ann -X sasl.password=secret"
        );
        kcat_at(
            &node.listeners[1],
            &format!("{login} -P -t t -p 0"),
            mechanism,
        );
        let read = kcat_at(
            &node.listeners[1],
            &format!("{login} -C -t t -o -1 -e -f %s"),
            "",
        );
        assert_eq!(read, mechanism);
    }
}
