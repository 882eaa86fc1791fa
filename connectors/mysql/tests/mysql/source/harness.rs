//! A database on a shared server, and a node whose connector `c` captures it.

use millstream_connect::testing::{TestNode, key, merged, setup_context};
use millstream_connect::{Connector, ConnectorTypes, Finding, Phase};
use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_mysql::mysql_source;
use millstream_task::{DeploymentStatus, Host, ResetTo, State};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

const DEADLINE: Duration = Duration::from_secs(180);

pub type Record = (Value, Option<Value>);

enum Server {
    Shared(OwnedRwLockReadGuard<Database>),
    Exclusive(OwnedRwLockWriteGuard<Database>),
}

pub struct Shop {
    pub node: TestNode,
    pub host: Host,
    pub name: &'static str,
    server: Server,
}

/// Returns the server, which lives as long as a test uses it or waits for it.
fn server() -> Arc<RwLock<Database>> {
    static SERVER: Mutex<Weak<RwLock<Database>>> = Mutex::new(Weak::new());
    let mut current = SERVER.lock();
    current.upgrade().unwrap_or_else(|| {
        let mode = std::env::var("MILLSTREAM_TEST_GTID_MODE").ok();
        let options = Vec::from_iter(mode.as_deref().map(|mode| ("gtid_mode", mode)));
        let server = Arc::new(RwLock::new(Database::start_with(Engine::Mysql, &options)));
        *current = Arc::downgrade(&server);
        server
    })
}

impl Shop {
    /// Creates the database `name` beside those of other tests.
    pub async fn new(name: &'static str) -> Self {
        Self::on(Server::Shared(server().read_owned().await), name)
    }

    /// Creates the database `name` for a test that affects the whole server, and then restores it.
    pub async fn exclusive(name: &'static str) -> Self {
        Self::on(Server::Exclusive(server().write_owned().await), name)
    }

    /// Creates the database `name` on a server that no other test uses.
    pub async fn private(name: &'static str) -> Self {
        let server = Arc::new(RwLock::new(Database::start(Engine::Mysql)));
        Self::on(Server::Exclusive(server.write_owned().await), name)
    }

    fn on(server: Server, name: &'static str) -> Self {
        let mut node = TestNode::new(ConnectorTypes::default().with_source(mysql_source()));
        let folder = match &server {
            Server::Shared(server) => server.folder(),
            Server::Exclusive(server) => server.folder(),
        };
        node.config.copies = Some(folder.join(format!("copies-{name}")));
        let host = node.start();
        let shop = Self {
            node,
            host,
            name,
            server,
        };
        shop.server().create_database(name);
        shop
    }

    pub fn server(&self) -> &Database {
        match &self.server {
            Server::Shared(server) => server,
            Server::Exclusive(server) => server,
        }
    }

    pub fn server_mut(&mut self) -> &mut Database {
        match &mut self.server {
            Server::Shared(_) => panic!("other tests use the server"),
            Server::Exclusive(server) => server,
        }
    }

    /// Returns the first text on MariaDB, and the second on MySQL.
    pub fn either<'a>(&self, mariadb: &'a str, mysql: &'a str) -> &'a str {
        if self.server().is_mariadb() {
            mariadb
        } else {
            mysql
        }
    }

    pub fn has_gtids(&self) -> bool {
        self.sql("SHOW VARIABLES LIKE 'gtid_mode'").ends_with("ON")
    }

    pub fn sql(&self, statements: &str) -> String {
        self.server().sql(self.name, statements)
    }

    pub fn settings(&self, overrides: Value) -> Value {
        merged(
            json!({"url": self.server().url(self.name), "tables": "t"}),
            overrides,
        )
    }

    pub async fn deploy(&self, overrides: Value) {
        let spec = json!({"type": "mysql-cdc", "settings": self.settings(overrides)});
        self.host.deploy(key(), spec).await.unwrap();
    }

    /// Deploys the connector, and waits for the end of its snapshot.
    pub async fn capture(&self, tables: &str) {
        self.deploy(json!({"tables": tables})).await;
        self.until_streaming().await;
    }

    /// Creates the table `t (id, v)` with the rows 1 and 2, and captures it.
    pub async fn capture_simple(&self) {
        self.sql(
            "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a'), (2, 'b')",
        );
        self.capture("t").await;
    }

    pub async fn probe(&self, overrides: Value) -> Vec<Finding> {
        let settings = serde_json::from_value(self.settings(overrides)).unwrap();
        mysql_source().probe(&settings, &setup_context()).await
    }

