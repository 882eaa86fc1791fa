//! Schedules: sources that put an event on a bus at fixed times. The time of the last firing is the
//! source's position, which is committed with the event, so no firing is repeated.

mod timetable;

use crate::buses::{Buses, push_event};
use crate::cloud_event::{CloudEvent, format_time};
use crate::error::Error;
use async_trait::async_trait;
use millstream_runtime::{Clock, Deadline, idle};
use millstream_secret::Secrets;
use millstream_task::object::parse_spec;
use millstream_task::{
    Deployment, DeploymentKind, DeploymentSpec, Error as TaskError, ErrorPolicy, Kind,
    OperatorError, Plan, SourceBatch, SourceOutput, SourcePlan, SourceReader, Topics, Work,
};
use millstream_types::{ErrorKind, TimestampMs};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use timetable::Timetable;

/// Delay up to which each firing is made up, as after a failover. A longer delay is an outage.
const DELAY_SECONDS_MAX: i64 = 60;

/// Spec of a schedule.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleSpec {
    /// Bus that gets the events.
    pub bus: String,
    /// Times of the events, such as `rate(1 hour)`, `0 6 * * MON-FRI` or `at(2027-03-01T09:00:00)`.
    pub expression: String,
    /// Time zone of the expression; UTC by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// Source of the events; `/schedules/NAME` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Type of the events; `Scheduled Event` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#type: Option<String>,
    /// Subject of the events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Data of the events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Value>,
}

/// A validated schedule.
#[derive(Debug, Clone)]
pub struct Schedule {
    name: String,
    spec: ScheduleSpec,
    timetable: Timetable,
}

impl Schedule {
    /// Parses the spec of a schedule.
    ///
    /// # Errors
    /// The spec, its expression or its event is invalid.
    pub fn parse(name: &str, spec: &Value) -> Result<Self, Error> {
        let spec: ScheduleSpec = parse_spec(spec).map_err(|problem| Error::Schedule {
            schedule: name.to_owned(),
            problem,
        })?;
        let zone = spec.time_zone.as_deref().unwrap_or("UTC");
        let schedule = Self {
            name: name.to_owned(),
            timetable: Timetable::parse(&spec.expression, zone)?,
            spec,
        };
        schedule.event(0, 1)?;
        Ok(schedule)
    }

    /// Returns the time of the firing after a task's position, or after a start at `now`.
    #[must_use]
    pub fn next_time(&self, position: Option<&Value>, now: TimestampMs) -> Option<String> {
        let last = position.and_then(|position| self.last_in(position));
        let last = last.unwrap_or(self.timetable.start(now.0 / 1_000));
        format_time(self.timetable.next(last)?)
    }

    /// Returns the time of the first firing after `now`.
    #[must_use]
    pub fn time_after(&self, now: TimestampMs) -> Option<String> {
        format_time(self.timetable.next(now.0 / 1_000)?)
    }

    /// Describes the firings of the next year whose local time occurs twice or never.
    #[must_use]
    pub fn warnings(&self, now: TimestampMs) -> Vec<String> {
        self.timetable.warnings(now.0 / 1_000)
    }

    /// Returns the event that stands for the firings from `first` to `last`.
    fn event(&self, first: i64, last: i64) -> Result<CloudEvent, Error> {
        let Self { name, spec, .. } = self;
        let attributes = json!({
            "id": format!("{name}-{first}"),
            "source": spec.source.clone().unwrap_or_else(|| format!("/schedules/{name}")),
            "type": spec.r#type.as_deref().unwrap_or("Scheduled Event"),
            "subject": spec.subject,
            "time": format_time(first),
            "misseduntil": format_time(last).filter(|_| last > first),
        });
        let data = serde_json::value::to_raw_value(spec.data.as_ref().unwrap_or(&json!({})))
            .map_err(|error| Error::Json {
                problem: error.to_string(),
            })?;
        CloudEvent::with_json(attributes, data)
    }

    fn position(&self, last: i64) -> Value {
        json!({"last": last, "expression": self.spec.expression, "time_zone": self.spec.time_zone})
    }

    /// Returns the time in a position, unless the position belongs to another timetable.
    fn last_in(&self, position: &Value) -> Option<i64> {
        position["last"]
            .as_i64()
            .filter(|last| self.position(*last) == *position)
    }
}

