//! Event buses: CloudEvents stored in topics, and rules that send matching events to a topic or an
//! HTTP endpoint.
//!
//! ```text
//! HTTP -> cloud_event (validation) -> Buses: drop duplicates by (source, id) -> topic "bus.<name>", structured JSON
//! topic "bus.<name>" or any JSON topic -> selector: all patterns at once -> route: content -> topic | bus | HTTP with retries -> dead-letter topic
//! ```
//! A rule is a deployment of the task runtime, which manages its progress, error policy, dead
//! letters and lifecycle. This crate accesses the log only through [`millstream_task::Topics`].

mod alert;
mod attempts;
mod buses;
mod cloud_event;
mod connection;
mod delay;
mod delivery;
mod dispatch;
pub mod envelope;
mod error;
mod objects;
mod operator;
mod queue;
mod receive;
mod recent_ids;
mod retry_queue;
mod retry_topic;
mod route;
mod rule;
mod rules;
mod schedule;
mod selector;
mod spec;
mod transform;
mod values;
mod webhook;
mod work_queue;

pub use alert::{AlertQueries, AlertRows, AlertSpec, Alerts, SYSTEM_BUS};
pub use buses::{Accepted, Buses, Config};
pub use cloud_event::CloudEvent;
pub use connection::{Connections, Destination};
pub use delay::{Delay, DelaySpec, Delays};
pub use error::Error;
pub use millstream_sender::{Authorization, Connection, Parameters};
pub use objects::BusSpec;
pub use receive::{EVENT_BYTES_MAX, EVENTS_PER_REQUEST_MAX, receive};
pub use rules::{LetterCounts, Repeat, RulePorts, Rules, test};
pub use schedule::{Schedule, ScheduleSpec, Schedules};
pub use spec::{
    DEAD_LETTER_TOPIC, DestinationCall, Envelope, Http, Input, Retry, RuleSpec, Target, TargetSpec,
};
pub use transform::Transform;
pub use webhook::{SignatureScheme, Webhook, WebhookRequest};
pub use work_queue::object::QueueSpec;
pub use work_queue::{RedrivePolicy, WorkQueue};

use millstream_task::object::Registry;

/// Adds the kinds of objects of this crate.
#[must_use]
pub fn register(kinds: Registry) -> Registry {
    kinds
        .with(objects::BusObjects)
        .with(objects::RuleObjects)
        .with(objects::ScheduleObjects)
        .with(objects::AlertObjects)
        .with(Delay)
        .with(work_queue::object::QueueObjects)
        .with(objects::WebhookObjects)
        .with(objects::ConnectionObjects)
        .with(objects::DestinationObjects)
}
