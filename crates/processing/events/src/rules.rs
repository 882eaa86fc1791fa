//! Rules as a kind of deployment.
//!
//! Each target is a lane with the target's id as its name. A replay and a redelivery are further
//! lanes of the target, `<id>:replay-<number>` and `<id>:redelivery`, whose spans have an end.

mod dead_letters;
mod repeat;
mod trace;

pub use dead_letters::LetterCounts;
pub use repeat::Repeat;

use crate::connection::Connections;
use crate::delivery::{Delivery, Endpoint};
use crate::dispatch::{Dispatcher, Receiver};
use crate::error::Error;
use crate::operator::{HttpOperator, TopicOperator};
use crate::retry_topic::{RetryTopic, RulePartition};
use crate::route::{Route, Source, reference};
use crate::rule::{Content, Rule};
use crate::selector;
use crate::spec::{Input, RuleSpec, Target};
use async_trait::async_trait;
use millstream_runtime::Runtime;
use millstream_schema::{Registry, SchemaCache, value_subject};
use millstream_secret::Environment;
use millstream_sender::Sender;
use millstream_task::object::{Effect, Footprint, ObjectKind};
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, DeploymentSpec, Error as TaskError, FanOutPlan,
    FunctionRunner, FunctionUse, Impact, Kind, Lane, Operator, Plan, Span, StartAt, TopicView,
    Topics, Work,
};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Suffix of the lane that reads a target's dead letters.
const REDELIVERY: &str = ":redelivery";
/// Name of the span that starts at the last change of the pattern. No lane reads it.
const PATTERN_SPAN: &str = ":pattern";
/// Name of each span of dead letters that are sent even if their origin is gone. A deploy ends it.
const UNCHECKED_SPAN: &str = ":unchecked";
/// Name of each span of the input in which the rule was disabled. The current one has no end.
const DISABLED_SPAN: &str = ":disabled";
/// Number of such spans that a rule remembers.
const DISABLED_SPANS_MAX: usize = 16;

/// Ports of rules.
pub struct RulePorts {
    pub runtime: Runtime,
    pub topics: Arc<dyn Topics>,
    /// Source of the secrets that targets and connections refer to.
    pub environment: Environment,
    pub connections: Arc<dyn Connections>,
    pub sender: Arc<Sender>,
    pub functions: Arc<dyn FunctionRunner>,
    pub registry: Arc<dyn Registry>,
}

/// Parts that all rules of a node share.
pub(crate) struct Services {
    pub ports: RulePorts,
    pub retries: Arc<RetryTopic>,
    pub schemas: SchemaCache,
}

/// Kind of deployment that sends the events which match a pattern to targets.
#[derive(Clone)]
pub struct Rules(Arc<Services>);

impl Rules {
    #[must_use]
    pub fn new(ports: RulePorts) -> Self {
        Self(Arc::new(Services {
            retries: Arc::new(RetryTopic::new(ports.runtime.clone(), ports.topics.clone())),
            schemas: SchemaCache::new(ports.registry.clone()),
            ports,
        }))
    }