/// Schedules as a kind of deployment.
pub struct Schedules {
    clock: Arc<dyn Clock>,
    topics: Arc<dyn Topics>,
    node_start: TimestampMs,
}

impl Schedules {
    /// Creates the kind at the start of a node.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, topics: Arc<dyn Topics>) -> Self {
        Self {
            node_start: clock.now(),
            clock,
            topics,
        }
    }

    fn checked(&self, deployment: &Deployment) -> Result<Schedule, Error> {
        let schedule = Schedule::parse(&deployment.key.name, &deployment.spec)?;
        match self.topics.topic(&Buses::topic(&schedule.spec.bus)) {
            Some(_) => Ok(schedule),
            None => Err(Error::NoBus {
                bus: schedule.spec.bus,
            }),
        }
    }
}

#[async_trait]
impl Kind for Schedules {
    fn kind(&self) -> DeploymentKind {
        ScheduleSpec::KIND
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), TaskError> {
        let schedule = self.checked(deployment)?;
        let is_same = |(_, earlier): &(u32, Value)| {
            ScheduleSpec::deserialize(earlier).is_ok_and(|earlier| {
                earlier.expression == schedule.spec.expression
                    && earlier.time_zone == schedule.spec.time_zone
            })
        };
        // The other fields can change after the last firing.
        if deployment.history.last().is_some_and(is_same) {
            return Ok(());
        }
        let now = self.clock.now().0 / 1_000;
        let never = Error::Schedule {
            schedule: schedule.name,
            problem: format!(
                "no time in the future matches {:?} in the time zone {}, and it is {} now; choose a later time",
                schedule.spec.expression,
                schedule.spec.time_zone.as_deref().unwrap_or("UTC"),
                format_time(now).unwrap_or_default()
            ),
        };
        schedule.timetable.next(now).ok_or(never)?;
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, TaskError> {
        Err(TaskError::new(
            ErrorKind::Invalid,
            "a schedule reads no topic",
        ))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, TaskError> {
        let schedule = self.checked(deployment)?;
        let clock = self.clock.clone();
        let node_start = self.node_start;
        Ok(Work::Source(SourcePlan {
            outputs: vec![Buses::topic(&schedule.spec.bus)],
            partitions: 1,
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            tasks: vec!["0".to_owned()],
            secrets: Secrets::default(),
            reader: Box::new(move |_, position, _| {
                Ok(Box::new(Timer {
                    last: position.and_then(|position| schedule.last_in(&position)),
                    schedule: schedule.clone(),
                    clock: clock.clone(),
                    node_start,
                }))
            }),
        }))
    }
}

/// Reader of a schedule.
struct Timer {
    schedule: Schedule,
    clock: Arc<dyn Clock>,
    /// Firings before this time were missed in an outage.
    node_start: TimestampMs,
    /// Time of the last firing, or of the schedule's start.
    last: Option<i64>,
}

impl Timer {
    fn advance(&mut self, last: i64, outputs: Vec<SourceOutput>) -> SourceBatch {
        self.last = Some(last);
        SourceBatch {
            outputs,
            position: Some(self.schedule.position(last)),
            ..SourceBatch::default()
        }
    }
}

#[async_trait]
impl SourceReader for Timer {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut now_ms = self.clock.now().0;
        let Some(last) = self.last else {
            let start = self.schedule.timetable.start(now_ms / 1_000);
            return Ok(self.advance(start, Vec::new()));
        };
        let Some(due) = self.schedule.timetable.next(last) else {
            return Ok(SourceBatch {
                finished: true,
                ..self.advance(last, Vec::new())
            });
        };
        let due_ms = due.saturating_mul(1_000);
        while now_ms < due_ms {
            let deadline = Deadline::at_wall(TimestampMs(due_ms));
            idle(&*self.clock, deadline, std::future::pending::<()>()).await;
            now_ms = self.clock.now().0;
        }
        let now = now_ms / 1_000;
        let is_missed = due_ms < self.node_start.0 || now - due > DELAY_SECONDS_MAX;
        let last = if is_missed {
            self.schedule.timetable.latest(due, now)
        } else {
            due
        };
        let event = self.schedule.event(due, last).map_err(TaskError::from)?;
        let mut output = SourceOutput::default();
        push_event(&mut output.records, &event, TimestampMs(now_ms));
        Ok(self.advance(last, vec![output]))
    }
}
