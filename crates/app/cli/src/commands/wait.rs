//! `millstream wait`: returns when everything that was written before has passed the pipeline.

use crate::args::Node;
use crate::error::Error;
use crate::http::Client;
use crate::output::{counted, print_result};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::io::IsTerminal;
use std::time::Duration;

const EXAMPLES: &str = r"Examples:
  millstream wait
  millstream wait view/revenue connector/report --timeout 300";
/// Time between two updates of the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Wait until the deployments have processed all records that were written so far.
///
/// After success, every record and every commit in a source database that was acknowledged before
/// has passed the named objects and all deployments upstream, and their results can be read. It
/// fails at once if one of them is paused or has failed. Open windows, timers and Kafka consumers
/// are not awaited.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Wait {
    #[command(flatten)]
    node: Node,
    /// Deployments and topics, as NAME or as KIND/NAME with the kind topic, function, stream, view,
    /// connector, rule, schedule or delay. Without names, all deployments.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The longest wait. The error after it names the step that is not done.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

/// Runs the command.
pub async fn run(command: Wait) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let timeout = Duration::from_secs(command.timeout);
    let answer = until_passed(&client, &command.names, timeout).await?;
    let count = answer["passed"].as_array().map_or(0, Vec::len);
    let sentence = format!(
        "{} caught up in {} ms",
        counted(count, "deployment"),
        answer["elapsed_ms"]
    );
    print_result(command.node.output, &sentence, &answer)
}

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
