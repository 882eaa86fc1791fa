//! `millstream wait`: returns when everything that was written before has passed the pipeline.

use crate::args::Node;
use clap::Args;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{counted, print_result};
use millstream_command::wait::until_passed;
use std::time::Duration;

const EXAMPLES: &str = r"Examples:
  millstream wait
  millstream wait view/revenue connector/report --timeout 5m";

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
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_timeout)]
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

fn parse_timeout(text: &str) -> Result<u64, String> {
    match millstream_command::duration::seconds(text)? {
        seconds @ 1..=86_400 => Ok(seconds),
        _ => Err("expected a duration from 1s to 1d".to_owned()),
    }
}
