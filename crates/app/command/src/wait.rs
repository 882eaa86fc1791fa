//! Waits until a pipeline has processed all records that were written before.

use crate::Error;
use crate::http::Client;
use reqwest::Method;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::io::IsTerminal;
use std::time::Duration;

/// Time between two updates of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for the named objects, or for all without names, and returns the node's answer. A terminal
/// shows the progress meanwhile.
pub async fn until_passed(
    client: &Client,
    names: &[String],
    timeout: Duration,
) -> Result<Value, Error> {
    if !std::io::stderr().is_terminal() {
        return call(client, names, timeout).await;
    }
    let answer = tokio::select! {
        answer = call(client, names, timeout) => answer,
        never = show_progress(client, names) => match never {},
    };
    eprint!("\r\x1b[K");
    answer
}

async fn call(client: &Client, names: &[String], timeout: Duration) -> Result<Value, Error> {
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let body = json!({"names": names, "timeout_ms": timeout_ms});
    client.call(Method::POST, "/v1/wait", &body).await
}

/// Repeats short waits, whose timeouts name the step that is not done and its lag.
async fn show_progress(client: &Client, names: &[String]) -> Infallible {
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        if let Err(Error::Node(message)) = call(client, names, PROGRESS_INTERVAL).await
            && let Some((_, left)) = message.split_once(": ")
        {
            // Without wrapping, because the next update clears only one line.
            let left = left.replace(char::is_control, " ");
            eprint!("\r\x1b[K\x1b[?7lwaiting: {left}\x1b[?7h");
        }
    }
}
