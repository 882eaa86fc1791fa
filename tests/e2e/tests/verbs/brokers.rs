//! `--brokers`: the commands `topic` and `group` against Apache Kafka, and against a node's Kafka
//! listeners.

use crate::verbs::command_line::CommandLine;
use crate::verbs::shell::{Shell, TIMEOUT};
use crate::verbs::{produce_consume, records};
use millstream_e2e::{Family, Kafka, Node, Tap, eventually, run_script};
use serde_json::Value;
use std::path::Path;

/// Commands with the password and a part of their output. A command after `!` must fail. `@` stands
/// for the certificate, and a word in capitals for an address.
const STEPS: &[(&str, &str, &str)] = &[
    (
        "topic create t --brokers 127.0.0.1:1,SASL_SSL --ca-file @ --user root",
        "secret",
        "t: created",
    ),
    (
        "topic produce t @ --brokers SASL_SSL --ca-file @ --user root --sasl-mechanism scram-sha-512",
        "secret",
        "1 record",
    ),
    (
        "topic consume t --brokers SSL --tls --ca-file @ --certificate @",
        "",
        "BEGIN CERTIFICATE",
    ),
    (
        "topic list --brokers PASSWORD --user root --sasl-mechanism PLAIN",
        "secret",
        "\nt ",
    ),
    (
        "!topic list --brokers PASSWORD --user root",
        "secret",
        "PLAIN was not tried",
    ),
    (
        "!topic list --brokers PASSWORD --user root --sasl-mechanism SCRAM-SHA-256",
        "secret",
        "offers only PLAIN",
    ),
    (
        "!topic list --brokers SASL_SSL --ca-file @ --user root",
        "guess",
        "the user or the password is wrong",
    ),
    (
        "!topic list --brokers SASL_SSL --ca-file @ --user root",
        "",
        "set MILLSTREAM_PASSWORD",
    ),
    (
        "!topic list --brokers SASL_SSL --ca-file @",
        "",
        "add --user",
    ),
    (
        "!topic list --brokers SASL_SSL --tls --user root",
        "secret",
        "name its authority with --ca-file",
    ),
    (
        "!topic list --brokers SASL_SSL --user root",
        "secret",
        "add --tls",
    ),
    ("!topic list --brokers SSL --ca-file @", "", "--certificate"),
    ("!topic list --brokers OPEN --ca-file @", "", "remove --tls"),
    (
        "!topic list --brokers SSL --ca-file @ --certificate @ --user root",
        "secret",
        "has no logins",
    ),
    (
        "topic create logged-in --brokers OPEN --user root",
        "secret",
        "created",
    ),
    ("!topic list --brokers HTTP", "", "it speaks HTTP"),
    (
        "!group list --brokers 127.0.0.1:1",
        "",
        "no broker answers at 127.0.0.1:1",
    ),
    (
        "!topic list --brokers OPEN --http HTTP",
        "",
        "use one of them",
    ),
    (
        "!topic --http HTTP list --brokers OPEN",
        "",
        "use one of them",
    ),
    (
        "!topic list --http HTTP --user root",
        "secret",
        "need --brokers",
    ),
    (
        "!topic describe absent --brokers SASL_SSL --ca-file @ --user root",
        "secret",
        "\"absent\" does not exist",
    ),
    (
        "!topic consume t --where true --brokers OPEN",
        "",
        "needs the SQL engine",
    ),
    (
        "!topic consume t --brokers OPEN",
        "",
        "lacks the permission",
    ),
    ("!topic create u --brokers OPEN", "", "lacks the permission"),
    (
        "!group describe g --brokers OPEN",
        "",
        "lacks the permission",
    ),
    // The anonymous user may only describe this topic.
    (
        "topic create seen --brokers SASL_SSL --ca-file @ --user root",
        "secret",
        "created",
    ),
    ("topic list --brokers OPEN -o json", "", "\"bytes\":null"),
    (
        "!topic produce seen @ --brokers OPEN",
        "",
        "lacks the permission",
    ),
    (
        "!topic delete seen --brokers OPEN",
        "",
        "lacks the permission",
    ),
];

pub fn logins(line: &CommandLine, folder: &Path) {
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = folder.join("node.pem");
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "app");
    std::fs::write(
        &pem,
        key.serialize_pem() + &params.self_signed(&key).unwrap().pem(),
    )
    .unwrap();
    let pem = pem.to_str().unwrap();
    let node = Node::start(&[
        "listeners=OPEN://127.0.0.1:0,SASL_SSL://127.0.0.1:0,SSL://127.0.0.1:0,PASSWORD://127.0.0.1:0",
        "listener.security.protocol.map=OPEN:PLAINTEXT,PASSWORD:SASL_PLAINTEXT",
        "listener.name.password.sasl.enabled.mechanisms=PLAIN",
        "listener.name.ssl.ssl.client.auth=required",
        &format!("listener.name.ssl.ssl.truststore.location={pem}"),
        &format!("listener.name.ssl.ssl.keystore.location={pem}"),
        &format!("listener.name.sasl_ssl.ssl.keystore.location={pem}"),
        "sasl.users=root:secret",
        "super.users=User:root;User:CN=app",
    ]);
    node.ok(&[
        "acl",
        "create",
        "ANONYMOUS",
        "--operation",
        "describe",
        "--topic",
        "seen",
    ]);
    let names = ["OPEN", "SASL_SSL", "SSL", "PASSWORD", "HTTP"];
    let addresses: Vec<(&str, &String)> = names
        .into_iter()
        .zip(node.listeners.iter().chain([&node.http]))
        .collect();
    for (step, password, expected) in STEPS {
        let typed = addresses
            .iter()
            .fold((*step).to_owned(), |step, (name, address)| {
                step.replace(name, address)
            });
        let typed = typed.replace('@', pem);
        let args: Vec<&str> = typed.trim_start_matches('!').split(' ').collect();
        let output = line.run(&args, "", &[("MILLSTREAM_PASSWORD", *password)]);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.success() != step.starts_with('!') && printed.contains(expected),
            "{step}: {printed}"
        );
        assert!(
            password.is_empty() || !printed.contains(password),
            "{step}: {printed}"
        );
    }
}

