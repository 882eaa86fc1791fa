//! Streams as a kind of deployment.

use super::ownership::check_output;
use super::spec::StreamSpec;
use crate::both::calls::continuous;
use crate::both::calls::statement::Call;
use crate::both::view::encoding::json_encoder;
use crate::worker::stream::compile::Program;
use crate::worker::stream::input_key;
use crate::worker::stream::operator::StreamOperator;
use crate::worker::stream::same_key::SameKey;
use crate::worker::topic::read_fields::ReadFields;
use crate::worker::topic::source_columns::SourceColumns;
use crate::{Engine, Error};
use async_trait::async_trait;
use millstream_task::object::Footprint;
use millstream_task::{
    Backfill, Check, Deployment, DeploymentKind, DeploymentSpec, Error as TaskError, Fate, Kind,
    Operator, Plan, StateLayout, StatefulPlan, StoredState, Work,
};
use millstream_upgrade::state::{self, Conversion, Statement};
use std::sync::Arc;
use std::time::Duration;

/// Bytes of log per batch.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Creates tasks from stored [`StreamSpec`]s.
pub struct StreamKind(Arc<Engine>);

impl StreamKind {
    /// Creates the kind. `engine` plans the queries.
    #[must_use]
    pub const fn new(engine: Arc<Engine>) -> Self {
        Self(engine)
    }
}

#[async_trait]
impl Kind for StreamKind {
    fn kind(&self) -> DeploymentKind {
        StreamSpec::KIND
    }

    async fn validate(&self, deployment: &Deployment) -> Result<(), TaskError> {
        if let Some(workers) = self.0.workers() {
            let call = Call::ValidateStream(Box::new(deployment.clone()));
            return Ok(workers.call(&self.0, None, call, None).await.map(drop)?);
        }
        let spec = StreamSpec::from_value(&deployment.spec)?;
        spec.check_shards()?;
        spec.check_live_partitions()?;
        if let Some(state) = &spec.state {
            return Ok(self.0.stateful_plan(&spec, state).await.map(drop)?);
        }
        let program = self.0.compile(&spec).await?;
        if program.input == spec.output {
            let reason = format!(
                "the stream {:?} would write into {:?}, the topic it reads",
                spec.name, spec.output
            );
            return Err(Error::Invalid { reason }.into());
        }
        Ok(())
    }

    async fn check_rewind(
        &self,
        current: &Deployment,
        earlier: Option<&Deployment>,
    ) -> Result<(), TaskError> {
        if earlier.is_none() && self.keeps_results(current) {
            // A reset would delete a state that refused SQL cannot compute again.
            self.validate(current).await?;
        }
        let stream = StreamSpec::of(current).filter(|spec| spec.view.is_none());
        if let Some((stream, earlier)) = stream.zip(earlier.and_then(StreamSpec::of))
            && earlier.check_kept_rows(&stream)?.is_some()
        {
            let reason = format!(
                "the earlier generation of the stream {:?} has another query, so a rollback would lose the rows that wait for the watermark. \
                 Nothing was changed. To accept that, run the earlier statement with OR REPLACE",
                stream.name
            );
            return Err(crate::Error::Invalid { reason }.into());
        }
        let view = StreamSpec::of(current).filter(|spec| spec.view.is_some());
        let Some((view, host)) = view.zip(self.0.host()) else {
            return Ok(());
        };
        let all = Vec::from_iter(host.deployments().iter().filter_map(StreamSpec::of));
        if earlier.is_some() {
            view.check_not_inlined(&all)?;
        } else if all.iter().any(|other| other.follows(&view)) {
            let reason = format!(
                "a stream or view has closed its windows by the watermark of {:?}, and would miss the rows that a reset changes; drop that reader first, and create it again afterwards",
                view.name
            );
            return Err(Error::Invalid { reason }.into());
        }
        Ok(match earlier.and_then(StreamSpec::of) {
            Some(earlier) => earlier.check_rollback(&view, host).await,
            None => view.check_history(&view, host).await,
        }?)
    }

    fn fate(&self, deployment: &Deployment, plan: &StatefulPlan, stored: &StoredState) -> Fate {
        let earlier = deployment.history.iter().map(|(_, spec)| spec);
        let unproved = if stored.layout_id.is_none() && self.keeps_results(deployment) {
            Fate::Recomputed
        } else {
            Fate::Stops
        };
        match state::statement_of(&stored.definition, &deployment.spec, earlier) {
            Statement::Current => conversion(plan, stored).map_or(unproved, Fate::Converted),
            Statement::Replaced => Fate::Replaced,
            Statement::Unknown => unproved,
        }
    }

