//! Keeps deployments paused whose topics do not come back from one moment.

use millstream_access::topics_of_deployment;
use millstream_metadata::{DeploymentRecord, Image, Record};
use millstream_task::{DeploymentKey, DeploymentKind, matches_pattern};
use millstream_types::internal_topics::{
    COMPONENTS_TOPIC, OFFSETS_TOPIC, RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC,
    SOURCE_POSITIONS_TOPIC, TRANSACTIONS_TOPIC, changelog_topic,
};
use serde::Deserialize;
use serde_json::{Value, json};

/// Adds a hold to each deployment that uses one of the `old` topics. Returns the reasons.
pub(super) fn hold(records: &mut [Record], old: &[&str]) -> Vec<String> {
    let mut reasons = Vec::new();
    for record in records {
        let Record::Deployment(deployment) = record else {
            continue;
        };
        let mut value = deployment.value.to_value();
        if let Some(topics) = used_among(deployment, &value["spec"], old) {
            let cause = format!(
                "stays paused, because the restore has brought back {topics} older than its other topics, or not at all"
            );
            add_hold(deployment, &mut value, &cause);
        }
        reasons.extend(value["restore_hold"].as_str().map(str::to_owned));
    }
    reasons
}

/// Returns the deployments of a running cluster that use one of the `deleted` topics, each with a
/// hold and its reason. Such a topic returns with its id but without its last records, so neither
/// its readers nor its writers would notice the loss.
pub(super) fn hold_users(image: &Image, deleted: &[&str]) -> Vec<(DeploymentRecord, String)> {
    let mut held = Vec::new();
    for (key, stored) in image.deployments() {
        let mut deployment = DeploymentRecord {
            kind: key.kind.clone(),
            name: key.name.clone(),
            generation: stored.generation,
            value: stored.value.clone(),
        };
        let mut value = deployment.value.to_value();
        if let Some(topics) = used_among(&deployment, &value["spec"], deleted) {
            let cause = format!(
                "is paused by the restore of {topics}, which lacks the records after the checkpoint"
            );
            let reason = add_hold(&mut deployment, &mut value, &cause);
            held.push((deployment, reason));
        }
    }
    held
}

/// Pauses a deployment, whose content is `value`, until a reset or a restart. Returns the reason.
fn add_hold(deployment: &mut DeploymentRecord, value: &mut Value, cause: &str) -> String {
    let DeploymentRecord { kind, name, .. } = &*deployment;
    let reason = format!(
        "{kind} {name:?} {cause}. Before you resume it, start it over with `millstream {kind} reset {name} --to earliest`, or accept skipped and repeated records with `millstream {kind} restart {name}`"
    );
    value["state"] = "paused".into();
    value["failure"] = Value::Null;
    value["restore_hold"] = reason.as_str().into();
    deployment.value = value.clone().into();
    reason
}

/// Lists those of the `topics` that a deployment uses, if there are any.
fn used_among(deployment: &DeploymentRecord, spec: &Value, topics: &[&str]) -> Option<String> {
    let DeploymentRecord { kind, name, .. } = deployment;
    let key = DeploymentKey {
        kind: DeploymentKind::deserialize(json!(kind)).ok()?,
        name: name.clone(),
    };
    let own: &[&str] = match key.kind {
        DeploymentKind::Function => &[COMPONENTS_TOPIC],
        DeploymentKind::Stream | DeploymentKind::Delay => &[],
        // The writer compares its table with the log.
        DeploymentKind::Lake => return None,
        DeploymentKind::Connector | DeploymentKind::Schedule | DeploymentKind::Alert => {
            &[SOURCE_POSITIONS_TOPIC]
        }
        DeploymentKind::Rule => &[RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC],
    };
    let mut used = topics_of_deployment(&key, spec);
    used.push(changelog_topic(kind, name));
    let shared = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC].iter().chain(own);
    used.extend(shared.map(ToString::to_string));
    let mut found = topics.to_vec();
    found.retain(|topic| used.iter().any(|entry| matches_pattern(entry, topic)));
    (!found.is_empty()).then(|| found.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_users_of_an_old_topic_are_held() {
        let function = json!({"inputs": ["in"], "outputs": ["out"]});
        let sink = json!({"type": "postgres", "topics": ["shop.*"]});
        let source = json!({"type": "postgres-cdc", "settings": {}});
        for (kind, spec, old, is_held) in [
            ("function", &function, "in", true),
            ("function", &function, "out", true),
            ("function", &function, "scratch", false),
            ("function", &function, "__millstream_state_function_x", true),
            (
                "function",
                &function,
                "__millstream_state_function_y",
                false,
            ),
            ("function", &function, OFFSETS_TOPIC, true),
            ("connector", &sink, "shop.public.orders", true),
            ("connector", &sink, "x.public.orders", false),
            ("connector", &source, "x.public.orders", true),
            ("sql-view", &function, "in", false),
        ] {
            let mut records = [Record::Deployment(DeploymentRecord {
                kind: kind.to_owned(),
                name: "x".to_owned(),
                generation: 1,
                value: json!({"state": "running", "spec": spec}).into(),
            })];
            let reasons = hold(&mut records, &[old]);
            assert_eq!(reasons.len(), usize::from(is_held), "{spec}: {old}");
        }
    }
}
