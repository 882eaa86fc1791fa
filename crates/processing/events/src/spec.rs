//! Spec of a rule, stored as JSON in the metadata log.
//!
//! The JSON leaves defaults out, because `diff` compares it with the fields that a project states.

use crate::buses::Buses;
use crate::connection::Destination;
use crate::error::Error;
use crate::transform::Transform;
use crate::work_queue::WorkQueue;
use base64::prelude::{BASE64_STANDARD, Engine};
use millstream_secret as secret;
use millstream_task::object::{RepeatPolicy, parse_spec};
use millstream_task::{Deployment, DeploymentSpec, StartAt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Topic for the dead letters of the rules whose stored spec names none. The API names one for a
/// new rule.
pub const DEAD_LETTER_TOPIC: &str = "rules.dead-letters";

/// Id of the target in the field `target`.
pub(crate) const DEFAULT_TARGET: &str = "default";
const METHODS: [&str; 7] = ["POST", "PUT", "PATCH", "DELETE", "GET", "HEAD", "OPTIONS"];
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
    /// Form in which the pattern and the targets see an event.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(!skip_serializing_if)]
    pub envelope: Envelope,
    /// Set to skip all events. A paused rule keeps them instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub disabled: bool,
    /// Receivers of matching events.
    #[serde(default, skip_serializing_if = "is_default")]
    pub targets: Vec<TargetSpec>,
    /// Short form of one target, whose id is `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,
    /// Content that `target` gets instead of the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transform: Option<Transform>,
    /// Set to give the topic of `target` the schemas of the input topic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub same_schema: bool,
    /// Retries of failed HTTP deliveries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry: Retry,
    /// Topic for events that could not be delivered or read, with headers that name the cause.
    /// A new rule has `rules.INPUT.dead-letters` by default, after the prefix `a.` of a rule `a.x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Start position of a new target. By default, the topics and buses of a new rule get all stored
    /// events, and other targets only new ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<StartAt>,
    /// With "process", it also gets the unchanged rows that a snapshot of a captured table repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<RepeatPolicy>,
    /// Free data about the rule. `name` and `arn` fill EventBridge's variables in templates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: Map<String, Value>,
}

/// Form of an event.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Envelope {
    /// The event as it is stored.
    #[default]
    CloudEvents,
    /// EventBridge's envelope, with `detail-type` and `detail`.
    EventBridge,
}

/// A target: one of `topic`, `bus`, `queue`, `http` and `destination`, with at most one of `input`,
/// `input_path`, `transform` and `function`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetSpec {
    /// Name within the rule. The target's progress belongs to it.
    pub id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<Http>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<DestinationCall>,
    /// JSON text to send instead of the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<String>,
    /// Path of the part of the event to send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_path: Option<String>,
    /// Template to send, with values of the event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transform: Option<Transform>,
    /// Deployed function whose result for the event is sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// Set to give `topic` the schemas of the input topic, and to encode its values with them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub same_schema: bool,
    /// Replaces the retries of the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<Retry>,
    /// Replaces the dead-letter topic of the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Free data about the target.
    #[serde(default, skip_serializing_if = "is_default")]
    pub labels: Map<String, Value>,
}

/// Use of an API destination. A value such as `$.data.id` is taken from the event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DestinationCall {
    /// Name of the destination.
    pub name: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub query: BTreeMap<String, String>,
    /// Value for each `*` in the path of the destination's URL.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path_values: Vec<String>,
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

/// Receiver of matching events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A topic, such as the input of a function. It is created if it does not exist.
    Topic(String),
    /// An HTTP endpoint, which receives each event in a request.
    Http(Http),
    /// Another bus, unless the event has come from there.
    Bus(String),
    /// A work queue, which must exist.
    Queue(String),
    /// An API destination.
    Destination(DestinationCall),
}

/// An HTTP endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Http {
    /// URL of the endpoint. `${env:MILLSTREAM_SECRET_NAME}` in the URL and in headers refers to an
    /// environment variable of the node.
    pub url: String,
    /// HTTP method; POST by default.
    #[serde(default = "method", skip_serializing_if = "is_default_method")]
    #[schemars(!skip_serializing_if)]
    pub method: String,
    /// Name of the connection that authorizes the requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// Maximum number of requests per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    /// Secret for signatures by the Standard Webhooks specification: `whsec_` and base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
    /// Headers of every request. Their values are shown as `***`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeMap<String, String>,
    /// Timeout of one request in milliseconds.
    #[serde(default = "timeout_ms", skip_serializing_if = "is_default_timeout_ms")]
    #[schemars(!skip_serializing_if)]
    pub timeout_ms: u64,
    /// Maximum number of concurrent requests per input partition. Events with the same subject
    /// still arrive in order.
    #[serde(default = "parallel", skip_serializing_if = "is_default_parallel")]
    #[schemars(!skip_serializing_if)]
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

