//! A producer that runs while a test provokes errors, and must not be affected by them.

use crate::client::{Family, clients_folder};
use crate::{Node, eventually};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Timeout for any operation. Generous because the machine is shared, but a hanging node is still
/// detected.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum duration of an acknowledgement while the node handles errors.
const ACK_MS_MAX: f64 = 20_000.0;

/// An idempotent librdkafka producer with acks=all. It writes a sequence of numbers to its own
/// topic, one record every few milliseconds.
pub struct Bystander {
    process: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<Value>,
    topic: String,
    acked: u64,
}

/// Results of a [`Bystander`].
#[derive(Debug)]
pub struct Outcome {
    /// Acknowledged numbers in acknowledgement order.
    pub acked: Vec<u64>,
    /// Number of records sent.
    pub sent: u64,
    /// Delivery and client errors.
    pub errors: Vec<String>,
    /// Longest time until an acknowledgement.
    pub slowest_ms: f64,
}

impl Bystander {
    /// Creates the topic `bystander` and returns after the first record is acknowledged.
    #[must_use]
    pub fn start(node: &Node) -> Self {
        let topic = "bystander".to_owned();
        node.ok(&["topic", "create", &topic, "--config", "retention.ms=-1"]);
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/steady.py");
        let mut process = Command::new(clients_folder().join("python/bin/python"))
            .arg(program)
            .args([&node.kafka, &topic])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a client program can be started");
        let stdin = process.stdin.take();
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender
                    .send(serde_json::from_str(&line).expect("the program prints JSON"))
                    .is_err()
                {
                    return;
                }
            }
        });
        let mut bystander = Self {
            process,
            stdin,
            lines,
            topic,
            acked: 0,
        };
        bystander.wait_for_progress();
        bystander
    }

    /// Waits until further records are acknowledged, which shows that the node currently serves the
    /// producer.
    pub fn wait_for_progress(&mut self) {
        while let Ok(line) = self.lines.try_recv() {
            self.note(&line);
        }
        let enough = self.acked + 10;
        while self.acked < enough {
            let line = self
                .lines
                .recv_timeout(TIMEOUT)
                .expect("the bystander stopped getting acknowledgements");
            self.note(&line);
        }
    }

    fn note(&mut self, line: &Value) {
        self.acked = line["acked"].as_u64().unwrap_or(self.acked);
    }

    /// Stops the producer and returns its results.
    #[must_use]
    pub fn end(&mut self) -> Outcome {
        self.stdin = None;
        loop {
            let line = self
                .lines
                .recv_timeout(2 * TIMEOUT)
                .expect("the bystander ends with what it saw");
            if line.get("done").is_none() {
                continue;
            }
            let numbers = line["done"].as_array().expect("a list of numbers");
            let errors = line["errors"].as_array().expect("a list of texts");
            return Outcome {
                acked: numbers.iter().filter_map(Value::as_u64).collect(),
                sent: line["sent"].as_u64().expect("a number"),
                errors: errors
                    .iter()
                    .map(|error| error.as_str().unwrap_or_default().to_owned())
                    .collect(),
                slowest_ms: line["slowest_ms"].as_f64().expect("a number"),
            };
        }
    }

    /// Stops the producer and checks that it was not affected: no errors, no missing or slow
    /// acknowledgement, and another client reads every record once and in order.
    pub fn assert_unaffected(mut self, node: &Node) {
        self.wait_for_progress();
        let seen = self.end();
        assert!(
            seen.errors.is_empty(),
            "the bystander saw errors: {:?}\nthe node's log:\n{}",
            seen.errors,
            node.log()
        );
        assert_eq!(
            seen.acked.len() as u64,
            seen.sent,
            "every record is acknowledged"
        );
        assert!(
            seen.slowest_ms < ACK_MS_MAX,
            "one acknowledgement took {} ms",
            seen.slowest_ms
        );
        let expected: Vec<u64> = (0..seen.sent).collect();
        assert_eq!(
            self.read_back(node),
            expected,
            "what was acknowledged is there once and in order"
        );
    }

    /// Reads the whole topic with another client.
    #[must_use]
    pub fn read_back(&self, node: &Node) -> Vec<u64> {
        // The loop ends when the last record is also committed.
        let count = eventually("the bystander's topic is listed", TIMEOUT, || {
            let listed = node.ok(&["topic", "list", "-o", "json"]);
            let rows = listed
                .lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let row = rows
                .into_iter()
                .find(|row| row["name"] == self.topic.as_str())?;
            row["records"].as_u64()
        });
        let records = Family::FranzGo.consume(
            &node.kafka,
            &self.topic,
            usize::try_from(count).expect("a small number"),
        );
        let number = |record: &Value| {
            let value = STANDARD.decode(record["value"].as_str()?).ok()?;
            String::from_utf8(value).ok()?.parse().ok()
        };
        records
            .iter()
            .map(|record| number(record).expect("the bystander writes numbers"))
            .collect()
    }
}

impl Drop for Bystander {
    fn drop(&mut self) {
        self.stdin = None;
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
