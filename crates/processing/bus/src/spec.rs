//! Spec of a rule, stored as JSON in the metadata log.

use crate::buses::Buses;
use crate::error::Error;
use crate::transform::{Compiled, Transform};
use bytes::Bytes;
use millstream_pattern::Pattern;
use millstream_task::{Deployment, StartAt, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Topic for the dead letters of all rules without their own dead-letter topic.
pub const DEAD_LETTER_TOPIC: &str = "rules.dead-letters";

const ATTEMPTS_MAX: u32 = 1_000;
const SECONDS_MAX: u64 = 7 * 86_400;
const TIMEOUT_MS_MAX: u64 = 600_000;

/// Spec of a rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleSpec {
    /// Bus or topic to read.
    pub input: Input,
    /// Event pattern in EventBridge's syntax. It is applied to the CloudEvent of a bus or to the
    /// JSON value of a topic's record.
    pub pattern: Map<String, Value>,
    /// Destination of matching events.
    pub target: Target,
    /// Content to send instead of the event.
    #[serde(default)]
    pub transform: Option<Transform>,
    /// Retries of failed HTTP deliveries.
    #[serde(default)]
    pub retry: Retry,
    /// Topic for events that could not be delivered or read, with headers that name the cause.
    /// Without it, such events go to the topic `rules.dead-letters`.
    #[serde(default)]
    pub dead_letter_topic: Option<String>,
    /// Start position of a new rule.
    #[serde(default)]
    pub from: StartAt,
}

/// Input of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Input {
    /// Events of a bus.
    Bus(String),
    /// JSON values of a topic.
    Topic(String),
}

/// Destination of matching events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A topic, such as the input of a function. It is created if it does not exist.
    Topic(String),
    /// An HTTP endpoint, which receives each event in a POST request.
    Http(Http),
}

/// An HTTP endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// URL of the endpoint. `${env:MILLSTREAM_SECRET_NAME}` in the URL and in headers refers to an
    /// environment variable of the node.
    pub url: String,
    /// Headers of every request. Their values are shown as `***`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// Timeout of one request in milliseconds.
    #[serde(default = "timeout_ms")]
    pub timeout_ms: u64,
    /// Maximum number of concurrent requests per input partition. Events with the same subject
    /// still arrive in order.
    #[serde(default = "parallel")]
    pub parallel: usize,
}

/// Limits for the retries of a delivery. The defaults are those of EventBridge. Retries continue
/// after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retry {
    /// Maximum number of attempts, including the first. The delay between them grows to 12 minutes.
    pub attempts: u32,
    /// Maximum age of an event in seconds, counted from when the rule received it. Older events are
    /// not retried. Events of the same subject wait until then; others do not.
    pub max_age_seconds: u64,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            attempts: 185,
            max_age_seconds: 86_400,
        }
    }
}

const fn timeout_ms() -> u64 {
    10_000
}

const fn parallel() -> usize {
    8
}

/// Validated spec.
#[derive(Debug, Clone)]
pub struct ValidatedRule {
    pub spec: RuleSpec,
    pub pattern: Pattern,
    pub transform: Option<Compiled>,
}

impl ValidatedRule {
    /// Returns the body of an HTTP request or of an output record for a matching event.
    ///
    /// # Errors
    /// The reason why the transform cannot read the event.
    pub fn body(&self, event: &[u8]) -> Result<Bytes, String> {
        let Some(transform) = &self.transform else {
            return Ok(Bytes::copy_from_slice(event));
        };
        let parsed = serde_json::from_slice(event)
            .map_err(|error| format!("the event is not JSON: {error}"))?;
        transform.render(parsed).map(Bytes::from)
    }
}

impl Input {
    /// Returns the topic to read.
    #[must_use]
    pub fn topic(&self) -> String {
        match self {
            Self::Bus(bus) => Buses::topic(bus),
            Self::Topic(topic) => topic.clone(),
        }
    }
}

impl RuleSpec {
    /// Parses and validates the spec of a deployment, except for checks that need the log.
    pub(crate) fn of(deployment: &Deployment) -> Result<ValidatedRule, Error> {
        Self::checked(&deployment.key.name, &deployment.spec)
    }

    /// Parses and validates a spec.
    pub(crate) fn checked(rule: &str, spec: &Value) -> Result<ValidatedRule, Error> {
        let in_spec = |problem: String| Error::Spec {
            rule: rule.to_owned(),
            problem,
        };
        let spec: Self = serde_json::from_value(spec.clone()).map_err(|error| {
            in_spec(format!(
                "{error}; `millstream rule create --help` lists the options of a rule"
            ))
        })?;
        let pattern = Pattern::from_value(&Value::Object(spec.pattern.clone()))
            .map_err(|error| in_spec(error.to_string()))?;
        let field = |(field, expected, found)| Error::Field {
            rule: rule.to_owned(),
            field,
            expected,
            found,
        };
        let transform = spec
            .transform
            .as_ref()
            .map(Transform::compile)
            .transpose()
            .map_err(field)?;
        spec.check(rule)?;
        Ok(ValidatedRule {
            spec,
            pattern,
            transform,
        })
    }

    /// Returns the topic for events that could not be delivered or read.
    pub fn dead_letter_topic(&self) -> &str {
        self.dead_letter_topic
            .as_deref()
            .unwrap_or(DEAD_LETTER_TOPIC)
    }

