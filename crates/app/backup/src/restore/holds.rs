//! Keeps deployments paused whose topics do not come back from one moment.

use millstream_metadata::{DeploymentRecord, Image, Record};
use millstream_task::matches_pattern;
use millstream_task::object::Registry;
use millstream_types::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, changelog_topic};
use serde_json::Value;

/// Adds a hold to each deployment that uses one of the `old` topics. Returns the reasons.
pub(super) fn hold(kinds: &Registry, records: &mut [Record], old: &[&str]) -> Vec<String> {
    let mut reasons = Vec::new();
    for record in records {
        let Record::Deployment(deployment) = record else {
            continue;
        };
        let mut value = deployment.value.to_value();
        if let Some(topics) = used_among(kinds, deployment, &value["spec"], old) {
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
pub(super) fn hold_users(
    kinds: &Registry,
    image: &Image,
    deleted: &[&str],
) -> Vec<(DeploymentRecord, String)> {
    let mut held = Vec::new();
    for (key, stored) in image.deployments() {
        let mut deployment = DeploymentRecord {
            kind: key.kind.clone(),
            name: key.name.clone(),
            generation: stored.generation,
            value: stored.value.clone(),
        };
        let mut value = deployment.value.to_value();
        if let Some(topics) = used_among(kinds, &deployment, &value["spec"], deleted) {
            let cause =
                format!("is paused by the restore of {topics}, which can lack the last records");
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
fn used_among(
    kinds: &Registry,
    deployment: &DeploymentRecord,
    spec: &Value,
    topics: &[&str],
) -> Option<String> {
    let DeploymentRecord { kind, name, .. } = deployment;
    let about = &kinds.of_stored(kind, spec)?.about;
    // The writer of a table compares it with the log.
    about.deployment.filter(|kind| !kind.is_part_of_topic())?;
    let own = about.internal_topics;
    let all = kinds.footprint(kind, name, spec);
    let mut used = [all.inputs, all.outputs, all.chosen, all.dead_letters].concat();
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
    use millstream_task::DeploymentKind;
    use millstream_task::object::{About, Footprint, ObjectKind, texts};
    use serde_json::json;

    /// A kind whose specs are their own footprints.
    struct Listed(DeploymentKind);

    impl ObjectKind for Listed {
        type Spec = Value;

        fn about(&self) -> About {
            About::of_tasks(self.0, "", &[])
        }

        fn footprint(&self, name: &str, spec: &Value) -> Footprint {
            Footprint {
                inputs: texts(&spec["inputs"]),
                outputs: texts(&spec["outputs"]),
                chosen: texts(&spec["chosen"]),
                ..Footprint::named(name)
            }
        }
    }

    #[test]
    fn only_the_users_of_an_old_topic_are_held() {
        let function = json!({"inputs": ["in"], "outputs": ["out"]});
        let sink = json!({"inputs": ["shop.*"]});
        let source = json!({"chosen": ["x.*"]});
        let kinds = Registry::default()
            .with(Listed(DeploymentKind::Function))
            .with(Listed(DeploymentKind::Connector));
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
            let reasons = hold(&kinds, &mut records, &[old]);
            assert_eq!(reasons.len(), usize::from(is_held), "{spec}: {old}");
        }
    }
}
