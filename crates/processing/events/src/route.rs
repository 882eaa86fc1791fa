//! The way of events to one target of a rule. The task runtime runs it as a lane.

use crate::retry_topic::read_from;
use crate::rule::{Content, Rule, RuleTarget};
use crate::rules::Services;
use crate::selector::origin_of;
use crate::spec::Envelope;
use crate::values::Values;
use bytes::Bytes;
use millstream_record::Columns;
use millstream_schema::{Error as SchemaError, IdHeader, value_subject};
use millstream_task::{
    Bisection, CallSite, Failure, FunctionReference, FunctionUse, ORIGIN_HEADERS, OpenFunction,
    OperatorError, Outcome, Output, Span,
};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OnceCell};

/// Time after which a route lets other work use its compute thread.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// Origin of the events of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Input,
    /// A span of the input, once more.
    Replay,
    /// The dead letters of the target.
    DeadLetters,
}

pub struct Route {
    pub services: Arc<Services>,
    pub rule: Arc<Rule>,
    pub source: Source,
    /// Set if the selector has not applied the pattern.
    pub matches_itself: bool,
    /// Spans of the input whose events the target does not get.
    pub skipped: Vec<Span>,
    /// Spans of dead letters that a user has accepted without their origin.
    pub unchecked: Vec<Span>,
    pub values: Values,
    /// Ids of the schemas that a target with `same_schema` has got.
    copied_ids: Mutex<BTreeSet<i32>>,
    target: usize,
    function: OnceCell<Arc<dyn OpenFunction>>,
}

impl Route {
    pub fn new(services: Arc<Services>, rule: Arc<Rule>, target: usize, source: Source) -> Self {
        Self {
            matches_itself: source == Source::DeadLetters || rule.pattern.is_costly(),
            skipped: Vec::new(),
            unchecked: Vec::new(),
            values: Values::new(&services.schemas, &rule.input.topic()),
            copied_ids: Mutex::default(),
            services,
            rule,
            source,
            target,
            function: OnceCell::new(),
        }
    }

    pub fn target(&self) -> &RuleTarget {
        &self.rule.targets[self.target]
    }