    /// Returns the lanes of a rule. `waiting` has the owners of its events in the retry topic.
    fn lanes(
        &self,
        rule: &Arc<Rule>,
        spans: &[Span],
        waiting: &[(RulePartition, Vec<i64>)],
    ) -> Vec<Lane> {
        let mut lanes = Vec::with_capacity(rule.targets.len());
        for (number, target) in rule.targets.iter().enumerate() {
            let repeats = spans
                .iter()
                .filter(|span| span.end.is_some() && target_of(span) == target.id);
            for name in std::iter::once(&target.id).chain(repeats.map(|span| &span.lane)) {
                let (source, input) = match &name[target.id.len()..] {
                    "" => (Source::Input, rule.input.topic()),
                    REDELIVERY => (Source::DeadLetters, target.dead_letter_topic.clone()),
                    _ => (Source::Replay, rule.input.topic()),
                };
                let topic = self.0.ports.topics.topic(&input);
                if topic.is_none() && source != Source::Input {
                    continue;
                }
                let mut route = Route::new(self.0.clone(), rule.clone(), number, source);
                if source == Source::Input {
                    route.skipped = disabled_spans(spans);
                } else {
                    let unchecked = spans.iter().filter(|span| span.lane == UNCHECKED_SPAN);
                    route.unchecked = unchecked.cloned().collect();
                }
                let route = Arc::new(route);
                let output = target.to.topic();
                let first_retry = |partition: TopicPartition| {
                    let owner = RulePartition::new(&rule.name, name, partition);
                    let (_, offsets) = waiting.iter().find(|(known, _)| *known == owner)?;
                    let first = Offset(offsets.iter().copied().min().unwrap_or(i64::MAX));
                    output.is_none().then_some((partition, first))
                };
                let lane = name.clone();
                let span = spans.iter().find(|span| span.lane == *name);
                let has_start = output.is_none() || span.is_some_and(|span| span.topic.is_some());
                let starts_late = rule.from.map_or(has_start, |from| from == StartAt::Latest);
                lanes.push(Lane {
                    name: name.clone(),
                    target: target.id.clone(),
                    input,
                    reads_dead_letters: source == Source::DeadLetters,
                    skips_initial_rows: source == Source::Input && starts_late,
                    span: span.cloned(),
                    filter: route.clone(),
                    selector: selector::build,
                    backlog: topic
                        .iter()
                        .flat_map(TopicView::topic_partitions)
                        .filter_map(first_retry)
                        .collect(),
                    output,
                    dead_letter_topic: target.dead_letter_topic.clone(),
                    operator: Box::new(move |partition| operator(route.clone(), &lane, partition)),
                });
            }
        }
        lanes
    }

    /// Checks that the buses, connections, destinations and functions of a rule exist.
    async fn check_references(&self, rule: &Rule) -> Result<(), TaskError> {
        let ports = &self.0.ports;
        if let Input::Bus(bus) = &rule.input {
            self.bus(bus)?;
        }
        for target in &rule.targets {
            match &target.to {
                Target::Topic(_) => {}
                Target::Bus(bus) => drop(self.bus(bus)?),
                Target::Queue(queue) => self.check_queue(queue)?,
                to => drop(Endpoint::look_up(&*ports.connections, to)?),
            }
            if let Content::Function(name) = &target.content {
                ports
                    .functions
                    .open(&reference(name), FunctionUse::Rule)
                    .await?;
            }
        }
        Ok(())
    }

    fn check_queue(&self, name: &str) -> Result<(), Error> {
        let queue = self.0.ports.connections.queue(name);
        match crate::WorkQueue::refusal_of_rules(queue.as_ref()) {
            None => Ok(()),
            Some(reason) => Err(Error::Queue {
                queue: name.to_owned(),
                exists: queue.is_some(),
                reason,
            }),
        }
    }

    fn bus(&self, bus: &str) -> Result<TopicView, Error> {
        let topic = self.0.ports.topics.topic(&crate::Buses::topic(bus));
        topic.ok_or_else(|| Error::NoBus {
            bus: bus.to_owned(),
        })
    }

    /// Returns the span of a lane that starts with the next event.
    async fn span_from_now(&self, rule: &Rule, lane: &str) -> Result<Span, TaskError> {
        let topics = self.0.ports.topics.as_ref();
        let mut span = match topics.topic(&rule.input.topic()) {
            Some(topic) => Span::of(topics, &topic).await?,
            None => Span::default(),
        };
        span.start = span.end.take().unwrap_or_default();
        span.lane = lane.to_owned();
        Ok(span)
    }

    /// Begins a span if the rule becomes disabled, and ends it if the rule becomes enabled. So the
    /// state at an event's arrival decides, however far a target lags.
    async fn next_disabled_spans(
        &self,
        rule: &Rule,
        previous: Option<&[Span]>,
    ) -> Result<Vec<Span>, TaskError> {
        let mut spans = disabled_spans(previous.unwrap_or_default());
        let was_disabled = spans.last().is_some_and(|last| last.end.is_none());
        if was_disabled == rule.is_disabled {
            return Ok(spans);
        }
        let mut span = self.span_from_now(rule, DISABLED_SPAN).await?;
        if was_disabled {
            let open = spans.pop().filter(|open| open.topic == span.topic);
            let start = open.map(|open| open.start).unwrap_or_default();
            span.end = Some(std::mem::replace(&mut span.start, start));
        } else if previous.is_none() {
            // A rule that starts disabled skips the stored events too.
            span.start.clear();
        }
        spans.push(span);
        if spans.len() > DISABLED_SPANS_MAX {
            spans.remove(0);
        }
        Ok(spans)
    }
}

