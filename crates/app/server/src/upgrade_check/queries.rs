//! Plans the stored SQL of streams, views and alerts, and compares the plans with the stored states.

use super::ports::Catalog;
use super::stored::Stored;
use super::{Finding, Verdict};
use crate::adapters::deployments::stored_deployments;
use crate::adapters::schemas::ImageSchemas;
use millstream_events::AlertSpec;
use millstream_metadata::deployments::SAVED_VIEW;
use millstream_metadata::{DeploymentKey, Topic};
use millstream_record::{Batch, Columns};
use millstream_sql::objects::PlainViewSpec;
use millstream_sql::{
    Engine, EngineConfig, Limits, Meaning, NoSystem, Request, Session, StreamKind, quoted,
};
use millstream_task::{Deployment, Error, Fate, Kind, StatefulPlan, StoredState, Work};
use millstream_txn::{Marker, Outcome};
use millstream_types::internal_topics::changelog_topic;
use millstream_types::{ErrorKind, Offset, PartitionIndex};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

const NO_STATE: &str = "its SQL plans, and it has no state yet";

pub struct Queries<'a> {
    stored: &'a Stored,
    session: Session,
    streams: StreamKind,
}

impl<'a> Queries<'a> {
    pub fn new(stored: &'a Arc<Stored>) -> Result<Self, Error> {
        let catalog = Arc::new(Catalog(stored.image.clone(), stored.clone()));
        let engine = Arc::new(Engine::new(EngineConfig {
            topics: catalog.clone(),
            schemas: Arc::new(ImageSchemas(stored.image.clone())),
            system: Arc::new(NoSystem),
            runtime: stored.runtime.clone(),
            limits: Limits::default(),
        })?);
        engine.use_functions(catalog.clone(), catalog.clone());
        engine.watch_views(watch::channel(stored_deployments(&stored.image)).1);
        Ok(Self {
            stored,
            streams: StreamKind::new(engine.clone()),
            session: Session {
                engine,
                access: catalog.clone(),
                views: catalog,
                uncommitted: None,
            },
        })
    }

    /// Checks the stored value of an object. Returns `None` if it has no SQL.
    pub async fn check(&self, key: &DeploymentKey, value: &Value) -> Option<Finding> {
        let checked = match key.kind.as_str() {
            "stream" => self.stream(&Deployment::deserialize(value).ok()?).await,
            "alert" => {
                let spec = AlertSpec::deserialize(&value["spec"]).ok()?;
                self.query(spec.query(), spec.meaning).await
            }
            SAVED_VIEW => (self.view(&key.name, PlainViewSpec::deserialize(value).ok()?)).await,
            _ => return None,
        };
        Some(checked.unwrap_or_else(|error| match error.kind {
            ErrorKind::Unavailable => (Verdict::NotChecked, error.message),
            // The check has every right, but no connections for `read_parquet`.
            ErrorKind::Unauthorized => {
                let reason = "its SQL reads the files of a connection";
                (Verdict::NotChecked, reason.to_owned())
            }
            _ => (Verdict::Stops, format!("its SQL does not plan: {error}")),
        }))
    }

    async fn query(&self, sql: &str, meaning: Meaning) -> Result<Finding, Error> {
        let request = Request {
            meaning: Some(meaning),
            ..Request::new(sql)
        };
        self.session.columns(request).await?;
        Ok((Verdict::Continues, "its SQL plans".to_owned()))
    }

    /// Only a reader of a view checks the names of its columns.
    async fn view(&self, name: &str, spec: PlainViewSpec) -> Result<Finding, Error> {
        self.query(&spec.query, spec.meaning).await?;
        let reader = format!("SELECT * FROM {}", quoted(name));
        self.query(&reader, Meaning::CURRENT).await
    }

    async fn stream(&self, deployment: &Deployment) -> Result<Finding, Error> {
        let Work::Stateful(plan) = self.streams.work(deployment).await? else {
            return Ok((Verdict::Continues, "its SQL plans".to_owned()));
        };
        let name = changelog_topic(deployment.key.kind.as_str(), &deployment.key.name);
        let mut shards = Vec::new();
        if let Some(topic) = self.stored.image.topic_named(&name) {
            for (index, _) in topic.partitions() {
                shards.push(match self.state(topic, index).await {
                    Ok(state) => self.compare(deployment, &plan, &state).await,
                    Err(error) if error.kind == ErrorKind::Corrupt => {
                        (Verdict::Stops, format!("its state can't be read: {error}"))
                    }
                    Err(error) => (Verdict::NotChecked, error.message),
                });
            }
        }
        let without = || (Verdict::Continues, NO_STATE.to_owned());
        Ok(shards.into_iter().max().unwrap_or_else(without))
    }

    async fn compare(
        &self,
        deployment: &Deployment,
        plan: &StatefulPlan,
        state: &StoredState,
    ) -> Finding {
        let (verdict, reason) = if state.fingerprint.is_empty() && state.layout_id.is_none() {
            (Verdict::Continues, NO_STATE)
        } else if state.fits(plan) {
            (Verdict::Continues, "its state fits")
        } else {
            match self.streams.fate(deployment, plan, state) {
                Fate::Replaced => (Verdict::StartsAgain, "a statement has replaced it"),
                Fate::Converted(_) => (Verdict::StateConverted, "its state has an older layout"),
                Fate::Recomputed => match self.streams.obstacle(deployment, state).await {
                    Ok(None) => (Verdict::ComputedAgain, "its inputs have all records"),
                    Ok(Some(cause)) => {
                        let reason = format!("its state is of an earlier release, and {cause}");
                        return (Verdict::Stops, reason);
                    }
                    Err(error) => return (Verdict::NotChecked, error.message),
                },
                Fate::Stops => (Verdict::Stops, "its state does not fit its plan"),
            }
        };
        (verdict, reason.to_owned())
    }

    /// Reads the committed identity of one shard. A changelog has one writer at a time, so each
    /// transaction begins with the state of the last committed one.
    async fn state(&self, topic: &Topic, index: PartitionIndex) -> Result<StoredState, Error> {
        let mut committed = StoredState::default();
        let mut open = BTreeMap::new();
        let mut visit = |batch: &Batch| {
            let mut records = Columns::default();
            let limits = millstream_record::Limits::default();
            let decoded = records.append_batch(batch, Offset::ZERO, &limits);
            decoded.map_err(|error| Error::new(ErrorKind::Corrupt, error.to_string()))?;
            let producer = batch.producer_id();
            if batch.is_control() {
                if let Some(state) = open.remove(&producer).filter(|_| commits(batch, &records)) {
                    committed = state;
                }
                Ok(())
            } else if batch.is_transactional() {
                let state = open.entry(producer).or_insert_with(|| committed.clone());
                state.read(&records)
            } else {
                committed.read(&records)
            }
        };
        self.stored.read(topic, index, &mut visit).await?;
        Ok(committed)
    }
}

fn commits(batch: &Batch, records: &Columns) -> bool {
    let record = records.keys.iter().zip(records.values.iter()).next();
    let marker = record.and_then(|(key, value)| {
        Marker::read(batch.producer_id(), batch.producer_epoch(), key?, value?)
    });
    marker.is_some_and(|marker| marker.outcome == Outcome::Commit)
}
