//! The attributes of a queue, as changes and views of its spec.

use super::error::no_fifo;
use super::{Answer, AwsError, DELAY_SECONDS, VISIBILITY_SECONDS, WAIT_SECONDS};
use crate::aws::Arn;
use crate::v1::queues::Counts;
use millstream_access::Document;
use millstream_events::{RedrivePolicy, WorkQueue};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub const RETENTION: &str = "MessageRetentionPeriod";
/// Prefix of the attributes that need [`Counts`].
pub const COUNT_PREFIX: &str = "Approximate";
const RETENTION_SECONDS: RangeInclusive<u32> = 60..=1_209_600;
const MESSAGE_BYTES: RangeInclusive<u32> = 1_024..=WorkQueue::MESSAGE_BYTES_MAX;
const RECEIVES: RangeInclusive<u32> = 1..=1_000;
pub const RECEIVES_DEFAULT: u32 = 10;
const FIFO: [&str; 4] = [
    "FifoQueue",
    "ContentBasedDeduplication",
    "DeduplicationScope",
    "FifoThroughputLimit",
];
const ENCRYPTION: [&str; 2] = ["KmsMasterKeyId", "SqsManagedSseEnabled"];
const KEY_REUSE: &str = "KmsDataKeyReusePeriodSeconds";
const KEY_REUSE_SECONDS: RangeInclusive<u32> = 60..=86_400;
const ALLOW_POLICY: &str = "RedriveAllowPolicy";

/// Returns the spec with the given attributes. Those of missing features can only be switched off.
pub fn apply(mut spec: WorkQueue, given: &BTreeMap<String, String>) -> Answer<WorkQueue> {
    for (name, value) in given {
        let name = name.trim();
        let number = |range| number(name, value, range);
        match name {
            "VisibilityTimeout" => spec.visibility_seconds = number(VISIBILITY_SECONDS)?,
            "DelaySeconds" => spec.delay_seconds = number(DELAY_SECONDS)?,
            "ReceiveMessageWaitTimeSeconds" => spec.wait_seconds = number(WAIT_SECONDS)?,
            "MaximumMessageSize" => spec.message_bytes_max = number(MESSAGE_BYTES)?,
            RETENTION if value.is_empty() => {}
            RETENTION => spec.retention_seconds = Some(number(RETENTION_SECONDS)?.into()),
            "RedrivePolicy" => {
                spec.redrive = redrive_policy(value)?;
                spec.redrive_text = Some(value.clone());
            }
            ALLOW_POLICY if value.is_empty() => spec.redrive_allow_policy = None,
            ALLOW_POLICY => {
                allowed_sources(value)?;
                spec.redrive_allow_policy = Some(value.clone());
            }
            KEY_REUSE if value.is_empty() => spec.key_reuse_seconds = None,
            KEY_REUSE => spec.key_reuse_seconds = Some(number(KEY_REUSE_SECONDS)?),
            "From" if value.is_empty() => spec.from = None,
            "From" => {
                let reason = format!("it is {value:?}, expected earliest or latest");
                spec.from =
                    serde_json::from_value(json!(value)).map_err(|_| invalid(name, &reason))?;
            }
            "Topic" => spec.topic = Some(value.clone()),
            _ if is_missing_feature(name) && matches!(value.as_str(), "" | "false") => {}
            _ if FIFO.contains(&name) => return Err(no_fifo()),
            "Policy" => {
                let reason = "Millstream has no policies; `millstream acl create` grants rights on the queue's topic";
                return Err(invalid(name, reason));
            }
            _ if ENCRYPTION.contains(&name) => {
                let reason = "Millstream does not encrypt messages; encrypt the disks of its nodes";
                return Err(invalid(name, reason));
            }
            _ => return Err(unknown(name)),
        }
    }
    if let Some(topic) = &spec.topic {
        if spec.delay_seconds > 0 || given.keys().any(|name| name.trim() == RETENTION) {
            let reason = format!(
                "a queue that reads the topic {topic:?} has no DelaySeconds, and `millstream topic alter` sets its retention"
            );
            return Err(invalid("Topic", &reason));
        }
        spec.retention_seconds = None;
    }
    Ok(spec)
}

