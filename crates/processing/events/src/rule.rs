//! A validated rule, and the content that each of its targets gets for an event.

use crate::envelope::to_eventbridge;
use crate::error::Error;
use crate::spec::{Envelope, Http, Input, Retry, RuleSpec, Target, TargetSpec, invalid_field};
use crate::transform::{Compiled, Transform, Variables};
use bytes::Bytes;
use millstream_pattern::{Event, Pattern};
use millstream_task::StartAt;
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const TARGETS_MAX: usize = 20;
const TARGET_ID_BYTES_MAX: usize = 64;
const ATTEMPTS_MAX: u64 = 1_000;
const SECONDS_MAX: u64 = 7 * 86_400;

/// A validated rule.
#[derive(Debug)]
pub struct Rule {
    pub name: String,
    pub input: Input,
    pub pattern: Arc<Pattern>,
    pub envelope: Envelope,
    pub is_disabled: bool,
    pub from: Option<StartAt>,
    pub targets: Vec<RuleTarget>,
    /// Name and ARN for the variables of templates.
    aws_names: [String; 2],
}

/// A validated target, with the defaults of its rule.
#[derive(Debug)]
pub struct RuleTarget {
    pub id: String,
    pub to: Target,
    pub content: Content,
    pub same_schema: bool,
    pub retry: Retry,
    pub dead_letter_topic: String,
}

/// Content that a target gets.
#[derive(Debug)]
pub enum Content {
    Event,
    Constant(Bytes),
    Template(Box<Compiled>),
    /// The result of this function for the event.
    Function(String),
}

/// Attributes of a stored event that identify it and its order.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Identity {
    pub id: String,
    pub source: String,
    pub subject: Option<String>,
}

impl Identity {
    pub fn of(event: Option<&[u8]>) -> Self {
        serde_json::from_slice(event.unwrap_or_default()).unwrap_or_default()
    }
}

impl Envelope {
    /// Returns a stored event in this form.
    pub(crate) fn wrap(self, stored: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::CloudEvents => stored.into(),
            Self::EventBridge => to_eventbridge(stored).map_or(stored.into(), Cow::Owned),
        }
    }
}

impl Rule {
    /// Parses and validates a spec, except for checks that need the log.
    pub fn parse(name: &str, json: &Value) -> Result<Self, Error> {
        Self::new(name, &RuleSpec::parse(name, json)?)
    }

    /// Validates a spec, except for checks that need the log.
    pub fn new(name: &str, spec: &RuleSpec) -> Result<Self, Error> {
        let in_spec = |problem: String| Error::Spec {
            rule: name.to_owned(),
            problem,
        };
        let pattern = Pattern::from_value(&spec.pattern.clone().into())
            .map_err(|error| in_spec(error.to_string()))?;
        let of_target = spec.transform.as_ref().map(|_| "transform");
        if let Some(field) = of_target.or(spec.same_schema.then_some("same_schema"))
            && spec.target.is_none()
        {
            return Err(in_spec(format!(
                "{field} belongs to a target: move it into an entry of targets"
            )));
        }
        let label = |key: &str| spec.label(key).unwrap_or(name).to_owned();
        let targets = spec.all_targets();
        let mut rule = Self {
            name: name.to_owned(),
            input: spec.input.clone(),
            pattern: Arc::new(pattern),
            envelope: spec.envelope,
            is_disabled: spec.disabled,
            from: spec.from,
            targets: Vec::with_capacity(targets.len()),
            aws_names: [label("name"), label("arn")],
        };
        rule.check_name("input", &spec.input.topic())?;
        if targets.len() > TARGETS_MAX {
            return Err(rule.invalid("targets", &format!("at most {TARGETS_MAX}"), targets.len()));
        }
        let mut ids = BTreeSet::new();
        for target in &targets {
            if !is_name(&target.id)
                || target.id.len() > TARGET_ID_BYTES_MAX
                || !ids.insert(&target.id)
            {
                let expected =
                    "a different id for each target, of 1 to 64 letters, digits, '.', '_' and '-'";
                return Err(rule.invalid("targets", expected, &target.id));
            }
            let mut checked = rule.target(spec, target);
            if let (Err(Error::Field { field, .. }), false) =
                (&mut checked, spec.targets.is_empty())
            {
                *field = format!(
                    "target {:?}: {}",
                    target.id,
                    field.trim_start_matches("target.")
                );
            }
            rule.targets.push(checked?);
        }
        Ok(rule)
    }

    /// Returns whether a stored event matches. The error says why it cannot be read.
    pub fn matches(&self, stored: &[u8]) -> Result<bool, String> {
        let event = Event::parse(&self.envelope.wrap(stored));
        let matches = event.and_then(|event| self.pattern.matches(&event));
        matches.map_err(|error| error.to_string())
    }