    fn check(&self, rule: &str) -> Result<(), Error> {
        let field = |field: &str, expected: &str, found: String| {
            invalid_field(rule, field, expected, found)
        };
        let input = self.input.topic();
        let target = match &self.target {
            Target::Topic(topic) => Some(topic),
            Target::Http(http) => {
                http.check(rule)?;
                None
            }
        };
        let written = target.map(|topic| (topic, "target")).into_iter();
        let dead_letters = self.dead_letter_topic().to_owned();
        let written = written.chain(std::iter::once((&dead_letters, "dead_letter_topic")));
        for (topic, name) in std::iter::once((&input, "input")).chain(written.clone()) {
            if !is_valid_topic_name(topic) {
                return Err(field(
                    name,
                    "a name of 1 to 249 letters, digits, '.', '_' and '-'",
                    format!("{topic:?}"),
                ));
            }
        }
        if let Some((topic, role)) = written.into_iter().find(|(topic, _)| **topic == input) {
            return Err(Error::Loop {
                rule: rule.to_owned(),
                topic: topic.clone(),
                role,
            });
        }
        let ranges = [
            (
                "retry.attempts",
                u64::from(self.retry.attempts),
                u64::from(ATTEMPTS_MAX),
            ),
            (
                "retry.max_age_seconds",
                self.retry.max_age_seconds,
                SECONDS_MAX,
            ),
        ];
        match ranges
            .into_iter()
            .find(|(_, found, most)| !(1..=*most).contains(found))
        {
            Some((name, found, most)) => {
                Err(field(name, &format!("1 to {most}"), found.to_string()))
            }
            None => Ok(()),
        }
    }
}

impl Http {
    pub(crate) fn check(&self, rule: &str) -> Result<(), Error> {
        let field = |field: &str, expected: &str, found: String| {
            invalid_field(rule, field, expected, found)
        };
        let url = reqwest::Url::parse(&self.url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        if url.is_none() && !secret::has_reference(&self.url) {
            return Err(field(
                "target.http.url",
                "an address such as https://example.com/events",
                secret::mask_field("url", &Value::from(self.url.as_str())).to_string(),
            ));
        }
        for (name, value) in &self.headers {
            let is_name = reqwest::header::HeaderName::from_bytes(name.as_bytes()).is_ok();
            if !is_name || reqwest::header::HeaderValue::from_str(value).is_err() {
                // Do not show the value, because it may be a secret.
                return Err(field(
                    "target.http.headers",
                    "names and values that HTTP allows",
                    format!("the header {name:?}"),
                ));
            }
        }
        if !(1..=TIMEOUT_MS_MAX).contains(&self.timeout_ms) {
            return Err(field(
                "target.http.timeout_ms",
                &format!("1 to {TIMEOUT_MS_MAX}"),
                self.timeout_ms.to_string(),
            ));
        }
        if !(1..=64).contains(&self.parallel) {
            return Err(field(
                "target.http.parallel",
                "1 to 64",
                self.parallel.to_string(),
            ));
        }
        Ok(())
    }
}

fn invalid_field(rule: &str, field: &str, expected: &str, found: String) -> Error {
    Error::Field {
        rule: rule.to_owned(),
        field: field.to_owned(),
        expected: expected.to_owned(),
        found,
    }
}

/// Returns whether Kafka allows a topic name.
fn is_valid_topic_name(topic: &str) -> bool {
    let characters = topic
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    characters && (1..=249).contains(&topic.len()) && topic != "." && topic != ".."
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn refusal(change: Value) -> String {
        let mut spec = json!({"input": {"topic": "flights"}, "pattern": {"dep_delay": [{"numeric": [">", 120]}]}, "target": {"topic": "alerts"}});
        for (name, value) in change.as_object().unwrap() {
            spec[name] = value.clone();
        }
        RuleSpec::checked("late", &spec).unwrap_err().to_string()
    }

    #[test]
    fn specs_from_the_cli_are_valid() {
        for target in [
            json!({"topic": "alerts"}),
            json!({"http": {"url": "http://127.0.0.1:1/x"}}),
        ] {
            let spec = json!({"input": {"bus": "shop"}, "pattern": {"type": ["order"]}, "target": target, "dead_letter_topic": "dead"});
            let checked = RuleSpec::checked("r", &spec).unwrap();
            assert_eq!(
                (checked.spec.input.topic().as_str(), checked.spec.retry),
                ("bus.shop", Retry::default())
            );
        }
    }

    #[test]
    fn wrong_fields_are_named() {
        assert!(
            refusal(json!({"colour": 1}))
                .starts_with("rule \"late\": unknown field `colour`, expected one of `input`")
        );
        assert!(
            refusal(json!({"pattern": {"a": [{"like": "x"}]}}))
                .contains("pattern field a[0]: expected")
        );
        assert!(
            refusal(json!({"target": {"queue": "x"}}))
                .contains("unknown variant `queue`, expected `topic` or `http`")
        );
        assert_eq!(
            refusal(json!({"target": {"topic": "flights"}})),
            "rule \"late\" would read its own output: its target is its input \"flights\"; choose another topic"
        );
        assert!(
            refusal(json!({"dead_letter_topic": "flights"}))
                .contains("its dead_letter_topic is its input")
        );
        assert!(
            refusal(json!({"input": {"bus": "a b"}}))
                .contains("input: expected a name of 1 to 249")
        );
        assert!(
            refusal(json!({"target": {"http": {"url": "ftp://x"}}}))
                .contains("target.http.url: expected an address such as")
        );
        assert!(
            refusal(json!({"retry": {"attempts": 0}}))
                .contains("retry.attempts: expected 1 to 1000, found 0")
        );
        let secret =
            refusal(json!({"target": {"http": {"url": "http://x", "headers": {"a b": "hush"}}}}));
        assert!(
            secret.contains("the header \"a b\"") && !secret.contains("hush"),
            "{secret}"
        );
        assert!(
            refusal(json!({"transform": {"template": "<x>"}}))
                .contains("transform.template: expected names that paths has ()")
        );
    }
}
