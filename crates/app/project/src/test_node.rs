//! A temporary node in this process, on which a project runs without the outside world. Its clock
//! stands still until it is advanced.

mod isolate;
mod outside;

pub use isolate::sent_topic;
pub use outside::{Answer, Outside};

use crate::Project;
use millstream_command::Error;
use millstream_command::http::{Client, rows, segment};
use millstream_command::profiles::Profile;
use millstream_command::temporary::TemporaryFolder;
use millstream_runtime::Clock;
use millstream_server::{Bound, Node, Settings, Sources, Testing};
use millstream_task::{DeploymentKind, DeploymentStatus, Host, Round, State, TestClock};
use millstream_types::TimestampMs;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Longest time for the deployments to come to rest.
const SETTLE_MAX: Duration = Duration::from_secs(60);
/// Interval at which deployments that start or fire are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The only user of a private node.
const USER: &str = "preview";
/// Options for a quick start and quick commits, and for a log that keeps records of any time.
const OPTIONS: [&str; 6] = [
    "postgres.listener=off",
    "audit.log.enable=false",
    "task.commit.interval.ms=2",
    "log.cleaner.enable=false",
    "log.retention.check.interval.ms=9223372036854775807",
    "log.message.timestamp.after.max.ms=9223372036854775807",
];

pub struct TestNode {
    node: Node,
    client: Client,
    clock: Arc<TestClock>,
    outside: Arc<Outside>,
    folder: TemporaryFolder,
}

/// Logs only the errors of nodes. Those of deployments are in the result of a test.
pub fn init_logs() -> Result<(), Error> {
    let filter = "error,openraft=off,millstream_task=off";
    millstream_telemetry::logs::init(millstream_telemetry::logs::Format::Text, Some(filter))
        .map_err(local)
}

impl TestNode {
    /// Starts an empty node whose clock stands at `now`.
    pub async fn start(now: TimestampMs) -> Result<Self, Error> {
        Self::start_with(now, None).await
    }

    /// Like [`Self::start`], for real records: every listener needs a login, so that other users of
    /// the machine cannot read them.
    pub async fn start_private(now: TimestampMs) -> Result<Self, Error> {
        let random = ring::rand::generate(&ring::rand::SystemRandom::new()).map_err(local)?;
        let password = format!("{:032x}", u128::from_be_bytes(random.expose()));
        Self::start_with(now, Some(password)).await
    }

    async fn start_with(now: TimestampMs, password: Option<String>) -> Result<Self, Error> {
        let folder = TemporaryFolder::create()?;
        let mut set = OPTIONS.map(str::to_owned).to_vec();
        if let Some(password) = &password {
            set.push("listeners=SASL_PLAINTEXT://127.0.0.1:0".to_owned());
            set.push(format!("sasl.users={USER}:{password}"));
            set.push(format!("super.users=User:{USER}"));
        }
        let sources = Sources {
            defaults: folder.node_options(),
            set,
            ..Sources::default()
        };
        let settings = Settings::load(&sources).map_err(local)?;
        let clock = Arc::new(TestClock::new(now));
        let outside = Arc::new(Outside::default());
        let testing = Testing {
            clock: clock.clone(),
            #[cfg(feature = "functions")]
            answers: outside.clone().answers(),
            #[cfg(feature = "functions")]
            compiled: std::env::home_dir().map(|home| home.join(".cache/millstream/compiled")),
        };
        let node = Node::start_with(settings, outside.clone().environment(), Some(testing));
        // Inline, this future is too deep for the compiler to lay out those of the callers.
        let node = Box::pin(node).await.map_err(local)?;
        let client = Client::with_profile(Profile {
            url: format!("http://{}", node.bound().http),
            user: Some(USER.to_owned()),
            password,
            ..Profile::default()
        })?;
        Ok(Self {
            node,
            client,
            clock,
            outside,
            folder,
        })
    }

    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Logs in to a private node, and returns the path of a private file with the token.
    pub async fn write_token(&self) -> Result<PathBuf, Error> {
        let password = self.client.current_profile().password;
        let login = json!({"user": USER, "password": password, "bearer": true});
        let session = self
            .client
            .call(Method::POST, "/v1/session", &login)
            .await?;
        let path = self.folder.path().join("token");
        std::fs::write(&path, session["token"].as_str().unwrap_or_default())
            .map_err(|error| Error::file("write", &path, &error))?;
        Ok(path)
    }

    pub const fn bound(&self) -> &Bound {
        self.node.bound()
    }

    pub const fn host(&self) -> &Host {
        self.node.host()
    }

    pub fn outside(&self) -> &Outside {
        &self.outside
    }

    pub fn now(&self) -> TimestampMs {
        self.clock.now()
    }

    /// Applies the part of `project` that stays inside the node, with the topics and buses that it
    /// needs, and lets it come to rest.
    pub async fn apply(&self, project: &Project) -> Result<(), Error> {
        let inside = isolate::isolate(project);
        let graph = crate::graph(&self.client, &inside).await?;
        for topic in &isolate::foreign_topics(project, &graph) {
            if !self.has_topic(topic).await {
                let (path, name) = match topic.strip_prefix("bus.") {
                    Some(bus) => ("/v1/buses", bus),
                    None => ("/v1/topics", topic.as_str()),
                };
                let body = json!({"name": name, "partitions": isolate::partitions(topic, &graph)});
                self.client.call(Method::POST, path, &body).await?;
            }
        }
        let options = crate::Options {
            adopt: true,
            no_wait: true,
            ..crate::Options::default()
        };
        crate::apply(&self.client, &inside, &options).await?;
        self.settle().await
    }