#[async_trait]
impl Kind for Rules {
    fn kind(&self) -> DeploymentKind {
        RuleSpec::KIND
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), TaskError> {
        let rule = Arc::new(Rule::parse(&deployment.key.name, &deployment.spec)?);
        self.check_references(&rule).await?;
        for target in &rule.targets {
            if let (Target::Topic(topic), true) = (&target.to, target.same_schema) {
                let registry = &self.0.ports.registry;
                let checked = registry.check_copy(&rule.input.topic(), &value_subject(topic));
                checked.map_err(|error| TaskError::new(error.kind(), error.to_string()))?;
            }
        }
        // A lane is past its stored events, and only an HTTP target of their partition retries them.
        let waiting = self.0.retries.waiting(&rule.name).await?;
        let mut events = 0;
        for lane in self.lanes(&rule, &deployment.spans, &waiting) {
            for (owner, offsets) in waiting
                .iter()
                .filter(|(owner, _)| owner.lane() == lane.name)
            {
                let retries = |(partition, _): &(TopicPartition, Offset)| {
                    RulePartition::new(&rule.name, &lane.name, *partition) == *owner
                };
                if !lane.backlog.iter().any(retries) {
                    events += offsets.len();
                }
            }
        }
        if events > 0 {
            let rule = rule.name.clone();
            return Err(Error::Undelivered { rule, events }.into());
        }
        self.check_stranded(&rule, deployment).await
    }

    async fn impact(
        &self,
        current: &Deployment,
        next: Option<&Deployment>,
    ) -> Result<Impact, TaskError> {
        let mut lost = Vec::new();
        let mut typed = Vec::new();
        match (RuleSpec::of(current), next.map(RuleSpec::of)) {
            (_, None) => lost.push("its progress".to_owned()),
            (Some(old), Some(Some(new))) if old.input.topic() != new.input.topic() => {
                lost.push(format!("its progress in {}", old.input.topic()));
            }
            (Some(old), Some(Some(new))) => {
                let kept = new.all_targets();
                let mut removed = old.all_targets();
                removed.retain(|target| kept.iter().all(|one| one.id != target.id));
                let known = old.all_targets();
                let added = kept
                    .iter()
                    .filter(|one| known.iter().all(|it| it.id != one.id));
                for target in added.filter(|_| new.from == Some(StartAt::Earliest)) {
                    typed.extend(match target.receivers().iter().find_map(Target::topic) {
                        Some(topic) => Some(Effect::Replay(topic)),
                        // A renamed target sends the stored events again.
                        None => (!removed.is_empty()).then_some(Effect::Restart),
                    });
                }
                let progress = |id: &str| format!("the progress of its target {id}");
                lost.extend(removed.iter().map(|target| progress(&target.id)));
            }
            _ => {}
        }
        let loss = |lost: String| format!("{lost}, with the events that are not delivered yet");
        Ok(Impact {
            losses: lost.into_iter().map(loss).collect(),
            typed,
            ..Impact::default()
        })
    }

    async fn spans(&self, next: &Deployment) -> Result<Vec<Span>, TaskError> {
        let spec = RuleSpec::parse(&next.key.name, &next.spec)?;
        let rule = Rule::new(&next.key.name, &spec)?;
        let previous = next
            .history
            .last()
            .and_then(|(_, spec)| RuleSpec::deserialize(spec).ok());
        let previous = previous.filter(|previous| previous.input.topic() == rule.input.topic());
        let known = previous
            .as_ref()
            .map(RuleSpec::all_targets)
            .unwrap_or_default();
        let stored = previous.is_some().then_some(next.spans.as_slice());
        let mut spans = self.next_disabled_spans(&rule, stored).await?;
        for target in &rule.targets {
            let is_new_to_topic = previous.is_none() && target.to.topic().is_some();
            if known.iter().any(|known| known.id == target.id) {
                spans.extend(
                    next.spans
                        .iter()
                        .filter(|span| target_of(span) == target.id)
                        .cloned(),
                );
            } else if rule
                .from
                .map_or(is_new_to_topic, |from| from == StartAt::Earliest)
            {
                spans.push(Span {
                    lane: target.id.clone(),
                    ..Span::default()
                });
            } else {
                spans.push(self.span_from_now(&rule, &target.id).await?);
            }
        }
        let has_changed = previous.is_some_and(|previous| {
            previous.pattern != spec.pattern || previous.envelope != rule.envelope
        });
        if has_changed {
            spans.push(self.span_from_now(&rule, PATTERN_SPAN).await?);
        } else {
            spans.extend(
                next.spans
                    .iter()
                    .find(|span| span.lane == PATTERN_SPAN)
                    .cloned(),
            );
        }
        Ok(spans)
    }

