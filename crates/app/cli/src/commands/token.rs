//! `millstream token`: API tokens for programs.

use crate::args::Node;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{print, print_result};
use reqwest::Method;
use serde_json::json;

/// API tokens for programs: create, list, delete.
#[derive(Args)]
pub struct Token {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a token and print it once. Use it in MILLSTREAM_TOKEN, or in the header
    /// `Authorization: Bearer TOKEN`.
    Create {
        /// The name of the token.
        name: String,
        /// The user whose rights the token has [default: you].
        #[arg(long)]
        user: Option<String>,
        /// The lifetime in days [default: unlimited].
        #[arg(long)]
        days: Option<u16>,
        /// Create an access key for AWS's SDKs, which is valid only for the APIs of EventBridge and SQS.
        #[arg(long)]
        aws: bool,
    },
    /// List your tokens. Administrators see all.
    List,
    /// Revoke a token.
    Delete {
        /// The name of the token.
        name: String,
        /// Its user, if several users have a token with this name.
        #[arg(long)]
        user: Option<String>,
    },
}

/// Runs the command.
pub async fn run(command: Token) -> Result<(), Error> {
    let output = command.node.output;
    let client = Client::new(&command.node.http);
    match command.verb {
        Verb::Create {
            name,
            user,
            days,
            aws,
        } => {
            let token = client
                .call(
                    Method::POST,
                    "/v1/tokens",
                    &json!({"name": name, "user": user, "days": days, "aws": aws}),
                )
                .await?;
            let secret = token["token"].as_str().unwrap_or_default();
            let text = match token["access_key_id"].as_str() {
                Some(id) => format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}"),
                None => secret.to_owned(),
            };
            print_result(output, &text, &token)
        }
        Verb::List => print(
            output,
            &["name", "user", "created", "expires", "access_key_id"],
            &rows(client.get("/v1/tokens").await?),
        ),
        Verb::Delete { name, user } => {
            let query = user.map(|user| format!("?user={}", segment(&user)));
            client
                .delete(&format!(
                    "/v1/tokens/{}{}",
                    segment(&name),
                    query.unwrap_or_default()
                ))
                .await?;
            print_result(output, &format!("{name}: deleted"), &json!({"name": name}))
        }
    }
}