fn method() -> String {
    "POST".to_owned()
}

pub(crate) const fn parallel() -> usize {
    8
}

fn is_default_timeout_ms(value: &u64) -> bool {
    *value == timeout_ms()
}

fn is_default_method(value: &str) -> bool {
    value == method()
}

fn is_default_parallel(value: &usize) -> bool {
    *value == parallel()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Input {
    /// Returns the bus, unless the input is a topic.
    #[must_use]
    pub fn bus(&self) -> Option<&str> {
        match self {
            Self::Bus(bus) => Some(bus),
            Self::Topic(_) => None,
        }
    }

    /// Returns the topic to read.
    #[must_use]
    pub fn topic(&self) -> String {
        match self {
            Self::Bus(bus) => Buses::topic(bus),
            Self::Topic(topic) => topic.clone(),
        }
    }
}

impl Target {
    /// Returns the topic to write, or `None` for an HTTP target.
    #[must_use]
    pub fn topic(&self) -> Option<String> {
        match self {
            Self::Topic(topic) => Some(topic.clone()),
            Self::Bus(bus) => Some(Buses::topic(bus)),
            Self::Queue(queue) => Some(WorkQueue::own_topic(queue)),
            Self::Http(_) | Self::Destination(_) => None,
        }
    }
}

impl TargetSpec {
    /// Returns the receivers that the target names. A valid target has exactly one.
    #[must_use]
    pub fn receivers(&self) -> Vec<Target> {
        let all = [
            self.topic.clone().map(Target::Topic),
            self.bus.clone().map(Target::Bus),
            self.queue.clone().map(Target::Queue),
            self.http.clone().map(Target::Http),
            self.destination.clone().map(Target::Destination),
        ];
        all.into_iter().flatten().collect()
    }
}

impl RuleSpec {
    /// Creates a rule without targets.
    #[must_use]
    pub fn new(input: Input, pattern: Map<String, Value>) -> Self {
        Self {
            input,
            pattern,
            envelope: Envelope::default(),
            disabled: false,
            targets: Vec::new(),
            target: None,
            transform: None,
            same_schema: false,
            retry: Retry::default(),
            dead_letter_topic: None,
            from: None,
            repeats: None,
            labels: Map::new(),
        }
    }

    /// Parses the spec of the rule `name`, without a check of its values.
    ///
    /// # Errors
    /// [`Error::Spec`] for a field that is unknown, missing or of the wrong type.
    pub fn parse(name: &str, json: &Value) -> Result<Self, Error> {
        let help = "`millstream rule create --help` lists the options of a rule";
        parse_spec(json).map_err(|error| Error::Spec {
            rule: name.to_owned(),
            problem: format!("{error} ({help})"),
        })
    }

    /// Returns the bus that a deployment reads, if it is a rule. It does not parse the spec,
    /// because its callers search thousands of rules.
    #[must_use]
    pub fn bus_of(deployment: &Deployment) -> Option<&str> {
        let bus = deployment.spec["input"]["bus"].as_str();
        bus.filter(|_| deployment.key.kind == Self::KIND)
    }

    /// Returns a label whose value is a text.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key)?.as_str()
    }

    /// Returns `target` and `targets` in one form.
    #[must_use]
    pub fn all_targets(&self) -> Vec<TargetSpec> {
        let mut short = TargetSpec {
            id: DEFAULT_TARGET.to_owned(),
            transform: self.transform.clone(),
            same_schema: self.same_schema,
            ..TargetSpec::default()
        };
        match self.target.clone() {
            None => return self.targets.clone(),
            Some(Target::Topic(topic)) => short.topic = Some(topic),
            Some(Target::Bus(bus)) => short.bus = Some(bus),
            Some(Target::Queue(queue)) => short.queue = Some(queue),
            Some(Target::Http(http)) => short.http = Some(http),
            Some(Target::Destination(call)) => short.destination = Some(call),
        }
        std::iter::once(short).chain(self.targets.clone()).collect()
    }

    /// Returns the topic for the events that a target could not deliver or read.
    #[must_use]
    pub fn dead_letter_topic<'a>(&'a self, target: &'a TargetSpec) -> &'a str {
        let named = target
            .dead_letter_topic
            .as_deref()
            .or(self.dead_letter_topic.as_deref());
        named.unwrap_or(DEAD_LETTER_TOPIC)
    }
}

impl From<Destination> for Http {
    fn from(destination: Destination) -> Self {
        Self {
            method: destination.method,
            connection: destination.connection,
            rate_per_second: destination.rate_per_second,
            ..Self::new(destination.url)
        }
    }
}

