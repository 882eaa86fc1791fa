//! The error policy of a polling source, against a real server.

use super::calls::deploy;
use super::{Node, key, until};
use millstream_runtime::Tasks;
use millstream_task::object::Finding;
use millstream_task::{State, Step, Wait};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// Limit of the topics.
const BYTES_MAX: usize = 10_000;

/// The items of each page. The guest fails at a page that is no array.
type Pages = Arc<Mutex<Vec<Value>>>;

/// Serves the pages, and returns the spec of a source that reads them.
async fn serve(pages: Pages, policy: &str) -> Value {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    Tasks::new().spawn("listener", async move {
        while let Ok((stream, _)) = listener.accept().await {
            answer(BufReader::new(stream), &pages).await;
        }
    });
    let mut spec = json!({"outputs": ["out"], "http": [origin], "on_error": policy,
        "settings": {"mode": "poll", "url": origin}});
    if policy == "dead-letter" {
        spec["dead_letter_topic"] = "dead".into();
    }
    spec
}

async fn answer(mut stream: BufReader<TcpStream>, pages: &Pages) -> Option<()> {
    let mut lines = (&mut stream).lines();
    let request = lines.next_line().await.ok()??;
    while !lines.next_line().await.ok()??.is_empty() {}
    let (_, rest) = request.split_once("after=")?;
    let after: usize = rest.split(' ').next()?.parse().ok()?;
    let page = pages.lock().get(after).cloned();
    let body = match page {
        Some(items) => json!({"items": items, "next": after + 1}).to_string(),
        None => json!({"items": [], "next": after}).to_string(),
    };
    let len = body.len();
    let reply =
        format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{body}");
    stream.write_all(reply.as_bytes()).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_policy_applies_to_each_item_of_a_page() {
    let integers = json!({"out": {"schema_type": "JSON", "schema": r#"{"type":"integer"}"#}});
    let too_large = "x".repeat(BYTES_MAX);
    for policy in ["skip", "dead-letter", "fail"] {
        for (bad, has_schema) in [("x", true), (too_large.as_str(), false)] {
            let pages = vec![json!([1, bad, 2]), json!([3])];
            let mut spec = serve(Arc::new(Mutex::new(pages)), policy).await;
            if has_schema {
                spec["values"] = "decoded".into();
                spec["output_schemas"] = integers.clone();
            }
            let node = Node::start();
            spec["component"] = node.upload("conformance/conformance.wasm").await.into();
            node.topics.set_append_bytes_max(BYTES_MAX);
            node.host.deploy(key("f"), spec).await.unwrap();
            let status = || node.host.deployment_status(&key("f"));
            if policy == "fail" {
                let has_failed = || status().is_some_and(|it| it.state == State::Failed);
                until("the source stops", has_failed).await;
                assert_eq!(node.values("out"), [""; 0]);
                continue;
            }
            if policy == "dead-letter" && !has_schema {
                // The dead letter would be the only copy of the item, and is too large as well.
                let error = || status()?.error;
                let is_blocked = || error().is_some_and(|it| it.message.contains("no other topic"));
                until("the source waits", is_blocked).await;
                assert_eq!(node.values("dead"), [""; 0]);
                node.topics.set_append_bytes_max(2 * BYTES_MAX);
                until("no item is lost", || node.values("out").len() == 4).await;
                continue;
            }
            until("both pages are out", || node.values("out").len() >= 3).await;
            let prefix = if has_schema { "\0\0\0\0\x01" } else { "" };
            let expected = [1, 2, 3].map(|item| format!("{prefix}{item}"));
            assert_eq!(node.values("out"), expected);
            let status = status().unwrap();
            assert_eq!(
                (status.state, status.counts.records_failed),
                (State::Running, 1)
            );
            let letters = node.values("dead");
            assert_eq!(letters.len(), usize::from(policy == "dead-letter"));
            assert!(letters.iter().all(|it| !has_schema || it == "\"x\""));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_whose_timer_fails_is_a_problem_until_it_goes_on() {
    let pages = Arc::new(Mutex::new(vec![json!([1]), json!("no array")]));
    let node = Node::start();
    deploy(&node, serve(pages.clone(), "dead-letter").await).await;
    let problem = || Finding::blocked(&node.host.deployment_status(&key("f"))?);
    until("the source is a problem", || {
        problem().is_some_and(|it| it.text.contains("is retrying: its timer has failed"))
    })
    .await;
    let wait = |seconds: u64| Wait {
        steps: vec![Step {
            key: key("f"),
            name: Some("function/f".to_owned()),
            reads: Vec::new(),
            writes: vec!["out".to_owned()],
        }],
        keys: [key("f")].into(),
        topics: Vec::new(),
        timeout: Duration::from_secs(seconds),
        is_lenient: false,
    };
    let refusal = node.host.wait(&wait(1)).await.unwrap_err();
    assert_eq!(refusal.kind, ErrorKind::Timeout);
    pages.lock()[1] = json!([2]);
    until("it goes on", || node.values("out") == ["1", "2"]).await;
    assert_eq!(problem(), None);
    node.host.wait(&wait(60)).await.unwrap();
    assert_eq!(node.values("dead"), [""; 0]);
}
