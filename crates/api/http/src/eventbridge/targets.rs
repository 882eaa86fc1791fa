//! Operations on the targets of a rule. The labels of a target keep EventBridge's form of it,
//! except for the HTTP parameters, which may be secret.

use super::arn::{Arn, unsupported};
use super::paging::Listing;
use super::rules::Rule;
use super::{Answer, AwsError, Call, remove_nulls};
use crate::v1::queues::Queue;
use millstream_access::Right;
use millstream_events::{Buses, DestinationCall, Retry, TargetSpec, Transform, WorkQueue};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PutTargets {
    targets: Vec<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RemoveTargets {
    ids: Vec<String>,
}

/// A target in EventBridge's form.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct Target {
    id: String,
    arn: String,
    role_arn: Option<String>,
    input: Option<String>,
    input_path: Option<String>,
    input_transformer: Option<InputTransformer>,
    dead_letter_config: Value,
    retry_policy: Option<RetryPolicy>,
    #[serde(skip_serializing)]
    http_parameters: Option<HttpParameters>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct InputTransformer {
    input_paths_map: Option<BTreeMap<String, String>>,
    input_template: Value,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HttpParameters {
    header_parameters: Option<BTreeMap<String, String>>,
    query_string_parameters: Option<BTreeMap<String, String>>,
    path_parameter_values: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RetryPolicy {
    maximum_retry_attempts: Option<u16>,
    maximum_event_age_in_seconds: Option<u32>,
}

impl Call {
    pub(super) async fn put_targets(&self) -> Answer {
        let input: PutTargets = self.input()?;
        let added: Vec<_> = input.targets.iter().map(spec_of).collect::<Answer<_>>()?;
        let mut rule = self.named_rule()?;
        for target in &added {
            if let Some(bus) = &target.bus {
                self.caller.require(Right::Write(&Buses::topic(bus)))?;
                self.create_if_default(bus).await?;
            }
            if let Some(name) = &target.queue {
                self.check_queue(name, "be a target")?;
            }
            let config = target.labels.get("DeadLetterConfig");
            let dead_letters = config.and_then(|config| config["Arn"].as_str());
            if let Some(Arn::Queue(name)) = dead_letters.and_then(Arn::parse) {
                self.check_queue(name, "take dead letters")?;
            }
        }
        let targets = &mut rule.spec.targets;
        targets.retain(|old| added.iter().all(|new| new.id != old.id));
        targets.extend(added);
        self.store_targets(rule).await
    }

    pub(super) async fn remove_targets(&self) -> Answer {
        let RemoveTargets { ids } = self.input()?;
        let mut rule = self.named_rule()?;
        let targets = &mut rule.spec.targets;
        targets.retain(|target| !ids.contains(&target.id));
        self.store_targets(rule).await
    }

    pub(super) fn list_targets(&self) -> Answer {
        let rule = self.named_rule()?;
        let is_admin = self.caller.may(Right::Admin);
        let targets = rule.spec.targets.iter();
        let named = targets.filter_map(|one| Some((one.labels.get("Id")?.as_str()?, one)));
        self.input::<Listing>()?.page("Targets", named, |target| {
            let mut row = json!(target.labels);
            row["HttpParameters"] = json!(http_parameters(target).filter(|_| is_admin));
            Some(row)
        })
    }

    pub(super) fn list_rules_of_target(&self) -> Answer {
        let listing: Listing = self.input()?;
        let wanted = Arn::parse(&listing.target_arn);
        let is_wanted = |target: &TargetSpec| {
            let arn = target.labels.get("Arn").and_then(Value::as_str);
            wanted.is_some() && arn.and_then(Arn::parse) == wanted
        };
        self.page_of_rules(
            "RuleNames",
            |rule| rule.targets.iter().any(is_wanted),
            |rule| json!(rule.label("name")),
        )
    }

    /// The rule's own check is not enough: it knows its dead-letter queue only as a topic, and
    /// clients take its "not found" for a missing rule.
    fn check_queue(&self, name: &str, purpose: &str) -> Answer<()> {
        self.caller
            .require(Right::Write(&WorkQueue::own_topic(name)))?;
        let spec = Queue::find(&self.node, name).map(|queue| queue.document.spec);
        match WorkQueue::refusal_of_rules(spec.as_ref()) {
            None => Ok(()),
            Some(reason) => Err(AwsError::invalid(format!(
                "queue {name:?} can't {purpose}: {reason}"
            ))),
        }
    }

    async fn store_targets(&self, mut rule: Rule) -> Answer {
        rule.spec.targets.sort_by(|a, b| a.id.cmp(&b.id));
        self.update_rule(&rule).await?;
        Ok(json!({"FailedEntryCount": 0, "FailedEntries": []}))
    }
}

/// Converts EventBridge's target to that of a rule's spec.
fn spec_of(given: &Value) -> Answer<TargetSpec> {
    // The ARN comes first, because the parameters of an unsupported service are unknown too.
    let arn = given["Arn"].as_str().unwrap_or_default();
    let (kind, name) = match Arn::parse(arn) {
        Some(Arn::Topic(name)) => ("topic", name),
        Some(Arn::Bus(name)) => ("bus", name),
        Some(Arn::Queue(name)) => ("queue", name),
        Some(Arn::Destination(name)) => ("destination", name),
        Some(Arn::Connection(_) | Arn::Rule { .. }) | None => {
            return Err(unsupported(
                arn,
                &[
                    Arn::Topic("NAME"),
                    Arn::Bus("NAME"),
                    Arn::Queue("NAME"),
                    Arn::Destination("NAME"),
                ],
            ));
        }
    };
    let target = Target::deserialize(given)?;
    if kind != "destination" && target.http_parameters.is_some() {
        return Err(AwsError::invalid(format!(
            "target {:?} is a {kind}, but HttpParameters are only for API destinations",
            target.id
        )));
    }
    let mut labels = json!(target);
    remove_nulls(&mut labels);
    let name_of = |wanted: &str| (kind == wanted).then(|| name.to_owned());
    let http = target.http_parameters.unwrap_or_default();
    let dead_letters = target.dead_letter_config["Arn"].as_str();
    Ok(TargetSpec {
        id: target.id,
        topic: name_of("topic"),
        bus: name_of("bus"),
        queue: name_of("queue"),
        destination: name_of("destination").map(|name| DestinationCall {
            name,
            headers: http.header_parameters.unwrap_or_default(),
            query: http.query_string_parameters.unwrap_or_default(),
            path_values: http.path_parameter_values.unwrap_or_default(),
        }),
        input: target.input,
        input_path: target.input_path,
        transform: target.input_transformer.map(|one| Transform {
            paths: one.input_paths_map.unwrap_or_default(),
            template: one.input_template,
        }),
        retry: target.retry_policy.map(retry_of),
        dead_letter_topic: dead_letters.map(topic_name).transpose()?,
        labels: serde_json::from_value(labels)?,
        ..TargetSpec::default()
    })
}

fn retry_of(policy: RetryPolicy) -> Retry {
    let default = Retry::default();
    let retries = policy.maximum_retry_attempts;
    // Terraform's provider sends 0 for an age that the user has not set.
    let age = policy.maximum_event_age_in_seconds.filter(|age| *age > 0);
    Retry {
        attempts: retries.map_or(default.attempts, |retries| u32::from(retries) + 1),
        max_age_seconds: age.map_or(default.max_age_seconds, u64::from),
    }
}

fn topic_name(arn: &str) -> Answer<String> {
    match Arn::parse(arn) {
        Some(Arn::Topic(name)) => Ok(name.to_owned()),
        Some(Arn::Queue(name)) => Ok(WorkQueue::own_topic(name)),
        _ => Err(unsupported(arn, &[Arn::Topic("NAME"), Arn::Queue("NAME")])),
    }
}

fn http_parameters(target: &TargetSpec) -> Option<HttpParameters> {
    let call = target.destination.clone()?;
    let given = HttpParameters {
        header_parameters: (!call.headers.is_empty()).then_some(call.headers),
        query_string_parameters: (!call.query.is_empty()).then_some(call.query),
        path_parameter_values: (!call.path_values.is_empty()).then_some(call.path_values),
    };
    (given != HttpParameters::default()).then_some(given)
}
