//! A node with a sink, and a database of its own on a server that the tests share.

use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, merged, until, until_state};
use millstream_connector_database::testing::{Database, Engine};
use millstream_record::Columns;
use millstream_schema::{JsonForm, MemorySchemas, Schema, SchemaType, wire};
use millstream_task::{DeploymentStatus, Host, State, Topics};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The server stops when no test uses it.
static SERVER: Mutex<Weak<Database>> = Mutex::new(Weak::new());
static DATABASES: AtomicU32 = AtomicU32::new(0);

pub fn engine() -> Engine {
    match std::env::var("MILLSTREAM_SINK").as_deref() {
        Ok("mysql") => Engine::Mysql,
        _ => Engine::Postgres,
    }
}

/// Returns the first value for PostgreSQL, and the second for MySQL.
pub fn either<T>(postgres: T, mysql: T) -> T {
    if engine() == Engine::Postgres {
        postgres
    } else {
        mysql
    }
}

pub fn shared_server() -> Arc<Database> {
    let mut shared = SERVER.lock();
    let server = shared
        .upgrade()
        .unwrap_or_else(|| Arc::new(Database::start(engine())));
    *shared = Arc::downgrade(&server);
    server
}

pub fn types() -> ConnectorTypes {
    let types = millstream_connector_mysql::add_types(ConnectorTypes::default());
    millstream_connector_postgres::add_types(types)
}

pub fn node(schemas: &Arc<MemorySchemas>) -> TestNode {
    let mut node = TestNode::new(types());
    node.schemas = schemas.clone();
    node.config.retry_min = Duration::from_millis(10);
    node.config.retry_max = Duration::from_millis(200);
    node
}

pub struct Rig {
    pub server: Arc<Database>,
    pub database: String,
    pub node: TestNode,
    pub host: Host,
}

impl Rig {
    pub fn new() -> Self {
        Self::on(shared_server())
    }

    pub fn on(server: Arc<Database>) -> Self {
        let database = format!("d{}", DATABASES.fetch_add(1, Ordering::Relaxed));
        server.create_database(&database);
        let mut node = node(&Arc::default());
        node.config.copies = Some(server.folder().join(format!("copies-{database}")));
        let host = node.start();
        Self {
            server,
            database,
            node,
            host,
        }
    }

    /// Returns the spec of a sink for the topic `t`, with these fields and settings.
    pub fn spec(&self, fields: Value, settings: Value) -> Value {
        let url = self.server.url(&self.database);
        let kind = url.split(':').next();
        let settings = merged(json!({"url": url}), settings);
        merged(
            json!({"type": kind, "topics": ["t"], "settings": settings}),
            fields,
        )
    }

    pub async fn deploy(&self, fields: Value, settings: Value) {
        self.host
            .deploy(key(), self.spec(fields, settings))
            .await
            .unwrap();
    }

    pub async fn compacted(&self, topic: &str) {
        self.node.create_topic(topic, 1, true).await;
    }

    pub fn register(&self, subject: &str, schema: &str) {
        self.node
            .schemas
            .register(subject, SchemaType::Json, schema, &[])
            .unwrap();
    }

    /// Registers an Avro schema, and returns a function that encodes JSON with it.
    pub fn avro(&self, subject: &str, schema: &str) -> impl Fn(&str) -> Vec<u8> + use<> {
        self.encoder(subject, SchemaType::Avro, schema)
    }

    /// As [`Self::avro`], for any type of schema.
    pub fn encoder(
        &self,
        subject: &str,
        schema_type: SchemaType,
        schema: &str,
    ) -> impl Fn(&str) -> Vec<u8> + use<> {
        let schemas = self.node.schemas.as_ref();
        let registered = schemas.register(subject, schema_type, schema, &[]).unwrap();
        let form = JsonForm::new(Schema::of(&registered, schemas).unwrap()).unwrap();
        move |json| {
            [
                &wire::prefix(registered.id)[..],
                &form.encode(json.as_bytes()).unwrap(),
            ]
            .concat()
        }
    }

