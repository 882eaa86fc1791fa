//! `millstream connection`: credentials for HTTP targets, sinks and `read_parquet`.

use crate::args::Node;
use crate::change::{Change, Fields, Options};
use crate::commands::documents::{self, NewName};
use crate::prompt::secret;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::print_result;
use millstream_events::{Authorization, Parameters};

const PATH: &str = "/v1/connections";
const COLUMNS: &[&str] = &["name", "type", "identity", "token_url", "url"];
const HTTP_TYPES: [&str; 3] = ["basic", "api_key", "oauth"];
const CREATE_EXAMPLES: &str = r"Examples:
  millstream connection create billing --api-key x-api-key < key.txt
  millstream connection create crm --oauth https://example.com/token --client-id shop
  millstream connection create exports --s3 s3://shop/exports --access-key-id AKIA123 --region eu-west-1";

/// Credentials for HTTP targets, sinks and read_parquet: create, list, describe, delete.
#[derive(Args)]
pub struct Connection {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a connection. The password, key or client secret is read from standard input.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Box<Change<Create>>),
    #[command(flatten)]
    Shared(documents::Verb),
}

#[derive(Args)]
#[command(group = clap::ArgGroup::new("type").required(true))]
struct Create {
    #[command(flatten)]
    new: NewName,
    /// Use basic authentication as this user.
    #[arg(long, value_name = "USER", group = "type")]
    basic: Option<String>,
    /// Send an API key in this header.
    #[arg(long, value_name = "HEADER", group = "type")]
    api_key: Option<String>,
    /// Get bearer tokens from this endpoint, with OAuth client credentials.
    #[arg(long, value_name = "URL", group = "type", requires = "client_id")]
    oauth: Option<String>,
    /// The OAuth client.
    #[arg(long, conflicts_with_all = ["basic", "api_key", "s3"])]
    client_id: Option<String>,
    /// The scope of the OAuth tokens.
    #[arg(long, conflicts_with_all = ["basic", "api_key", "s3"])]
    scope: Option<String>,
    /// Let queries read the Parquet files below this URL, such as s3://shop/exports.
    #[arg(long, value_name = "URL", group = "type", requires = "access_key_id")]
    s3: Option<String>,
    /// The id of the access key for S3.
    #[arg(long, value_name = "ID", conflicts_with_all = HTTP_TYPES)]
    access_key_id: Option<String>,
    /// The region of the bucket, if it is not us-east-1.
    #[arg(long, conflicts_with_all = HTTP_TYPES)]
    region: Option<String>,
    /// The address of an S3 store other than AWS.
    #[arg(long, value_name = "URL", conflicts_with_all = HTTP_TYPES)]
    endpoint: Option<String>,
}

impl Options for Create {
    const FIELDS: Fields = &[
        ("basic", "basic api_key oauth s3"),
        ("api_key", "api_key basic oauth s3"),
        (
            "oauth",
            "oauth/token_url oauth/client_secret basic api_key s3",
        ),
        ("client_id", "oauth/client_id"),
        ("scope", "oauth/parameters/body/scope"),
        ("s3", "s3/url s3/secret_access_key basic api_key oauth"),
        ("access_key_id", "s3/access_key_id"),
        ("region", "s3/region"),
        ("endpoint", "s3/endpoint"),
    ];
    const ROOT: &'static str = "/authorization";
}

/// Runs the command.
pub async fn run(command: Connection) -> Result<(), Error> {
    let node = &command.node;
    match command.verb {
        Verb::Create(options) => create(node, *options).await,
        Verb::Shared(verb) => documents::run(node, PATH, COLUMNS, verb).await,
    }
}

async fn create(node: &Node, Change { options, only }: Change<Create>) -> Result<(), Error> {
    let authorization = if let Some(username) = options.basic {
        let password = secret("password")?;
        Authorization::Basic { username, password }
    } else if let Some(header) = options.api_key {
        let value = secret("API key")?;
        Authorization::ApiKey { header, value }
    } else if let Some(url) = options.s3 {
        Authorization::S3 {
            url,
            access_key_id: options.access_key_id.unwrap_or_default(),
            secret_access_key: secret("secret access key")?,
            region: options.region,
            endpoint: options.endpoint,
        }
    } else {
        let scope = options.scope.map(|scope| ("scope".to_owned(), scope));
        Authorization::Oauth {
            token_url: options.oauth.unwrap_or_default(),
            method: None,
            client_id: options.client_id.unwrap_or_default(),
            client_secret: secret("client secret")?,
            parameters: Parameters {
                body: scope.into_iter().collect(),
                ..Parameters::default()
            },
        }
    };
    let spec = millstream_events::Connection {
        authorization,
        parameters: Parameters::default(),
    };
    let answer = options.new.create(node, PATH, spec, only).await?;
    print_result(
        node.output,
        &format!("{}: created", options.new.name),
        &answer,
    )
}
