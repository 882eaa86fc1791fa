//! Tests of `postgres-cdc`, and their harness.

#[path = "source/changes.rs"]
mod changes;
#[path = "source/earlier.rs"]
mod earlier;
#[path = "source/failures.rs"]
mod failures;
#[path = "source/publications.rs"]
mod publications;
#[path = "source/schemas.rs"]
mod schemas;
#[path = "source/setup.rs"]
mod setup;
#[path = "source/surroundings.rs"]
mod surroundings;
#[path = "source/types.rs"]
mod types;

use millstream_connect::testing::{TestNode, key, merged};
use millstream_connect::{ConnectorTypes, Finding, Phase, SourceProgress};
use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_postgres::postgres_source;
use millstream_record::Columns;
use millstream_task::{DeploymentKey, DeploymentStatus, Host, State};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

const DEADLINE: Duration = Duration::from_secs(60);

/// A database and a connector, which both have the name of the test.
struct Pipeline {
    name: &'static str,
    server: Arc<Database>,
    node: TestNode,
    host: Host,
}

/// Returns the server of the tests that neither stop nor configure it.
fn shared_server() -> Arc<Database> {
    static SHARED: Mutex<Weak<Database>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock();
    let options = [("max_replication_slots", "50"), ("max_wal_senders", "50")];
    let start = || Arc::new(Database::start_with(Engine::Postgres, &options));
    let server = shared.upgrade().unwrap_or_else(start);
    *shared = Arc::downgrade(&server);
    server
}

impl Pipeline {
    fn new(name: &'static str, setup: &str) -> Self {
        Self::on(shared_server(), name, setup)
    }

    fn with_own_server(name: &'static str, options: &[(&str, &str)], setup: &str) -> Self {
        Self::on(
            Arc::new(Database::start_with(Engine::Postgres, options)),
            name,
            setup,
        )
    }

    fn on(server: Arc<Database>, name: &'static str, setup: &str) -> Self {
        server.create_database(name);
        server.sql(name, setup);
        let mut node = TestNode::new(ConnectorTypes::default().with_source(postgres_source()));
        node.config.retry_max = Duration::from_millis(200);
        node.config.copies = Some(server.folder().join(format!("copies-{name}")));
        node.folders = vec![server.folder().to_owned()];
        let host = node.start();
        Self {
            name,
            server,
            node,
            host,
        }
    }

    fn own_server(&mut self) -> &mut Database {
        Arc::get_mut(&mut self.server).unwrap()
    }

    fn key(&self) -> DeploymentKey {
        DeploymentKey {
            name: self.name.into(),
            ..key()
        }
    }

    /// Returns a spec for the table `t`, with these settings instead of the defaults.
    fn spec(&self, settings: Value) -> Value {
        let defaults = json!({"url": self.server.url(self.name), "tables": "t"});
        json!({"type": "postgres-cdc", "settings": merged(defaults, settings)})
    }

    async fn deploy(&self, settings: Value) {
        self.deploy_spec(self.spec(settings)).await;
    }

    async fn deploy_spec(&self, spec: Value) {
        self.restarting(self.host.deploy(self.key(), spec)).await;
    }

    /// Runs a verb, and waits until the status no longer has the error of the previous run.
    async fn restarting<T>(&self, verb: impl Future<Output = Result<T, millstream_task::Error>>) {
        let error = || self.host.deployment_status(&self.key())?.error;
        let before = error();
        verb.await.unwrap();
        self.until("the next run", || before.is_none() || error() != before)
            .await;
    }

    /// Deploys the connector, and waits for the end of its snapshot.
    async fn start(&self, settings: Value) {
        self.deploy(settings).await;
        self.until_streaming().await;
        self.running_until("the snapshot is committed", || self.status().caught_up)
            .await;
    }

    async fn probe(&self, settings: Value) -> Vec<Finding> {
        let spec = self.spec(settings);
        self.node
            .connectors()
            .probe(self.name, &spec)
            .await
            .unwrap()
    }

    async fn pause(&self) {
        self.host.pause(&self.key()).await.unwrap();
    }

    async fn resume(&self) {
        self.restarting(self.host.resume(&self.key())).await;
    }

    async fn restart(&mut self) {
        assert!(self.host.stop().await);
        self.host = self.node.start();
    }

    fn sql(&self, statements: &str) -> String {
        self.server.sql(self.name, statements)
    }

    /// Starts a client, which gets statements through [`Client::send`].
    fn client(&self) -> Client {
        let mut command = self.server.client(self.name);
        Client(
            command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap(),
        )
    }