    /// Appends one batch of keys and values. An empty one is null.
    pub async fn produce<T: AsRef<[u8]>>(&self, topic: &str, records: &[(T, T)]) {
        self.produce_at(topic, 0, records).await;
    }

    /// Appends one batch of rows that have only an id.
    pub async fn put(&self, topic: &str, ids: Range<u32>) {
        let row = |id: u32| json!({"id": id}).to_string();
        let records = Vec::from_iter(ids.map(|id| (row(id), row(id))));
        self.produce(topic, &records).await;
    }

    pub async fn delete(&self, topic: &str, ids: Range<u32>) {
        let tombstone = |id: u32| (json!({"id": id}).to_string(), String::new());
        self.produce(topic, &Vec::from_iter(ids.map(tombstone)))
            .await;
    }

    pub async fn produce_at<T: AsRef<[u8]>>(&self, topic: &str, time_ms: i64, records: &[(T, T)]) {
        let topics = &self.node.topics;
        let _ = topics.create(topic, 1, &[].into()).await;
        let mut columns = Columns::default();
        for (key, value) in records {
            let [key, value] =
                [key, value].map(|part| Some(part.as_ref()).filter(|part| !part.is_empty()));
            columns.push(time_ms, key, value, []);
        }
        let partition = topics.topic(topic).unwrap().topic_partitions().next();
        topics.append(partition.unwrap(), &columns).await.unwrap();
    }

    pub async fn append(&self, values: &[impl AsRef<str>]) {
        let records: Vec<_> = values.iter().map(|value| ("", value.as_ref())).collect();
        self.produce("t", &records).await;
    }

    /// Waits until the sink has committed all records of a topic.
    pub async fn settle(&self, topic: &str) {
        let topics = &self.node.topics;
        let partition = topics.topic(topic).unwrap().topic_partitions().next();
        let end = topics
            .bounds(partition.unwrap())
            .await
            .unwrap()
            .high_watermark;
        until("the sink has written the topic", || {
            let status = self.status();
            assert!(status.failed_tasks().is_empty(), "{:?}", status.error);
            topics.committed_offset(&key().group(), topic, 0) == Some(end)
        })
        .await;
    }

    /// Waits until the sink has failed, and returns its message.
    pub async fn failure(&self) -> String {
        until("the sink has a status", || {
            self.host.deployment_status(&key()).is_some()
        })
        .await;
        until_state(&self.host, State::Failed)
            .await
            .error
            .unwrap()
            .message
    }

    /// Resumes a sink that has failed.
    pub async fn resume(&self) {
        self.host.resume(&key()).await.unwrap();
        until("the sink has started", || {
            self.status().state != State::Failed
        })
        .await;
    }

    pub fn status(&self) -> DeploymentStatus {
        self.host.deployment_status(&key()).unwrap()
    }

    pub fn notices(&self) -> String {
        let notices = self
            .status()
            .tasks
            .into_iter()
            .flat_map(|task| task.notices);
        notices.map(|notice| notice.message).collect()
    }

    /// Returns the offset and the reason of each dead letter.
    pub fn dead_letters(&self) -> Vec<(i64, String)> {
        self.node.dead_letters()
    }

    /// Runs statements. `|` separates the columns of the result, and `;` its rows.
    pub fn sql(&self, statements: &str) -> String {
        self.server
            .sql(&self.database, statements)
            .replace('\t', "|")
            .replace('\n', ";")
    }

    /// Returns the names and types of a table's columns.
    pub fn columns(&self, table: &str) -> String {
        let is_postgres = self.server.url("").starts_with("postgres");
        let lines = self.sql(&if is_postgres {
            format!(
                "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
                 WHERE attrelid = to_regclass('{table}') AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
            )
        } else {
            format!(
                "SELECT column_name, if(data_type LIKE '%int', data_type, column_type) FROM information_schema.columns
                 WHERE table_schema = database() AND table_name = '{table}' ORDER BY ordinal_position"
            )
        });
        lines.replace('|', " ").replace(';', ", ")
    }
}

#[track_caller]
pub fn assert_has(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "{part:?} is not in: {message}");
    }
}
