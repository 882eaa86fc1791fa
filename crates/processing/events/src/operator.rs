//! Operators of a route in one partition: for a topic or a bus, and for an HTTP endpoint.

use crate::buses::Buses;
use crate::dispatch::Dispatcher;
use crate::queue::Event;
use crate::route::Route;
use crate::rule::{Content, Identity};
use crate::selector::header;
use crate::spec::Input;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_record::Columns;
use millstream_task::{Failure, Operator, OperatorError, Outcome, Output, Report};
use millstream_types::{Offset, TopicPartition};
use std::sync::Arc;

/// Maximum size of the contents of one batch.
const RESULTS_BYTES_MAX: usize = 16 << 20;
/// Header with the buses that an event has passed, separated by commas.
const BUSES: &str = "millstream.buses";

pub struct TopicOperator {
    pub route: Arc<Route>,
    pub partition: TopicPartition,
}

#[async_trait]
impl Operator for TopicOperator {
    fn begin_batch(&mut self, records: &Columns) -> usize {
        let largest = records.values.iter().flatten().map(<[u8]>::len).max();
        let bytes = match &self.route.target().content {
            Content::Template(template) => template.result_bytes_max(largest.unwrap_or(0)),
            Content::Constant(json) => json.len(),
            Content::Event | Content::Function(_) => return records.len(),
        };
        RESULTS_BYTES_MAX / bytes.max(1)
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let (mut output, failures) = self.route.contents(input, self.partition).await?;
        let from = self.route.rule.input.topic();
        let to = self.route.target().to.topic().unwrap_or_default();
        if let (Some(from), Some(_)) = (Buses::bus_of(&from), Buses::bus_of(&to)) {
            output = forward(input, &output, from, &to);
        }
        Ok(Outcome {
            outputs: vec![output],
            failures,
        })
    }
}

/// Returns whether an event has come through the bus that `topic` stores.
pub fn has_passed(records: &Columns, at: usize, topic: &str) -> bool {
    header(records, at, BUSES).is_some_and(|buses| {
        buses
            .split(',')
            .any(|bus| Some(bus) == Buses::bus_of(topic))
    })
}

/// Adds `bus` to the path of each event, and drops the events that would return to `topic`.
fn forward(input: &Columns, output: &Output, bus: &str, topic: &str) -> Output {
    let records = &output.records;
    let mut forwarded = Output::default();
    for (at, place) in output.inputs.iter().enumerate() {
        if has_passed(input, *place as usize, topic) {
            continue;
        }
        let before = header(input, *place as usize, BUSES);
        let path = before.map_or_else(|| bus.to_owned(), |before| format!("{before},{bus}"));
        let headers = records.headers.get(at).filter(|(name, _)| *name != BUSES);
        let headers = headers.chain([(BUSES, Some(path.as_bytes()))]);
        forwarded.records.push(
            records.timestamps[at],
            records.keys.get(at),
            records.values.get(at),
            headers,
        );
        forwarded.inputs.push(*place);
    }
    forwarded
}

pub struct HttpOperator {
    pub route: Arc<Route>,
    pub partition: TopicPartition,
    pub dispatcher: Dispatcher,
}

#[async_trait]
impl Operator for HttpOperator {
    fn report_to(&mut self, report: Report) {
        self.dispatcher.report_to(report);
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        self.dispatcher.wait_for_capacity().await?;
        self.route.prepare(input).await?;
        let mut outcome = Outcome::default();
        let mut events = Vec::new();
        let offsets = &input.offsets;
        for (event, input) in self
            .route
            .compute(input, event)
            .await?
            .into_iter()
            .zip(0u32..)
        {
            match event {
                _ if self.route.skips(self.partition, offsets[input as usize]) => {}
                Ok(event) => events.extend(event),
                Err(message) => outcome.failures.push(Failure { input, message }),
            }
        }
        self.dispatcher.push(&events).await?;
        Ok(outcome)
    }

    async fn changed(&mut self) {
        self.dispatcher.settled().await;
    }

    fn committable_offset(&self, processed: Offset) -> Offset {
        let first = self.dispatcher.first();
        first.map_or(processed, |first| processed.min(Offset(first)))
    }

    fn deferred(&self, committed: Offset) -> u64 {
        self.dispatcher.stored_below(committed.0) as u64
    }

    fn holds_retries(&self) -> bool {
        self.dispatcher.holds_retries()
    }

    fn abandoned(&self) -> (Columns, Vec<Failure>) {
        self.dispatcher.abandoned()
    }

    fn clear_abandoned(&mut self, count: usize) {
        self.dispatcher.forget(count);
    }

    async fn close(&mut self) -> Result<(), OperatorError> {
        self.dispatcher.stop().await;
        Ok(())
    }
}

/// Returns a record as an event to deliver, if it matches.
fn event(route: &Route, input: &Columns, at: usize) -> Result<Option<Event>, String> {
    if route.accepted(input, at)?.is_none() {
        return Ok(None);
    }
    let subject = match &route.rule.input {
        Input::Bus(_) => {
            let Identity {
                source, subject, ..
            } = Identity::of(input.values.get(at));
            subject.map(|subject| format!("{source}\n{subject}").into())
        }
        Input::Topic(_) => input.keys.get(at).map(Bytes::copy_from_slice),
    };
    let mut record = Columns::default();
    record.push_from(input, at);
    Ok(Some(Event {
        offset: input.offsets[at],
        subject,
        record,
        received: route.services.ports.runtime.clock.now(),
    }))
}