    fn footprint(&self, deployment: &Deployment) -> Footprint {
        crate::objects::RuleObjects.footprint_of(&deployment.key.name, &deployment.spec)
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, TaskError> {
        Err(TaskError::new(
            ErrorKind::Internal,
            "a rule has lanes instead of one plan",
        ))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, TaskError> {
        let rule = Arc::new(Rule::parse(&deployment.key.name, &deployment.spec)?);
        for target in &rule.targets {
            // A missing variable of the node stops the rule before events use up their attempts.
            if let Target::Http(http) = &target.to {
                Endpoint::of(http.clone()).resolve(&self.0.ports.environment, &rule.name)?;
            }
            if let (Target::Topic(topic), true) = (&target.to, target.same_schema) {
                let registry = &self.0.ports.registry;
                registry
                    .copy_versions(
                        &rule.input.topic(),
                        &value_subject(topic),
                        &mut BTreeSet::new(),
                    )
                    .await
                    .map_err(|error| TaskError::new(error.kind(), error.to_string()))?;
            }
        }
        let waiting = self.0.retries.waiting(&rule.name).await?;
        let lanes = self.lanes(&rule, &deployment.spans, &waiting);
        for (owner, offsets) in &waiting {
            if lanes.iter().all(|lane| lane.name != owner.lane()) {
                self.0.retries.remove(owner, offsets).await?;
            }
        }
        let input = rule.input.topic();
        Ok(Work::FanOut(FanOutPlan { input, lanes }))
    }

    async fn has_state(&self, key: &DeploymentKey) -> bool {
        let waiting = self.0.retries.waiting(&key.name).await;
        !waiting.is_ok_and(|all| all.iter().all(|(_, offsets)| offsets.is_empty()))
    }

    async fn forget(&self, key: &DeploymentKey) -> Result<(), TaskError> {
        for (owner, offsets) in self.0.retries.waiting(&key.name).await? {
            self.0.retries.remove(&owner, &offsets).await?;
        }
        Ok(())
    }
}

/// Returns the reasons why an event does not match a rule. There are none if it matches.
///
/// # Errors
/// [`Error::Spec`] and [`Error::Field`] for an invalid spec; [`Error::Unreadable`].
pub fn test(name: &str, spec: &Value, event: &[u8]) -> Result<Vec<String>, Error> {
    let spec = RuleSpec::parse(name, spec)?;
    let rule = Rule::new(name, &spec)?;
    let mut reasons = mismatches(spec, event)?;
    reasons.extend(rule.is_disabled.then(|| "the rule is disabled".to_owned()));
    Ok(reasons)
}

/// Returns the reasons why an event does not match the pattern of a valid rule.
fn mismatches(spec: RuleSpec, event: &[u8]) -> Result<Vec<String>, Error> {
    let event = spec.envelope.wrap(event);
    millstream_pattern::explain(&spec.pattern.into(), &event).map_err(Error::unreadable)
}

fn disabled_spans(spans: &[Span]) -> Vec<Span> {
    let disabled = spans.iter().filter(|span| span.lane == DISABLED_SPAN);
    disabled.cloned().collect()
}

fn target_of(span: &Span) -> &str {
    span.lane.split(':').next().unwrap_or_default()
}

fn operator(route: Arc<Route>, lane: &str, partition: TopicPartition) -> Box<dyn Operator> {
    if route.target().to.topic().is_some() {
        return Box::new(TopicOperator { route, partition });
    }
    let dispatcher = Dispatcher::start(Receiver {
        delivery: Delivery::new(route.clone(), partition),
        topic: route.services.retries.clone(),
        owner: RulePartition::new(&route.rule.name, lane, partition),
    });
    Box::new(HttpOperator {
        route,
        partition,
        dispatcher,
    })
}