    pub async fn has_topic(&self, name: &str) -> bool {
        let path = format!("/v1/topics/{}", segment(name));
        self.client.get(&path).await.is_ok()
    }

    /// Returns when all records have passed all deployments, and nothing is due at the present time.
    /// Fails if a deployment does, or if a request has got no answer.
    pub async fn settle(&self) -> Result<(), Error> {
        self.next_due().await.map(drop)
    }

    /// Moves the clock, with a stop at each timer and schedule.
    pub async fn advance(&self, by: Duration) -> Result<(), Error> {
        let by_ms = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        let end = self.now().0.saturating_add(by_ms);
        loop {
            let due = self.next_due().await?;
            let now = self.now().0;
            if now >= end {
                return Ok(());
            }
            let stop = match due.filter(|due| due.0 <= end) {
                // Watermarks move first, so that they do not race with the output of the timer.
                Some(due) if due.0 - 1 > now => due.0 - 1,
                Some(due) => due.0,
                None => end,
            };
            self.clock.set(TimestampMs(stop));
        }
    }

    /// Returns the rows of a query.
    pub async fn query<T: DeserializeOwned>(&self, sql: &str) -> Result<Vec<T>, Error> {
        let request = self.client.request(Method::POST, "/v1/sql");
        self.lines(request.json(&json!({"query": sql}))).await
    }

    /// Returns the JSON lines of a response. The last one can be the error that has ended it.
    pub async fn lines<T: DeserializeOwned>(
        &self,
        request: reqwest::RequestBuilder,
    ) -> Result<Vec<T>, Error> {
        let response = self.client.send(request).await?;
        let text = response.text().await.map_err(local)?;
        let last = text.lines().next_back().unwrap_or_default();
        let last: Value = serde_json::from_str(last).unwrap_or_default();
        if let Some(message) = last["error"]["message"].as_str()
            && last.as_object().is_some_and(|fields| fields.len() == 1)
        {
            return Err(Error::Node(message.to_owned()));
        }
        let parse = |line| serde_json::from_str(line).map_err(local);
        text.lines().map(parse).collect()
    }

    /// Returns the status of each deployment, except the writers of Iceberg tables.
    pub fn deployments(&self) -> Vec<DeploymentStatus> {
        let mut all = self.host().status();
        all.retain(|status| status.key.kind != DeploymentKind::Lake);
        all
    }

    pub async fn stop(self) -> Result<(), Error> {
        self.node.stop().await.map_err(local)
    }

    /// Settles, and returns the time of the next timer or schedule.
    async fn next_due(&self) -> Result<Option<TimestampMs>, Error> {
        let rested = tokio::select! {
            biased;
            // The failures that follow from a missing answer would hide it.
            error = self.outside.unanswered() => return Err(error),
            rested = tokio::time::timeout(SETTLE_MAX, self.come_to_rest()) => rested,
        };
        self.outside.check()?;
        rested.unwrap_or_else(|_| Err(self.explain_restlessness()))
    }

    async fn come_to_rest(&self) -> Result<Option<TimestampMs>, Error> {
        let mut before = self.clock.round().await;
        loop {
            let firing = self.next_firing().await?;
            let body = json!({"timeout_ms": 2 * SETTLE_MAX.as_secs() * 1000});
            self.client.call(Method::POST, "/v1/wait", &body).await?;
            let after = self.clock.round().await;
            if after == before {
                if firing.is_none_or(|at| at > self.now()) && self.all_ran_in(&after) {
                    return Ok(firing.into_iter().chain(after.next_timer).min());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            before = after;
        }
    }

    /// Returns whether no deployment starts or has an error. A task leaves the rounds before its
    /// status shows why.
    fn all_ran_in(&self, round: &Round) -> bool {
        let shards = self.host().shard_status();
        let stateful = shards.iter().filter(|one| one.state_bytes.is_some());
        let runs = |one: &DeploymentStatus| matches!(one.state, State::Running | State::Finished);
        stateful.count() <= round.commits.len() && self.deployments().iter().all(runs)
    }

    /// Returns the first time at which a schedule has not fired. That is the present while one has
    /// not stored its start.
    async fn next_firing(&self) -> Result<Option<TimestampMs>, Error> {
        let mut schedules = self.deployments();
        schedules.retain(|status| status.key.kind == DeploymentKind::Schedule);
        if schedules.is_empty() {
            return Ok(None);
        }
        let has_started =
            |one: &DeploymentStatus| one.tasks.iter().any(|task| task.position.is_some());
        if !schedules.iter().all(has_started) {
            return Ok(Some(self.now()));
        }
        let listed = rows(self.client.get("/v1/schedules").await?);
        let next = |row: &Value| chrono::DateTime::parse_from_rfc3339(row["next"].as_str()?).ok();
        let first = listed.iter().filter_map(next).min();
        Ok(first.map(|time| TimestampMs(time.timestamp_millis())))
    }

    fn explain_restlessness(&self) -> Error {
        let blocked = |status: DeploymentStatus| {
            let error = status.error?.message;
            let kind = status.key.kind.as_str();
            Some(format!("{kind}/{}: {error}", status.key.name))
        };
        let reason = self.deployments().into_iter().find_map(blocked);
        let reason = reason.as_deref().unwrap_or(
            "look for a function that always sets a timer without a delay, or for records that go in a circle",
        );
        Error::Node(format!(
            "the deployments did not come to rest within {SETTLE_MAX:?}: {reason}"
        ))
    }
}

fn local(error: impl ToString) -> Error {
    Error::Local(error.to_string())
}
