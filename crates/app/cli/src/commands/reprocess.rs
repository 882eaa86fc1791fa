//! `millstream reprocess`: replaces the past results of a step by those of its deployed code.

use crate::args::Node;
use clap::Args;
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::output::{Format, confirm, print, print_result};
use millstream_task::object::texts;
use reqwest::Method;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::time::Duration;

const PATH: &str = "/v1/reprocess";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of polls in a row that may fail, such as during a failover.
const FAILED_POLLS_MAX: u32 = 600;

const EXAMPLES: &str = r"Examples:
  millstream reprocess parse --dry-run
  millstream reprocess function/parse --accept-loss topic/events --keep group/billing";

/// Correct past results: run a function, stream or view again over all its input.
///
/// Deploy the corrected code first. The pipeline then looks as if that code had always run: its
/// topics, tables, views, state and database sinks. Rules, other sinks and queues do not fire again.
/// New records wait until the end. The command shows its plan, asks, and waits. The cluster goes on
/// if you interrupt it.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct Reprocess {
    #[command(flatten)]
    node: Node,
    /// The step whose code has changed, as NAME or KIND/NAME.
    name: String,
    /// A topic that keeps its records and gets nothing of the replay, or a consumer group without
    /// members and lag that skips the replay. Can be repeated.
    #[arg(long, value_name = "topic/NAME|group/NAME", value_delimiter = ',')]
    keep: Vec<String>,
    /// Accept the losses that the plan lists for these objects.
    #[arg(long, value_name = "KIND/NAME,...", value_delimiter = ',')]
    accept_loss: Vec<String>,
    /// Print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Return when the run has begun. `millstream wait` waits for its end.
    #[arg(long)]
    no_wait: bool,
    /// End a run early. Once it has deleted the old results, they stay incomplete.
    #[arg(long, conflicts_with_all = ["keep", "accept_loss", "dry_run"])]
    abandon: bool,
}

/// Runs the command.
pub async fn run(command: Reprocess) -> Result<(), Error> {
    let client = Client::new(&command.node.http);
    let format = command.node.output;
    let mut body = json!({"name": command.name, "keep": command.keep, "accept_loss": command.accept_loss, "dry_run": true});
    let name = if command.abandon {
        if !command.yes {
            let question =
                "If the run has deleted the old results, they stay incomplete. Abandon it?";
            confirm(question, "abandon the run")?;
        }
        let path = format!("{PATH}/{}", segment(&command.name));
        client.delete(&path).await?["name"].take()
    } else {
        let plan = client.call(Method::POST, PATH, &body).await?;
        let losses = texts(&plan["losses"]);
        let is_accepted = losses.iter().all(|id| command.accept_loss.contains(id));
        let options = (!is_accepted).then(|| format!("--accept-loss {}", losses.join(",")));
        print_plan(format, &plan, options.as_deref())?;
        if command.dry_run {
            return Ok(());
        }
        if let Some(options) = options {
            let message = format!("nothing was changed: the plan needs {options}");
            return Err(Error::Local(message));
        }
        if !command.yes {
            confirm("Reprocess? It can't be undone.", "reprocess")?;
        }
        body["dry_run"] = json!(false);
        client.call(Method::POST, PATH, &body).await?["name"].take()
    };
    let name = name.as_str().unwrap_or_default();
    let (outcome, next) = if command.no_wait {
        ("accepted", "`millstream wait` waits for the end")
    } else if follow(&client, name).await? == "done" {
        (
            "reprocessed",
            "`millstream wait` waits for sinks and new records, and names what is paused",
        )
    } else if command.abandon {
        (
            "abandoned",
            "if results are missing, `millstream cluster status` says how to go on",
        )
    } else {
        return Err(Error::Node(format!("the run of {name} was abandoned")));
    };
    let answer = json!({"name": name, "outcome": outcome});
    print_result(format, &format!("{name}: {outcome}; {next}"), &answer)
}

