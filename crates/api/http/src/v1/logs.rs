//! The log and the CPU usage of a deployment. Each node keeps its own part in memory. A function has
//! a part on every node that has run it, for a task or for another use.

use super::functions::uses;
use crate::ports::Node;
use crate::response::{ApiResult, not_found};
use crate::{LogRequest, NodeLog};
use axum::Json;
use futures::future::join_all;
use millstream_access::{Caller, Intent};
use millstream_operations::format_time;
use millstream_task::{DeploymentKey, DeploymentKind, Error, LoggedError};
use millstream_types::BrokerId;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time after which the average of the CPU time leaves out a node.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the recent log lines and errors of a deployment.
pub async fn logs(
    node: &Node,
    caller: &Caller,
    key: &DeploymentKey,
) -> ApiResult<Json<Vec<Value>>> {
    let missing = || {
        not_found(format!(
            "{} {:?} does not exist",
            key.kind.as_str(),
            key.name
        ))
    };
    caller.require_for(Intent::Inspect, key)?;
    let stored = node
        .host
        .deployment(key)
        .filter(|stored| caller.may_see(stored))
        .ok_or_else(missing)?;
    let status = node.host.cluster_status_of(key).await.ok_or_else(missing)?;
    let mut ids = BTreeSet::from_iter(status.shards);
    ids.insert(node.forwarding.node());
    if key.kind == DeploymentKind::Function {
        ids.extend(live_nodes(node));
    }
    let parts = join_all(ids.clone().into_iter().map(|id| part(node, id, key, true))).await;
    let mut log = NodeLog::default();
    let mut lines = Vec::new();
    for (id, part) in ids.into_iter().zip(parts) {
        match part {
            Ok(mut more) => {
                for line in &mut more.guest {
                    line["node"] = json!(id);
                }
                log.guest.extend(more.guest);
                log.errors.extend(more.errors);
            }
            Err(error) => lines.push(json!({"level": "warning", "message": error.message})),
        }
    }
    uses::retain_readable(node, caller, &stored, &mut log.guest);
    lines.extend(log.guest);
    lines.extend(log.errors.into_iter().map(|LoggedError { since, error, .. }| {
        json!({"time": format_time(error.at), "since": format_time(since), "level": "error", "message": error.message})
    }));
    let notices = status.tasks.into_iter().flat_map(|task| task.notices);
    lines.extend(
        notices.map(|notice| json!({"time": format_time(notice.at), "level": "warning", "message": notice.message})),
    );
    // All times have the same text format, so text order is time order.
    lines.sort_by(|a, b| a["time"].as_str().cmp(&b["time"].as_str()));
    Ok(Json(lines))
}

/// Returns the average CPU time of a function's code in microseconds, once it has had a record.
pub async fn cpu_per_record_us(node: &Node, key: &DeploymentKey) -> Option<f64> {
    let ask = |id| async move {
        tokio::select! {
            biased;
            part = part(node, id, key, false) => part.ok()?.usage,
            () = node.runtime.clock.sleep(USAGE_TIMEOUT) => None,
        }
    };
    let usages = join_all(live_nodes(node).into_iter().map(ask)).await;
    let cpu: Duration = usages.iter().flatten().map(|usage| usage.cpu).sum();
    let records: u64 = usages.iter().flatten().map(|usage| usage.records).sum();
    Some(cpu.as_nanos().checked_div(u128::from(records))? as f64 / 1000.0)
}

fn live_nodes(node: &Node) -> Vec<BrokerId> {
    let image = node.access.image();
    let live = image.brokers().filter(|broker| !broker.fenced);
    live.map(|broker| broker.id).collect()
}

async fn part(
    node: &Node,
    id: BrokerId,
    key: &DeploymentKey,
    has_lines: bool,
) -> Result<NodeLog, Error> {
    let key = key.clone();
    let request = LogRequest { key, has_lines };
    if id == node.forwarding.node() {
        return Ok(NodeLog::of(
            &node.host,
            node.components.as_deref(),
            &request,
        ));
    }
    node.forwarding.log(id, &request).await
}
