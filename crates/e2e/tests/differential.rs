//! Sends the same random requests to Apache Kafka and to Millstream over raw sockets (`clients/python/differential`).
//! Every difference in the responses must be documented in `docs/kafka-compatibility.md`. Both nodes are killed and
//! restarted halfway.
//!
//! `MILLSTREAM_DIFFERENTIAL` sets the number of requests per API version, `MILLSTREAM_DIFFERENTIAL_SEED` the seed.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use millstream_e2e::{DOOR_SETTINGS, Kafka, Node, SETTINGS, clients_folder, run_script};
use serde_json::Value;
use std::path::Path;

const REQUESTS: &str = "2";
const SEED: &str = "1";
/// Minimum number of API versions that both serve. With fewer, one of them has lost an API.
const VERSIONS_MIN: u64 = 200;

/// Users for PLAIN authentication (`clients/python/differential/sasl.py`).
const USERS: &[(&str, &str)] = &[("ann", "ann's secret"), ("bob", "bob's secret")];

fn setting(name: &str, default: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| default.to_owned())
}

#[test]
fn answers_differ_from_apache_kafkas_only_where_the_document_says_so() {
    let (seed, requests) =
        (setting("MILLSTREAM_DIFFERENTIAL_SEED", SEED), setting("MILLSTREAM_DIFFERENTIAL", REQUESTS));
    let mut kafka = Kafka::start_with_door(USERS);
    let users = tempfile::NamedTempFile::new().unwrap();
    let lines: String = USERS.iter().map(|(name, password)| format!("{name}:{password}\n")).collect();
    std::fs::write(users.path(), lines).unwrap();
    let users_file = format!("sasl.users.file={}", users.path().display());
    let listeners = [
        "listeners=PLAINTEXT://127.0.0.1:0,DOOR://127.0.0.1:0",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,DOOR:SASL_PLAINTEXT",
        &users_file,
        // Kafka has no audit topic.
        "audit.log.enable=false",
    ];
    let mut node = Node::start(&[&SETTINGS[..], &DOOR_SETTINGS, &listeners].concat());
    let document =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().join("docs/kafka-compatibility.md");
    let libs = clients_folder().join("java/libs");
    let (libs, document) = (libs.to_str().unwrap(), document.to_str().unwrap());
    let compare = |part: &str, node: &Node, kafka: &Kafka| {
        let ours = node.listeners.join(",");
        let theirs = format!("{},{}", kafka.bootstrap, kafka.door.as_deref().unwrap());
        run_script("differential/main.py", &[part, &ours, &theirs, libs, &seed, &requests, document], &[])
    };
    let mut printed = compare("talk", &node, &kafka);
    // Acknowledged changes must survive the kill.
    node.kill_and_restart();
    kafka.kill_and_restart();
    printed.extend(compare("ask", &node, &kafka));
    let (differences, totals): (Vec<&Value>, Vec<&Value>) =
        printed.iter().partition(|line| line.get("difference").is_some());
    totals.iter().for_each(|totals| eprintln!("seed {seed}: {totals}"));
    let totals = totals.last().expect("it ends with what it asked");
    assert!(totals["versions"].as_u64().unwrap() >= VERSIONS_MIN, "{totals}");
    let told = differences.iter().take(20).map(|line| line.to_string()).collect::<Vec<_>>().join("\n");
    assert!(differences.is_empty(), "{} differences that no row of the document explains:\n{told}", differences.len());
}
