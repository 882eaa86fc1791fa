//! Tests of functions that send HTTP requests to a real server.

use super::calls::deploy;
use super::{Node, key, until};
use millstream_function::{HttpClient, Session};
use millstream_record::Columns;
use millstream_runtime::{Runtime, Tasks};
use millstream_task::{State, Topics};
use millstream_telemetry::catalogue;
use millstream_wasm::{Call, EngineLimits, Http, HttpRequest};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;

/// Answers each request with its body. The body "bad" always gets the status 500.
struct Server {
    origin: String,
    /// Returns the status for the request with this number.
    status: Box<dyn Fn(usize) -> u16 + Send + Sync>,
    /// Holds requests until enough of them are in flight.
    together: Barrier,
    headers: Mutex<Vec<BTreeMap<String, String>>>,
}

impl Server {
    async fn start(
        together: usize,
        status: impl Fn(usize) -> u16 + Send + Sync + 'static,
    ) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            origin: format!("http://{}", listener.local_addr().unwrap()),
            status: Box::new(status),
            together: Barrier::new(together),
            headers: Mutex::default(),
        });
        let shared = server.clone();
        Tasks::new().spawn("listener", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = shared.clone();
                Tasks::new().spawn("connection", async move {
                    let mut stream = BufReader::new(stream);
                    while server.answer(&mut stream).await.is_some() {}
                });
            }
        });
        server
    }

    async fn answer(&self, stream: &mut BufReader<TcpStream>) -> Option<()> {
        let mut lines = (&mut *stream).lines();
        lines.next_line().await.ok()??;
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = lines.next_line().await.ok()??.split_once(": ") {
            headers.insert(name.to_owned(), value.to_owned());
        }
        let len: usize = headers["content-length"].parse().unwrap();
        let mut body = vec![0; len];
        stream.read_exact(&mut body).await.ok()?;
        let status = {
            let mut all = self.headers.lock();
            all.push(headers);
            if body == b"bad" {
                500
            } else {
                (self.status)(all.len())
            }
        };
        self.together.wait().await;
        let head = format!("HTTP/1.1 {status} X\r\nlocation: /\r\ncontent-length: {len}\r\n\r\n");
        stream
            .write_all(&[head.into_bytes(), body].concat())
            .await
            .ok()
    }

    /// Returns the number of requests for the record at each offset below `end`.
    fn counts(&self, end: usize) -> Vec<usize> {
        let mut counts = vec![0; end];
        for headers in self.headers.lock().iter() {
            let (_, offset) = headers["idempotency-key"].rsplit_once('-').unwrap();
            counts[offset.parse::<usize>().unwrap()] += 1;
        }
        counts
    }

    fn spec(&self) -> Value {
        json!({
            "inputs": ["events"], "outputs": ["out"], "http": [self.origin],
            "settings": {"mode": "http", "url": self.origin, "token": "${env:MILLSTREAM_SECRET_TOKEN}"},
            "on_error": "dead-letter", "dead_letter_topic": "dead",
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_fails_now_and_then_causes_no_dead_letters() {
    let server = Server::start(1, |number| [200, 503, 200, 429, 200][number % 5]).await;
    let node = Node::start();
    node.topic("events", 1).await;
    let values: Vec<String> = (0..300).map(|number| number.to_string()).collect();
    let texts: Vec<&str> = values.iter().map(String::as_str).collect();
    node.produce("events", 0, &texts).await;
    deploy(&node, server.spec()).await;
    until("all are out in order", || node.values("out") == values).await;
    assert!(node.values("dead").is_empty());
    let headers = server.headers.lock();
    let keys: BTreeSet<_> = headers.iter().map(|one| &one["idempotency-key"]).collect();
    assert_eq!(keys.len(), 300);
    assert_eq!(headers[0]["authorization"], "Bearer hush-hush");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limit_repeats_no_answered_request() {
    // The pauses between eight attempts exceed the patience with a server that is down.
    let server = Server::start(
        1,
        |number| if (2..10).contains(&number) { 429 } else { 200 },
    )
    .await;
    let node = Node::start();
    node.topic("events", 1).await;
    node.produce("events", 0, &["a", "b"]).await;
    deploy(&node, server.spec()).await;
    until("both are out", || node.values("out").len() == 2).await;
    assert_eq!(server.headers.lock().len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_waits_for_a_server_that_is_down() {
    static STATUS: AtomicU16 = AtomicU16::new(500);
    let server = Server::start(1, |_| STATUS.load(Ordering::Relaxed)).await;
    let node = Node::start();
    node.topic("events", 1).await;
    node.produce("events", 0, &["a", "b"]).await;
    let mut spec = server.spec();
    spec["outputs"] = json!([]);
    spec["settings"]["sink"] = json!(true);
    deploy(&node, spec).await;
    let status = || node.host.deployment_status(&key("f")).unwrap();
    until("the error is shown", || {
        status()
            .error
            .is_some_and(|error| error.message.contains("answered 500"))
    })
    .await;
    assert_eq!(status().counts.records_in, 0);
    STATUS.store(200, Ordering::Relaxed);
    until("both are sent", || status().counts.records_in == 2).await;
    assert_eq!(status().counts.records_failed, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_of_all_records_and_partitions_are_in_flight_together() {
    let server = Server::start(64, |_| 200).await;
    let node = Node::with(EngineLimits {
        instances_max: 16,
        calls_max: 1,
        ..EngineLimits::default()
    });
    node.topic("events", 4).await;
    for partition in 0..4 {
        produce_keyless(&node, partition, &["a"; 16]).await;
    }
    deploy(&node, server.spec()).await;
    until("all are out", || node.values("out").len() == 64).await;
    assert_eq!(server.headers.lock().len(), 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_stay_within_the_grant_and_the_limits() {
    let server = Server::start(1, |_| 307).await;
    let other = Server::start(1, |_| 200).await;
    // The resolver turns the machine's name into one of its own addresses.
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let by_name = other.origin.replace("127.0.0.1", machine.trim());
    let origins = [server.origin.clone(), by_name.clone()];
    let client = HttpClient::new(&Runtime::real(), "f", &origins).unwrap();
    let client = Session::new(&Arc::new(client), &Call::default(), &Columns::default());
    let mut cases = vec![
        (server.origin.as_str(), 1, 307, "x"),
        (server.origin.as_str(), 9 << 20, 0, "is larger than"),
        (other.origin.as_str(), 1, 0, "--allow-http"),
        ("no url", 1, 0, "URL is invalid"),
    ];
    if machine.trim() != "localhost" && tokio::net::lookup_host((machine.trim(), 0)).await.is_ok() {
        cases.push((by_name.as_str(), 1, 0, "the node itself"));
    }
    for (url, bytes, status, words) in cases {
        let request = HttpRequest {
            method: "POST".into(),
            url: url.into(),
            headers: vec![("Host".into(), "other".into())],
            body: vec![b'x'; bytes].into(),
            ..HttpRequest::default()
        };
        let response = client.send(vec![request]).await.unwrap().remove(0);
        let body = String::from_utf8_lossy(&response.body);
        assert!(
            response.status == status && body.contains(words),
            "{url}: {body:.200}"
        );
    }
    assert_eq!(server.headers.lock().len(), 2);
    assert_ne!(server.headers.lock()[0]["host"], "other");
    assert!(other.headers.lock().is_empty());
}

/// Appends records without keys to "events", whose requests are sent together.
async fn produce_keyless(node: &Node, index: usize, values: &[&str]) {
    let mut records = Columns::default();
    for value in values {
        records.push(1, None, Some(value.as_bytes()), []);
    }
    let topic = node.topics.topic("events").unwrap();
    let partition = topic.topic_partitions().nth(index).unwrap();
    node.topics.append(partition, &records).await.unwrap();
}

async fn until_error(node: &Node, words: &str) {
    until(words, || {
        let status = node.host.deployment_status(&key("f")).unwrap();
        status
            .error
            .is_some_and(|error| error.message.contains(words))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_always_gets_500_is_a_dead_letter() {
    let run = async |bad: usize| {
        let server = Server::start(1, |_| 200).await;
        let node = Node::start();
        node.topic("events", 1).await;
        let mut values = ["good"; 100];
        values[bad] = "bad";
        produce_keyless(&node, 0, &values).await;
        deploy(&node, server.spec()).await;
        until("all are settled", || {
            node.values("out").len() == 99 && node.values("dead") == ["bad"]
        })
        .await;
        let mut counts = server.counts(100);
        counts.remove(bad);
        counts.iter().sum::<usize>()
    };
    // After the last record, only a repeated request can show that the server works.
    assert_eq!(tokio::join!(run(3), run(99)), (99, 100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_bad_record_waits_until_a_later_one_succeeds() {
    let server = Server::start(1, |_| 200).await;
    let node = Node::start();
    node.topic("events", 1).await;
    produce_keyless(&node, 0, &["bad"]).await;
    deploy(&node, server.spec()).await;
    until_error(
        &node,
        "answered 500 Internal Server Error for offset 0 of events-0",
    )
    .await;
    produce_keyless(&node, 0, &["good"]).await;
    until("both are settled", || {
        node.values("out") == ["good"] && node.values("dead") == ["bad"]
    })
    .await;
    assert_eq!(server.counts(2)[1], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_that_begins_within_a_batch_fails_no_record() {
    static STATUS: AtomicU16 = AtomicU16::new(500);
    let accepted = Arc::new(Mutex::new(0));
    let counter = accepted.clone();
    let server = Server::start(1, move |number| {
        let status = if number <= 30 {
            200
        } else {
            STATUS.load(Ordering::Relaxed)
        };
        *counter.lock() += usize::from(status == 200);
        status
    })
    .await;
    let node = Node::start();
    node.topic("events", 1).await;
    produce_keyless(&node, 0, &["good"; 60]).await;
    deploy(&node, server.spec()).await;
    let counts = || node.host.deployment_status(&key("f")).unwrap().counts;
    until("the outage outlasts the limit of a bad record", || {
        counts().retries >= 5
    })
    .await;
    STATUS.store(200, Ordering::Relaxed);
    until("all are out", || node.values("out").len() == 60).await;
    assert_eq!((counts().records_failed, *accepted.lock()), (0, 61));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_record_stops_a_function_with_state_and_the_metric_says_so() {
    let server = Server::start(1, |_| 200).await;
    let node = Node::start();
    node.topic("events", 1).await;
    node.produce("events", 0, &["1", "2", "bad", "3"]).await;
    let spec = json!({
        "inputs": ["events"], "outputs": ["out"], "http": [server.origin], "state": {},
        "settings": {"mode": "http-count", "url": server.origin},
    });
    deploy(&node, spec).await;
    until_error(&node, "while other requests succeeded").await;
    assert_eq!(node.values("out").len(), 2);
    let tasks = |state: State| {
        let labels = ["function", "f", state.as_str()];
        node.metrics.gauge(&catalogue::TASKS, &labels).value()
    };
    node.host.refresh_gauges().await;
    for state in State::ALL {
        assert_eq!(tasks(state) > 0, state == State::Failed, "{state:?}");
    }
}

/// Sent again, it could overwrite the effect of a later request whose response was kept.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_batch_does_not_repeat_a_request_that_timed_out() {
    static STATUS: AtomicU16 = AtomicU16::new(503);
    let server = Server::start(1, |_| STATUS.load(Ordering::Relaxed)).await;
    let origins = std::slice::from_ref(&server.origin);
    let client = Arc::new(HttpClient::new(&Runtime::real(), "f", origins).unwrap());
    let call = Call {
        source: "events-0",
        ..Call::default()
    };
    let send = async |timeout_ms: u64| {
        let requests = [Some(Duration::from_millis(timeout_ms)), None].map(|timeout| HttpRequest {
            method: "POST".into(),
            url: server.origin.clone(),
            timeout,
            ..HttpRequest::default()
        });
        Session::new(&client, &call, &Columns::default())
            .send(requests.into())
            .await
    };
    assert!(send(50).await.unwrap_err().contains("answered 503"));
    STATUS.store(200, Ordering::Relaxed);
    let responses = send(500).await.unwrap();
    assert!(
        responses[0].is_timed_out() && responses[1].status == 200,
        "{responses:?}"
    );
}
