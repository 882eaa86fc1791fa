//! Delays: producers write to `TOPIC.delayed`, and a stateful task passes each record on to `TOPIC`
//! when it is due. A delay has the name of that target.

mod operator;
mod request;
mod stored;

use async_trait::async_trait;
use millstream_task::object::{About, Footprint, ObjectId, ObjectKind, TopicNeed, parse_spec};
use millstream_task::{
    Deployment, DeploymentKey, DeploymentKind, DeploymentSpec, Error, ErrorPolicy, Impact, Kind,
    Plan, StatefulInput, StatefulMode, StatefulOutput, StatefulPlan, TopicView, Topics, Waiting,
    Work, committed_waiting,
};
use millstream_types::ErrorKind;
use operator::Holder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

/// Version of the state's entries.
const FINGERPRINT: &str = "delay 1";
const STARTS: &str = "--from earliest delivers all records again, and --from TIME those that are due from that time on, such as 2027-03-01T09:00:00Z";
const READ_BYTES_MAX: usize = 1 << 20;
/// Room for the headers that a dead letter has in addition to its record.
const CAUSE_BYTES: i32 = 64 << 10;
const TIMESTAMP_TYPE: &str = "message.timestamp.type";
const APPEND_TIME: &str = "LogAppendTime";
const CLEANUP_POLICY: &str = "cleanup.policy";
const MESSAGE_BYTES: &str = "max.message.bytes";
const NEEDS: &[TopicNeed] = &[TopicNeed::NotCompacted, TopicNeed::AppendTime];

/// Names and counts of the delay of a topic.
pub struct Delay;

impl Delay {
    /// Header with the due time, in the form of RFC 3339 or as milliseconds since 1970.
    pub const AT: &str = "millstream.deliver.at";
    /// Header with the milliseconds from the append to the due time.
    pub const AFTER: &str = "millstream.deliver.after";
    /// Header with which a record replaces a waiting one. With a null value it only cancels that.
    pub const ID: &str = "millstream.deliver.id";

    /// Returns the key of the deployment.
    #[must_use]
    pub fn key(target: &str) -> DeploymentKey {
        DelaySpec::key(target)
    }

    /// Returns the topic that producers write to.
    #[must_use]
    pub fn topic(target: &str) -> String {
        format!("{target}.delayed")
    }

    /// Returns the dead-letter topic of a spec that names none.
    #[must_use]
    pub fn dead_letter_topic(target: &str) -> String {
        format!("{target}.delayed.dead-letters")
    }

    /// Returns the records that the delay holds or has not read yet. It works on every node.
    ///
    /// # Errors
    /// Errors of the log.
    pub async fn waiting(topics: &dyn Topics, target: &str) -> Result<Waiting, Error> {
        let input = topics.topic(&Self::topic(target));
        let input = input.and_then(|topic| topic.topic_partitions().next());
        committed_waiting(topics, &Self::key(target), input).await
    }
}

impl ObjectKind for Delay {
    type Spec = DelaySpec;

    fn about(&self) -> About {
        About::of_tasks(DelaySpec::KIND, "delays", &["purge"])
    }

    fn footprint(&self, target: &str, spec: &DelaySpec) -> Footprint {
        Footprint {
            inputs: vec![Self::topic(target)],
            outputs: vec![target.to_owned()],
            dead_letters: vec![spec.dead_letter_topic(target)],
            owned: vec![Self::topic(target)],
            needs: vec![(Self::topic(target), NEEDS)],
            uses: vec![ObjectId::new("topic", target)],
            unstated_start: spec.from.is_none().then_some(STARTS),
            ..Footprint::named(target)
        }
    }

    fn schema(&self) -> Option<Value> {
        Some(schemars::schema_for!(DelaySpec).to_value())
    }
}

/// Spec of a delay. Its name is the topic that gets the records.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DelaySpec {
    /// Topic for the records that are not delivered; `NAME.delayed.dead-letters` by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Memory for waiting records, beyond which they move to disk; 256 MiB by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<NonZeroU64>,
    /// Size of all waiting records, beyond which new ones become dead letters; 1 GiB by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_bytes: Option<NonZeroU64>,
    /// Start on topics that a link has copied: "earliest", or a time such as 2027-03-01T09:00:00Z.
    /// Records that were written and due before that time count as delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

