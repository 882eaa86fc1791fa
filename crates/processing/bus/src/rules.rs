//! Rules as a kind of deployment, and tests of events against rules.

use crate::delivery::Delivery;
use crate::dispatch::{Dispatcher, Route};
use crate::error::Error;
use crate::operator::RuleOperator;
use crate::retry_topic::{RetryTopic, RulePartition};
use crate::spec::{Http, Input, RuleSpec, Target, ValidatedRule};
use async_trait::async_trait;
use millstream_pattern::{Event, Matcher};
use millstream_runtime::Runtime;
use millstream_task::secret::{self, Environment, Secrets};
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, Error as TaskError, ErrorPolicy, Guarantee, Kind,
    Operator, Plan, TopicView, Topics,
};
use serde_json::Value;
use std::sync::Arc;

/// Bytes of log per batch.
const BATCH_BYTES: usize = 1 << 20;
/// Content type of HTTP deliveries.
const CLOUD_EVENT: &str = "application/cloudevents+json";
const JSON: &str = "application/json";

/// Kind of deployment whose operator matches an event pattern.
pub struct Rules {
    runtime: Runtime,
    topics: Arc<dyn Topics>,
    retries: Arc<RetryTopic>,
    environment: Environment,
}

impl Rules {
    /// Creates the kind. Secrets in targets are resolved from `environment`.
    #[must_use]
    pub fn new(runtime: Runtime, topics: Arc<dyn Topics>, environment: Environment) -> Self {
        let retries = Arc::new(RetryTopic::new(runtime.clone(), topics.clone()));
        Self {
            runtime,
            topics,
            retries,
            environment,
        }
    }

    /// Resolves the secrets of an endpoint.
    fn resolved(&self, rule: &str, http: &Http) -> Result<(Http, Secrets), TaskError> {
        let named = serde_json::to_value(http).map_err(|error| unreadable(rule, &error))?;
        let (resolved, secrets) = secret::resolve(&named, &[], &self.environment)?;
        let http: Http =
            serde_json::from_value(resolved).map_err(|error| unreadable(rule, &error))?;
        http.check(rule)
            .map_err(|error| TaskError::new(error.kind(), secrets.mask_in(&error.to_string())))?;
        Ok((http, secrets))
    }
}

fn unreadable(rule: &str, error: &serde_json::Error) -> TaskError {
    Error::Spec {
        rule: rule.to_owned(),
        problem: error.to_string(),
    }
    .into()
}

#[async_trait]
impl Kind for Rules {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Rule
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), TaskError> {
        let checked = RuleSpec::of(deployment)?;
        let rule = &deployment.key.name;
        let input = self.topics.topic(&checked.spec.input.topic());
        if let (Input::Bus(bus), None) = (&checked.spec.input, &input) {
            return Err(Error::NoBus { bus: bus.clone() }.into());
        }
        // The progress of the rule is past its stored events, and only an HTTP target of their
        // partition retries them.
        let retried = input.filter(|_| matches!(checked.spec.target, Target::Http(_)));
        let partitions = retried.iter().flat_map(TopicView::topic_partitions);
        let owners: Vec<RulePartition> = partitions
            .map(|partition| RulePartition::new(rule, partition))
            .collect();
        match self.retries.count_outside(rule, &owners).await? {
            0 => Ok(()),
            events => Err(Error::Undelivered {
                rule: rule.clone(),
                events,
            }
            .into()),
        }
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, TaskError> {
        let checked = Arc::new(RuleSpec::of(deployment)?);
        let spec = &checked.spec;
        let (outputs, delivery) = match &spec.target {
            Target::Topic(topic) => (vec![topic.clone()], None),
            Target::Http(http) => {
                let http = self.resolved(&deployment.key.name, http)?;
                let delivery = Delivery::new(
                    self.runtime.clone(),
                    http,
                    content_type(&checked),
                    spec.retry,
                )?;
                (Vec::new(), Some(delivery))
            }
        };
        // An HTTP delivery cannot be rolled back.
        let guarantee = if outputs.is_empty() {
            Guarantee::AtLeastOnce
        } else {
            Guarantee::ExactlyOnce
        };
        let rule = checked.clone();
        let retries = self.retries.clone();
        let name = deployment.key.name.clone();
        let runtime = self.runtime.clone();
        Ok(Plan {
            inputs: vec![spec.input.topic()],
            outputs,
            policy: ErrorPolicy::DeadLetter,
            dead_letter_topic: Some(spec.dead_letter_topic().to_owned()),
            guarantee,
            commit_interval: None,
            start_at: spec.from,
            batch_bytes_max: BATCH_BYTES,
            operator: Box::new(move |partition| {
                let route = delivery.clone().map(|delivery| Route {
                    rule: rule.clone(),
                    delivery,
                    topic: retries.clone(),
                    owner: RulePartition::new(&name, partition),
                });
                let operator = RuleOperator {
                    runtime: runtime.clone(),
                    rule: rule.clone(),
                    dispatch: route.map(Dispatcher::start),
                };
                Ok(Box::new(operator) as Box<dyn Operator>)
            }),
        })
    }

    async fn forget(&self, key: &DeploymentKey) -> Result<(), TaskError> {
        self.retries.forget(&key.name).await
    }
}

/// Without a transform the body is the event itself.
fn content_type(checked: &ValidatedRule) -> &'static str {
    match (&checked.spec.input, &checked.transform) {
        (Input::Bus(_), None) => CLOUD_EVENT,
        _ => JSON,
    }
}

/// Returns for each rule, given by name and stored spec, whether it matches an event.
///
/// # Errors
/// [`Error::Spec`] and [`Error::Field`] for an invalid spec; [`Error::Unreadable`].
pub fn test(event: &Value, rules: &[(String, Value)]) -> Result<Vec<bool>, Error> {
    let mut patterns = Vec::with_capacity(rules.len());
    for (name, spec) in rules {
        patterns.push(RuleSpec::checked(name, spec)?.pattern);
    }
    let event = Event::parse(event.to_string().as_bytes()).map_err(Error::unreadable)?;
    let matched = Matcher::new(patterns)
        .matches_event(&event)
        .map_err(Error::unreadable)?;
    Ok((0..rules.len())
        .map(|rule| matched.binary_search(&rule).is_ok())
        .collect())
}