    async fn obstacle(
        &self,
        deployment: &Deployment,
        stored: &StoredState,
    ) -> Result<Option<String>, TaskError> {
        let view = StreamSpec::from_value(&deployment.spec)?;
        if self.0.materialized.is_followed(&view) {
            return Ok(Some(
                "another query closes its windows by its watermark".to_owned(),
            ));
        }
        let backfill = match self.0.host() {
            Some(host) => host.backfill(view.starts(false)),
            None => Arc::new(Backfill::new(self.0.topics(), view.starts(false), None)),
        };
        Ok(view.obstacle(stored, &backfill).await?)
    }

    fn keeps_results(&self, deployment: &Deployment) -> bool {
        StreamSpec::of(deployment).is_some_and(|spec| spec.view.is_some() && spec.is_earlier())
    }

    async fn verify(&self, deployment: &Deployment, check: &Check) -> Result<(), TaskError> {
        Box::pin(crate::node::view::verify::run(&self.0, deployment, check)).await
    }

    fn starts(&self, deployment: &Deployment) -> Option<millstream_task::Starts> {
        Some(StreamSpec::of(deployment)?.starts(deployment.restarts > 0))
    }

    fn has_copies(&self, deployment: &Deployment) -> bool {
        deployment.spec.get("view").is_some()
    }

    fn verify_every(&self, deployment: &Deployment) -> Option<Duration> {
        StreamSpec::of(deployment)?.verify_every
    }

    fn output_partitions(&self, deployment: &Deployment) -> Option<i32> {
        StreamSpec::of(deployment)?.partitions
    }

    fn footprint(&self, deployment: &Deployment) -> Footprint {
        let name = &deployment.key.name;
        match StreamSpec::of(deployment) {
            Some(spec) => crate::node::objects::footprint(name, &spec),
            None => Footprint::unknown(name),
        }
    }

    async fn work(&self, deployment: &Deployment) -> Result<Work, TaskError> {
        if let Some(workers) = self.0.workers() {
            return continuous::work(&self.0, workers, deployment).await;
        }
        let spec = StreamSpec::from_value(&deployment.spec)?;
        Ok(match &spec.state {
            Some(state) => Work::Stateful(self.0.stateful_plan(&spec, state).await?),
            None => Work::Operator(self.plan(deployment).await?),
        })
    }

    async fn plan(&self, deployment: &Deployment) -> Result<Plan, TaskError> {
        let spec = StreamSpec::from_value(&deployment.spec)?;
        let mut source_columns = SourceColumns::new(&spec.input, spec.source_columns.clone());
        source_columns.check(self.0.schemas().as_ref())?;
        let mut program = Program {
            partition_by: spec.partition_by.clone(),
            encoder: json_encoder(spec.semantics.meaning),
            ..self.0.compile(&spec).await?
        };
        let schemas = self.0.schemas();
        spec.check_earlier_result(&program.schema, None, schemas.as_ref())?;
        if spec.semantics.meaning >= crate::Meaning::OF_0_3 {
            program.same_key = SameKey::of(&program, schemas.clone());
        }
        program.drops_keys = input_key::is_hidden(&spec, &program, schemas.as_ref());
        let program = Arc::new(program);
        check_output(&spec, &program, schemas.as_ref())?;
        let read_fields = ReadFields::new(
            &program.layout,
            &program.projection,
            &spec.query,
            &program.schema,
        );
        let compute = self.0.runtime().compute.clone();
        Ok(Plan {
            inputs: vec![program.input.clone()],
            outputs: vec![spec.output.clone()],
            policy: spec.on_error,
            dead_letter_topic: spec.dead_letter_topic(),
            guarantee: spec.guarantee,
            commit_interval: spec.commit_interval_ms.map(Duration::from_millis),
            start_at: spec.start_at,
            batch_bytes_max: BATCH_BYTES_MAX,
            operator: Box::new(move |partition| {
                Ok(Box::new(StreamOperator {
                    program: program.clone(),
                    partition: partition.partition,
                    schemas: schemas.clone(),
                    compute: compute.clone(),
                    row_builder: None,
                    source_columns: source_columns.clone(),
                    read_fields: read_fields.clone(),
                }) as Box<dyn Operator>)
            }),
        })
    }
}

/// Returns the steps that give a state the layout of a plan. None of them converts failed rows.
fn conversion(plan: &StatefulPlan, stored: &StoredState) -> Option<Conversion> {
    let StateLayout {
        text: layout,
        of_format_2,
        ..
    } = plan.layout.as_ref()?;
    if stored.layout_id.is_none() && of_format_2.as_ref() == Some(&stored.fingerprint) {
        return Conversion::from_format_2(layout).filter(|_| stored.failed_rows == 0);
    }
    let of_0_4 = (stored.fingerprint == plan.fingerprint).then(|| state::layout_in_0_4(layout));
    let old = stored.layout.clone().or(of_0_4);
    let old = old.filter(|old| stored.failed_rows == 0 && old != layout)?;
    Conversion::find(state::STEPS, &old, layout)
}
