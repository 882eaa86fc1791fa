//! The http connectors over real sockets: posted events are in the log before the response, and
//! sent records arrive in order or are reported as failures.

#![cfg(test)]

#[path = "http/sink.rs"]
mod sink;

use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, merged, until_state};
use millstream_connector_http::{HttpSink, HttpSource};
use millstream_runtime::Runtime;
use millstream_task::{DeploymentKey, DeploymentStatus, Host, State};
use millstream_task_memory::Operation;
use millstream_testing::own_address;
use millstream_types::ErrorKind;
use reqwest::Client;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A running node.
struct Node {
    node: TestNode,
    host: Host,
    /// Runs the receivers.
    runtime: Runtime,
}

impl Deref for Node {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

impl Node {
    fn new() -> Self {
        Self::with_connections(&[])
    }

    fn with_connections(connections: &[(&'static str, Value)]) -> Self {
        let mut node = TestNode::new(
            ConnectorTypes::default()
                .with_source(HttpSource)
                .with_sink(HttpSink),
        );
        node.environment.insert("MILLSTREAM_SECRET_TOKEN", "t0ken");
        for (name, connection) in connections {
            let connection = serde_json::from_value(connection.clone()).unwrap();
            node.connections.insert(name, connection);
        }
        node.config.retry_max = Duration::from_millis(50);
        Self {
            host: node.start(),
            node,
            runtime: Runtime::real(),
        }
    }

    fn status(&self) -> DeploymentStatus {
        self.host.deployment_status(&key()).unwrap()
    }

    /// Deploys a source and waits until it listens.
    async fn listen(&self, settings: Value) -> SocketAddr {
        let address = own_address();
        let settings = merged(json!({ "listen": address }), settings);
        self.host
            .deploy(
                key(),
                json!({"type": "http-source", "topics": ["t", "u"], "settings": settings}),
            )
            .await
            .unwrap();
        for _ in 0..2_000 {
            if TcpStream::connect(address).await.is_ok() {
                return address;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("{:?}", self.host.status());
    }
}

async fn send(address: SocketAddr, topic: &str, content_type: &str, body: &str) -> (u16, Value) {
    let request = Client::new()
        .post(format!("http://{address}/{topic}"))
        .header("content-type", content_type);
    let response = request.body(body.to_owned()).send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap())
}

#[tokio::test]
async fn acknowledged_events_are_in_the_log() {
    let node = Node::new();
    let address = node.listen(json!({"key": "id"})).await;
    assert_eq!(
        send(address, "t", "application/json", "{\"id\": \"a\"}").await,
        (200, json!({"appended": 1}))
    );
    assert_eq!(node.values(), ["{\"id\": \"a\"}"]);
    assert_eq!(node.topics.records("t", 0).keys.get(0), Some(&b"a"[..]));
    assert_eq!(
        send(address, "u", "application/json", "[1, 2]").await,
        (200, json!({"appended": 2}))
    );
    assert_eq!(
        send(address, "u", "application/x-ndjson", "3\n4\n").await,
        (200, json!({"appended": 2}))
    );
    assert_eq!(
        send(address, "u", "text/plain", "five").await,
        (200, json!({"appended": 1}))
    );
    assert_eq!(node.values_of("u"), ["1", "2", "3", "4", "five"]);
    assert!(node.host.stop().await);
    assert!(
        TcpStream::connect(address).await.is_err(),
        "the port is released"
    );
}

#[tokio::test]
async fn concurrent_requests_get_their_own_responses() {
    let node = Node::new();
    let address = node.listen(json!({})).await;
    let client = Client::new();
    let requests = (0..50).map(|n| {
        let request = client
            .post(format!("http://{address}/t"))
            .header("content-type", "application/json")
            .body(format!("[{n}, {n}]"));
        async move { request.send().await.unwrap().json::<Value>().await.unwrap() }
    });
    let answers = futures::future::join_all(requests).await;
    assert!(
        answers
            .iter()
            .all(|answer| *answer == json!({"appended": 2})),
        "{answers:?}"
    );
    let mut values = node.values();
    values.sort();
    values.dedup();
    assert_eq!((node.values().len(), values.len()), (100, 50));
}

#[tokio::test]
async fn a_web_page_can_not_post_without_a_token() {
    let node = Node::new();
    let address = node.listen(json!({})).await;
    let request = Client::new()
        .post(format!("http://{address}/t"))
        .header("origin", "http://other.example");
    assert_eq!(
        request.body("1").send().await.unwrap().status().as_u16(),
        403
    );
}

#[tokio::test]
async fn rejected_requests_get_a_reason() {
    let node = Node::new();
    let address = node
        .listen(json!({"body_bytes_max": 100, "bearer_token": "${env:MILLSTREAM_SECRET_TOKEN}"}))
        .await;
    assert_eq!(send(address, "t", "application/json", "{}").await.0, 401);
    let client = Client::new();
    let post = |topic: &str, body: String| {
        let request = client
            .post(format!("http://{address}/{topic}"))
            .bearer_auth("t0ken")
            .header("content-type", "application/json");
        async move {
            let response = request.body(body).send().await.unwrap();
            (response.status().as_u16(), response.text().await.unwrap())
        }
    };
    assert_eq!(post("t", "{}".to_owned()).await.0, 200);
    let (status, message) = post("x", "{}".to_owned()).await;
    assert!(
        status == 404 && message.contains("its topics are t, u"),
        "{message}"
    );
    let (status, message) = post("t", "{oops".to_owned()).await;
    assert!(
        status == 400 && message.contains("the body is not JSON"),
        "{message}"
    );
    let (status, message) = post("t", format!("\"{}\"", "x".repeat(200))).await;
    assert!(
        status == 413 && message.contains("larger than 100 bytes"),
        "{message}"
    );
    assert_eq!(node.values().len(), 1);
}

#[tokio::test]
async fn a_body_without_a_length_is_cut_off_at_the_limit() {
    let node = Node::new();
    let address = node.listen(json!({"body_bytes_max": 1000})).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(b"POST /t HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n")
        .await
        .unwrap();
    let chunk = format!("320\r\n{}\r\n", "x".repeat(800));
    // The server may close the connection before it has read everything.
    let _ = stream
        .write_all(format!("{chunk}{chunk}0\r\n\r\n").as_bytes())
        .await;
    let mut answer = vec![0; 12];
    stream.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer, b"HTTP/1.1 413");
}

#[tokio::test]
async fn requests_over_the_limit_get_429() {
    let node = Node::new();
    let address = node
        .listen(json!({"requests_max": 1, "timeout_ms": 60_000}))
        .await;
    // A request with an unfinished body counts against the limit.
    let mut slow = TcpStream::connect(address).await.unwrap();
    slow.write_all(b"POST /t HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\n1")
        .await
        .unwrap();
    let mut busy = 0;
    for _ in 0..2_000 {
        busy = send(address, "t", "text/plain", "x").await.0;
        if busy == 429 {
            break;
        }
    }
    assert_eq!(busy, 429);
    slow.write_all(b"2345").await.unwrap();
    let mut answer = vec![0; 12];
    slow.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer, b"HTTP/1.1 200");
    assert_eq!(send(address, "t", "text/plain", "x").await.0, 200);
}

#[tokio::test]
async fn events_are_acknowledged_only_after_their_append() {
    let node = Node::new();
    let address = node.listen(json!({"timeout_ms": 300})).await;
    node.topics
        .fail_next(Operation::Append, 2, ErrorKind::Unavailable);
    assert_eq!(send(address, "t", "text/plain", "late").await.0, 200);
    node.topics
        .fail_next(Operation::Append, 1_000, ErrorKind::Unavailable);
    let (status, answer) = send(address, "t", "text/plain", "lost").await;
    assert!(
        status == 504
            && answer["error"]
                .as_str()
                .unwrap()
                .contains("may be written later"),
        "{answer}"
    );
    node.topics.clear_faults();
    node.topics.set_append_bytes_max(50);
    let (status, answer) = send(
        address,
        "u",
        "application/json",
        &format!("[1, \"{}\"]", "x".repeat(60)),
    )
    .await;
    assert_eq!((status, &answer["appended"]), (422, &json!(1)));
    assert!(
        answer["refused"][0]
            .as_str()
            .unwrap()
            .starts_with("event 1: "),
        "{answer}"
    );
    assert_eq!(node.status().state, State::Running);
}

/// The check binds no address.
#[test]
fn an_address_beyond_localhost_needs_a_token() {
    for (settings, is_accepted) in [
        (json!({}), true),
        (json!({"listen": "[::1]:8090"}), true),
        (json!({"listen": "0.0.0.0:8090"}), false),
        (json!({"listen": "[::]:8090"}), false),
        (json!({"listen": "0.0.0.0:8090", "bearer_token": ""}), false),
        (json!({"listen": "0.0.0.0:8090", "bearer_token": "t"}), true),
        (
            json!({"listen": "0.0.0.0:8090", "allow_unauthenticated": true}),
            true,
        ),
    ] {
        let parsed = serde_json::from_value(settings.clone()).unwrap();
        let checked = millstream_connect::Connector::check(&HttpSource, &parsed);
        assert_eq!(checked.is_ok(), is_accepted, "{settings}");
        if let Err(error) = checked {
            assert!(error.to_string().contains("bearer_token"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_port_in_use_is_retried() {
    let node = Node::new();
    let holder = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = holder.local_addr().unwrap();
    let spec = json!({"type": "http-source", "topics": ["t"], "settings": {"listen": address}});
    node.host.deploy(key(), spec).await.unwrap();
    until_state(&node.host, State::Retrying).await;
    let message = node.status().error.unwrap().message;
    assert!(
        message.starts_with(&format!("could not listen on {address}")),
        "{message}"
    );
    drop(holder);
    until_state(&node.host, State::Running).await;
}

#[tokio::test]
async fn a_source_can_not_have_the_port_of_another_one() {
    let node = Node::new();
    let address = node.listen(json!({})).await;
    let spec =
        json!({"type": "http-source", "topics": ["theirs"], "settings": {"listen": address}});
    let other = DeploymentKey {
        name: "other".into(),
        ..key()
    };
    let error = node
        .host
        .deploy(other.clone(), spec.clone())
        .await
        .unwrap_err();
    assert!(
        error
            .message
            .contains(&format!("already has port {}", address.port())),
        "{error}"
    );
    node.host.deploy(key(), spec.clone()).await.unwrap();
    node.host.delete(&key()).await.unwrap();
    node.host.deploy(other, spec).await.unwrap();
}