/// Prints the runs that have not ended, for `cluster status`.
pub async fn print_runs(client: &Client) -> Result<(), Error> {
    // The status of the nodes is useful even if the runs are not available.
    let runs = client.get(PATH).await.map(rows).unwrap_or_default();
    for run in runs.iter().filter(|run| !has_ended(run)) {
        let name = run["name"].as_str().unwrap_or_default();
        let line = format!("\nReprocessing {name}: {}", progress(run));
        print_result(Format::Table, &line, &Value::Null)?;
    }
    Ok(())
}

/// Prints a plan as `apply` does. `options` are those that it lacks.
fn print_plan(format: Format, plan: &Value, options: Option<&str>) -> Result<(), Error> {
    for warning in texts(&plan["warnings"]) {
        eprintln!("warning: {warning}");
    }
    let steps = rows(plan["steps"].clone());
    if format != Format::Table {
        return print(format, &["object", "changes", "effect", "losses"], &steps);
    }
    let text = |step: &Value, field: &str| step[field].as_str().unwrap_or_default().to_owned();
    let width = steps.iter().map(|step| text(step, "object").len()).max();
    let mut lines = Vec::new();
    for step in &steps {
        let sign = if step["changes"] == true { '~' } else { '=' };
        let losses = texts(&step["losses"]).into_iter();
        let mut details = texts(&step["effect"]);
        details.extend(losses.map(|loss| format!("! loss: {loss}")));
        let object = text(step, "object");
        let mut head = format!("{sign} {object:0$}", width.unwrap_or(0));
        for detail in details {
            lines.push(format!("{head}  {detail}"));
            head = " ".repeat(head.len());
        }
    }
    let losses = match texts(&plan["losses"]).len() {
        count @ 2.. => format!("{count} losses"),
        1 => "1 loss".to_owned(),
        0 => "No loss".to_owned(),
    };
    let advice = options.map_or_else(String::new, |options| format!(". To accept: {options}"));
    lines.push(format!("New records wait until the end. {losses}{advice}"));
    print_result(format, &lines.join("\n"), &Value::Null)
}

/// Shows the progress of a run, and returns its last phase.
async fn follow(client: &Client, name: &str) -> Result<Value, Error> {
    let is_terminal = std::io::stderr().is_terminal();
    if is_terminal {
        eprintln!("The run goes on if you press Ctrl-C.");
    }
    let mut phase = Value::Null;
    let mut failures = 0;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let runs = match client.get(PATH).await {
            Ok(runs) => rows(runs),
            Err(_) if failures < FAILED_POLLS_MAX => {
                failures += 1;
                continue;
            }
            Err(error) => {
                let message = format!("the run goes on, but its progress is unknown: {error}");
                return Err(Error::Node(message));
            }
        };
        failures = 0;
        let run = runs.iter().find(|run| run["name"] == name);
        let run = run.ok_or_else(|| Error::Node(format!("{name} was deleted")))?;
        if is_terminal {
            eprint!("\r\x1b[K");
        }
        if has_ended(run) {
            return Ok(run["phase"].clone());
        }
        if run["is_blocked"] == true {
            return Err(blocked(name, run));
        }
        if is_terminal {
            // Without wrapping, because the next update clears only one line.
            eprint!(
                "\x1b[?7l{}\x1b[?7h",
                progress(run).replace(char::is_control, " ")
            );
        } else if phase != run["phase"] {
            eprintln!("{name}: {}", progress(run));
        }
        phase = run["phase"].clone();
    }
}

fn blocked(name: &str, run: &Value) -> Error {
    let next = if run["phase"] == "drain" {
        "No result was changed yet. The run goes on once that is repaired"
    } else {
        "New records wait, and no member can be reset. Deploy corrected code and repeat this command, which starts the replay again"
    };
    Error::Node(format!(
        "the run of {name} waits in its {}\n{next}; `millstream reprocess {name} --abandon` ends it",
        progress(run)
    ))
}

fn progress(run: &Value) -> String {
    [texts(&run["phase"]), texts(&run["left"])]
        .concat()
        .join(": ")
}

fn has_ended(run: &Value) -> bool {
    run["phase"] == "done" || run["phase"] == "abandoned"
}
