//! Creation of streams: registers the schema of the output topic, then deploys the stream.

use super::failed;
use crate::adapters::schemas::QuorumSchemas;
use millstream_admin::{Schemas, SchemasError};
use millstream_metadata::schemas::Register;
use millstream_metadata::{Schema as Content, SchemaType};
use millstream_runtime::Clock;
use millstream_schema::SchemaLookup;
use millstream_sql::{Creation, Engine, ExistingNames, ExistingTopic, StreamSpec, decide_stream};
use millstream_task::{DeploymentKey, DeploymentKind, Error as TaskError, Host, State, Topics};
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Interval of looks at the progress of a new stream.
const LOOK: Duration = Duration::from_millis(10);

pub struct Streams {
    /// Compiler of the queries.
    pub engine: Arc<Engine>,
    pub topics: Arc<dyn Topics>,
    pub schemas: Arc<QuorumSchemas>,
    /// Task host that runs the streams.
    pub host: Host,
    pub clock: Arc<dyn Clock>,
    /// Longest wait for the results of a new stream.
    pub results_wait: Duration,
}

/// Result of a `CREATE STREAM` statement.
pub struct Created {
    pub name: String,
    pub generation: u32,
    /// True if the stream existed before and was not changed.
    pub existed: bool,
}

impl Streams {
    /// Runs one `CREATE STREAM` statement.
    pub async fn create(&self, sql: &str) -> Result<Created, TaskError> {
        let spec = self.engine.create_stream_spec(sql).await.map_err(|error| failed(&error))?;
        let key = DeploymentKey { kind: DeploymentKind::Stream, name: spec.name.clone() };
        let subject = spec.subject();
        let checked = self.schemas.latest(&subject).map(|latest| latest.version);
        let found = self.found(&key, &spec.output).await?;
        let creation = decide_stream(sql, spec, &found, self.schemas.as_ref()).map_err(|error| failed(&error))?;
        let Creation::Deploy { spec, registers } = creation else {
            let generation = self.host.deployment(&key).map_or(0, |stored| stored.generation);
            return Ok(Created { name: key.name, generation, existed: true });
        };
        let value =
            serde_json::to_value(&spec).map_err(|error| TaskError::new(ErrorKind::Internal, error.to_string()))?;
        self.host.validate(&key, value.clone()).await?;
        if registers {
            let schema = Content { schema_type: SchemaType::Json, text: spec.schema, references: Vec::new() };
            let register = Register { subject, schema, checked_against: Some(checked) };
            self.schemas.register(register).await.map_err(|error| match error {
                SchemasError::Metadata(error) => TaskError::new(error.kind(), error.to_string()),
                SchemasError::Other(error) => error,
            })?;
        }
        let stored = self.host.deploy(key, value).await?;
        Ok(Created { name: stored.key.name, generation: stored.generation, existed: false })
    }

    /// Waits until a new stream has processed the records that already exist, so that its topic exists and has their
    /// results.
    ///
    /// # Errors
    /// The stream failed, or it needs too long.
    pub async fn wait_for_results(&self, name: &str, generation: u32) -> Result<(), TaskError> {
        let key = DeploymentKey { kind: DeploymentKind::Stream, name: name.to_owned() };
        let deadline = self.clock.elapsed() + self.results_wait;
        while self.clock.elapsed() < deadline {
            let status = self.host.status_one(&key).filter(|status| status.generation == generation);
            match status {
                Some(status) if status.state == State::Failed => {
                    let error = status.error.map_or_else(String::new, |error| format!(": {}", error.message));
                    let message = format!("the stream {name:?} failed before the next statement{error}");
                    return Err(TaskError::new(ErrorKind::Invalid, message));
                }
                Some(status) if status.caught_up => return Ok(()),
                _ => self.clock.sleep(LOOK).await,
            }
        }
        let message = format!(
            "the stream {name:?} was created and still processes existing records; send the next statements when it has caught up"
        );
        Err(TaskError::new(ErrorKind::Timeout, message))
    }

    /// Looks up the existing stream `key` and the topic `output`.
    async fn found(&self, key: &DeploymentKey, output: &str) -> Result<ExistingNames, TaskError> {
        let stream = self.host.deployment(key).map(|stored| StreamSpec::from_value(&stored.spec)).transpose()?;
        let Some(view) = self.topics.topic(output) else { return Ok(ExistingNames { stream, topic: None }) };
        let mut has_records = false;
        for partition in view.topic_partitions() {
            has_records |= self.topics.bounds(partition).await?.high_watermark.0 > 0;
        }
        let others = self.host.status().into_iter().filter(|other| other.key != *key);
        let writers = others.filter(|other| other.outputs.iter().any(|topic| topic == output));
        let writers = writers.map(|other| format!("{} {:?}", other.key.kind.word(), other.key.name)).collect();
        Ok(ExistingNames { stream, topic: Some(ExistingTopic { has_records, writers }) })
    }
}
