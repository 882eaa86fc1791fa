//! An object store that refuses requests: wrong credentials, throttling, or an unreachable server.
//! Producing must still work, and offloading must resume when the store is available again.

use crate::bad_input::harness::{
    TIMEOUT, assert_contains, assert_refused, deployment, records, rows,
};
use millstream_e2e::{Bystander, Family, Node, eventually};
use millstream_testing::own_address;
use serde_json::json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A store that gives the same response to every request.
struct RefusingStore {
    endpoint: String,
    ended: Arc<AtomicBool>,
}

impl RefusingStore {
    fn start(status: &'static str, code: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let ended = Arc::new(AtomicBool::new(false));
        let end = ended.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if end.load(Ordering::SeqCst) {
                    return;
                }
                std::thread::spawn(move || refuse(&stream, status, code));
            }
        });
        Self {
            endpoint: format!("http://{address}"),
            ended,
        }
    }
}

impl Drop for RefusingStore {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
        // A connection wakes up the accepting thread, which then sees the flag.
        let _ = TcpStream::connect(self.endpoint.trim_start_matches("http://"));
    }
}

/// Answers the requests of one connection with `status` and an S3 error document.
fn refuse(mut stream: &TcpStream, status: &str, code: &str) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    loop {
        let mut line = String::new();
        let mut length = 0;
        let mut head = true;
        while head {
            line.clear();
            if reader.read_line(&mut line).unwrap_or(0) == 0 {
                return;
            }
            let lower = line.to_ascii_lowercase();
            if let Some(told) = lower.strip_prefix("content-length:") {
                length = told.trim().parse().unwrap();
            }
            head = !line.trim().is_empty();
        }
        if reader.read_exact(&mut vec![0; length]).is_err() {
            return;
        }
        let body = format!("<Error><Code>{code}</Code><Message>no</Message></Error>");
        let answer = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/xml\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        if stream.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

/// Checks all operations of a topic whose store at `endpoint` refuses requests with an error that
/// contains `words`.
fn assert_refusal_is_harmless(endpoint: &str, words: &[&str]) {
    let endpoint_setting = format!("tier.store.endpoint={endpoint}");
    let settings = [
        "tier.url=s3://cold/x",
        &endpoint_setting,
        "tier.store.allow.http=true",
        "tier.interval.ms=200",
    ];
    let keys = [
        "tier.store.access.key.id=me",
        "tier.store.secret.access.key=not-to-be-logged",
    ];
    let node = Node::start(&[&settings[..], &keys].concat());
    let mut bystander = Bystander::start(&node);
    let config = [
        "--config",
        "remote.storage.enable=true",
        "--config",
        "local.retention.ms=1",
        "--config",
        "segment.bytes=1048576",
    ];
    node.ok(&[&["topic", "create", "history"][..], &config].concat());
    Family::FranzGo.produce(&node.kafka, "history", "none", &records(100, "cold"));
    let next = [
        "s3://cold",
        "the node retries",
        "check that the object store is reachable and permits this",
    ];
    assert_refused(
        &node,
        &["tier", "offload", "history", "--drop-local"],
        1,
        &[words, &next].concat(),
    );
    bystander.wait_for_progress();
    let status = rows(&node.ok(&["tier", "status", "history", "-o", "json"]));
    assert_contains(
        status[0]["error"].as_str().unwrap(),
        &[words, &next].concat(),
    );
    assert_eq!(
        (&status[0]["segments_cold"], &status[0]["local_start"]),
        (&json!(0), &json!(0)),
        "nothing is dropped"
    );
    assert_refused(
        &node,
        &["tier", "restore", "absent"],
        1,
        &[words, &next].concat(),
    );
    sink_reports_the_refusal(&node, endpoint, words);
    bystander.wait_for_progress();
    // The topic itself still works.
    assert_eq!(
        Family::Librdkafka
            .consume(&node.kafka, "history", 100)
            .len(),
        100
    );
    assert!(!node.log().contains("not-to-be-logged"));
    bystander.assert_unaffected(&node);
}

fn sink_reports_the_refusal(node: &Node, endpoint: &str, words: &[&str]) {
    let at = format!("endpoint={endpoint}");
    let sink = [
        "connector",
        "create",
        "snk",
        "--type",
        "object-store",
        "--topic",
        "history",
        "--set",
        "url=s3://lake/p",
    ];
    let secret = [
        "--set",
        "access_key_id=me",
        "--set",
        "secret_access_key=not-to-be-logged",
    ];
    node.ok(&[
        &sink[..],
        &["--set", "format=json-lines", "--set", &at],
        &secret,
    ]
    .concat());
    let row = deployment(node, "connector", "snk", |row| {
        row["state"] == "retrying" && row["error"].is_string()
    });
    assert_contains(
        row["error"].as_str().unwrap(),
        &[words, &["s3://lake", "the connector retries"]].concat(),
    );
}

#[test]
fn rejected_store_credentials_are_reported_and_harmless() {
    let store = RefusingStore::start("403 Forbidden", "SignatureDoesNotMatch");
    assert_refusal_is_harmless(&store.endpoint, &["403", "SignatureDoesNotMatch"]);
}

#[test]
fn a_throttling_store_is_reported_and_harmless() {
    let store = RefusingStore::start("503 Service Unavailable", "SlowDown");
    assert_refusal_is_harmless(&store.endpoint, &["503", "SlowDown"]);
}

#[test]
fn an_unreachable_store_is_reported_and_harmless() {
    let address = own_address();
    assert_refusal_is_harmless(&format!("http://{address}"), &["Connection refused"]);
}

#[test]
fn offload_resumes_when_the_folder_is_writable() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let away = folder.path().join("away");
    let url = format!("tier.url={}", store.display());
    let node = Node::start(&[&url, "tier.interval.ms=200"]);
    let bystander = Bystander::start(&node);
    node.ok(&[
        "topic",
        "create",
        "history",
        "--config",
        "remote.storage.enable=true",
    ]);
    Family::FranzGo.produce(&node.kafka, "history", "none", &records(100, "cold"));
    // A file replaces the folder of the store.
    let _ = std::fs::rename(&store, &away);
    std::fs::write(&store, "not a folder").unwrap();
    assert_refused(
        &node,
        &["tier", "offload", "history"],
        1,
        &["history", "Not a directory", "the node retries"],
    );
    std::fs::remove_file(&store).unwrap();
    if std::fs::rename(&away, &store).is_err() {
        std::fs::create_dir(&store).unwrap();
    }
    node.ok(&["tier", "offload", "history", "--drop-local"]);
    eventually("the segment is cold", TIMEOUT, || {
        let status = rows(&node.ok(&["tier", "status", "history", "-o", "json"]));
        (status[0]["segments_cold"].as_u64() > Some(0) && status[0]["error"].is_null())
            .then_some(())
    });
    assert_eq!(
        Family::Librdkafka
            .consume(&node.kafka, "history", 100)
            .len(),
        100
    );
    bystander.assert_unaffected(&node);
}