    fn status(&self) -> DeploymentStatus {
        self.host.deployment_status(&self.key()).unwrap()
    }

    fn progress(&self) -> SourceProgress {
        self.status().progress.unwrap_or_default()
    }

    fn topic(&self, table: &str) -> String {
        format!("{}.public.{table}", self.name)
    }

    fn records(&self, table: &str) -> Columns {
        self.node.topics.records(&self.topic(table), 0)
    }

    /// Returns the values of a table's topic, with null for a tombstone.
    fn values(&self, table: &str) -> Vec<Value> {
        self.records(table).values.iter().map(parse).collect()
    }

    /// Returns the last value of each key that has no tombstone.
    fn latest(&self, table: &str) -> Vec<Value> {
        let records = self.records(table);
        let last: BTreeMap<_, _> = records.keys.iter().zip(records.values.iter()).collect();
        last.into_values()
            .filter(Option::is_some)
            .map(parse)
            .collect()
    }

    async fn until(&self, description: &str, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + DEADLINE;
        while !condition() {
            assert!(
                Instant::now() < deadline,
                "timed out: {description}\n{:#?}",
                self.status()
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Like [`Self::until`], but fails as soon as the connector does.
    async fn running_until(&self, description: &str, mut condition: impl FnMut() -> bool) {
        let has_failed = || self.status().state == State::Failed;
        self.until(description, || has_failed() || condition())
            .await;
        assert!(!has_failed(), "{:?}", self.status().error);
    }

    async fn until_streaming(&self) {
        self.running_until("the snapshot ends", || {
            self.progress().phase == Phase::Streaming
        })
        .await;
    }

    async fn until_records(&self, table: &str, count: usize) {
        self.running_until("the records arrive", || self.records(table).len() >= count)
            .await;
        assert_eq!(self.records(table).len(), count);
    }

    async fn until_warning(&self, part: &str) {
        let has_warning = || {
            self.progress()
                .warnings
                .iter()
                .any(|text| text.contains(part))
        };
        self.running_until(part, has_warning).await;
    }

    /// Waits until a table is held back with a reason that has all of these parts.
    async fn until_held(&self, parts: &[&str]) {
        let fits = |text: &String| {
            text.contains("is held back") && parts.iter().all(|part| text.contains(part))
        };
        let has_warning = || self.progress().warnings.iter().any(fits);
        self.running_until(&format!("a hold with {parts:?}"), has_warning)
            .await;
    }

    async fn until_no_warning(&self) {
        let is_clean = || {
            let progress = self.progress();
            progress.phase == Phase::Streaming && progress.warnings.is_empty()
        };
        self.running_until("no warning", is_clean).await;
    }

    /// Waits until the topic's latest rows equal the table in its present columns.
    async fn until_equal(&self, table: &str) {
        let rows = self.sql(&format!("SELECT to_jsonb(r) FROM {table} r"));
        let rows: Vec<Value> = rows
            .lines()
            .map(|row| parse(Some(row.as_bytes())))
            .collect();
        let columns = Vec::from_iter(
            rows.first()
                .and_then(Value::as_object)
                .into_iter()
                .flat_map(|row| row.keys()),
        );
        let sorted = |rows: &[Value]| {
            let text = |row: &Value| {
                Value::from_iter(columns.iter().map(|name| row[*name].clone())).to_string()
            };
            let mut texts: Vec<String> = rows.iter().map(text).collect();
            texts.sort();
            texts
        };
        let expected = sorted(&rows);
        let description = format!("the topic equals {table}");
        self.running_until(&description, || sorted(&self.latest(table)) == expected)
            .await;
    }

    /// Waits until the connector has a state and an error with all of these parts.
    async fn until_error(&self, state: State, parts: &[&str]) {
        let matches = || {
            let status = self.status();
            let message = status.error.map(|error| error.message).unwrap_or_default();
            assert!(!message.contains(Database::PASSWORD), "{message}");
            status.state == state && parts.iter().all(|part| message.contains(part))
        };
        self.until(&format!("an error with {parts:?}"), matches)
            .await;
    }
}

/// A session of `psql`, whose transaction ends when it is dropped.
struct Client(Child);

impl Client {
    fn send(&mut self, statements: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{statements};").unwrap();
    }

    /// Sends statements without rows, and waits until they have run.
    fn run(&mut self, statements: &str) {
        self.send(&format!("{statements}; SELECT 'done'"));
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "done\n");
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn parse(value: Option<&[u8]>) -> Value {
    value.map_or(Value::Null, |value| serde_json::from_slice(value).unwrap())
}