/// Returns the attributes with these names, or null if none of them has a value.
pub fn select(document: &Document<WorkQueue>, counts: Counts, names: &[String]) -> Answer {
    let spec = &document.spec;
    let all = json!({
        "QueueArn": Arn::Queue(&document.name).format(),
        "CreatedTimestamp": document.created_ms / 1_000,
        "LastModifiedTimestamp": document.modified_ms / 1_000,
        "VisibilityTimeout": spec.visibility_seconds,
        "DelaySeconds": spec.delay_seconds,
        "ReceiveMessageWaitTimeSeconds": spec.wait_seconds,
        "MaximumMessageSize": spec.message_bytes_max,
        RETENTION: spec.retention_seconds,
        "RedrivePolicy": policy_text(spec),
        ALLOW_POLICY: spec.redrive_allow_policy,
        KEY_REUSE: spec.key_reuse_seconds,
        "SqsManagedSseEnabled": false,
        "Topic": spec.topic,
        "From": spec.from,
        "ApproximateNumberOfMessages": counts.waiting,
        "ApproximateNumberOfMessagesNotVisible": counts.running,
        "ApproximateNumberOfMessagesDelayed": counts.delayed,
    });
    let is_known =
        |name: &str| name == "All" || all.get(name).is_some() || is_missing_feature(name);
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(unknown(name));
    }
    let mut selected = Value::Null;
    for (name, value) in all.as_object().into_iter().flatten() {
        if !value.is_null() && names.iter().any(|wanted| wanted == name || wanted == "All") {
            selected[name] = text_of(value).into();
        }
    }
    Ok(selected)
}

/// Returns whether the queue `source` may name this queue for its dead letters.
pub fn allows_source(spec: &WorkQueue, source: &str) -> bool {
    match spec.redrive_allow_policy.as_deref().map(allowed_sources) {
        None | Some(Ok(None)) => true,
        Some(Ok(Some(names))) => names.iter().any(|name| name == source),
        Some(Err(_)) => false,
    }
}

pub fn invalid(name: &str, reason: &str) -> AwsError {
    let message = format!("Invalid value for the parameter {name}: {reason}.");
    AwsError::new("InvalidAttributeValue", message)
}

fn unknown(name: &str) -> AwsError {
    AwsError::new("InvalidAttributeName", format!("Unknown Attribute {name}."))
}

fn is_missing_feature(name: &str) -> bool {
    FIFO.contains(&name) || name == "Policy" || ENCRYPTION.contains(&name)
}

fn number(name: &str, text: &str, range: RangeInclusive<u32>) -> Answer<u32> {
    let value = text.parse::<u32>().ok();
    value.filter(|value| range.contains(value)).ok_or_else(|| {
        let reason = format!(
            "it is {text:?}, expected {} to {}",
            range.start(),
            range.end()
        );
        invalid(name, &reason)
    })
}

/// An empty policy removes the stored one.
fn redrive_policy(text: &str) -> Answer<Option<RedrivePolicy>> {
    if matches!(text.trim(), "" | "{}") {
        return Ok(None);
    }
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let Some(Arn::Queue(queue)) = policy["deadLetterTargetArn"].as_str().and_then(Arn::parse)
    else {
        let reason = format!(
            "it is {text:?}, expected JSON with maxReceiveCount and with deadLetterTargetArn, such as {}",
            Arn::Queue("NAME").format()
        );
        return Err(invalid("RedrivePolicy", &reason));
    };
    let receives_max = match policy.get("maxReceiveCount") {
        Some(count) => number("maxReceiveCount", &text_of(count), RECEIVES)?,
        None => RECEIVES_DEFAULT,
    };
    Ok(Some(RedrivePolicy {
        queue: queue.to_owned(),
        receives_max,
    }))
}