/// The scenarios of the HTTP API pass unchanged, and only committed records are read.
#[test]
fn topics_and_groups_of_apache_kafka_are_served() {
    let line = CommandLine::walk();
    let folder = tempfile::tempdir().unwrap();
    let kafka = Kafka::start();
    let shell = Shell::of_brokers(&line, folder.path(), &kafka.bootstrap);
    records::topics(&shell);
    produce_consume::reading(&shell);
    produce_consume::writing(&shell);
    produce_consume::copies_are_exact(&shell);
    records::groups(&shell, &kafka.bootstrap);
    every_codec_is_read(&shell);
    let old = shell.run_with_input(&["topic", "produce", "gzip", "--timestamp", "8d"], "old\n");
    assert!(
        String::from_utf8_lossy(&old.stderr).contains("retention can delete them"),
        "{old:?}"
    );
    shell.ok(&["topic", "create", "txn"]);
    for (verb, value) in [
        ("abort", "after the abort\n"),
        ("leave", "after the open one\n"),
    ] {
        let _ = run_script(
            "transactional.py",
            &[verb, &kafka.bootstrap, "txn", verb],
            &[],
        );
        shell.ok_with_input(&["topic", "produce", "txn"], value);
    }
    let read = || Some(shell.ok(&["topic", "consume", "txn"])).filter(|read| !read.is_empty());
    assert_eq!(
        eventually("the marker of the abort is written", TIMEOUT, read),
        "after the abort\n"
    );
}

/// The broker compresses the records with its own libraries.
fn every_codec_is_read(shell: &Shell<'_>) {
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        shell.ok(&[
            "topic",
            "create",
            codec,
            "--config",
            &format!("compression.type={codec}"),
        ]);
        shell.ok_with_input(&["topic", "produce", codec], "a\nb\n");
        assert_eq!(shell.ok(&["topic", "consume", codec]), "a\nb\n");
    }
}

/// Removes the marks of estimates, which Kafka's protocol needs because it gives only offsets.
fn unmarked(output: &str) -> Vec<String> {
    let output = output
        .replace('~', "")
        .replace("_estimated\":true", "_estimated\":false");
    let lines = output.lines().map(|line| {
        // In CSV, the marks are the last one or two columns.
        let line = line.replace(",true,false", ",false,false");
        let line = line
            .strip_suffix(",true")
            .map_or(line.clone(), |rest| format!("{rest},false"));
        line.split_whitespace().collect::<Vec<_>>().join(" ")
    });
    lines.collect()
}

#[test]
fn both_protocols_print_the_same_and_a_retry_stores_no_duplicate() {
    let line = CommandLine::walk();
    let folder = tempfile::tempdir().unwrap();
    let tap = Tap::new();
    let node = Node::start(&[&format!("advertised.listeners=PLAINTEXT://{}", tap.address)]);
    tap.forward_to(&node.kafka);
    let http = Shell::new(&line, folder.path(), &node.http);
    let kafka = Shell::of_brokers(&line, folder.path(), &node.kafka);
    kafka.ok(&["topic", "create", "t", "-p", "3", "-c", "retention.ms=-1"]);
    tap.lose_next_acknowledgment();
    kafka.ok_with_input(
        &["topic", "produce", "t", "-K", ":"],
        "a:1\nb:2\nc:3\nd:4\n",
    );
    assert_eq!(tap.unanswered().len(), 1);
    assert_eq!(http.lines_of("t", 4), ["1", "2", "3", "4"]);
    let member = Family::Librdkafka.group_with(&tap.address, "t", "new", "consumer");
    eventually("the member has read all", TIMEOUT, || {
        (member.records().len() >= 4).then_some(())
    });
    let describe =
        |shell: &Shell<'_>| -> Value { shell.rows(&["group", "describe", "new"]).remove(0) };
    assert_eq!(
        describe(&kafka)["member_details"],
        describe(&http)["member_details"]
    );
    member.leave();
    kafka.ok(&[
        "group", "reset", "g", "--topic", "t", "--to", "earliest", "--create", "--yes",
    ]);
    let reset = "group reset g --all-topics --to latest --dry-run";
    for command in [
        "topic list",
        "topic describe t",
        "topic consume t",
        "group list",
        "group describe g",
        reset,
    ] {
        for format in ["table", "json", "csv"] {
            let args: Vec<&str> = command.split(' ').chain(["-o", format]).collect();
            let exact = http.ok(&args);
            let estimated = kafka.ok(&args);
            assert!(!exact.contains('~') && !exact.contains("_estimated\":true"));
            assert_eq!(unmarked(&estimated), unmarked(&exact), "{args:?}");
        }
    }
    let follower = kafka.start(
        &[
            "topic", "consume", "t", "--follow", "--from", "earliest", "-n", "5", "-f", "got",
        ],
        "got",
    );
    kafka.ok(&["topic", "alter", "t", "-p", "4"]);
    kafka.ok_with_input(
        &["topic", "produce", "t", "-p", "3"],
        "in the new partition\n",
    );
    follower.wait_for_exit();
    // An address on the command line overrides the variable.
    assert!(
        kafka
            .fails(&["topic", "list", "--http", "127.0.0.1:1"])
            .contains("no node answers")
    );
}
