//! `apply --preview`: runs the changed steps and their readers on the same history, as deployed and
//! as declared, each on a temporary node, and compares their outputs. It only reads from the cluster.

mod difference;
mod history;
mod scope;
mod sides;
mod trial;

use self::difference::Difference;
use self::history::History;
use self::scope::{Output, Scope};
use self::sides::{Side, Sides};
use self::trial::Trial;
use super::plan::Loss;
use super::report::Report;
use super::{Options, Project, apply, refuse};
use crate::test_node::init_logs;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_command::output::{Format, counted, print_result};
use millstream_command::shutdown_signal;
use millstream_runtime::{Clock, SystemClock};
use millstream_types::TimestampMs;
use serde_json::json;
use std::collections::BTreeMap;

const HISTORY_STAYS: &str =
    "After apply, functions, streams and rules treat only new records this way.";

/// Settings of a preview.
pub struct Preview {
    /// Start of the history, as an age or a time.
    pub since: String,
    /// Set to leave both nodes running until Ctrl-C.
    pub keep: bool,
}

/// Parts that all trials of a preview share.
struct Setup<'a> {
    cluster: &'a Client,
    sides: &'a Sides,
    scope: &'a Scope<'a>,
    history: &'a History,
    /// Time at which the clocks of the nodes stand.
    now: TimestampMs,
}

/// Prints the plan and the differences. Fails if a declared step fails on the history.
pub async fn preview(
    cluster: &Client,
    project: &Project,
    options: &Options,
    preview: &Preview,
) -> Result<(), Error> {
    init_logs()?;
    let format = options.report.unwrap_or(Format::Table);
    let plan = apply::checked_plan(cluster, project, options).await?;
    if format == Format::Table {
        Report::new(format, &plan).plan(&plan, &options.accept_loss)?;
    }
    let sides = Sides::gather(cluster, &project.name, &plan).await?;
    let scope = Scope::of(&sides);
    eprintln!("preview: copying the inputs");
    let history = History::copy(cluster, scope.inputs(), &preview.since).await?;
    let setup = Setup {
        cluster,
        sides: &sides,
        scope: &scope,
        history: &history,
        now: SystemClock::new().now(),
    };
    let mut interrupted = std::pin::pin!(shutdown_signal()?);
    let mut trials = Vec::new();
    let mut outcome = tokio::select! {
        biased;
        () = &mut interrupted => Err(Error::Local("the preview was interrupted".to_owned())),
        found = compare(&setup, &mut trials) => found.and_then(|found| {
            found.print(format, &history, &preview.since, &plan.losses()).map(|()| found.failures)
        }),
    };
    if let ([before, after, ..], true) = (trials.as_slice(), preview.keep && outcome.is_ok()) {
        print_addresses(format, [("before", before), ("after", after)]).await?;
        interrupted.await;
    }
    for trial in trials {
        let stopped = trial.node.stop().await;
        outcome = outcome.and_then(|failures| stopped.map(|()| failures));
    }
    refuse(&outcome?)
}

/// Prints how to query the nodes that stay.
async fn print_addresses(format: Format, sides: [(&str, &Trial); 2]) -> Result<(), Error> {
    let mut lines = vec!["\nBoth nodes run until Ctrl-C.".to_owned()];
    let mut answer = json!({});
    for (side, trial) in sides {
        let address = trial.node.bound().http;
        let file = trial.node.write_token().await?.display().to_string();
        lines.push(format!(
            "{side}: MILLSTREAM_TOKEN=$(cat '{file}') millstream sql --http {address}"
        ));
        answer[side] = json!(address);
        answer[format!("{side}_token_file")] = json!(file);
    }
    print_result(format, &lines.join("\n"), &answer)
}

/// Result of a preview.
struct Findings {
    outputs: Vec<(Output, Difference)>,
    /// Reason for each object or output without a result.
    left_out: BTreeMap<String, String>,
    /// Errors of the declared steps.
    failures: Vec<String>,
}

