//! Operations on the targets of a rule. The labels of a target keep EventBridge's form of it,
//! except for the HTTP parameters, which may be secret.

use super::arn::{Arn, unsupported};
use super::paging::Listing;
use super::{Answer, AwsError, Call, items, remove_nulls};
use crate::v1::queues::Queue;
use millstream_access::Right;
use millstream_events::{Buses, WorkQueue};
use millstream_task::Deployment;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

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

/// A target. The rule's validation checks the fields without a type.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct Target {
    id: String,
    arn: String,
    role_arn: Option<String>,
    input: Option<String>,
    input_path: Option<String>,
    input_transformer: Option<Value>,
    dead_letter_config: Value,
    retry_policy: Option<RetryPolicy>,
    #[serde(skip_serializing)]
    http_parameters: Value,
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
        let added: Vec<Value> = input.targets.iter().map(spec_of).collect::<Answer<_>>()?;
        let rule = self.named_rule()?;
        for target in &added {
            if let Some(bus) = target["bus"].as_str() {
                self.caller.require(Right::Write(&Buses::topic(bus)))?;
                self.create_if_default(bus).await?;
            }
            if let Some(name) = target["queue"].as_str() {
                self.check_queue(name, "be a target")?;
            }
            let dead_letters = target["labels"]["DeadLetterConfig"]["Arn"].as_str();
            if let Some(Arn::Queue(name)) = dead_letters.and_then(Arn::parse) {
                self.check_queue(name, "take dead letters")?;
            }
        }
        let mut targets = items(&rule.spec["targets"]).to_vec();
        targets.retain(|old| added.iter().all(|new| new["id"] != old["id"]));
        targets.extend(added);
        self.set_targets(&rule, targets).await
    }

    pub(super) async fn remove_targets(&self) -> Answer {
        let RemoveTargets { ids } = self.input()?;
        let rule = self.named_rule()?;
        let mut targets = items(&rule.spec["targets"]).to_vec();
        targets.retain(|target| ids.iter().all(|id| target["id"] != *id));
        self.set_targets(&rule, targets).await
    }

    pub(super) fn list_targets(&self) -> Answer {
        let rule = self.named_rule()?;
        let is_admin = self.caller.may(Right::Admin);
        let targets = items(&rule.spec["targets"]).iter();
        let named = targets.filter_map(|one| Some((one["labels"]["Id"].as_str()?, one)));
        self.input::<Listing>()?.page("Targets", named, |target| {
            let mut row = target["labels"].clone();
            row["HttpParameters"] =
                json!(http_parameters(&target["destination"]).filter(|_| is_admin));
            Some(row)
        })
    }

    pub(super) fn list_rules_of_target(&self) -> Answer {
        let listing: Listing = self.input()?;
        let wanted = Arn::parse(&listing.target_arn);
        let is_wanted = |target: &Value| {
            wanted.is_some() && target["labels"]["Arn"].as_str().and_then(Arn::parse) == wanted
        };
        self.page_of_rules(
            "RuleNames",
            |rule| items(&rule.spec["targets"]).iter().any(is_wanted),
            |rule| rule.spec["labels"]["name"].clone(),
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

    async fn set_targets(&self, rule: &Deployment, mut targets: Vec<Value>) -> Answer {
        targets.sort_by(|a, b| a["id"].as_str().cmp(&b["id"].as_str()));
        let mut spec = rule.spec.clone();
        spec["targets"] = Value::Array(targets);
        self.replace_deployment(rule.key.clone(), Some(rule), spec)
            .await?;
        Ok(json!({"FailedEntryCount": 0, "FailedEntries": []}))
    }
}

/// Converts EventBridge's target to that of a rule's spec.
fn spec_of(given: &Value) -> Answer {
    // The ARN comes first, because the parameters of an unsupported service are unknown too.
    let arn = given["Arn"].as_str().unwrap_or_default();
    let http = &given["HttpParameters"];
    let (kind, receiver) = match Arn::parse(arn) {
        Some(Arn::Topic(name)) => ("topic", json!(name)),
        Some(Arn::Bus(name)) => ("bus", json!(name)),
        Some(Arn::Queue(name)) => ("queue", json!(name)),
        Some(Arn::Destination(name)) => (
            "destination",
            json!({"name": name, "headers": http["HeaderParameters"],
                "query": http["QueryStringParameters"], "path_values": http["PathParameterValues"]}),
        ),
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
    if kind != "destination" && !target.http_parameters.is_null() {
        return Err(AwsError::invalid(format!(
            "target {:?} is a {kind}, but HttpParameters are only for API destinations",
            target.id
        )));
    }
    let transform = target
        .input_transformer
        .as_ref()
        .map(|one| json!({"paths": one["InputPathsMap"], "template": one["InputTemplate"]}));
    let retry = target.retry_policy.as_ref().map(|policy| {
        let attempts = policy
            .maximum_retry_attempts
            .map(|retries| u32::from(retries) + 1);
        // Terraform's provider sends 0 for an age that the user has not set.
        let age = policy.maximum_event_age_in_seconds.filter(|age| *age > 0);
        json!({"attempts": attempts, "max_age_seconds": age})
    });
    let dead_letters = target.dead_letter_config["Arn"]
        .as_str()
        .map(topic_name)
        .transpose()?;
    let mut spec = json!({
        "id": target.id, kind: receiver, "input": target.input, "input_path": target.input_path,
        "transform": transform, "retry": retry, "dead_letter_topic": dead_letters, "labels": target,
    });
    remove_nulls(&mut spec);
    Ok(spec)
}

fn topic_name(arn: &str) -> Answer<String> {
    match Arn::parse(arn) {
        Some(Arn::Topic(name)) => Ok(name.to_owned()),
        Some(Arn::Queue(name)) => Ok(WorkQueue::own_topic(name)),
        _ => Err(unsupported(arn, &[Arn::Topic("NAME"), Arn::Queue("NAME")])),
    }
}

fn http_parameters(destination: &Value) -> Option<Value> {
    let [headers, query, path] =
        ["headers", "query", "path_values"].map(|field| destination.get(field));
    headers.or(query).or(path)?;
    Some(
        json!({"HeaderParameters": headers, "QueryStringParameters": query, "PathParameterValues": path}),
    )
}
