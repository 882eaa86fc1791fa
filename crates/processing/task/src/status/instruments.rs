//! Metrics of one deployment's tasks.

use crate::{DeploymentKey, DeploymentKind, DeploymentStatus, ErrorPolicy, State};
use millstream_telemetry::{Counter, Histogram, Metrics, catalogue};

/// Counters of one deployment. The handles are created once.
pub(crate) struct TaskMetrics {
    pub records_in: Counter,
    pub records_out: Counter,
    pub records_failed: Counter,
    pub restarts: Counter,
    pub batch_time: Histogram,
}

impl TaskMetrics {
    pub fn new(metrics: &Metrics, key: &DeploymentKey, policy: ErrorPolicy) -> Self {
        let labels = [key.kind.as_str(), key.name.as_str()];
        let action = match policy {
            ErrorPolicy::Fail => "fail",
            ErrorPolicy::Skip => "skip",
            ErrorPolicy::DeadLetter => "dead-letter",
        };
        Self {
            records_in: metrics.counter(&catalogue::TASK_RECORDS_IN, &labels),
            records_out: metrics.counter(&catalogue::TASK_RECORDS_OUT, &labels),
            records_failed: metrics.counter(
                &catalogue::TASK_RECORDS_FAILED,
                &[labels[0], labels[1], action],
            ),
            restarts: metrics.counter(&catalogue::TASK_RESTARTS, &labels),
            batch_time: metrics.histogram(&catalogue::TASK_BATCH_TIME, &labels),
        }
    }
}

/// Updates the gauges of a deployment from its status.
pub(crate) fn update_gauges(metrics: &Metrics, status: &DeploymentStatus) {
    let kind = status.key.kind.as_str();
    let name = status.key.name.as_str();
    for state in State::ALL {
        let count = status
            .tasks
            .iter()
            .filter(|task| task.state == state)
            .count();
        // A deployment can stop before it has a task.
        let is_stopped = matches!(state, State::Failed | State::Retrying | State::Paused);
        let count = count.max(usize::from(is_stopped && state == status.state));
        metrics
            .gauge(&catalogue::TASKS, &[kind, name, state.as_str()])
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    metrics
        .gauge(&catalogue::TASK_LAG_ESTIMATED, &[kind, name])
        .set(i64::from(status.lag_estimated));
    if let Some(last) = &status.last_error {
        metrics
            .gauge(&catalogue::TASK_LAST_ERROR, &[kind, name])
            .set(last.at.0 / 1000);
    }
    if let Some(waiting) = status.waiting {
        metrics
            .gauge(&catalogue::DELAY_WAITING, &[name])
            .set(i64::try_from(waiting.records).unwrap_or(i64::MAX));
        match waiting.next_due {
            Some(due) => metrics
                .gauge(&catalogue::DELAY_NEXT_DUE, &[name])
                .set(due.0 / 1000),
            None => metrics.forget(catalogue::DELAY_NEXT_DUE.definition(), &[name]),
        }
    }
    for task in &status.tasks {
        let (topic, partition) = task.task.rsplit_once('-').unwrap_or((&task.task, ""));
        if let Some(lag) = &task.lag {
            let amount = i64::try_from(lag.amount).unwrap_or(i64::MAX);
            metrics
                .gauge(&catalogue::TASK_LAG, &[kind, name, topic, partition])
                .set(amount);
        }
    }
}

/// Removes the gauges of a deleted deployment.
pub(crate) fn forget(metrics: &Metrics, status: &DeploymentStatus) {
    let kind = status.key.kind.as_str();
    let name = status.key.name.as_str();
    for state in State::ALL {
        metrics.forget(catalogue::TASKS.definition(), &[kind, name, state.as_str()]);
    }
    for action in ["fail", "skip", "dead-letter"] {
        metrics.forget(
            catalogue::TASK_RECORDS_FAILED.definition(),
            &[kind, name, action],
        );
    }
    metrics.forget(catalogue::TASK_RECORDS_IN.definition(), &[kind, name]);
    metrics.forget(catalogue::TASK_RECORDS_OUT.definition(), &[kind, name]);
    metrics.forget(catalogue::TASK_LAST_ERROR.definition(), &[kind, name]);
    metrics.forget(catalogue::TASK_LAG_ESTIMATED.definition(), &[kind, name]);
    metrics.forget(catalogue::TASK_RESTARTS.definition(), &[kind, name]);
    metrics.forget(catalogue::TASK_BATCH_TIME.definition(), &[kind, name]);
    if status.key.kind == DeploymentKind::Delay {
        metrics.forget(catalogue::DELAY_WAITING.definition(), &[name]);
        metrics.forget(catalogue::DELAY_NEXT_DUE.definition(), &[name]);
    }
    for task in &status.tasks {
        forget_task(metrics, &status.key, &task.task);
    }
}

/// Removes the gauge of a task that has ended for good.
pub(crate) fn forget_task(metrics: &Metrics, key: &DeploymentKey, task: &str) {
    let (topic, partition) = task.rsplit_once('-').unwrap_or((task, ""));
    let labels = [key.kind.as_str(), &key.name, topic, partition];
    metrics.forget(catalogue::TASK_LAG.definition(), &labels);
}
