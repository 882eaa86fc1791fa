//! Decides from its status whether a step of a wait is done, without I/O.

use super::Step;
use crate::script::split_stack;
use crate::{
    Deployment, DeploymentKind, DeploymentState, DeploymentStatus, Error, Phase, State, TaskStatus,
};
use millstream_types::{ErrorKind, Offset};
use std::collections::BTreeMap;

/// Returns the status if it describes the run that is stored.
///
/// # Errors
/// `Conflict` if the step will not finish without a user.
pub(super) fn current<'a>(
    step: &Step,
    stored: Option<&Deployment>,
    status: Option<&'a DeploymentStatus>,
) -> Result<Option<&'a DeploymentStatus>, Error> {
    let stop = |state: &str, reason: Option<&String>| {
        let mut message = format!("{} {state}", step.subject());
        if step.name.is_some() && stored.is_some() {
            let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
            let (reason, stack) = split_stack(&reason);
            let kind = step.key.kind.as_str();
            let name = &step.key.name;
            message += &format!(
                "{reason}; see `millstream {kind} describe {name}`, then resume it{stack}"
            );
        }
        Err(Error::new(ErrorKind::Conflict, message))
    };
    let Some(stored) = stored.filter(|stored| !stored.is_deleting()) else {
        return stop("was deleted", None);
    };
    if stored.state == DeploymentState::Paused {
        let reason = stored.pause_reason.as_ref();
        return stop("is paused", reason.or(stored.restore_hold.as_ref()));
    }
    if stored.failure.is_some() {
        return stop("has failed", stored.failure.as_ref());
    }
    let run = (stored.generation, stored.restarts);
    match status.filter(|it| (it.generation, it.restarts) == run || it.state == State::Resetting) {
        Some(status) if status.state == State::Failed => {
            stop("has failed", status.error.as_ref().map(|it| &it.message))
        }
        status => Ok(status),
    }
}

/// Fails with `Conflict` if a source has a difference that it cannot repair.
pub(super) fn check_copies(step: &Step, status: &DeploymentStatus) -> Result<(), Error> {
    let progress = status.progress.as_ref();
    let Some(warning) = progress.and_then(|it| it.warnings.get(it.blocking_warning?)) else {
        return Ok(());
    };
    let message = step.describe(&format!("needs a decision: {warning}"));
    Err(Error::new(ErrorKind::Conflict, message))
}

/// Describes the work that is left before these ends of the inputs, or returns `None` without any.
pub(super) fn left(status: &DeploymentStatus, inputs: &[(&str, &[Offset])]) -> Option<String> {
    let has_started = match status.state {
        State::Running | State::Finished => true,
        State::Retrying => !status.tasks.is_empty(),
        State::Starting | State::Paused | State::Failed | State::Resetting | State::Deleting => {
            false
        }
    };
    let tasks = || status.tasks.iter();
    let left = match unread(status, inputs).filter(|_| has_started) {
        None => "has not started all its tasks".to_owned(),
        Some(1) => "has 1 record left".to_owned(),
        Some(count @ 2..) => format!("has up to {count} records left"),
        _ if status.recomputing || status.partial => "is still being computed".to_owned(),
        _ if tasks().any(|task| task.holds_retries) => "holds events for a retry".to_owned(),
        _ if tasks().any(|task| task.awaits_barrier) => left_of_source(status),
        _ => return None,
    };
    Some(match &status.error {
        Some(error) => format!("{left}, and retries: {}", error.message),
        None => left,
    })
}

/// Describes why a polling function is behind its API: its timer fails, or has not run yet.
pub(super) fn left_of_timers(status: &DeploymentStatus) -> Option<String> {
    if status.key.kind != DeploymentKind::Function {
        return None;
    }
    let timers = status.tasks.iter().find(|task| task.task == "timers")?;
    let is_source = status.inputs.is_empty();
    if timers.state == State::Retrying || is_source && status.state == State::Retrying {
        let cause = status.error.as_ref().map_or("", |it| it.message.as_str());
        return Some(format!("is retrying: {cause}"));
    }
    let is_starting = is_source && !timers.caught_up && timers.counts.records_out == 0;
    is_starting.then(|| "has not finished its first timer".to_owned())
}

/// Returns whether the event time of a step has yet to follow these ends of an input, or the
/// watermark of that input's writer.
pub(super) fn has_open_round(
    status: &DeploymentStatus,
    topic: &str,
    ends: &[Offset],
    watermark_ms: Option<i64>,
) -> bool {
    let is_behind = |task: &TaskStatus| {
        let time = task.time?;
        let index = task.partition().strip_prefix(topic)?.strip_prefix('-')?;
        let end = ends.get(index.parse::<usize>().ok()?)?;
        Some(
            time.offset < *end
                || time
                    .watermark_ms
                    .is_some_and(|own| Some(own) < watermark_ms),
        )
    };
    status.tasks.iter().any(|it| is_behind(it) == Some(true))
}

/// Counts the offsets that are not committed. Returns `None` while a partition has no reader.
fn unread(status: &DeploymentStatus, inputs: &[(&str, &[Offset])]) -> Option<i64> {
    let mut readers: BTreeMap<&str, Vec<&TaskStatus>> = BTreeMap::new();
    let mut count = 0;
    for task in &status.tasks {
        readers.entry(task.partition()).or_default().push(task);
        // Such a task replays old records, which can be those of another topic.
        if let Some(limit) = task.limit {
            count += (limit.0 - task.committed?.0).max(0);
        }
    }
    for (topic, ends) in inputs {
        for (index, end) in ends.iter().enumerate() {
            let Some(tasks) = readers.get(format!("{topic}-{index}").as_str()) else {
                // A disabled rule has no task for its input.
                if status.key.kind.has_lanes() && index == 0 {
                    break;
                }
                return None;
            };
            for task in tasks.iter().filter(|task| task.limit.is_none()) {
                let behind = (end.0 - task.committed?.0).max(0);
                // A sink creates its table before it counts as caught up, even without records.
                if behind == 0 && !task.caught_up {
                    return None;
                }
                count += behind;
            }
        }
    }
    Some(count)
}

fn left_of_source(status: &DeploymentStatus) -> String {
    let behind = "has not reached the end of its input";
    let Some(progress) = &status.progress else {
        return status.lag.as_ref().map_or(behind.to_owned(), |lag| {
            format!("{behind}, with {} {} left", lag.amount, lag.unit)
        });
    };
    let mut tables = progress.tables.iter();
    let left = match tables.find(|table| table.phase == Phase::Snapshot) {
        Some(table) => format!("has copied {} rows of {}", table.copied_rows, table.table),
        None => (progress.behind_ms).map_or(behind.to_owned(), |ms| {
            format!("{behind}, and is {ms} ms behind")
        }),
    };
    let warnings = progress.warnings.iter().map(String::as_str);
    Vec::from_iter(std::iter::once(left.as_str()).chain(warnings)).join("; ")
}
