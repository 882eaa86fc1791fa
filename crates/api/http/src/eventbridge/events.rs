//! `PutEvents` and `TestEventPattern`.

use super::arn::bus_name;
use super::{Answer, AwsError, Call};
use crate::v1::buses::event_id;
use millstream_access::{Right, Transfer};
use millstream_events::envelope::Entry;
use millstream_events::{Buses, CloudEvent, Error as BusError};
use millstream_pattern::{Event, Pattern};
use millstream_task::Error;
use millstream_telemetry::catalogue::EVENTS_IN;
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Limit of EventBridge.
const ENTRIES_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct PutEvents {
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TestEventPattern {
    event_pattern: String,
    event: String,
}

impl Call {
    /// The events get new ids and so cannot be duplicates. Therefore any node can append them.
    pub(super) async fn put_events(&self) -> Answer {
        let PutEvents { entries } = self.input()?;
        let count = entries.len();
        if !(1..=ENTRIES_MAX).contains(&count) {
            return Err(AwsError::invalid(format!(
                "Entries has {count} items: expected 1 to {ENTRIES_MAX}"
            )));
        }
        let clock = &self.node.runtime.clock;
        let mut results = vec![Value::Null; count];
        let mut by_bus: BTreeMap<&str, (Vec<usize>, Vec<CloudEvent>)> = BTreeMap::new();
        for (place, entry) in entries.iter().enumerate() {
            let (places, events) = by_bus
                .entry(bus_name(entry.event_bus_name.as_deref()))
                .or_default();
            match entry.to_event(&event_id(&self.node), clock.now()) {
                Ok(event) => {
                    results[place] = json!({"EventId": event.id()});
                    places.push(place);
                    events.push(event);
                }
                Err(error) => results[place] = failed_entry(&refusal(&error)),
            }
        }
        for bus in by_bus.keys() {
            self.caller.require(Right::Write(&Buses::topic(bus)))?;
            self.create_if_default(bus).await?;
        }
        self.caller.pace(Transfer::Produce, self.body.len()).await;
        for (bus, (places, events)) in by_bus {
            let outcomes = Buses::append_new(&*self.node.topics, bus, &events, clock.now()).await;
            for (place, outcome) in places.into_iter().zip(outcomes) {
                match outcome {
                    Ok(()) => self.node.metrics.counter(&EVENTS_IN, &[bus]).inc(),
                    Err(error) => results[place] = failed_entry(&error.into()),
                }
            }
        }
        let failed = results
            .iter()
            .filter(|one| one["EventId"].is_null())
            .count();
        Ok(json!({"FailedEntryCount": failed, "Entries": results}))
    }

    pub(super) async fn test_event_pattern(&self) -> Answer {
        let input: TestEventPattern = self.input()?;
        let test = async move {
            let pattern = parse_pattern(&input.event_pattern)?;
            let matches =
                Event::parse(input.event.as_bytes()).and_then(|event| pattern.matches(&event));
            let matches = matches.map_err(|error| AwsError::invalid(error.to_string()))?;
            Answer::Ok(json!({"Result": matches}))
        };
        let tested = self.node.runtime.compute.run(test).await;
        tested.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?
    }
}

pub fn parse_pattern(text: &str) -> Answer<Pattern> {
    Pattern::parse(text.as_bytes())
        .map_err(|error| AwsError::new("InvalidEventPatternException", error.to_string()))
}

fn refusal(error: &BusError) -> AwsError {
    let is_detail = matches!(error, BusError::Detail { .. } | BusError::Unreadable { .. });
    AwsError::new(
        if is_detail {
            "MalformedDetail"
        } else {
            "InvalidArgument"
        },
        error.to_string(),
    )
}

fn failed_entry(error: &AwsError) -> Value {
    json!({"ErrorCode": error.code, "ErrorMessage": error.message})
}