impl DelaySpec {
    fn parse(deployment: &Deployment) -> Result<Self, Error> {
        let invalid = |problem: String| {
            let message = format!("delay {:?}: {problem}", deployment.key.name);
            Error::new(ErrorKind::Invalid, message)
        };
        let spec: Self = parse_spec(&deployment.spec).map_err(invalid)?;
        if let Some(from) = spec.from.as_ref().filter(|from| *from != "earliest") {
            let expected = "expected \"earliest\", or a time such as 2027-03-01T09:00:00Z";
            spec.start_ms()
                .ok_or_else(|| invalid(format!("`from` is {from:?}, {expected}")))?;
        }
        Ok(spec)
    }

    /// Returns `from` if it is a time.
    fn start_ms(&self) -> Option<i64> {
        request::parse_time(self.from.as_ref()?.as_bytes()).ok()
    }

    fn dead_letter_topic(&self, target: &str) -> String {
        let named = self.dead_letter_topic.clone();
        named.unwrap_or_else(|| Delay::dead_letter_topic(target))
    }

    fn state_bytes(&self) -> usize {
        let bytes = self.state_bytes.map_or(256 << 20, NonZeroU64::get);
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes.map_or(1 << 30, NonZeroU64::get)
    }
}

/// Delays as a kind of deployment.
#[derive(Clone)]
pub struct Delays {
    /// Port to the log.
    pub topics: Arc<dyn Topics>,
    /// Set in `millstream test`, where the log does not have the clock of the tasks. A record then
    /// counts as appended when it is read.
    pub has_test_clock: bool,
}

impl Delays {
    fn target(&self, name: &str) -> Result<TopicView, Error> {
        self.topics.topic(name).ok_or_else(|| {
            let message = format!(
                "delay {name:?} delivers to the topic {name:?}, which does not exist: create it with `millstream topic create {name}`"
            );
            Error::new(ErrorKind::NotFound, message)
        })
    }

    async fn create(&self, name: &str, configs: &BTreeMap<String, String>) -> Result<(), Error> {
        if self.topics.topic(name).is_some() {
            return Ok(());
        }
        match self.topics.create(name, 1, configs).await {
            Err(error) if error.kind != ErrorKind::Conflict => Err(error),
            _ => Ok(()),
        }
    }

    /// Checks that the delay topic, if it exists, keeps all records in the order of their append.
    fn check_input(&self, target: &str) -> Result<(), Error> {
        let name = Delay::topic(target);
        let Some(topic) = self.topics.topic(&name) else {
            return Ok(());
        };
        let option = |key: &str| topic.configs.get(key).map_or("", String::as_str);
        let alter = |key: &str, value: &str| {
            format!(
                "needs {key}={value}: set it with `millstream topic alter {name} --config {key}={value}`"
            )
        };
        let problem = if topic.partitions != 1 {
            format!(
                "has {} partitions, expected one: delete it, and create the delay again",
                topic.partitions
            )
        } else if option(TIMESTAMP_TYPE) != APPEND_TIME && !self.has_test_clock {
            alter(TIMESTAMP_TYPE, APPEND_TIME)
        } else if option(CLEANUP_POLICY).contains("compact") {
            alter(CLEANUP_POLICY, "delete")
        } else {
            return Ok(());
        };
        let message = format!("the delay topic {name:?} {problem}");
        Err(Error::new(ErrorKind::Conflict, message))
    }
}

#[async_trait]
impl Kind for Delays {
    fn kind(&self) -> DeploymentKind {
        DelaySpec::KIND
    }

