//! Alerts: sources that run a query at an interval, and report when its keys appear and disappear.
//!
//! The firing keys and the undelivered messages are the source's position, which is committed with
//! the events. So a failover neither repeats nor forgets an event, and a message is sent at least
//! once. An alert posts its messages itself: a rule would turn each failed one into a dead letter,
//! which is a problem that the alert reports with another message.

mod address;
mod keys;
mod reader;
mod rows;

use self::address::Address;
use self::reader::{BACKOFF, Position, Reader};
use crate::Connections;
use crate::buses::Buses;
use crate::error::Error;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use millstream_runtime::Clock;
use millstream_secret::{self as secret, Environment, Secrets};
use millstream_sender::{Sender, Url};
use millstream_task::object::parse_spec;
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, DeploymentSpec, Error as TaskError, ErrorPolicy,
    Kind, Plan, SourcePlan, Work,
};
use millstream_types::ErrorKind;
use millstream_upgrade::Meaning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;

/// Bus of the alerts whose stored spec names none, and part of the name of [`AlertSpec::own_bus`].
pub const SYSTEM_BUS: &str = "system";

const DEFAULT_QUERY: &str = "SELECT id, severity, kind, subject, \
    left(message, 700) || '; next: ' || remedy AS message FROM system.problems";
/// Attempts of the message about a pause, which take about ten minutes.
const LAST_ATTEMPTS_MAX: usize = 15;
const SECONDS_MAX: u32 = 7 * 86_400;

/// Spec of an alert.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertSpec {
    /// Query whose rows are the problems. Its first column identifies a row from run to run. By
    /// default, the alert watches `system.problems`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    /// URL that gets each message as `{"text": "..."}`. `${env:MILLSTREAM_SECRET_NAME}` refers to
    /// an environment variable of the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Name of a destination that gets the messages, instead of `to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// Bus that gets the events: by default `system.x` for a new alert `x`, and `a.system.x` for `a.x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<String>,
    /// URL that gets a request after each run, unless a message waits for its delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<String>,
    /// Seconds between two runs; 30 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_seconds: Option<u32>,
    /// Seconds for which a key must be in every result before it fires; 60 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_seconds: Option<u32>,
    /// Seconds for which a key must be missing before it resolves; 300 by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolve_after_seconds: Option<u32>,
    /// Version of meaning of `sql`.
    #[schemars(skip)]
    #[serde(default, skip_serializing_if = "Meaning::is_first")]
    pub meaning: Meaning,
}

impl AlertSpec {
    /// Parses and validates the spec of an alert, except for its query.
    ///
    /// # Errors
    /// A field is unknown or invalid.
    pub fn parse(name: &str, spec: &Value) -> Result<Self, Error> {
        let invalid = |problem: String| Error::Alert {
            alert: name.to_owned(),
            problem,
        };
        let spec: Self = parse_spec(spec)
            .map_err(|error| invalid(secret::inline_secrets(spec, &[]).mask_in(&error)))?;
        if spec.to.is_some() && spec.destination.is_some() {
            return Err(invalid(
                "it has both to and destination: remove one".to_owned(),
            ));
        }
        for (field, url) in [("to", &spec.to), ("heartbeat", &spec.heartbeat)] {
            if let Some(url) = url.as_ref().filter(|url| !secret::has_reference(url)) {
                parse_url(field, url).map_err(invalid)?;
            }
        }
        for (field, seconds, least) in [
            ("every_seconds", spec.every_seconds, 1),
            ("for_seconds", spec.for_seconds, 0),
            ("resolve_after_seconds", spec.resolve_after_seconds, 0),
        ] {
            if let Some(found) = seconds.filter(|found| !(least..=SECONDS_MAX).contains(found)) {
                return Err(invalid(format!(
                    "{field}: expected {least} to {SECONDS_MAX}, found {found}"
                )));
            }
        }
        Ok(spec)
    }

    /// Returns the query that the alert runs.
    #[must_use]
    pub fn query(&self) -> &str {
        self.sql.as_deref().unwrap_or(DEFAULT_QUERY)
    }

    /// Returns the bus that gets the events.
    #[must_use]
    pub fn bus(&self) -> &str {
        self.bus.as_deref().unwrap_or(SYSTEM_BUS)
    }

    /// Returns the default bus of a new alert. It starts with the prefix of the alert's team.
    #[must_use]
    pub fn own_bus(name: &str) -> String {
        match name.split_once('.') {
            Some((prefix, rest)) => format!("{prefix}.{SYSTEM_BUS}.{rest}"),
            None => format!("{SYSTEM_BUS}.{name}"),
        }
    }

    fn receiver(&self) -> Option<Address> {
        let destination = self.destination.as_deref().map(Address::destination);
        destination.or_else(|| self.to.as_deref().map(Address::url))
    }

    fn every_ms(&self) -> i64 {
        i64::from(self.every_seconds.unwrap_or(30)) * 1_000
    }

    fn delays(&self) -> keys::Delays {
        keys::Delays {
            fire_ms: i64::from(self.for_seconds.unwrap_or(60)) * 1_000,
            resolve_ms: i64::from(self.resolve_after_seconds.unwrap_or(300)) * 1_000,
        }
    }
}

