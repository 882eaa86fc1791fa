//! Functions as a kind of task deployment.

use crate::components::ComponentStore;
use crate::logs::MaskedSink;
use crate::operator::FunctionOperator;
use crate::{Error, FunctionSpec, LogLine, Logs};
use async_trait::async_trait;
use millstream_record::{Columns, Failure, Outcome};
use millstream_schema::{Schema, SchemaLookup, Validator, value_subject};
use millstream_task::{Deployment, DeploymentKind, Kind, Operator, Plan, Topics, secret};
use millstream_telemetry::Metrics;
use millstream_types::{ErrorKind, PartitionIndex, TopicPartition};
use millstream_wasm::{Compiled, Engine, InstanceConfig};
use std::sync::Arc;
use std::time::Duration;

/// CPU time after which a dry run takes no further record. It also caps the limit for one record.
const DRY_RUN_CPU_MAX: Duration = Duration::from_secs(5);
/// Size of the outputs after which a dry run takes no further record.
const DRY_RUN_BYTES_MAX: usize = 16 << 20;

/// Dependencies of functions.
#[derive(Clone)]
pub struct Ports {
    /// Compiles and runs Wasm components.
    pub engine: Engine,
    /// Component store.
    pub components: Arc<dyn ComponentStore>,
    /// Port to the log.
    pub topics: Arc<dyn Topics>,
    /// Registered schemas, for functions with schema checks.
    pub schemas: Arc<dyn SchemaLookup>,
    /// Log lines of functions.
    pub logs: Logs,
    /// Registry for resource usage metrics of guests.
    pub metrics: Metrics,
}

/// Deployment kind whose operators are Wasm components.
pub struct Functions(Ports);

impl Functions {
    #[must_use]
    pub fn new(ports: Ports) -> Self {
        Self(ports)
    }

    /// Compiles and stores a component, so that its deployment later starts with a compiled
    /// component.
    ///
    /// # Errors
    /// `Invalid` if it is not a valid function component, or an error of the log.
    pub async fn upload(
        &self,
        component: bytes::Bytes,
    ) -> Result<millstream_wasm::ComponentHash, Error> {
        self.0.engine.compile(component.clone()).await?;
        self.0.components.put(component).await
    }

    /// Runs a function that is not deployed over records of `topic`, and writes nothing. Each
    /// record is a batch of its own. Returns the log and one outcome per record, in order, until a
    /// limit of the dry run is reached.
    ///
    /// # Errors
    /// As for a deployment: the spec, the component or the settings are refused.
    pub async fn dry_run(
        &self,
        draft: &Deployment,
        topic: &str,
        records: &Columns,
    ) -> Result<(Vec<Outcome>, Vec<LogLine>), Error> {
        let function = &draft.key.name;
        let spec = FunctionSpec::of(draft, self.0.engine.limits())?;
        let validator = validator(&self.0, &spec, function, topic)?;
        let logs = self.0.logs.separate();
        let mut config = config(
            &spec,
            function,
            logs.sink(function, topic, PartitionIndex(0)),
        );
        config.limits.cpu = config.limits.cpu.min(DRY_RUN_CPU_MAX);
        let mut instance = self.compiled(&spec, function).await?.instance(config)?;
        instance.prepare().await?;
        let failed = |message| Outcome {
            outputs: Vec::new(),
            failures: vec![Failure { input: 0, message }],
        };
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        while outcomes.len() < records.len()
            && instance.cpu() < DRY_RUN_CPU_MAX
            && bytes < DRY_RUN_BYTES_MAX
        {
            let mut input = Columns::default();
            input.push_from(records, outcomes.len());
            let mismatch = validator
                .as_ref()
                .zip(input.values.get(0))
                .and_then(|(schema, value)| schema.check(value).err());
            let outcome = match mismatch.map(|error| error.to_string()) {
                Some(message) => failed(message),
                None => match instance.process(&input).await {
                    Ok(outcome) => outcome,
                    Err(error) if error.kind() == ErrorKind::Guest => failed(error.to_string()),
                    Err(error) => return Err(error.into()),
                },
            };
            bytes += outcome
                .outputs
                .iter()
                .map(|output| output.records.payload_bytes())
                .sum::<usize>();
            outcomes.push(outcome);
        }
        Ok((outcomes, logs.lines(function)))
    }

    async fn compiled(&self, spec: &FunctionSpec, function: &str) -> Result<Compiled, Error> {
        let component = self.0.components.get(spec.hash(function)?).await?;
        Ok(self.0.engine.compile(component).await?)
    }