    /// Also creates the topics, so that producers can write as soon as the deploy returns. They take
    /// records as large as those of the target, and the input keeps them as long.
    async fn validate(&self, deployment: &Deployment) -> Result<(), Error> {
        self.dry_run(deployment).await?;
        let name = &deployment.key.name;
        let target = self.target(name)?;
        let mut configs = self.topics.output_configs(std::slice::from_ref(&target))?;
        let mut larger = millstream_task::dead_letter_options();
        if let Some(bytes) = target.configs.get(MESSAGE_BYTES) {
            let limit: i32 = bytes.parse().unwrap_or(i32::MAX);
            let with_cause = limit.saturating_add(CAUSE_BYTES).to_string();
            larger.insert(MESSAGE_BYTES.to_owned(), with_cause);
            configs.insert(MESSAGE_BYTES.to_owned(), bytes.clone());
        }
        let dead_letters = DelaySpec::parse(deployment)?.dead_letter_topic(name);
        self.create(&dead_letters, &larger).await?;
        configs.insert(TIMESTAMP_TYPE.to_owned(), APPEND_TIME.to_owned());
        configs.insert(CLEANUP_POLICY.to_owned(), "delete".to_owned());
        self.create(&Delay::topic(name), &configs).await?;
        self.check_input(name)
    }

    async fn dry_run(&self, deployment: &Deployment) -> Result<(), Error> {
        let name = &deployment.key.name;
        let input = Delay::topic(name);
        let dead_letters = DelaySpec::parse(deployment)?.dead_letter_topic(name);
        if [name, &input, &String::new()].contains(&&dead_letters) {
            let message = format!(
                "delay {name:?}: the dead-letter topic is {dead_letters:?}, expected another topic than its input and its target"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        for topic in [name, &input, &dead_letters] {
            self.topics.check_writable(topic)?;
        }
        self.target(name)?;
        self.check_input(name)
    }

    async fn impact(
        &self,
        current: &Deployment,
        next: Option<&Deployment>,
    ) -> Result<Impact, Error> {
        let mut impact = Impact::default();
        if next.is_none() {
            let name = &current.key.name;
            let waiting = Delay::waiting(self.topics.as_ref(), name).await?.records;
            let topic = Delay::topic(name);
            impact.losses = vec![format!(
                "the topic {topic}, and its waiting records: {waiting}"
            )];
        }
        Ok(impact)
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Err(Error::new(ErrorKind::Invalid, "a delay has state"))
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, Error> {
        let spec = DelaySpec::parse(deployment)?;
        let name = deployment.key.name.clone();
        let delays = self.clone();
        Ok(Work::Stateful(StatefulPlan {
            inputs: vec![StatefulInput {
                topic: Delay::topic(&name),
                is_table: false,
                time: millstream_task::InputTime::Clock,
            }],
            outputs: vec![StatefulOutput {
                topic: name.clone(),
                partitions: 1,
                configs: BTreeMap::new(),
            }],
            mode: StatefulMode::Delay {
                batch_bytes_max: READ_BYTES_MAX,
            },
            policy: ErrorPolicy::DeadLetter,
            dead_letter_topic: Some(spec.dead_letter_topic(&name)),
            commit_interval: None,
            idle_timeout: Duration::ZERO,
            follows_clock: false,
            fingerprint: FINGERPRINT.to_owned(),
            // With a constant definition, the task never discards state by itself.
            names: millstream_task::ColumnNames::default(),
            definition: String::new(),
            layout: None,
            operator: Box::new(move || {
                Ok(Box::new(Holder::new(delays.clone(), &name, spec.clone())))
            }),
        }))
    }

    async fn check_deletion(&self, deployment: &Deployment) -> Result<(), Error> {
        let name = &deployment.key.name;
        let waiting = Delay::waiting(self.topics.as_ref(), name).await?.records;
        if waiting == 0 {
            return Ok(());
        }
        let message = format!(
            "delay {name:?} was not deleted, because it has waiting records ({waiting}): wait until they are due, or drop them with `millstream delay delete {name} --force`"
        );
        Err(Error::new(ErrorKind::Conflict, message))
    }

    fn footprint(&self, deployment: &Deployment) -> Footprint {
        Delay.footprint_of(&deployment.key.name, &deployment.spec)
    }
}
