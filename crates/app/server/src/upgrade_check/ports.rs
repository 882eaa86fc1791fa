//! The ports of the SQL engine over stored metadata: enough to plan a query, and not to run one.

use super::stored::Stored;
use async_trait::async_trait;
use millstream_metadata::deployments::{SAVED_VIEW, SQL_FUNCTION};
use millstream_metadata::{Image, Topic};
use millstream_record::{Columns, Outcome};
use millstream_runtime::Claimant;
use millstream_sql::objects::PlainViewSpec;
use millstream_sql::{Access, Meaning, Right, SavedViews, SqlFunction, SqlFunctions, SystemTable};
use millstream_task::{
    Bounds, CallSite, CommittedOffset, Compaction, Error, Fetched, FunctionReference,
    FunctionRunner, FunctionUse, OpenFunction, OperatorError, Producer, TopicView, Topics,
};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicPartition};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const NEEDS_NODE: &str = "only a running node can plan its SQL";

/// The topics, views and functions of an image. Every use of records or guests is `Unavailable`.
#[derive(Clone)]
pub struct Catalog(pub Arc<Image>, pub Arc<Stored>);

fn needs_node<T>() -> Result<T, Error> {
    Err(Error::new(ErrorKind::Unavailable, NEEDS_NODE))
}

fn needs_records<T>(topic: &Topic) -> Result<T, Error> {
    let message = format!(
        "it is computed again if {} has all its records, and else stops; only a running node can tell",
        topic.name
    );
    Err(Error::new(ErrorKind::Unavailable, message))
}

fn view(topic: &Arc<Topic>) -> TopicView {
    TopicView {
        id: topic.id,
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        configs: topic.overrides.clone(),
        beginning: topic.beginning.clone(),
    }
}

#[async_trait]
impl Topics for Catalog {
    fn topic(&self, name: &str) -> Option<TopicView> {
        self.0.topic_named(name).map(view)
    }

    fn topics(&self) -> Vec<TopicView> {
        self.0.topics().map(view).collect()
    }

    async fn changed(&self, _: &str, _: Option<&TopicView>) {
        std::future::pending().await
    }

    async fn create(
        &self,
        _: &str,
        _: i32,
        _: &BTreeMap<String, String>,
    ) -> Result<TopicView, Error> {
        needs_node()
    }

    async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        let Some(topic) = self.0.topic(partition.topic) else {
            return needs_node();
        };
        let offsets = self.1.offsets(topic, partition.partition).await?;
        let bounds = Bounds {
            beginning: topic.beginning.offset(partition.partition),
            log_start: offsets.start,
            high_watermark: offsets.end,
            leader_epoch: LeaderEpoch(0),
        };
        if bounds.is_truncated() && (topic.config.remote_storage_enable || topic.config.lake_enable)
        {
            return needs_records(topic);
        }
        Ok(bounds)
    }

    async fn compaction(&self, partition: TopicPartition) -> Result<Option<Compaction>, Error> {
        let topic = self.0.topic(partition.topic);
        (topic.filter(|it| view(it).is_compacted())).map_or(Ok(None), |it| needs_records(it))
    }

    async fn read(&self, _: TopicPartition, _: Offset, _: usize) -> Result<Fetched, Error> {
        needs_node()
    }

    async fn readable(&self, _: TopicPartition, _: Offset) -> Result<(), Error> {
        needs_node()
    }

    async fn append(&self, _: TopicPartition, _: &Columns) -> Result<Offset, Error> {
        needs_node()
    }

    async fn offset_for_time(
        &self,
        _: TopicPartition,
        _: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        needs_node()
    }

    async fn commit(&self, _: &str, _: &[CommittedOffset]) -> Result<(), Error> {
        needs_node()
    }

    async fn producer(&self, _: &str, _: Duration) -> Result<Arc<dyn Producer>, Error> {
        needs_node()
    }

    async fn abort(&self, _: &str) -> Result<(), Error> {
        needs_node()
    }

    async fn committed(&self, _: &str, _: &[TopicPartition]) -> Result<Vec<Option<Offset>>, Error> {
        needs_node()
    }

    async fn delete_group(&self, _: &str) -> Result<(), Error> {
        needs_node()
    }
}

impl SavedViews for Catalog {
    fn names(&self) -> Vec<String> {
        let keys = self.0.deployments().keys();
        let views = keys.filter(|key| key.kind == SAVED_VIEW);
        views.map(|key| key.name.clone()).collect()
    }

    fn get(&self, name: &str) -> Option<(String, Meaning)> {
        let stored = self.0.deployment(SAVED_VIEW, name)?;
        let spec = millstream_upgrade::spec::convert(SAVED_VIEW, &stored.value);
        let spec = PlainViewSpec::deserialize(&*spec).ok()?;
        Some((spec.query, spec.meaning))
    }
}

impl SqlFunctions for Catalog {
    fn get(&self, name: &str) -> Option<SqlFunction> {
        let stored = self.0.deployment(SQL_FUNCTION, name)?;
        let spec = millstream_upgrade::spec::convert(SQL_FUNCTION, &stored.value);
        SqlFunction::deserialize(&*spec).ok()
    }
}

/// A plan depends only on the signature of a function, so nothing is compiled.
#[async_trait]
impl FunctionRunner for Catalog {
    fn component(&self, name: &str) -> Result<String, Error> {
        let stored = self.0.deployment("function", name);
        let hash = stored.and_then(|stored| stored.value["spec"]["component"].as_str());
        let missing = || {
            Error::new(
                ErrorKind::NotFound,
                format!("function {name:?} is not deployed"),
            )
        };
        hash.map(str::to_owned).ok_or_else(missing)
    }

    async fn open(
        &self,
        _: &FunctionReference,
        _: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, Error> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl OpenFunction for Catalog {
    async fn call(&self, origin: CallSite<'_>, input: &Columns) -> Result<Outcome, OperatorError> {
        self.call_blocking(origin, input, &|| false)
    }

    fn call_blocking(
        &self,
        _: CallSite<'_>,
        _: &Columns,
        _: &dyn Fn() -> bool,
    ) -> Result<Outcome, OperatorError> {
        Err(OperatorError::new(ErrorKind::Unavailable, NEEDS_NODE))
    }
}

/// The caller can read the files, and so has every right.
impl Access for Catalog {
    fn may(&self, _: Right, _: &str) -> bool {
        true
    }

    fn require(&self, _: Right, _: &str) -> Result<(), millstream_sql::Error> {
        Ok(())
    }

    fn claimant(&self) -> Option<Claimant> {
        None
    }

    fn visible(&self, _: SystemTable, row: Map<String, Value>) -> Option<Map<String, Value>> {
        Some(row)
    }
}
