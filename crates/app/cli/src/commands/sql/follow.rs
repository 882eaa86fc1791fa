//! `millstream sql --follow`: prints the changes of a query, and resumes after a lost connection
//! without a missing or repeated row.

use millstream_command::Error;
use millstream_command::http::Client;
use millstream_types::ErrorKind;
use reqwest::Method;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time without any node after which the command fails.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// A node sends its position every second, so one that is silent for this long hangs.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Prints changes until the query fails.
pub async fn follow(client: &Client, query: &str) -> Result<(), Error> {
    let mut changes = Changes::default();
    let mut lost_at = None;
    loop {
        let Err(error) = read(client, query, &mut changes).await;
        let is_outage = matches!(error, Error::Unavailable(_));
        if is_outage && changes.is_current {
            // The error may say to run the query again, which this loop does by itself.
            let message = error.to_string();
            let cause = message.split("; ").next().unwrap_or_default();
            eprintln!("note: {cause}; connecting again");
            lost_at = Some(Instant::now());
        }
        if !is_outage || lost_at.is_none_or(|at| at.elapsed() > OUTAGE_MAX) {
            return Err(error);
        }
        changes.restart();
        sleep(RETRY_DELAY).await;
    }
}

async fn read(client: &Client, query: &str, changes: &mut Changes) -> Result<Infallible, Error> {
    let body = json!({"query": query, "position": changes.position});
    let request = client.request(Method::POST, "/v1/sql/follow").json(&body);
    let mut response = client.send_retriable(request).await?;
    let mut received = Vec::new();
    loop {
        // The first rows wait until the node has read the whole view.
        let limit = if changes.is_current {
            SILENCE_MAX
        } else {
            Duration::MAX
        };
        let Ok(Ok(Some(chunk))) = timeout(limit, response.chunk()).await else {
            return Err(Error::Unavailable(
                "the connection to the node was lost".to_owned(),
            ));
        };
        received.extend_from_slice(&chunk);
        let whole = received
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1);
        for line in String::from_utf8_lossy(&received[..whole]).lines() {
            changes.add(line, &mut std::io::stdout())?;
        }
        received.drain(..whole);
    }
}

/// The changes that were printed. A topic resumes at its position. A view with a key sends all its
/// rows again, of which only the differences are printed.
#[derive(Default)]
struct Changes {
    /// Empty at the start.
    position: String,
    /// Set once the current connection has sent a position.
    is_current: bool,
    /// Changes since the last position.
    pending: Vec<Change>,
    /// Last printed line of each key that has a row.
    rows: BTreeMap<String, String>,
}

struct Change {
    key: Option<String>,
    has_row: bool,
    line: String,
}

impl Changes {
    fn restart(&mut self) {
        self.is_current = false;
        self.pending.clear();
    }

    fn add(&mut self, line: &str, out: &mut impl Write) -> Result<(), Error> {
        let malformed = |error| Error::Node(format!("a change is not JSON: {error}"));
        let fields: BTreeMap<&str, &RawValue> = serde_json::from_str(line).map_err(malformed)?;
        if let Some(error) = fields.get("error") {
            return Err(node_error(
                &serde_json::from_str(error.get()).map_err(malformed)?,
            ));
        }
        if let Some(warning) = fields.get("warning") {
            let warning: String = serde_json::from_str(warning.get()).map_err(malformed)?;
            eprintln!("warning: {warning}");
            return Ok(());
        }
        if let Some(position) = fields.get("position") {
            self.position = serde_json::from_str(position.get()).map_err(malformed)?;
            return Ok(self.print(out)?);
        }
        self.pending.push(Change {
            key: fields.get("key").map(ToString::to_string),
            has_row: fields.contains_key("row"),
            line: line.to_owned(),
        });
        Ok(())
    }

    fn print(&mut self, out: &mut impl Write) -> std::io::Result<()> {
        let mut before = BTreeMap::new();
        if !std::mem::replace(&mut self.is_current, true) {
            before = std::mem::take(&mut self.rows);
        }
        for Change { key, has_row, line } in self.pending.drain(..) {
            if key.as_ref().and_then(|key| before.remove(key)).as_ref() != Some(&line) {
                writeln!(out, "{line}")?;
            }
            match key {
                Some(key) if has_row => self.rows.insert(key, line),
                Some(key) => self.rows.remove(&key),
                None => None,
            };
        }
        before
            .keys()
            .try_for_each(|key| writeln!(out, r#"{{"op":"delete","key":{key}}}"#))
    }
}

fn node_error(error: &Value) -> Error {
    let message = error["message"].as_str().unwrap_or_default().to_owned();
    match serde_json::from_value::<ErrorKind>(error["kind"].clone()) {
        Ok(kind) if kind.is_retriable() => Error::Unavailable(message),
        _ => Error::Node(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resumed_view_prints_only_its_differences() {
        let upsert = |key, row| format!(r#"{{"op":"upsert","key":{key},"row":{row}}}"#);
        let position = || r#"{"position":"p"}"#.to_owned();
        let mut changes = Changes::default();
        for line in [
            upsert(1, 1),
            upsert(2, 2),
            upsert(3, 3),
            position(),
            upsert(4, 4),
        ] {
            changes.add(&line, &mut Vec::new()).unwrap();
        }
        changes.restart();
        let mut out = Vec::new();
        for line in [upsert(1, 1), upsert(2, 5), upsert(4, 4), position()] {
            changes.add(&line, &mut out).unwrap();
        }
        let printed: Vec<_> = str::from_utf8(&out).unwrap().lines().collect();
        assert_eq!(
            printed,
            [
                upsert(2, 5),
                upsert(4, 4),
                r#"{"op":"delete","key":3}"#.to_owned()
            ]
        );
    }
}
