//! The subcommands and options that connections, destinations and webhooks share.

use crate::args::Node;
use crate::commands::deployments;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{print, print_result};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Subcommand)]
pub enum Verb {
    /// List the objects of this kind. Secrets are not shown.
    List,
    /// Show the settings and the state of one object. Secrets are not shown.
    Describe {
        /// The name, as `list` shows it.
        name: String,
    },
    /// Delete an object of this kind.
    Delete {
        /// The name, as `list` shows it.
        name: String,
    },
}

/// The name in a `create` command.
#[derive(Args)]
pub struct NewName {
    /// The name.
    pub name: String,
    /// Change the named options if the name exists, and keep the others.
    #[arg(long)]
    replace: bool,
}

impl NewName {
    /// Posts a spec to `path`, and returns the response.
    pub async fn create(
        &self,
        node: &Node,
        path: &str,
        spec: impl Serialize,
        only: Option<Vec<String>>,
    ) -> Result<Value, Error> {
        let body = json!({"name": self.name, "spec": spec, "replace": self.replace, "only": only});
        crate::change::store(&Client::new(&node.http), path, &body).await
    }
}

/// Runs a shared subcommand on the resources at `path`.
pub async fn run(node: &Node, path: &str, columns: &[&str], verb: Verb) -> Result<(), Error> {
    let client = Client::new(&node.http);
    match verb {
        Verb::List => print(node.output, columns, &rows(client.get(path).await?)),
        Verb::Describe { name } => {
            let one = client.get(&format!("{path}/{}", segment(&name))).await?;
            deployments::describe(node, &one)
        }
        Verb::Delete { name } => {
            let answer = client.delete(&format!("{path}/{}", segment(&name))).await?;
            print_result(node.output, &format!("{name}: deleted"), &answer)
        }
    }
}