/// Returns the given text while it describes the policy. As in SQS, a quoted count becomes a number.
fn policy_text(spec: &WorkQueue) -> Option<String> {
    let policy = spec.redrive.as_ref()?;
    let text = spec.redrive_text.as_deref().unwrap_or_default();
    let mut given: Value = serde_json::from_str(text).unwrap_or_default();
    if !redrive_policy(text).is_ok_and(|parsed| parsed == spec.redrive) {
        given = json!({"deadLetterTargetArn": Arn::Queue(&policy.queue).format()});
    } else if !given["maxReceiveCount"].is_string() {
        return Some(text.to_owned());
    }
    given["maxReceiveCount"] = policy.receives_max.into();
    Some(given.to_string())
}

/// Returns the queues that a `RedriveAllowPolicy` allows, or `None` for all.
fn allowed_sources(text: &str) -> Answer<Option<Vec<String>>> {
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let name = |arn: &Value| match Arn::parse(arn.as_str()?)? {
        Arn::Queue(name) => Some(name.to_owned()),
        _ => None,
    };
    let arns = policy["sourceQueueArns"].as_array();
    let names: Option<Vec<String>> = arns.and_then(|arns| arns.iter().map(name).collect());
    match policy["redrivePermission"].as_str() {
        Some("allowAll") if arns.is_none() => Ok(None),
        Some("denyAll") if arns.is_none() => Ok(Some(Vec::new())),
        Some("byQueue") if names.is_some() => Ok(names),
        _ => {
            let reason = format!(
                "it is {text:?}, expected JSON whose redrivePermission is allowAll, denyAll, or byQueue with sourceQueueArns"
            );
            Err(invalid(ALLOW_POLICY, &reason))
        }
    }
}

pub fn text_of(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(given: &[(&str, &str)]) -> Answer<WorkQueue> {
        let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        apply(WorkQueue::new(1, "key"), &given.iter().map(owned).collect())
    }

    #[test]
    fn attributes_are_read_back_as_they_were_set() {
        let policy = r#"{"deadLetterTargetArn": "arn:aws:sqs:us-east-1:000000000000:dead", "maxReceiveCount": 3}"#;
        for (name, value) in [
            ("VisibilityTimeout", "43200"),
            ("DelaySeconds", "900"),
            ("ReceiveMessageWaitTimeSeconds", "20"),
            ("MaximumMessageSize", "1024"),
            (RETENTION, "60"),
            ("RedrivePolicy", policy),
            ("Topic", "orders"),
        ] {
            let document = Document::new("jobs", applied(&[(name, value)]).unwrap());
            let selected = select(&document, Counts::default(), &[name.to_owned()]);
            assert_eq!(selected.unwrap(), json!({name: value}));
        }
    }

    #[test]
    fn bad_attributes_are_refused_with_the_reason() {
        let none = r#"{"deadLetterTargetArn": "arn:aws:sqs:r:a:dead", "maxReceiveCount": "0"}"#;
        let cases: [(&[(&str, &str)], &str); 11] = [
            (&[("DelaySeconds", "31557600000")], "expected 0 to 900"),
            (&[("VisibilityTimeout", "-1")], "expected 0 to 43200"),
            (&[(RETENTION, "59")], "expected 60 to"),
            (&[("RedrivePolicy", "[")], "expected JSON"),
            (&[("RedrivePolicy", none)], "expected 1 to 1000"),
            (&[("FifoQueue", "true")], "consumer group"),
            (&[("Policy", "{}")], "acl create"),
            (&[("KmsMasterKeyId", "k")], "does not encrypt"),
            (&[("Colour", "")], "Unknown Attribute Colour."),
            (&[("Topic", "t"), ("DelaySeconds", "1")], "no DelaySeconds"),
            (&[("Topic", "t"), (RETENTION, "60")], "topic alter"),
        ];
        for (given, words) in cases {
            let message = applied(given).err().map(|error| error.message);
            assert!(message.unwrap().contains(words), "{given:?}");
        }
        assert!(applied(&[("FifoQueue", "false"), ("Policy", "")]).is_ok());
    }
}
