//! Sends the same random requests to Apache Kafka and to Millstream over raw sockets
//! (`clients/python/differential`). Every difference in the responses must be documented in
//! `docs/reference/kafka-compatibility.md`. Both nodes are killed and restarted halfway.

use millstream_e2e::{Kafka, Node, SASL_SETTINGS, SETTINGS, clients_folder, run_script};
use serde_json::Value;
use std::path::Path;

/// Number of requests per API version.
const REQUESTS: u64 = 2;
/// Minimum number of API versions that both serve. With fewer, one of them has lost an API.
const VERSIONS_MIN: u64 = 200;
/// Minimum number of APIs in which Kafka refuses some request for lack of a permission.
const DENIED_APIS_MIN: usize = 60;

/// Users for PLAIN authentication (`clients/python/differential/sasl.py`).
const USERS: &[(&str, &str)] = &[("ann", "ann's secret"), ("bob", "bob's secret")];

/// Starts both brokers with a plaintext and a SASL listener.
fn start(users: &[(&str, &str)], settings: &[&str]) -> (Node, Kafka) {
    let entries: Vec<String> = users
        .iter()
        .map(|(name, password)| format!("{name}:{password}"))
        .collect();
    let own = [
        "listeners=PLAINTEXT://127.0.0.1:0,AUTH://127.0.0.1:0",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,AUTH:SASL_PLAINTEXT",
        &format!("sasl.users={}", entries.join(",")),
        // Kafka has no audit topic.
        "audit.log.enable=false",
        // `retained.py` makes records expire by their timestamps.
        "log.retention.from.arrival=false",
        "allow.anonymous.clients=true",
        "allow.outdated.logins=true",
        // Kafka's share groups deliver a released record at once, and write no dead letters.
        "group.share.retry.backoff.ms=0",
        "group.share.dead.letters.enable=false",
    ];
    let kafka = Kafka::start_with_sasl(users, settings);
    (
        Node::start(&[&SETTINGS[..], &SASL_SETTINGS, &own, settings].concat()),
        kafka,
    )
}

/// Runs a script with its own first argument and those that all scripts take.
fn compare(script: &str, first: &str, node: &Node, kafka: &Kafka) -> Vec<Value> {
    let seed = millstream_testing::seed(1).to_string();
    let requests = (REQUESTS * millstream_testing::scale()).to_string();
    let document = Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap()
        .join("docs/reference/kafka-compatibility.md");
    let libs = clients_folder().join("java/libs");
    let ours = node.listeners.join(",");
    let theirs = format!(
        "{},{}",
        kafka.bootstrap,
        kafka.sasl_bootstrap.as_deref().unwrap()
    );
    run_script(
        script,
        &[
            first,
            &ours,
            &theirs,
            libs.to_str().unwrap(),
            &seed,
            &requests,
            document.to_str().unwrap(),
        ],
        &[],
    )
}

#[test]
fn responses_differ_from_kafka_only_as_documented() {
    let (mut node, mut kafka) = start(USERS, &[]);
    let mut printed = compare("differential/main.py", "talk", &node, &kafka);
    // Acknowledged changes must survive the kill. The node starts last, because the sessions of its
    // group members would expire while Kafka starts on a busy machine.
    node.kill();
    kafka.kill_and_restart();
    node.restart();
    printed.extend(compare("differential/main.py", "ask", &node, &kafka));
    assert_explained(&printed);
}

#[test]
fn acls_are_enforced_as_by_kafkas_standard_authorizer() {
    let names: Vec<String> = (0..12).map(|number| format!("user{number}")).collect();
    let users: Vec<(&str, &str)> = names.iter().map(|name| (&**name, &**name)).collect();
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let (node, kafka) = start(&users, &[authorizer, "super.users=User:ANONYMOUS"]);
    let printed = compare("differential/acls.py", &names.join(","), &node, &kafka);
    assert_explained(&printed);
    let denied = printed.last().unwrap()["denied"].as_array().unwrap();
    assert!(
        denied.len() >= DENIED_APIS_MIN,
        "only these APIs refused a request: {denied:?}"
    );
}

fn assert_explained(printed: &[Value]) {
    let (differences, totals): (Vec<&Value>, Vec<&Value>) = printed
        .iter()
        .partition(|line| line.get("difference").is_some());
    totals.iter().for_each(|totals| eprintln!("{totals}"));
    let totals = totals.last().expect("it ends with what it asked");
    assert!(
        totals["versions"].as_u64().unwrap() >= VERSIONS_MIN,
        "{totals}"
    );
    let output = differences
        .iter()
        .take(20)
        .map(|line| line.to_string())
        .collect::<Vec<_>>()
        .join("\n");
    assert!(
        differences.is_empty(),
        "{} differences that no row of the document explains:\n{output}",
        differences.len()
    );
}
