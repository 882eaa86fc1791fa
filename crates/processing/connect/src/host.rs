//! The connector host: the kind of deployment that converts stored specs to tasks.

mod folders;
mod masked;

pub use folders::AllowedFolders;

use crate::types::{SinkFactory, SourceFactory, WorkerFactory};
use crate::{ConnectorTypes, Error, LocalPath, SinkContext, SourceContext, Spec};
use async_trait::async_trait;
use masked::MaskedOperator;
use millstream_runtime::Runtime;
use millstream_task::secret::{self, Environment, Secrets};
use millstream_task::{
    Deployment, DeploymentKind, Guarantee, Kind, Plan, SourcePlan, Topics, Work,
};
use millstream_types::{ErrorKind, TopicPartition};
use serde_json::Value;
use std::sync::Arc;

/// Maximum number of log bytes in a sink's batch.
const SINK_BATCH_BYTES_MAX: usize = 1 << 20;

/// Runs the connectors of a node.
pub struct ConnectorHost {
    /// Clock, random numbers, compute threads and task spawning.
    pub runtime: Runtime,
    /// Port to the log.
    pub topics: Arc<dyn Topics>,
    /// Types that can be deployed.
    pub types: Arc<ConnectorTypes>,
    /// Resolves the secrets that settings refer to.
    pub environment: Environment,
    /// Limits the local paths of connectors. They are checked at each deploy and each start.
    pub folders: AllowedFolders,
}

#[async_trait]
impl Kind for ConnectorHost {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Connector
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), millstream_task::Error> {
        let spec = self.types.check(&deployment.spec)?;
        if !self.folders.are_enforced() {
            return Ok(());
        }
        // Only the variables in paths must be set already. The others may be set before the
        // connector starts.
        let mut paths = self
            .types
            .get(&spec.kind)?
            .local_paths(&Value::Object(spec.settings))?;
        for LocalPath { path, .. } in &mut paths {
            if let (Value::String(resolved), _) =
                secret::resolve(&path.to_string_lossy().into(), &[], &self.environment)?
            {
                *path = resolved.into();
            }
        }
        Ok(self.check_paths(deployment, &paths).await?)
    }

    fn claim(&self, deployment: &Deployment) -> Option<String> {
        let spec: Spec = serde_json::from_value(deployment.spec.clone()).ok()?;
        self.types
            .get(&spec.kind)
            .ok()?
            .claim(&Value::Object(spec.settings))
    }

    fn secret_fields(&self, spec: &Value) -> &'static [&'static str] {
        self.types.secret_fields(spec)
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, millstream_task::Error> {
        match self.work(deployment).await? {
            Work::Operator(plan) => Ok(plan),
            Work::Source(_) | Work::Stateful(_) => {
                let message = format!(
                    "connector {:?} is a source, which reads no topic",
                    deployment.key.name
                );
                Err(millstream_task::Error::new(ErrorKind::Invalid, message))
            }
        }
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, millstream_task::Error> {
        let spec = self.types.check(&deployment.spec)?;
        let known = self.types.get(&spec.kind)?;
        let written = Value::Object(spec.settings.clone());
        let (settings, secrets) =
            secret::resolve(&written, known.about().secret_fields, &self.environment)?;
        let paths = known
            .local_paths(&settings)
            .map_err(|error| error.mask_secrets(&secrets))?;
        self.check_paths(deployment, &paths).await?;
        let connector = deployment.key.name.clone();
        Ok(
            match known
                .worker_factory(&settings)
                .map_err(|error| error.mask_secrets(&secrets))?
            {
                WorkerFactory::Source { tasks, create } => {
                    Work::Source(self.source_plan(connector, spec, tasks, create))
                }
                WorkerFactory::Sink(create) => {
                    Work::Operator(self.sink_plan(connector, &spec, create, secrets))
                }
            },
        )
    }
}

impl ConnectorHost {
    async fn check_paths(&self, deployment: &Deployment, paths: &[LocalPath]) -> Result<(), Error> {
        for LocalPath { field, path } in paths {
            if self.folders.allows(path).await {
                continue;
            }
            let written = field
                .split('.')
                .fold(&deployment.spec["settings"], |value, name| &value[name]);
            let message = format!(
                "connector {:?}: settings.{field} is {written}, expected a path below one of {:?}; add its folder to the node's option connector.folders",
                deployment.key.name, self.folders.folders
            );
            let error = Error::external(ErrorKind::Unauthorized, message);
            return Err(error.mask_secrets(&self.types.secrets_in(&deployment.spec)));
        }
        Ok(())
    }

    fn source_plan(
        &self,
        connector: String,
        spec: Spec,
        tasks: Vec<String>,
        create: SourceFactory,
    ) -> SourcePlan {
        let runtime = self.runtime.clone();
        let dead_letter_topic = spec.dead_letters(&connector);
        let topics = spec.topics;
        let policy = spec.on_error;
        SourcePlan {
            outputs: topics.clone(),
            partitions: spec.partitions,
            policy,
            dead_letter_topic,
            tasks,
            worker: Box::new(move |task, position| {
                let context = SourceContext {
                    runtime: runtime.clone(),
                    connector: connector.clone(),
                    topics: topics.clone(),
                    task: task.to_owned(),
                    position,
                    policy,
                };
                Ok(create(context)?)
            }),
        }
    }

    fn sink_plan(
        &self,
        connector: String,
        spec: &Spec,
        create: SinkFactory,
        secrets: Secrets,
    ) -> Plan {
        let runtime = self.runtime.clone();
        let topics = self.topics.clone();
        let policy = spec.on_error;
        Plan {
            inputs: spec.topics.clone(),
            outputs: Vec::new(),
            policy,
            dead_letter_topic: spec.dead_letters(&connector),
            // Records that a sink has delivered cannot be taken back.
            guarantee: Guarantee::AtLeastOnce,
            commit_interval: None,
            start_at: spec.from,
            batch_bytes_max: SINK_BATCH_BYTES_MAX,
            operator: Box::new(move |partition: TopicPartition| {
                let topic = topics
                    .topics()
                    .into_iter()
                    .find(|topic| topic.id == partition.topic)
                    .ok_or_else(|| {
                        let message =
                            format!("the topic of partition {partition} does not exist any more");
                        millstream_task::Error::new(ErrorKind::NotFound, message)
                    })?;
                let context = SinkContext {
                    runtime: runtime.clone(),
                    connector: connector.clone(),
                    topic: topic.name,
                    topic_id: topic.id,
                    partition: partition.partition.0,
                    policy,
                };
                Ok(Box::new(MaskedOperator {
                    inner: create(context)?,
                    secrets: secrets.clone(),
                }))
            }),
        }
    }
}
