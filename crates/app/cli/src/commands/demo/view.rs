//! The demo's materialized view, whose first row is printed while the records arrive.

use millstream_command::http::Client;
use reqwest::Method;
use serde_json::json;
use std::convert::Infallible;
use std::time::Duration;

const TOP_AIRLINE_QUERY: &str =
    "SELECT name, long_delays FROM late_airlines ORDER BY long_delays DESC, name LIMIT 1";
/// Time between two queries. It grows with each printed line, so that a slow machine prints few
/// lines.
const INTERVAL: Duration = Duration::from_millis(500);

/// Prints the airline with the most long delays when its row changes.
#[derive(Default)]
pub struct ViewWatch {
    shown: String,
    lines: u32,
}

impl ViewWatch {
    pub async fn run(&mut self, client: &Client) -> Infallible {
        let query = json!({"query": TOP_AIRLINE_QUERY});
        loop {
            // The query can fail during a failover. The last question of the demo checks the view.
            let row = client.call(Method::POST, "/v1/sql", &query).await;
            let row = row.unwrap_or_default();
            let line = row["name"]
                .as_str()
                .map(|name| format!("{name} leads with {}", row["long_delays"]));
            if let Some(line) = line.filter(|line| *line != self.shown) {
                println!("      ... late_airlines now: {line}");
                self.shown = line;
                self.lines += 1;
            }
            tokio::time::sleep(INTERVAL * (self.lines + 1)).await;
        }
    }
}