/// Result of an alert's query.
pub struct AlertRows {
    /// One JSON object per line, with the columns in their order.
    pub lines: BoxStream<'static, Result<Bytes, TaskError>>,
    /// Reasons why rows may be missing or outdated.
    pub warnings: Vec<String>,
}

/// Port to SQL.
#[async_trait]
pub trait AlertQueries: Send + Sync + 'static {
    /// Checks that `sql` is one statement that changes nothing.
    ///
    /// # Errors
    /// `Invalid` for any other text.
    fn check(&self, sql: &str) -> Result<(), TaskError>;

    /// Starts a query with the rights of the alert's present author.
    async fn run(&self, alert: &DeploymentKey, spec: &AlertSpec) -> Result<AlertRows, TaskError>;
}

/// Alerts as a kind of deployment.
#[derive(Clone)]
pub struct Alerts {
    pub clock: Arc<dyn Clock>,
    pub queries: Arc<dyn AlertQueries>,
    pub sender: Arc<Sender>,
    pub connections: Arc<dyn Connections>,
    /// Source of the secrets that URLs refer to.
    pub environment: Environment,
}

impl Alerts {
    /// Returns the keys that fire at the position of an alert's task.
    #[must_use]
    pub fn firing(position: Option<&Value>) -> Vec<String> {
        let position = position.and_then(|position| Position::deserialize(position).ok());
        position.map_or_else(Vec::new, |position| position.keys.firing())
    }

    /// Checks a URL with the values of its variables.
    fn check_url(&self, field: &str, url: Option<&str>) -> Result<(), TaskError> {
        let Some(url) = url else { return Ok(()) };
        let (resolved, secrets) = secret::resolve(&json!({"url": url}), &[], &self.environment)?;
        let url = parse_url(field, resolved["url"].as_str().unwrap_or_default());
        url.map(drop)
            .map_err(|text| TaskError::new(ErrorKind::Invalid, secrets.mask_in(&text)))
    }
}

#[async_trait]
impl Kind for Alerts {
    fn kind(&self) -> DeploymentKind {
        AlertSpec::KIND
    }

    fn set_meaning(&self, spec: &mut Value, current: Option<&Value>, newest: Meaning) {
        let meaning = match current.filter(|current| current["sql"] == spec["sql"]) {
            Some(current) => Meaning::deserialize(&current["meaning"]).unwrap_or_default(),
            None if spec["sql"].is_null() => Meaning::FIRST,
            None => newest,
        };
        if let Some(fields) = spec.as_object_mut() {
            fields.remove("meaning");
            if !meaning.is_first() {
                fields.insert("meaning".to_owned(), meaning.0.into());
            }
        }
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), TaskError> {
        let spec = AlertSpec::parse(&deployment.key.name, &deployment.spec)?;
        self.queries.check(spec.query())?;
        if let Some(name) = &spec.destination {
            Address::destination(name).endpoint(self, &deployment.key.name)?;
        }
        Ok(())
    }

    /// The message has no rows, so it needs none of the rights that have ended.
    async fn announce_pause(&self, paused: &Deployment) {
        let name = &paused.key.name;
        let spec = AlertSpec::parse(name, &paused.spec).ok();
        let Some(to) = spec.and_then(|spec| spec.receiver()) else {
            return;
        };
        let reason = paused.pause_reason.as_deref().unwrap_or_default();
        let text = format!("alert {name} sends no more messages. It is {reason}");
        let mut backoff = BACKOFF;
        for _ in 0..LAST_ATTEMPTS_MAX {
            let Some(failure) = to.post(self, name, &text).await else {
                return;
            };
            tracing::warn!(
                name,
                reason = failure.reason,
                "an alert could not report its pause"
            );
            self.clock.sleep(backoff.next_delay()).await;
        }
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, TaskError> {
        Err(TaskError::new(
            ErrorKind::Invalid,
            "an alert reads no topic",
        ))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, TaskError> {
        let spec = AlertSpec::parse(&deployment.key.name, &deployment.spec)?;
        self.check_url("to", spec.to.as_deref())?;
        self.check_url("heartbeat", spec.heartbeat.as_deref())?;
        let alert = Arc::new(Alert {
            key: deployment.key.clone(),
            to: spec.receiver(),
            heartbeat: spec.heartbeat.as_deref().map(Address::url),
            spec,
            ports: self.clone(),
        });
        Ok(Work::Source(SourcePlan {
            outputs: vec![Buses::topic(alert.spec.bus())],
            partitions: 1,
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            tasks: vec!["0".to_owned()],
            secrets: Secrets::default(),
            reader: Box::new(move |_, position, handle| {
                Ok(Box::new(Reader::new(alert.clone(), position, handle)?))
            }),
        }))
    }
}

/// One generation of an alert.
struct Alert {
    key: DeploymentKey,
    spec: AlertSpec,
    to: Option<Address>,
    heartbeat: Option<Address>,
    ports: Alerts,
}

fn parse_url(field: &str, text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
        .ok_or_else(|| {
            let found = secret::mask_field("url", &Value::from(text));
            format!("{field}: expected an address such as https://example.com/hook, found {found}")
        })
}
