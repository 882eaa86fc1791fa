//! The room that a whole plan needs. Each step alone may fit although all together do not.
//!
//! The sum is a lower bound, because some sizes are known only when a step runs.

use crate::Kind;
use crate::plan::{Plan, Step};
use crate::survey::Survey;
use millstream_command::Error;
use millstream_metadata::AUTOMATIC;
use millstream_metadata::admission::Demand;
use millstream_operations::Action;
use millstream_task::DeploymentKind;
use serde_json::{Value, json};

/// Adds a problem to a plan for which the cluster has no room.
pub async fn check(survey: &Survey<'_>, plan: &mut Plan) -> Result<(), Error> {
    let demand = demand(&plan.steps);
    if demand != Demand::default() {
        let proposal = json!({"kind": "room", "spec": demand});
        plan.problems.extend(survey.dry_run(&proposal).await?.error);
    }
    Ok(())
}

fn demand(steps: &[Step]) -> Demand {
    let mut demand = Demand::default();
    let mut freed = 0;
    for step in steps {
        let bytes = counted_bytes(step);
        if step.change.action == Action::Delete {
            freed += bytes;
        } else if step.change.action == Action::Create {
            demand.deployment_bytes += bytes.saturating_sub(freed);
            freed = freed.saturating_sub(bytes);
        }
    }
    // The early deletion of a deployment frees an unknown number of partitions.
    let frees_topics =
        |step: &Step| step.is_deletion() && counted_bytes(step) > 0 && !step.change.owns.is_empty();
    if !steps.iter().any(frees_topics) {
        demand.partitions = steps.iter().filter_map(new_partitions).collect();
    }
    demand
}

fn counted_bytes(step: &Step) -> u64 {
    let flow = &step.change.flow;
    let name = match step.id.kind {
        Kind::View if flow.replaces => Kind::Stream.as_str(),
        kind => kind.as_str(),
    };
    let mut kinds = DeploymentKind::DEPLOYED.into_iter();
    let kind = kinds.find(|kind| kind.as_str() == name);
    let shards = flow.shards.values().max().copied().unwrap_or(1);
    kind.map_or(0, DeploymentKind::counted_bytes) * u64::from(shards)
}

/// Returns the number of partitions that a step adds, and their replication factor.
fn new_partitions(step: &Step) -> Option<(u32, i16)> {
    let spec = &step.object.as_ref()?.spec;
    let number = |value: &Value| u32::try_from(value.as_u64()?).ok();
    let change = &step.change;
    let count = match (step.id.kind, change.action) {
        (Kind::Topic | Kind::Bus, Action::Create) => number(&spec["partitions"]).unwrap_or(1),
        (Kind::Topic | Kind::Bus, Action::Update) => {
            let field = change.fields.iter().find(|one| one.path == "partitions")?;
            number(&field.new)?.checked_sub(number(&field.old)?)?
        }
        (_, Action::Create) if change.flow.replaces || !change.owns.is_empty() => 1,
        _ => return None,
    };
    let replicas = spec["replicas"].as_i64().and_then(|it| it.try_into().ok());
    Some((count, replicas.unwrap_or(AUTOMATIC)))
}
