//! A throw-away Redis for tests, which `cargo xtask test` installs. All calls block.
#![expect(
    clippy::unwrap_used,
    reason = "a failure here is a failure of the test"
)]

use millstream_connect::target_name;
use millstream_connect::testing::{Relay, Row, Server, Target};
use serde_json::{Value, json};
use std::process::Command;

/// Returns the strings whose keys match a pattern.
const ROWS: &str = "local rows = {}
    for _, key in ipairs(redis.call('KEYS', ARGV[1])) do
        table.insert(rows, redis.call('GET', key))
    end
    return rows";

/// A Redis server that keeps nothing on disk.
pub struct Redis {
    /// The process.
    pub server: Server,
    relay: Relay,
}

impl Redis {
    /// Starts a server with further arguments.
    #[must_use]
    pub fn start(arguments: &[&str]) -> Self {
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        let server = Server::start(move |_, port| {
            let mut command = Command::new("redis-server");
            command.args(["--bind", "127.0.0.1", "--save", ""]);
            command.args(["--port", &port.to_string()]).args(&arguments);
            command
        });
        let relay = Relay::to(server.port());
        Self { server, relay }
    }

    /// Returns the URL for a sink.
    #[must_use]
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.relay.port())
    }

    /// Runs `redis-cli`, and returns its output.
    pub fn cli(&self, arguments: &[&str]) -> String {
        let output = Command::new("redis-cli")
            .args(["-p", &self.server.port().to_string()])
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }
}

impl Target for Redis {
    fn spec(&self, _: &str) -> Value {
        json!({"type": "redis", "settings": {"url": self.url()}})
    }

    fn rows(&self, topic: &str) -> Vec<Row> {
        let lines = self.cli(&["EVAL", ROWS, "0", &target_name("{topic}:*", topic)]);
        let row = |line: &str| Row::from_json(&serde_json::from_str(line).unwrap());
        lines.lines().map(row).collect()
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn has_types(&self) -> bool {
        false
    }

    fn set_available(&mut self, is_available: bool) {
        self.relay.set_open(is_available);
    }
}
