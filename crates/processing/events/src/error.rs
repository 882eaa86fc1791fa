//! Errors of events and rules.

use millstream_types::ErrorKind;

/// Start of a message about a single event.
pub(crate) const EVENT_PREFIX: &str = "the event ";

/// An invalid event or rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An event is not a valid CloudEvent.
    #[error("{event}is not a CloudEvent 1.0: {attribute}: expected {expected}, found {found}")]
    NotAnEvent {
        /// "event 3 of the batch " if there are several.
        event: String,
        attribute: String,
        expected: &'static str,
        found: String,
    },
    /// An event contains JSON that rules cannot read.
    #[error(
        "{event}can't be matched by rules: {problem}; send JSON data with at most 126 levels, valid characters and numbers that fit 64-bit floats"
    )]
    Unreadable {
        /// "event 3 of the batch " if there are several.
        event: String,
        /// Reason, with the position in the event's JSON form.
        problem: String,
    },
    /// The content type of a request is not one of CloudEvents.
    #[error(
        "content type {content_type:?} is not a CloudEvent's; expected application/cloudevents+json, application/cloudevents-batch+json, or ce-* headers with any content type"
    )]
    NoEvent { content_type: String },
    #[error("the body is not JSON: {problem}")]
    Json { problem: String },
    #[error("{what} has {found} {unit}; at most {limit} are accepted")]
    TooLarge {
        /// The part of the request that is too large.
        what: String,
        found: usize,
        limit: usize,
        unit: &'static str,
    },
    #[error("bus {bus:?} does not exist; `millstream bus create {bus}` creates it")]
    NoBus { bus: String },
    #[error("queue {queue:?} can't be a target: {reason}")]
    Queue {
        queue: String,
        exists: bool,
        reason: &'static str,
    },
    /// An entry of `PutEvents` lacks a field.
    #[error("{field} is required and must not be empty")]
    Required { field: &'static str },
    #[error("Detail is not a JSON object: {problem}")]
    Detail { problem: String },
    #[error("the request to the webhook is refused: {problem}")]
    Signature { problem: String },
    #[error("the secret of the webhook is invalid: expected {expected}")]
    Secret { expected: &'static str },
    /// The spec of an alert is invalid.
    #[error("alert {alert:?}: {problem}")]
    Alert { alert: String, problem: String },
    /// The spec of a schedule has the wrong format.
    #[error("schedule {schedule:?}: {problem}")]
    Schedule { schedule: String, problem: String },
    #[error(
        "the schedule expression {expression:?} is invalid ({problem}); expected a form such as \"rate(5 minutes)\", \"0 6 * * MON-FRI\", \"cron(0 6 ? * MON-FRI *)\" or \"at(2027-03-01T09:00:00)\""
    )]
    Expression { expression: String, problem: String },
    #[error("the time zone {zone:?} is unknown: expected an IANA name such as Europe/Berlin")]
    TimeZone { zone: String },
    /// The spec of a rule has the wrong format.
    #[error("rule {rule:?}: {problem}")]
    Spec { rule: String, problem: String },
    /// A field in the spec of a rule is invalid.
    #[error("rule {rule:?}: {field}: expected {expected}, found {found}")]
    Field {
        rule: String,
        field: String,
        expected: String,
        found: String,
    },
    /// A change of a rule would abandon events that wait for a retry.
    #[error(
        "rule {rule:?} has {events} events that wait for its HTTP target, and they would be lost with another input or with a topic as the target. Correct the URL first, or set retry.attempts to 1, which makes them dead letters; `millstream rule reset {rule} --to ...` drops them"
    )]
    Undelivered { rule: String, events: usize },
    /// A rule writes to its own input.
    #[error(
        "rule {rule:?} would read its own output: its {role} is its input {topic:?}; choose another topic"
    )]
    Loop {
        rule: String,
        topic: String,
        /// Use of the topic by the rule.
        role: &'static str,
    },
}

impl Error {
    /// Converts an error of the parser that rules use.
    pub(crate) fn unreadable(error: millstream_pattern::Error) -> Self {
        let problem = match error {
            millstream_pattern::Error::Json { problem, .. } => problem,
            other => other.to_string(),
        };
        Self::Unreadable {
            event: EVENT_PREFIX.to_owned(),
            problem,
        }
    }

    /// Adds the position of the event within its batch to the message.
    pub(crate) fn within_batch(mut self, place: usize) -> Self {
        if let Self::NotAnEvent { event, .. } | Self::Unreadable { event, .. } = &mut self {
            *event = format!("event {} of the batch ", place + 1);
        }
        self
    }

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Signature { .. } => ErrorKind::Unauthorized,
            Self::NotAnEvent { .. }
            | Self::Unreadable { .. }
            | Self::NoEvent { .. }
            | Self::Json { .. }
            | Self::Required { .. }
            | Self::Detail { .. }
            | Self::Secret { .. }
            | Self::Alert { .. }
            | Self::Schedule { .. }
            | Self::Expression { .. }
            | Self::TimeZone { .. }
            | Self::TooLarge { .. }
            | Self::Spec { .. }
            | Self::Field { .. }
            | Self::Queue { exists: true, .. }
            | Self::Loop { .. } => ErrorKind::Invalid,
            Self::NoBus { .. } | Self::Queue { exists: false, .. } => ErrorKind::NotFound,
            Self::Undelivered { .. } => ErrorKind::Conflict,
        }
    }
}

impl From<Error> for millstream_task::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}