/// Runs both sides, and the declared one a second time if it differs: chance and timing must not
/// look like effects of the change. The caller stops the nodes of `trials`.
async fn compare(setup: &Setup<'_>, trials: &mut Vec<Trial>) -> Result<Findings, Error> {
    let mut scope = setup.scope.clone();
    let mut failures = Vec::new();
    let mut unread = BTreeMap::new();
    for side in [Side::Before, Side::After] {
        let trial = Trial::run(setup, side, trials).await?;
        for (id, error) in &trial.failed_steps {
            let reason = match side {
                Side::Before => format!("it fails {side}: {error}"),
                Side::After => format!("it fails {side}"),
            };
            scope.skip(id, reason);
        }
        for (name, error) in &trial.failed_outputs {
            unread.insert(name.clone(), format!("it can't be read {side}: {error}"));
        }
        if side == Side::After {
            for (id, error) in &trial.failed_steps {
                failures.push(format!(
                    "{id} fails {side}: {error}\nCorrect it, or set its on_error in the project"
                ));
            }
            for (name, error) in &trial.failed_outputs {
                failures.push(format!("view/{name} fails {side}: {error}"));
            }
        }
    }
    let mut left_out = scope.left_out();
    let mut outputs = Vec::new();
    for output in scope.outputs(&[Side::Before, Side::After]) {
        if let Some(reason) = unread.remove(&output.name) {
            left_out.insert(output.label(), reason);
            continue;
        }
        let difference = trials[0].difference(&trials[1], &output.name)?;
        if !difference.is_empty() && trials.len() == 2 {
            Trial::run(setup, Side::After, trials).await?;
        }
        let is_stable =
            difference.is_empty() || trials[1].difference(&trials[2], &output.name)?.is_empty();
        if is_stable {
            outputs.push((output, difference));
        } else {
            let reason = "it differs from run to run, by random numbers or by the order of records";
            left_out.insert(output.label(), reason.to_owned());
        }
    }
    Ok(Findings {
        outputs,
        left_out,
        failures,
    })
}

impl Findings {
    fn print(
        &self,
        format: Format,
        history: &History,
        since: &str,
        losses: &[Loss],
    ) -> Result<(), Error> {
        let mut lines = vec![format!("\nInputs since {since}:")];
        let mut inputs = Vec::new();
        for input in &history.inputs {
            let whole = if input.is_whole {
                ", the whole table"
            } else {
                ""
            };
            let records = counted(input.records, "record");
            lines.push(format!("  topic/{}: {records}{whole}", input.topic));
            inputs.push(
                json!({"topic": input.topic, "records": input.records, "whole": input.is_whole}),
            );
        }
        lines.extend((!self.outputs.is_empty()).then(|| "Outputs:".to_owned()));
        let mut outputs = Vec::new();
        let mut differing = 0;
        for (output, difference) in &self.outputs {
            let noun = output.content.noun();
            let own = Vec::from_iter(losses.iter().filter(|loss| output.stands_for(&loss.object)));
            let text = if difference.is_empty() && !own.is_empty() {
                "the copy cannot show its losses".to_owned()
            } else {
                difference.text(noun)
            };
            lines.push(format!("  {}: {text}", output.title()));
            lines.extend(own.iter().map(|loss| format!("    ! loss: {loss}")));
            differing += usize::from(!difference.is_empty() || !own.is_empty());
            let mut row = json!(difference);
            row["losses"] = json!(own);
            row["output"] = json!(output.label());
            row["unit"] = json!(noun);
            outputs.push(row);
        }
        lines.extend((!self.left_out.is_empty()).then(|| "Not previewed:".to_owned()));
        for (name, reason) in &self.left_out {
            lines.push(format!("  {name}: {reason}"));
        }
        lines.extend((differing > 0 && losses.is_empty()).then(|| HISTORY_STAYS.to_owned()));
        lines.push(match self.outputs.len() {
            0 => "No output was previewed. Nothing was changed.".to_owned(),
            count => format!(
                "Differences in {differing} of {}. Nothing was changed.",
                counted(count, "previewed output")
            ),
        });
        let answer = json!({"inputs": inputs, "outputs": outputs, "not_previewed": self.left_out, "losses": losses});
        print_result(format, &lines.join("\n"), &answer)
    }
}