    /// Returns the JSON of a selected record, if it matches. The error says why it cannot be read.
    pub fn accepted<'a>(
        &self,
        records: &'a Columns,
        at: usize,
    ) -> Result<Option<Cow<'a, [u8]>>, String> {
        let json = self
            .values
            .json(records, at)
            .map_err(|error| error.to_string())?;
        // The selector passes a record on if it does not know its schema yet.
        let has_matched = !self.matches_itself && matches!(json, Cow::Borrowed(_));
        let matches = has_matched || self.rule.matches(&json)?;
        if !matches && self.source == Source::DeadLetters {
            // It stays a dead letter, because nobody has got it.
            return Err("the event does not match the present pattern".to_owned());
        }
        Ok(matches.then_some(json))
    }

    /// Waits for the schemas of records, and registers them for a target with `same_schema`.
    pub async fn prepare(&self, records: &Columns) -> Result<(), OperatorError> {
        let failure = |error: SchemaError| OperatorError::new(error.kind(), error.to_string());
        let registry = &self.services.ports.registry;
        self.values
            .catch_up(records, registry.as_ref())
            .await
            .map_err(failure)?;
        if self.target().same_schema
            && let Some(topic) = self.target().to.topic()
        {
            let mut copied = self.copied_ids.lock().await;
            registry
                .copy_versions(
                    &self.rule.input.topic(),
                    &value_subject(&topic),
                    &mut copied,
                )
                .await
                .map_err(failure)?;
        }
        Ok(())
    }

    /// Returns whether an event arrived while the rule was disabled.
    pub fn skips(&self, partition: TopicPartition, offset: i64) -> bool {
        contains(&self.skipped, partition, offset)
    }

    /// Applies `work` to each record on a compute thread.
    pub async fn compute<T: Send + 'static>(
        self: &Arc<Self>,
        records: &Columns,
        work: fn(&Self, &Columns, usize) -> T,
    ) -> Result<Vec<T>, OperatorError> {
        let this = self.clone();
        let records = records.clone();
        let results = self.services.ports.runtime.compute.run(async move {
            let clock = &this.services.ports.runtime.clock;
            let mut results = Vec::with_capacity(records.len());
            let mut since = clock.elapsed();
            for at in 0..records.len() {
                results.push(work(&this, &records, at));
                if clock.elapsed().saturating_sub(since) >= TIME_SLICE {
                    tokio::task::yield_now().await;
                    since = clock.elapsed();
                }
            }
            results
        });
        results
            .await
            .map_err(|lost| OperatorError::new(ErrorKind::Unavailable, lost.to_string()))
    }

    /// Returns the content for each matching event, and the events for which there is none.
    pub async fn contents(
        self: &Arc<Self>,
        input: &Columns,
        partition: TopicPartition,
    ) -> Result<(Output, Vec<Failure>), OperatorError> {
        self.prepare(input).await?;
        let is_plain = input
            .values
            .iter()
            .flatten()
            .all(|value| value.starts_with(b"{"));
        let contents: Vec<_> = if self.is_copy() && is_plain && !self.matches_itself {
            (0..input.len()).map(|at| self.content(input, at)).collect()
        } else {
            self.compute(input, Self::content).await?
        };
        let is_genuine = self.check_origins(input, partition).await?;
        let mut output = Output::default();
        let mut failures = Vec::new();
        for ((at, content), place) in contents.into_iter().enumerate().zip(0u32..) {
            match content {
                _ if self.skips(partition, input.offsets[at]) => {}
                Ok(None) => {}
                Ok(Some(_)) if !is_genuine[at] => {
                    let message = "the input of the rule does not have this event at the origin that its dead letter names".to_owned();
                    failures.push(Failure {
                        input: place,
                        message,
                    });
                }
                Ok(Some(value)) => {
                    let is_stored = input.values.get(at) == Some(&value[..]);
                    let headers = input.headers.get(at).filter(|(name, _)| {
                        (self.source != Source::DeadLetters || !name.starts_with(ORIGIN_HEADERS))
                            && (is_stored || *name != IdHeader::Value.name())
                    });
                    output.records.push(
                        input.timestamps[at],
                        input.keys.get(at),
                        Some(&value),
                        headers,
                    );
                    output.inputs.push(place);
                }
                Err(message) => failures.push(Failure {
                    input: place,
                    message,
                }),
            }
        }
        if let Content::Function(name) = &self.target().content {
            output.records.offsets = output
                .inputs
                .iter()
                .map(|at| input.offsets[*at as usize])
                .collect();
            output = self
                .call(name, partition.partition, &output, &mut failures)
                .await?;
        }
        if self.target().same_schema && !self.is_copy() {
            output = self.values.encode(input, &output, &mut failures);
        }
        Ok((output, failures))
    }

    fn is_copy(&self) -> bool {
        matches!(self.target().content, Content::Event)
            && self.rule.envelope == Envelope::CloudEvents
    }

    fn content(&self, input: &Columns, at: usize) -> Result<Option<Bytes>, String> {
        let Some(json) = self.accepted(input, at)? else {
            return Ok(None);
        };
        if self.target().same_schema && self.is_copy() {
            return Ok(input.values.get(at).map(Bytes::copy_from_slice));
        }
        self.rule
            .content(self.target(), &json, input.timestamps[at])
            .map(Some)
    }

    /// Returns for each record whether it is from the rule's input. Without this check, a writer of
    /// the dead-letter topic could choose what a redelivery sends.
    async fn check_origins(
        &self,
        input: &Columns,
        letters: TopicPartition,
    ) -> Result<Vec<bool>, OperatorError> {
        if self.source != Source::DeadLetters {
            return Ok(vec![true; input.len()]);
        }
        let topics = self.services.ports.topics.as_ref();
        let topic = topics.topic(&self.rule.input.topic());
        let origin = |at: usize| {
            let (index, offset) = origin_of(input, at)?;
            Some((topic.as_ref()?.topic_partitions().nth(index)?, offset))
        };
        let mut all = vec![false; input.len()];
        for (at, is_genuine) in all.iter_mut().enumerate() {
            let Some((partition, offset)) = origin(at) else {
                continue;
            };
            *is_genuine = match read_from(topics, partition, offset).await {
                Ok(found) if found.offsets.first() == Some(&offset.0) => {
                    found.values.get(0) == input.values.get(at)
                }
                Err(error) if error.kind.is_retriable() => return Err(error.into()),
                _ => contains(&self.unchecked, letters, input.offsets[at]),
            };
        }
        Ok(all)
    }

    /// Calls the function. After a trap, bisection finds the events that cause it.
    async fn call(
        &self,
        name: &str,
        partition: PartitionIndex,
        events: &Output,
        failures: &mut Vec<Failure>,
    ) -> Result<Output, OperatorError> {
        let reference = reference(name);
        let open = || {
            self.services
                .ports
                .functions
                .open(&reference, FunctionUse::Rule)
        };
        let function = self.function.get_or_try_init(open).await?;
        let topic = self.rule.input.topic();
        let origin = CallSite {
            topic: &topic,
            partition,
        };
        let mut results = Output::default();
        let mut bisection = Bisection::new(events.inputs.len());
        while let Some(range) = bisection.next_part() {
            let mut part = Columns::default();
            range
                .clone()
                .for_each(|at| part.push_from(&events.records, at));
            match function.call(origin, &part).await {
                Ok(outcome) => collect(
                    name,
                    outcome,
                    &events.inputs[range],
                    (&mut results, &mut *failures),
                ),
                Err(error) if error.kind != ErrorKind::Guest => return Err(error),
                Err(_) if bisection.split(&range) => {}
                Err(error) => failures.push(Failure {
                    input: events.inputs[range.start],
                    message: error.message,
                }),
            }
        }
        Ok(results)
    }
}

fn contains(spans: &[Span], partition: TopicPartition, offset: i64) -> bool {
    let has_offset = |span: &Span| span.range(partition).contains(&Offset(offset));
    spans.iter().any(has_offset)
}

/// Names a function as it is deployed at the time of each call.
pub fn reference(name: &str) -> FunctionReference {
    FunctionReference {
        name: name.to_owned(),
        component: None,
        script: None,
    }
}

/// Adds the outcome of a function for the events at `places`.
fn collect(
    function: &str,
    mut outcome: Outcome,
    places: &[u32],
    (results, failures): (&mut Output, &mut Vec<Failure>),
) {
    let output = outcome.outputs.pop().unwrap_or_default();
    let mut at = 0;
    for same in output.inputs.chunk_by(|a, b| a == b) {
        if let ([_], Some(place)) = (same, places.get(same[0] as usize)) {
            results.records.push_from(&output.records, at);
            results.inputs.push(*place);
        } else {
            let message = format!(
                "function {function:?} returned {} records for one event; a rule takes at most one",
                same.len()
            );
            outcome.failures.push(Failure {
                input: same[0],
                message,
            });
        }
        at += same.len();
    }
    failures.extend(outcome.failures.into_iter().filter_map(|failure| {
        let input = *places.get(failure.input as usize)?;
        Some(Failure { input, ..failure })
    }));
}
