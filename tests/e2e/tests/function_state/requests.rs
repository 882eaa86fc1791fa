//! Functions with state and HTTP, against a server that fails.

use super::{deploy, guests, kills, produce, random, rows, until_state, values};
use millstream_e2e::Node;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// New items in each round.
const ITEMS: u64 = 60;

/// A paged API whose items are the numbers from 0. One request in eight fails.
#[derive(Default)]
struct Api {
    items: AtomicU64,
    is_down: AtomicBool,
}

impl Api {
    /// Returns the URL.
    fn serve(self: Arc<Self>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for (number, stream) in (0..).zip(listener.incoming().flatten()) {
                let api = self.clone();
                std::thread::spawn(move || api.answer(&stream, random(number)));
            }
        });
        url
    }

    fn answer(&self, mut stream: &TcpStream, random: u64) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let number = |name: &str| {
            head.iter()
                .find_map(|line| {
                    line.split_once(name)?
                        .1
                        .split(' ')
                        .next()?
                        .parse::<u64>()
                        .ok()
                })
                .unwrap_or(0)
        };
        reader
            .take(number("content-length: "))
            .read_to_end(&mut Vec::new())
            .ok()?;
        let status = match random % 24 {
            0 => return None,
            1 => 429,
            2 => 500,
            _ if self.is_down.load(SeqCst) => 503,
            _ => 200,
        };
        // A repeated request gets a page of another size.
        let after = number("after=");
        let next = self.items.load(SeqCst).min(after + 1 + random % 7);
        let body = json!({"items": Vec::from_iter(after..next), "next": next}).to_string();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
        .ok()
    }
}

#[test]
fn a_polling_source_and_a_count_with_requests_are_exact_after_an_outage_and_kills() {
    for guest in guests() {
        let api = Arc::new(Api::default());
        let url = api.clone().serve();
        let mut node = Node::start(&[]);
        node.ok(&["topic", "create", "clicks"]);
        deploy(
            &node,
            "polled",
            &guest,
            &json!({"mode": "poll", "url": url}),
            &format!("--allow-http {url}"),
        );
        deploy(
            &node,
            "counted",
            &guest,
            &json!({"mode": "http-count", "url": url}),
            &format!("--allow-http {url} --input clicks --state"),
        );
        for round in 0..=kills() {
            api.is_down.store(round == 0, SeqCst);
            produce(
                &node,
                "clicks",
                (0..ITEMS).map(|at| json!({"key": (at % 20).to_string(), "value": "click"})),
            );
            let before = api.items.fetch_add(ITEMS, SeqCst);
            if round == 0 {
                until_state(&node, "polled", "retrying");
                until_state(&node, "counted", "retrying");
            } else {
                values(&node, "polled", usize::try_from(before).unwrap() + 1);
                node.kill_and_restart();
            }
        }
        let total = api.items.load(SeqCst);
        let items: Vec<Value> = (0..total).map(Value::from).collect();
        assert_eq!(values(&node, "polled", items.len()), items);
        let counts: Vec<Value> = (0..total)
            .map(|at| json!({"key": (at % 20).to_string(), "count": at / 20 + 1}))
            .collect();
        assert_eq!(values(&node, "counted", counts.len()), counts);
        for topic in ["polled-failed", "counted-failed"] {
            assert!(values(&node, topic, 0).is_empty(), "{topic}");
        }
        node.ok(&["function", "pause", "polled"]);
        assert_eq!(
            rows(
                &node,
                &["function", "state", "polled", "source", "-o", "json"]
            )[0]["value"],
            total
        );
    }
}
