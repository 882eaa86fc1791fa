//! `millstream rule`: rules that match events by a pattern and forward them to a target.

use crate::args::Node;
use crate::commands::backlog::{Deployed, Wait};
use crate::commands::connector::read_object;
use crate::commands::deployments;
use crate::error::Error;
use crate::http::{Client, rows};
use crate::output::{print, print_result};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Deserializer, Map, Value, json};
use std::path::PathBuf;

const CREATE_EXAMPLES: &str = r#"Example:
  millstream rule create big --bus shop --to-topic big-orders \
    --pattern '{"data": {"amount": [{"numeric": [">", 100]}]}}'"#;

/// Rules over events: create, test and operate.
#[derive(Args)]
pub struct Rule {
    #[command(flatten)]
    node: Node,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Create a rule, which forwards the events that match a pattern to a topic or an HTTP
    /// endpoint.
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// Show which rules match an event.
    Test {
        /// A file with the event in JSON.
        event: PathBuf,
        /// Only this rule.
        #[arg(long)]
        rule: Option<String>,
    },
    #[command(flatten)]
    Shared(deployments::Verb),
}

#[derive(Args)]
struct Create {
    /// The rule's name.
    name: String,
    /// The bus with the events.
    #[arg(long, conflicts_with = "topic")]
    bus: Option<String>,
    /// A topic with the events as JSON values, instead of a bus.
    #[arg(long)]
    topic: Option<String>,
    /// The pattern in EventBridge's grammar.
    #[arg(long)]
    pattern: Option<String>,
    /// The target topic.
    #[arg(long, conflicts_with = "to_url")]
    to_topic: Option<String>,
    /// The target HTTP endpoint, which receives each event in a POST request.
    #[arg(long)]
    to_url: Option<String>,
    /// The topic for events that could not be delivered.
    #[arg(long)]
    dead_letter_topic: Option<String>,
    /// A JSON or TOML file with the whole rule. Options override the file.
    #[arg(long, short)]
    file: Option<PathBuf>,
    /// Replace the settings of an existing rule. It keeps its progress.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    wait: Wait,
}

/// Runs the command.
pub async fn run(command: Rule) -> Result<(), Error> {
    let node = &command.node;
    let client = Client::new(&command.node.http);
    match command.verb {
        Verb::Create(create) => {
            let body =
                json!({"name": create.name, "spec": spec(&create)?, "replace": create.replace});
            let answer = client.call(Method::POST, "/v1/rules", &body).await?;
            print_result(
                node.output,
                &format!(
                    "{}: created, generation {}",
                    create.name, answer["generation"]
                ),
                &answer,
            )?;
            let deployed = Deployed {
                path: "rules",
                name: &create.name,
                generation: &answer["generation"],
            };
            create.wait.run(&client, &deployed).await
        }
        Verb::Test { event, rule } => {
            let text = std::fs::read_to_string(&event)
                .map_err(|error| Error::file("read", &event, &error))?;
            let event: Value = serde_json::from_str(&text).map_err(|error| {
                Error::Usage(format!("{} is not JSON: {error}", event.display()))
            })?;
            let matched = client
                .call(
                    Method::POST,
                    "/v1/rules/test",
                    &json!({"event": event, "rule": rule}),
                )
                .await?;
            print(node.output, &["rule", "matches", "target"], &rows(matched))
        }
        Verb::Shared(verb) => deployments::run(node, "rules", verb).await,
    }
}

fn spec(create: &Create) -> Result<Map<String, Value>, Error> {
    let mut spec = create
        .file
        .as_deref()
        .map_or_else(|| Ok(Map::new()), read_object)?;
    if let Some(bus) = &create.bus {
        spec.insert("input".into(), json!({"bus": bus}));
    }
    if let Some(topic) = &create.topic {
        spec.insert("input".into(), json!({"topic": topic}));
    }
    if let Some(pattern) = &create.pattern {
        let mut reader = Deserializer::from_str(pattern);
        let pattern = millstream_pattern::distinct(&mut reader)
            .and_then(|pattern| reader.end().map(|()| pattern))
            .map_err(|error| Error::Usage(format!("--pattern can't be read: {error}")))?;
        spec.insert("pattern".into(), pattern);
    }
    if let Some(topic) = &create.to_topic {
        spec.insert("target".into(), json!({"topic": topic}));
    }
    if let Some(url) = &create.to_url {
        spec.insert("target".into(), json!({"http": {"url": url}}));
    }
    if let Some(topic) = &create.dead_letter_topic {
        spec.insert("dead_letter_topic".into(), json!(topic));
    }
    Ok(spec)
}