    async fn check(&self, deployment: &Deployment) -> Result<(), Error> {
        let function = &deployment.key.name;
        let spec = FunctionSpec::of(deployment, self.0.engine.limits())?;
        for topic in &spec.inputs {
            validator(&self.0, &spec, function, topic)?;
        }
        let compiled = self.compiled(&spec, function).await?;
        // The function validates its own settings before the deployment is stored.
        // If a first deploy is refused, its lines must not remain for the next user of the name.
        let logs = if deployment.generation == 1 {
            self.0.logs.separate()
        } else {
            self.0.logs.clone()
        };
        let log = logs.sink(function, "(deploy)", PartitionIndex(0));
        compiled
            .instance(config(&spec, function, log))?
            .prepare()
            .await?;
        Ok(())
    }
}

fn config(
    spec: &FunctionSpec,
    function: &str,
    log: Arc<dyn millstream_wasm::LogSink>,
) -> InstanceConfig {
    InstanceConfig {
        function: function.to_owned(),
        settings: spec.settings.to_string(),
        outputs: spec.outputs.len(),
        limits: spec.limits(),
        context: millstream_wasm::Context::default(),
        http: None,
        log: Arc::new(MaskedSink {
            sink: log,
            secrets: secret::inline_secrets(&spec.settings, &[]),
        }),
    }
}

/// Returns the validator for an input topic's values, or `None` if schema checks are disabled.
fn validator(
    ports: &Ports,
    spec: &FunctionSpec,
    function: &str,
    topic: &str,
) -> Result<Option<Validator>, Error> {
    if !spec.check_input_schema {
        return Ok(None);
    }
    let function = function.to_owned();
    let topic = topic.to_owned();
    let subject = value_subject(&topic);
    let Some(registered) = ports.schemas.latest(&subject) else {
        return Err(Error::NoSchema {
            function,
            topic,
            subject,
        });
    };
    let bad = |error: millstream_schema::Error| Error::BadSchema {
        function,
        topic,
        reason: error.to_string(),
    };
    let made =
        Schema::of(&registered, ports.schemas.as_ref()).and_then(|schema| Validator::new(&schema));
    made.map(Some).map_err(bad)
}

/// Creates the operator of one partition.
fn operator(
    ports: &Ports,
    spec: &FunctionSpec,
    function: &str,
    compiled: &Compiled,
    partition: TopicPartition,
) -> Result<FunctionOperator, Error> {
    let named = ports
        .topics
        .topics()
        .into_iter()
        .find(|topic| topic.id == partition.topic)
        .map(|topic| topic.name);
    // The topic may have been deleted. Its task reports that at its next read.
    let topic = named.unwrap_or_else(|| partition.topic.to_string());
    let validator = validator(ports, spec, function, &topic)?;
    let log = ports.logs.sink(function, &topic, partition.partition);
    let guest = (
        compiled.instance(config(spec, function, log))?,
        secret::inline_secrets(&spec.settings, &[]),
    );
    Ok(FunctionOperator::new(
        function,
        guest,
        validator,
        &ports.metrics,
    ))
}

#[async_trait]
impl Kind for Functions {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Function
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), millstream_task::Error> {
        let secrets = secret::inline_secrets(&deployment.spec["settings"], &[]);
        let masked = |error: Error| {
            millstream_task::Error::new(error.kind(), secrets.mask_in(&error.to_string()))
        };
        self.check(deployment).await.map_err(masked)
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, millstream_task::Error> {
        let function = deployment.key.name.clone();
        let spec = FunctionSpec::of(deployment, self.0.engine.limits())?;
        let compiled = self.compiled(&spec, &function).await?;
        let ports = self.0.clone();
        let of_task = spec.clone();
        let make = move |partition| {
            let made = operator(&ports, &of_task, &function, &compiled, partition)?;
            Ok(Box::new(made) as Box<dyn Operator>)
        };
        Ok(Plan {
            inputs: spec.inputs,
            outputs: spec.outputs,
            policy: spec.on_error,
            dead_letter_topic: spec.dead_letter_topic,
            guarantee: spec.processing_guarantee,
            commit_interval: spec.commit_interval_ms.map(Duration::from_millis),
            start_at: spec.from,
            batch_bytes_max: usize::try_from(spec.limits.batch_bytes).unwrap_or(1 << 20),
            operator: Box::new(make),
        })
    }
}
