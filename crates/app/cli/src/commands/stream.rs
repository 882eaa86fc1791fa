//! `millstream stream`: continuous queries.

use crate::args::Node;
use crate::commands::backlog::{Deployed, Wait};
use crate::commands::deployments;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::print_result;
use reqwest::Method;
use serde_json::json;

const CREATE_EXAMPLES: &str = r"Example:
  millstream stream create 'CREATE STREAM late AS SELECT carrier FROM flights WHERE dep_delay > 60'";

/// Continuous SQL: create and operate streams and materialized views.
#[derive(Args)]
pub struct Stream {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a stream or a materialized view from its CREATE statement.
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        /// The statement.
        sql: String,
        #[command(flatten)]
        wait: Wait,
    },
    #[command(flatten)]
    Shared(deployments::Verb),
}

/// Runs the command.
pub async fn run(command: Stream) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create { sql, wait } => {
            let client = Client::new(&node.http);
            let answer = client
                .call(Method::POST, "/v1/streams", &json!({"sql": sql}))
                .await?;
            let name = answer["name"].as_str().unwrap_or("");
            print_result(
                node.output,
                &format!("{name}: created, generation {}", answer["generation"]),
                &answer,
            )?;
            if let Some(warning) = answer["warning"].as_str() {
                eprintln!("warning: {warning}");
            }
            wait.run(
                &client,
                &Deployed {
                    path: "streams",
                    name,
                    generation: &answer["generation"],
                },
            )
            .await
        }
        Verb::Shared(verb) => deployments::run(node, "streams", verb).await,
    }
}