    /// Returns the content for a target, or the input of its function.
    pub fn content(
        &self,
        target: &RuleTarget,
        stored: &[u8],
        time_ms: i64,
    ) -> Result<Bytes, String> {
        match &target.content {
            _ if matches!(target.to, Target::Bus(_)) => Ok(Bytes::copy_from_slice(stored)),
            Content::Event | Content::Function(_) => {
                Ok(self.envelope.wrap(stored).into_owned().into())
            }
            Content::Constant(json) => Ok(json.clone()),
            Content::Template(template) => {
                let event = self.envelope.wrap(stored);
                let event = serde_json::from_slice(&event)
                    .map_err(|error| format!("the event is not JSON: {error}"))?;
                let [rule_name, rule_arn] = &self.aws_names;
                template
                    .render(
                        event,
                        &Variables {
                            rule_name,
                            rule_arn,
                            time_ms,
                        },
                    )
                    .map(Bytes::from)
            }
        }
    }

    fn target(&self, rule: &RuleSpec, spec: &TargetSpec) -> Result<RuleTarget, Error> {
        let [to] = <[Target; 1]>::try_from(spec.receivers()).map_err(|all| {
            self.invalid(
                "target",
                "one of topic, bus, queue, http and destination",
                all.len(),
            )
        })?;
        let target = RuleTarget {
            id: spec.id.clone(),
            to,
            content: self.compile_content(spec)?,
            same_schema: spec.same_schema,
            retry: spec.retry.unwrap_or(rule.retry),
            dead_letter_topic: rule.dead_letter_topic(spec).to_owned(),
        };
        if spec.same_schema
            && !matches!(
                (&self.input, &target.to),
                (Input::Topic(_), Target::Topic(_))
            )
        {
            let expected = "false, unless the input and the target are topics";
            return Err(self.invalid("same_schema", expected, true));
        }
        match (&target.to, &self.input, &target.content) {
            (Target::Http(http), ..) => http.check(&self.name)?,
            (Target::Destination(call), ..) => Http::check_headers(&self.name, &call.headers)?,
            (Target::Topic(_) | Target::Queue(_), ..)
            | (Target::Bus(_), Input::Bus(_), Content::Event) => {}
            (Target::Bus(bus), ..) => {
                let expected = "another kind of target, because a bus takes only the unchanged events of a bus";
                return Err(self.invalid("target.bus", expected, bus));
            }
        }
        let written = [
            ("target", target.to.topic()),
            ("dead_letter_topic", Some(target.dead_letter_topic.clone())),
        ];
        for (role, topic) in written {
            let Some(topic) = topic else { continue };
            self.check_name(role, &topic)?;
            if topic == self.input.topic() {
                let rule = self.name.clone();
                return Err(Error::Loop { rule, topic, role });
            }
        }
        for (field, found, most) in [
            (
                "retry.attempts",
                u64::from(target.retry.attempts),
                ATTEMPTS_MAX,
            ),
            (
                "retry.max_age_seconds",
                target.retry.max_age_seconds,
                SECONDS_MAX,
            ),
        ] {
            if !(1..=most).contains(&found) {
                return Err(self.invalid(field, &format!("1 to {most}"), found));
            }
        }
        Ok(target)
    }

    fn compile_content(&self, spec: &TargetSpec) -> Result<Content, Error> {
        let mut all = Vec::from_iter(spec.function.clone().map(Content::Function));
        if let Some(text) = &spec.input {
            serde_json::from_str::<Value>(text)
                .map_err(|_| self.invalid("input", "JSON text", text))?;
            all.push(Content::Constant(text.clone().into()));
        }
        if let Some(path) = &spec.input_path {
            let paths = BTreeMap::from([("part".to_owned(), path.clone())]);
            let compiled = Transform {
                paths,
                template: "<part>".into(),
            }
            .compile();
            let compiled =
                compiled.map_err(|(_, expected, _)| self.invalid("input_path", &expected, path))?;
            all.push(Content::Template(Box::new(compiled)));
        }
        if let Some(transform) = &spec.transform {
            let compiled = transform.compile().map_err(|(field, expected, found)| {
                invalid_field(&self.name, &field, &expected, found)
            })?;
            all.push(Content::Template(Box::new(compiled)));
        }
        if all.len() > 1 {
            let expected = "at most one of input, input_path, transform and function";
            return Err(self.invalid("target", expected, all.len()));
        }
        Ok(all.pop().unwrap_or(Content::Event))
    }

    fn check_name(&self, field: &str, topic: &str) -> Result<(), Error> {
        let expected = "a name of 1 to 249 letters, digits, '.', '_' and '-'";
        if is_name(topic) {
            Ok(())
        } else {
            Err(self.invalid(field, expected, topic))
        }
    }

    fn invalid(&self, field: &str, expected: &str, found: impl std::fmt::Debug) -> Error {
        invalid_field(&self.name, field, expected, format!("{found:?}"))
    }
}

/// Returns whether Kafka allows a topic of this name.
fn is_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.bytes().all(is_legal) && (1..=249).contains(&name.len()) && name != "." && name != ".."
}