impl Http {
    /// Creates an endpoint with the default settings.
    #[must_use]
    pub fn new(url: String) -> Self {
        Self {
            url,
            method: method(),
            connection: None,
            rate_per_second: None,
            signing_secret: None,
            headers: BTreeMap::new(),
            timeout_ms: timeout_ms(),
            parallel: parallel(),
        }
    }

    pub(crate) fn signing_key(&self) -> Option<Vec<u8>> {
        let secret = self.signing_secret.as_deref()?;
        let key = BASE64_STANDARD
            .decode(secret.strip_prefix("whsec_").unwrap_or(secret))
            .ok()?;
        (24..=64).contains(&key.len()).then_some(key)
    }

    pub(crate) fn check_headers(
        rule: &str,
        headers: &BTreeMap<String, String>,
    ) -> Result<(), Error> {
        for (name, value) in headers {
            let is_name =
                millstream_sender::header::HeaderName::from_bytes(name.as_bytes()).is_ok();
            if !is_name || millstream_sender::header::HeaderValue::from_str(value).is_err() {
                // Do not show the value, because it may be a secret.
                return Err(invalid_field(
                    rule,
                    "target.http.headers",
                    "names and values that HTTP allows",
                    format!("the header {name:?}"),
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn check(&self, rule: &str) -> Result<(), Error> {
        let field = |field: &str, expected: &str, found: String| {
            invalid_field(rule, field, expected, found)
        };
        let url = millstream_sender::Url::parse(&self.url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
        if url.is_none() && !secret::has_reference(&self.url) {
            return Err(field(
                "target.http.url",
                "an address such as https://example.com/events",
                secret::mask_field("url", &Value::from(self.url.as_str())).to_string(),
            ));
        }
        Self::check_headers(rule, &self.headers)?;
        if !METHODS.contains(&self.method.as_str()) {
            return Err(field(
                "target.http.method",
                &format!("one of {}", METHODS.join(", ")),
                format!("{:?}", self.method),
            ));
        }
        if self.rate_per_second == Some(0) {
            return Err(field(
                "target.http.rate_per_second",
                "at least 1",
                "0".to_owned(),
            ));
        }
        if self
            .signing_secret
            .as_deref()
            .is_some_and(|text| !secret::has_reference(text))
            && self.signing_key().is_none()
        {
            let expected = "whsec_ and 24 to 64 bytes in base64, as from `openssl rand -base64 32`";
            return Err(field(
                "target.http.signing_secret",
                expected,
                "another text".to_owned(),
            ));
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

pub(crate) fn invalid_field(rule: &str, field: &str, expected: &str, found: String) -> Error {
    Error::Field {
        rule: rule.to_owned(),
        field: field.to_owned(),
        expected: expected.to_owned(),
        found,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::Rule;
    use serde_json::json;

    fn refusal(change: Value) -> String {
        let mut spec = json!({"input": {"topic": "flights"}, "pattern": {"dep_delay": [{"numeric": [">", 120]}]}, "target": {"topic": "alerts"}});
        for (name, value) in change.as_object().unwrap() {
            spec[name] = value.clone();
        }
        Rule::parse("late", &spec).unwrap_err().to_string()
    }

    #[test]
    fn specs_from_the_cli_are_valid() {
        for target in [
            json!({"topic": "alerts"}),
            json!({"http": {"url": "http://127.0.0.1:1/x"}}),
        ] {
            let spec = json!({"input": {"bus": "shop"}, "pattern": {"type": ["order"]}, "target": target, "dead_letter_topic": "dead"});
            assert_eq!(json!(RuleSpec::parse("r", &spec).unwrap()), spec);
            let checked = Rule::parse("r", &spec).unwrap();
            assert_eq!(
                (checked.input.topic().as_str(), checked.targets[0].retry),
                ("bus.shop", Retry::default())
            );
        }
    }

    #[test]
    fn a_wrong_target_is_named() {
        for (target, words) in [
            (json!({"id": "default", "topic": "t"}), "a different id"),
            (json!({"id": "a"}), "target \"a\": target: expected one of"),
            (json!({"id": "a", "bus": "b"}), "only the unchanged events"),
            (
                json!({"id": "a", "topic": "t", "input": "{"}),
                "expected JSON text",
            ),
            (
                json!({"id": "a", "topic": "t", "input": "1", "function": "f"}),
                "at most one of",
            ),
            (
                json!({"id": "a", "http": {"url": "http://x", "signing_secret": "hush"}}),
                "base64",
            ),
        ] {
            let message = refusal(json!({"targets": [target]}));
            assert!(
                message.contains(words) && !message.contains("hush"),
                "{message}"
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
            refusal(json!({"target": {"inbox": "x"}}))
                .contains("unknown variant `inbox`, expected one of `topic`, `http`")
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
