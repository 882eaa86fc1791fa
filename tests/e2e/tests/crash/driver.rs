//! The producer that runs while the node is killed.

use millstream_e2e::clients_folder;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Timeout for an acknowledgement, including a restart of the node. Generous because the machine is
/// shared.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Number of acknowledgements after which the load counts as restored.
const PROGRESS_ACKS: u64 = 60;

/// An idempotent librdkafka producer with acks=all that always has records in flight.
pub struct Driver {
    process: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<Value>,
    acked: u64,
}

/// Records sent by the driver, with their acknowledged offsets.
pub struct Sent {
    pub count: u64,
    /// Number, partition and offset, in acknowledgement order. The offset is -1 if librdkafka has
    /// reported none, which can happen after a failover.
    pub acked: Vec<(u64, i64, i64)>,
}

impl Driver {
    pub fn start(bootstrap: &str, topic: &str, partitions: u64) -> Self {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/crashing.py");
        let mut command = Command::new(clients_folder().join("python/bin/python"));
        command
            .arg(program)
            .args([bootstrap, topic, &partitions.to_string()]);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = process.stdin.take();
        let output = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(serde_json::from_str(&line).unwrap()).is_err() {
                    return;
                }
            }
        });
        Self {
            process,
            stdin,
            lines,
            acked: 0,
        }
    }

    /// Waits until the node acknowledges new records again.
    pub fn wait_for_progress(&mut self) {
        for line in self.lines.try_iter() {
            self.acked = line["acked"].as_u64().unwrap_or(self.acked);
        }
        let enough = self.acked + PROGRESS_ACKS;
        while self.acked < enough {
            let line = self
                .lines
                .recv_timeout(TIMEOUT)
                .expect("the node acknowledges nothing any more");
            self.acked = line["acked"].as_u64().unwrap_or(self.acked);
        }
    }

    /// Stops the producer after its pending records, and returns the results.
    pub fn end(mut self) -> Sent {
        self.stdin = None;
        loop {
            let line = self
                .lines
                .recv_timeout(TIMEOUT)
                .expect("the driver prints its results");
            let Some(done) = line["done"].as_array() else {
                continue;
            };
            assert_eq!(
                line["errors"],
                serde_json::json!([]),
                "no record may fail, because the producer retries"
            );
            let one = |ack: &Value| {
                (
                    ack[0].as_u64().unwrap(),
                    ack[1].as_i64().unwrap(),
                    ack[2].as_i64().unwrap_or(-1),
                )
            };
            let sent = Sent {
                count: line["sent"].as_u64().unwrap(),
                acked: done.iter().map(one).collect(),
            };
            assert_eq!(
                sent.acked.len() as u64,
                sent.count,
                "every record is acknowledged in the end"
            );
            return sent;
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
