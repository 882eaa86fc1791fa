//! The demo's materialized view, whose first row is printed while the records arrive.

use crate::http::Client;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

pub const STATEMENT: &str =
    "CREATE MATERIALIZED VIEW late_airlines AS SELECT a.name, count(*) AS long_delays, max(d.dep_delay) AS longest
  FROM long_delays d JOIN latest(airlines) a ON a._key = d.carrier GROUP BY a.name";
const TOP_AIRLINE_QUERY: &str =
    "SELECT name, long_delays FROM late_airlines ORDER BY long_delays DESC, name LIMIT 1";
/// Minimum time between two queries. It grows with each printed line, so that a slow machine prints
/// few lines.
const INTERVAL: Duration = Duration::from_millis(500);

/// Prints the airline with the most long delays when its row changes.
#[derive(Default)]
pub struct ViewWatch {
    queried_at: Option<Instant>,
    shown: String,
    lines: u32,
}

impl ViewWatch {
    /// Queries the view if the last query is old enough.
    pub async fn poll(&mut self, client: &Client) {
        if self
            .queried_at
            .is_some_and(|at| at.elapsed() < INTERVAL * (self.lines + 1))
        {
            return;
        }
        self.queried_at = Some(Instant::now());
        // The query can fail during a failover. The last question of the demo checks the view.
        let row = client
            .call(
                Method::POST,
                "/v1/sql",
                &json!({"query": TOP_AIRLINE_QUERY}),
            )
            .await
            .unwrap_or_default();
        let line = row["name"]
            .as_str()
            .map(|name| format!("{name} leads with {}", row["long_delays"]));
        if let Some(line) = line.filter(|line| *line != self.shown) {
            println!("      ... late_airlines now: {line}");
            (self.shown, self.lines) = (line, self.lines + 1);
        }
    }
}