    pub async fn stop(&self) {
        assert!(self.host.stop().await);
    }

    pub fn start(&mut self) {
        self.host = self.node.start();
    }

    pub async fn reset(&self) {
        self.host.reset(&key(), ResetTo::Earliest).await.unwrap();
        self.host.resume(&key()).await.unwrap();
        self.until_not_failed().await;
    }

    pub async fn until_not_failed(&self) {
        self.wait("a start", || self.status().state != State::Failed)
            .await;
    }

    pub fn status(&self) -> DeploymentStatus {
        self.host.deployment_status(&key()).unwrap()
    }

    pub fn records(&self, table: &str) -> Vec<Record> {
        let topic = format!("c.{}.{table}", self.name);
        if millstream_task::Topics::topic(&*self.node.topics, &topic).is_none() {
            return Vec::new();
        }
        let records = self.node.topics.records(&topic, 0);
        let parse = |bytes: &[u8]| serde_json::from_slice(bytes).unwrap();
        let pairs = records.keys.iter().zip(records.values.iter());
        pairs
            .map(|(key, value)| (parse(key.unwrap()), value.map(parse)))
            .collect()
    }

    /// Returns the last value of each key that is not deleted.
    pub fn latest(&self, table: &str) -> Vec<Value> {
        let records = self.records(table).into_iter();
        let last: BTreeMap<_, _> = records
            .map(|(key, value)| (key.to_string(), value))
            .collect();
        last.into_values().flatten().collect()
    }

    /// Waits until the topic has the rows of the table, in its present columns.
    pub async fn until_equal(&self, table: &str) {
        let columns = self.sql(&format!("SHOW COLUMNS FROM {table}"));
        let columns: Vec<&str> = columns
            .lines()
            .filter_map(|it| it.split('\t').next())
            .collect();
        let stored = self.sql(&format!("SELECT * FROM {table}"));
        let mut stored: Vec<&str> = stored.lines().collect();
        stored.sort_unstable();
        let text = |value: &Value| match value {
            Value::Null => "NULL".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let line = |row: &Value| Vec::from_iter(columns.iter().map(|it| text(&row[it]))).join("\t");
        self.until(&format!("the rows of {table}"), || {
            let mut captured: Vec<String> = self.latest(table).iter().map(line).collect();
            captured.sort_unstable();
            captured == stored
        })
        .await;
    }

    pub async fn until_streaming(&self) {
        let is_streaming = || {
            self.status()
                .progress
                .is_some_and(|it| it.phase == Phase::Streaming)
        };
        self.until("the end of the snapshot", is_streaming).await;
    }

    /// Waits for a warning with these parts.
    pub async fn until_warning(&self, parts: &[&str]) {
        let fits = |text: &String| parts.iter().all(|part| text.contains(part));
        let has_warning = || {
            self.status()
                .progress
                .is_some_and(|it| it.warnings.iter().any(fits))
        };
        self.until(&format!("a warning with {parts:?}"), has_warning)
            .await;
    }

    /// Waits until the connector stops, and checks that its message has these parts.
    pub async fn until_failed(&self, parts: &[&str]) {
        self.wait("a failure", || self.status().state == State::Failed)
            .await;
        let message = self.status().error.unwrap().message;
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
        assert!(!message.contains(Database::PASSWORD), "{message}");
    }

    /// Waits for a condition while the connector runs.
    pub async fn until(&self, description: &str, mut condition: impl FnMut() -> bool) {
        self.wait(description, || {
            let status = self.status();
            assert_ne!(status.state, State::Failed, "{:?}", status.error);
            condition()
        })
        .await;
    }

    async fn wait(&self, description: &str, mut condition: impl FnMut() -> bool) {
        let start = tokio::time::Instant::now();
        while !condition() {
            let waited = start.elapsed();
            assert!(
                waited < DEADLINE,
                "timed out: {description}\n{:?}",
                self.status()
            );
            tokio::time::sleep(Duration::from_millis(10) + waited / 10).await;
        }
    }
}

/// Returns a query for the numbers from 1 to `count` in the column `n`.
pub fn numbers(count: u64) -> String {
    format!(
        "(WITH RECURSIVE d (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM d WHERE n < 999) \
         SELECT a.n * 1000 + b.n + 1 AS n FROM d a, d b \
         WHERE a.n <= {count} DIV 1000 AND a.n * 1000 + b.n < {count}) numbers"
    )
}
