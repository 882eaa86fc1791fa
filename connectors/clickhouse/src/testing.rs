//! A throw-away ClickHouse for tests, which `cargo xtask test --all` installs. All calls block.

use millstream_connect::target_name;
use millstream_connect::testing::{Relay, Row, Server, Target};
use serde_json::{Value, json};
use std::process::Command;

/// ClickHouse's HTTP server, with the users that `tests/clickhouse.py` lists.
pub struct ClickHouse {
    server: Server,
    relay: Relay,
}

impl ClickHouse {
    /// Starts the server of the Python environment `MILLSTREAM_TEST_CLICKHOUSE`.
    #[must_use]
    pub fn start() -> Self {
        let environment = std::env::var("MILLSTREAM_TEST_CLICKHOUSE")
            .expect("MILLSTREAM_TEST_CLICKHOUSE names a Python environment with chdb-core");
        let server = Server::start(move |folder, port| {
            let mut command = Command::new(format!("{environment}/bin/python"));
            command.args(["-c", include_str!("../tests/clickhouse.py")]);
            command.arg(folder).arg(port.to_string());
            command
        });
        let relay = Relay::to(server.port());
        Self { server, relay }
    }

    /// Returns the settings of a sink whose user has only the documented grants.
    #[must_use]
    pub fn settings(&self) -> Value {
        let url = format!("http://127.0.0.1:{}", self.relay.port());
        json!({"url": url, "user": "sink", "password": "open sesame", "interval_ms": 20})
    }

    /// Runs a statement, and returns its rows with tabs between the columns.
    pub fn query(&self, sql: &str) -> String {
        let response = self.server.http("POST /?database=main", sql);
        assert!(!response.starts_with("Code: "), "{sql}: {response}");
        response.trim_end().to_owned()
    }
}

impl Target for ClickHouse {
    fn spec(&self, _: &str) -> Value {
        json!({"type": "clickhouse", "settings": self.settings()})
    }

    fn rows(&self, topic: &str) -> Vec<Row> {
        let table = target_name("{topic}", topic);
        let column = format!(
            "SELECT name FROM system.columns WHERE database = currentDatabase() AND table = '{table}' AND name = 'version'"
        );
        if self.query(&column).is_empty() {
            return Vec::new();
        }
        let rows = self.query(&format!("SELECT id, version FROM {table} FINAL"));
        rows.lines().map(Row::from_line).collect()
    }

    fn takes_snapshots(&self) -> bool {
        true
    }

    fn set_available(&mut self, is_available: bool) {
        self.relay.set_open(is_available);
    }

    fn refused_value(&self, _: &str) -> Vec<u8> {
        // A value of another type would decide the type of its column if it arrived first.
        br#"{"id":98,"_row_deleted":1}"#.to_vec()
    }
}
