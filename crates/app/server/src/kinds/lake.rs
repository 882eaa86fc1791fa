//! Iceberg tables on this node: their writers, the writers' view of the cluster, and the catalog.

use crate::Settings;
use crate::adapters::schemas::QuorumSchemas;
use async_trait::async_trait;
use millstream_backup::{TableEnd, Tables};
use millstream_connect::History;
use millstream_http::{Catalog, TableVersion};
use millstream_lake::{Cluster, Glue, Lake, TableId, WriterPorts, Writers};
use millstream_metadata::restore::Fork;
use millstream_quorum::Handle as Quorum;
use millstream_router::Router;
use millstream_task::{DeploymentStore, Error, Host};
use millstream_types::{ErrorKind, LeaderEpoch, TopicConfig, TopicId};
use millstream_upgrade::LEVEL_OF_SAFE_DEFAULTS;
use std::path::Path;
use std::sync::Arc;

/// Registers the writers of tables with the task host, and returns the tables of the store.
pub fn start(
    router: &Router,
    settings: &Settings,
    host: &Host,
    deployments: Arc<dyn DeploymentStore>,
) -> Lake {
    let runtime = router.runtime.clone();
    let lake = Lake::new(runtime.clone(), router.tier.store(), router.tier.cache());
    host.set_history(lake.history());
    let cluster = QuorumLake {
        quorum: router.quorum.clone(),
        is_store_private: Path::new(&settings.tier_url).starts_with(&settings.data_dir),
    };
    host.register(Arc::new(Writers::new(WriterPorts {
        glue: Glue::new(runtime.clock.clone(), &settings.tier_store),
        runtime,
        lake: lake.clone(),
        topics: Arc::new(router.clone()),
        schemas: Arc::new(QuorumSchemas(router.quorum.clone())),
        deployments,
        cluster: Arc::new(cluster),
    })));
    lake
}

/// The tables of the topics with `lake.enable`, for the REST catalog and for restores.
pub struct LakeCatalog {
    pub quorum: Quorum,
    pub lake: Lake,
}

#[async_trait]
impl Catalog for LakeCatalog {
    fn topics(&self) -> Vec<String> {
        let image = self.quorum.image();
        let enabled = image.topics().filter(|topic| topic.config.lake_enable);
        enabled.map(|topic| topic.name.to_string()).collect()
    }

    async fn load(&self, name: &str) -> Result<Option<TableVersion>, Error> {
        let topic = self.quorum.image().topic_named(name).cloned();
        let Some(topic) = topic.filter(|topic| topic.config.lake_enable) else {
            return Ok(None);
        };
        let table = TableId {
            topic: name.to_owned(),
            topic_id: topic.id,
        };
        let loaded = self.lake.metadata(&table).await?;
        Ok(loaded.map(|loaded| TableVersion {
            metadata: serde_json::json!(*loaded.metadata),
            location: loaded.location,
        }))
    }
}

#[async_trait]
impl Tables for LakeCatalog {
    async fn end(&self, name: &str, topic_id: TopicId) -> Result<Option<TableEnd>, Error> {
        let topic = name.to_owned();
        let table = TableId { topic, topic_id };
        let Some(snapshot) = self.lake.snapshot(&table).await? else {
            return Ok(None);
        };
        // Every commit has all partitions.
        let positions = || snapshot.progress.partitions.values();
        let forks = || positions().map(|one| History::fork_in(&one.origin));
        let epochs = positions().filter_map(|one| one.leader_epoch);
        Ok(Some(TableEnd {
            location: self.lake.location(&table),
            is_upsert: snapshot.progress.is_upsert(),
            has_schema: snapshot.progress.has_schema(),
            rows: snapshot.rows(),
            offsets: positions().map(|one| one.next).collect(),
            leader_epoch: epochs.max().unwrap_or(LeaderEpoch::NONE),
            fork: forks().flatten().max().map(|(time, _)| Fork {
                time,
                ends: forks().map(|one| one.unwrap_or_default().1).collect(),
            }),
        }))
    }
}

struct QuorumLake {
    quorum: Quorum,
    /// Set if the store is inside the node's data folder.
    is_store_private: bool,
}

#[async_trait]
impl Cluster for QuorumLake {
    async fn catch_up(&self) -> Result<(), Error> {
        if !self.quorum.image().is_spread() {
            return Ok(());
        }
        self.quorum.catch_up().await.map_err(|reason| {
            let message = format!(
                "its writer can't reach the controller: {reason}; see `millstream cluster status`"
            );
            Error::new(ErrorKind::Unavailable, message)
        })
    }

    fn config(&self, topic: TopicId) -> Option<Arc<TopicConfig>> {
        Some(self.quorum.image().topic(topic)?.config.clone())
    }

    fn check_store(&self) -> Result<(), Error> {
        let image = self.quorum.image();
        let message = if image.is_rehearsal() {
            "the rehearsal of a restore does not write to the bucket, and so writes no table"
        } else if let Some(problem) = image.bucket_standing().problem() {
            problem
        } else if self.is_store_private && image.has_several_brokers() {
            "the cluster has no store that all nodes share: set tier.url on every node to one bucket or shared folder, or switch lake.enable off"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Invalid, message))
    }

    fn all_nodes_keep_scales(&self) -> bool {
        self.quorum.image().feature_level() >= LEVEL_OF_SAFE_DEFAULTS
    }
}
