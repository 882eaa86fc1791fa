//! The broker without its listeners: quorum, partitions, coordinator and tiered storage, with the
//! Kafka APIs on top.

use crate::adapters::bearer_tokens::BearerTokens;
use crate::adapters::cluster_view::ClusterView;
use crate::adapters::controller::{QuorumController, track_leadership};
use crate::adapters::quotas::BrokerQuotas;
use crate::adapters::schemas::QuorumSchemas;
use crate::adapters::topic_owners::GraphOwners;
use crate::audit::{Audit, AuditTopic};
use crate::cluster::{CoordinatorNodes, Leadership, Links, cluster_ports};
use crate::kinds::registry;
use crate::node::dynamic_options::DynamicListener;
use crate::node::{Machine, NodeUsers, advertised, copied_folders};
use crate::settings::{SettingsError, absolute};
use crate::{Error, Settings};
use millstream_access::{Access, AccessConfig, Objects};
use millstream_backup::{Backup, open_bucket};
use millstream_broker::{Service as Broker, TopicOwners};
use millstream_connect::ConnectorTypes;
use millstream_coordinator::group::{ConsumerConfig, ShareConfig};
use millstream_coordinator::{
    Config as CoordinatorConfig, Handle as Coordinator, Ports as CoordinatorPorts,
    Service as CoordinatorService,
};
use millstream_kafka_sink::KafkaSink;
use millstream_link::{LinkSource, NodeLinks};
use millstream_metadata::Listener as Advertised;
use millstream_metadata::access::{AuditLog, Authorizer};
use millstream_offload::{ColdStorage, Deletions};
use millstream_partition::{
    CleanerConfig, Config as PartitionConfig, Deps as PartitionDeps, FolderStatus, Folders, Layout,
    Partitions, ScrubConfig,
};
use millstream_quorum::{
    Config as QuorumConfig, DiskHealth, Handle as Quorum, RemotePeers, Service as QuorumService,
    Unfence,
};
use millstream_router::{Deps as RouterDeps, Router};
use millstream_runtime::{MemorySize, Runtime, fill_reserve, release_for_start};
use millstream_sasl::jwt::Verifier;
use millstream_telemetry::Metrics;
use millstream_tier::{Config as TierConfig, Error as TierError, Tier, TierStore};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of a starting node of `serve --dev` for its coordinators.
const COORDINATORS_WAIT_MAX: Duration = Duration::from_secs(5);

/// A broker without its listeners. Clones share it.
#[derive(Clone)]
pub struct Core {
    pub quorum: Quorum,
    pub partitions: Partitions,
    pub coordinator: Coordinator,
    pub router: Router,
    pub backup: Backup,
    pub deletions: Deletions,
    pub authorizer: Authorizer,
    pub users: NodeUsers,
    pub connector_types: Arc<ConnectorTypes>,
    pub objects: Arc<Objects>,
    pub cluster_links: Arc<NodeLinks>,
    /// Validates bearer tokens, if the node has an identity provider.
    pub tokens: Option<Arc<dyn Verifier>>,
    audit: Option<Arc<Audit>>,
}

/// Reserves disk space in each data folder, so that a node with a full disk can start and delete
/// topics.
async fn reserve_space(runtime: &Runtime, settings: &Settings) {
    for folder in std::iter::once(&settings.data_dir).chain(&settings.other_dirs) {
        if let Err(error) = fill_reserve(&*runtime.disk, folder).await {
            tracing::warn!(folder = %folder.display(), %error, "could not reserve the space that a node needs to start on a full disk");
        }
    }
}

impl Core {
    /// Starts metadata, partitions and groups. `addresses` are the names and bound addresses of the
    /// listeners.
    pub async fn start(
        runtime: &Runtime,
        machine: &Machine,
        metrics: &Metrics,
        settings: &Settings,
        (addresses, links): (&[(String, SocketAddr)], &Links),
    ) -> Result<Self, Error> {
        let listeners = advertised::listeners(runtime, settings, addresses).await;
        if release_for_start(&*runtime.disk, &settings.data_dir).await {
            tracing::warn!(folder = %settings.data_dir.display(), "the disk is full: the node starts with reserved space; delete topics or lower their retention");
        }
        let tokens = BearerTokens::start(runtime, settings.access.provider.as_ref()).await?;
        let quorum = start_quorum(runtime, machine, settings, listeners, links).await?;
        links.services.read_users_from(quorum.clone());
        let tier = open_tier(runtime, machine, metrics, settings, &quorum)?;
        open_bucket(runtime, &quorum, &tier, settings.backup)
            .await
            .map_err(cold_storage_error)?;
        let cold = ColdStorage::new(runtime, tier.clone(), settings.tier_interval);
        cold.load(&quorum.image()).await;
        let layout = folder_layout(settings, &quorum);
        let folders = Folders::open(runtime, &layout, machine.boot_id.as_deref()).await?;
        copied_folders::renew(&*runtime.disk, settings).await;
        let deps = PartitionDeps {
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            image: quorum.watch(),
            cold: Some(cold.reader()),
            cluster: Some(cluster_ports(&quorum, &links.client)),
        };
        let partitions = Partitions::start(partition_config(settings)?, folders, deps).await?;
        reserve_space(runtime, settings).await;
        cold.restore_lost(&quorum.image(), &partitions)
            .await
            .map_err(cold_storage_error)?;
        let deletions = Deletions::load(runtime, &tier, &quorum, &settings.data_dir).await;
        cold.spawn(&quorum, &partitions, &deletions);
        let nodes = Arc::new(CoordinatorNodes::new(&quorum, &links.client, runtime));
        let ports = CoordinatorPorts {
            controller: Arc::new(controller(runtime, settings, &quorum)?),
            participants: Arc::new(partitions.clone()),
            nodes: nodes.clone(),
            cluster: Arc::new(ClusterView::new(&quorum)),
        };
        let coordinator = CoordinatorService::start(
            runtime.clone(),
            coordinator_config(settings)?,
            ports,
            metrics,
        );
        let leadership = track_leadership(quorum.clone(), partitions.clone(), coordinator.clone());
        runtime
            .tasks
            .spawn_until_stopped("coordinator follows the partitions", leadership);
        let faults = watch_disks(quorum.clone(), partitions.clone());
        runtime.tasks.spawn_until_stopped("disk faults", faults);
        let deps = RouterDeps {
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            quorum,
            partitions,
            coordinator,
            tier,
            failed_deletions: deletions.failed.clone(),
        };
        let router = Router::new(deps, nodes.links.clone());
        let handlers = &links.services.handlers;
        router.serve(handlers);
        let backup = Backup::start(router.clone(), settings.backup, registry(), handlers);
        router.partitions.start_healing(Arc::new(router.clone()));
        crate::cluster::start_balancing(&router, settings);
        Ok(Self::new(router, backup, deletions, settings, tokens)?
            .with_audit(runtime, settings, links))
    }

    fn new(
        router: Router,
        backup: Backup,
        deletions: Deletions,
        settings: &Settings,
        tokens: Option<Arc<dyn Verifier>>,
    ) -> Result<Self, Error> {
        let users = NodeUsers::start(&router.runtime, &router.quorum, settings)?;
        let objects = Arc::new(Objects::new(registry(), router.quorum.clone()));
        let authorizer = Authorizer::new(settings.access.policy.clone(), None)
            .with_origins(objects.clone())
            .with_initial_users(users.current.clone());
        let schemas = Arc::new(QuorumSchemas(router.quorum.clone()));
        let sink = KafkaSink::new(schemas.clone(), schemas.clone());
        let cluster_links = Arc::new(NodeLinks::new(router.clone(), schemas.clone(), schemas));
        let link = LinkSource(Some(cluster_links.clone()));
        let types = crate::kinds::connectors::types();
        let connector_types = Arc::new(types.with_source(link).with_sink(sink));
        Ok(Self {
            users,
            objects,
            quorum: router.quorum.clone(),
            partitions: router.partitions.clone(),
            coordinator: router.coordinator.clone(),
            router,
            backup,
            deletions,
            authorizer,
            connector_types,
            cluster_links,
            tokens,
            audit: None,
        })
    }

    fn with_audit(self, runtime: &Runtime, settings: &Settings, links: &Links) -> Self {
        let Some(retention) = settings.access.audit else {
            return self;
        };
        let topic = AuditTopic {
            topics: self.router.clone(),
            retention,
        };
        let audit = Audit::start(runtime, topic);
        let log: Arc<dyn AuditLog> = audit.clone();
        links.services.audit_joins_in(log.clone());
        Self {
            authorizer: Authorizer::new(settings.access.policy.clone(), Some(log))
                .with_origins(self.objects.clone())
                .with_initial_users(self.users.current.clone()),
            audit: Some(audit),
            ..self
        }
    }

    /// Writes the audit events that are still queued.
    pub async fn flush_audit(&self) {
        if let Some(audit) = &self.audit {
            audit.close().await;
        }
    }

    pub fn topic_owners(&self) -> Arc<dyn TopicOwners> {
        Arc::new(GraphOwners(self.objects.clone()))
    }

    /// Creates the Kafka APIs.
    pub(super) fn broker(
        &self,
        runtime: &Runtime,
        metrics: &Metrics,
        settings: &Settings,
        dynamic_listeners: &[DynamicListener],
    ) -> Result<Broker, Error> {
        let rules = settings
            .listeners
            .iter()
            .filter_map(|one| Some((one.name.clone(), one.offered_sasl.clone()?)));
        let sasl = millstream_broker::Sasl {
            listeners: rules.collect(),
        };
        let node = settings.node_id;
        let values = settings.broker.clone();
        let node_options = settings.node_options.clone();
        let names = settings.listeners.iter().map(|one| one.name.to_lowercase());
        let tls = names
            .zip(dynamic_listeners)
            .filter_map(|(name, listener)| Some((name, listener.tls.clone()?)))
            .collect();
        let config = millstream_broker::Config {
            node,
            values,
            node_options,
            sasl,
            tls,
        };
        let deps = millstream_broker::Deps {
            authorizer: self.authorizer.clone(),
            tokens: self.tokens.clone(),
            owners: Some(self.topic_owners()),
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            quorum: self.quorum.clone(),
            partitions: self.partitions.clone(),
            coordinator: self.coordinator.clone(),
        };
        Ok(Broker::new(config, deps)?)
    }

    /// Creates the authentication for the listener of `protocol`, which is not Kafka's.
    pub fn access(
        &self,
        protocol: &'static str,
        runtime: &Runtime,
        settings: &Settings,
        broker: &Broker,
    ) -> Result<Arc<Access>, Error> {
        let config = AccessConfig {
            runtime: runtime.clone(),
            quorum: self.quorum.clone(),
            authorizer: self.authorizer.clone(),
            objects: self.objects.clone(),
            quotas: Arc::new(BrokerQuotas(broker.clone())),
            jwts: self.tokens.clone(),
            requires_login: settings.http_security.authenticates(),
            session_lifetime: settings.http_security.session_lifetime,
        };
        Access::new(protocol, config).map_err(|error| Error::Part {
            what: "authentication",
            reason: error.message,
        })
    }

    /// Tells the controller that this broker is ready to lead partitions.
    pub async fn unfence(&self) -> Result<(), Error> {
        self.quorum.unfence_after_start().await?;
        if let Some(offline) = crate::adapters::nodes::describe_leaderless(&self.quorum.image()) {
            tracing::error!("{offline}");
        }
        Ok(())
    }

    /// Creates the topics of groups and transactions, and waits briefly until they are loaded.
    /// Otherwise the first client is told to try again, which can cost it a second.
    pub async fn start_coordinators(&self, runtime: &Runtime) -> Result<(), Error> {
        let coordinator = &self.coordinator;
        let created = tokio::try_join!(
            coordinator.partition_of(""),
            coordinator.txn_partition_of("")
        );
        let (groups, transactions) = created.map_err(|error| Error::Part {
            what: "coordinator",
            reason: error.to_string(),
        })?;
        let deadline = runtime.clock.elapsed() + COORDINATORS_WAIT_MAX;
        while !(coordinator.coordinates(groups) && coordinator.txn_coordinates(transactions))
            && runtime.clock.elapsed() < deadline
        {
            runtime.clock.sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    pub fn leadership(&self) -> Leadership {
        Leadership {
            quorum: self.quorum.clone(),
            partitions: self.partitions.clone(),
        }
    }

    /// Closes the logs and the metadata quorum.
    pub async fn close(&self) -> Result<(), Error> {
        let partitions = self.partitions.close().await;
        self.quorum.stop().await?;
        Ok(partitions?)
    }
}

/// Opens the configured object store. A bucket is checked in the background, because the node must
/// start while the bucket is down.
fn open_tier(
    runtime: &Runtime,
    machine: &Machine,
    metrics: &Metrics,
    settings: &Settings,
    quorum: &Quorum,
) -> Result<Tier, Error> {
    let is_rehearsal = quorum.image().is_rehearsal();
    let store = match &machine.bucket {
        Some(bucket) => bucket.clone(),
        None => TierStore::from_url(&settings.tier_url, &settings.tier_store)
            .map_err(cold_storage_error)?,
    };
    if let Some(check) = check_bucket(runtime, settings).filter(|_| !is_rehearsal) {
        runtime.tasks.spawn_until_stopped("bucket check", async move {
            match check.await {
                Ok(()) => tracing::info!("the bucket of cold storage can be used"),
                Err(error) => tracing::error!(%error, "the bucket of cold storage can't be used, so nothing is offloaded until it can: check tier.url, tier.store.* and the AWS variables with `millstream doctor`"),
            }
        });
    }
    let mut config = TierConfig::new(settings.data_dir.join("cold-cache"));
    config.cache_bytes_max = settings.tier_cache_bytes;
    let size = runtime.memory.size();
    config.chunk_cache_bytes_max = size.cold_chunks_bytes() as u64;
    config.index_bytes_max = config.index_bytes_max.min(config.chunk_cache_bytes_max / 4);
    config.table_delay = settings.lake_delete_delay;
    let tier = Tier::new(runtime.clone(), metrics, store, config);
    if is_rehearsal {
        tier.begin_rehearsal();
    }
    Ok(tier)
}

/// Checks that the node can list, write and delete objects in the bucket of cold storage. Returns
/// `None` if `tier.url` is a folder.
pub fn check_bucket(
    runtime: &Runtime,
    settings: &Settings,
) -> Option<impl Future<Output = Result<(), Error>> + use<>> {
    let url = &settings.tier_url;
    let is_bucket = url.contains("://") && !url.starts_with("file://");
    let store = is_bucket.then(|| TierStore::from_url(url, &settings.tier_store))?;
    let runtime = runtime.clone();
    let config = TierConfig::new(settings.data_dir.join("cold-cache"));
    Some(async move {
        let store = store.map_err(cold_storage_error)?;
        // The check writes an object, which the bucket of a newer release must not get.
        let tier = Tier::new(runtime, &Metrics::new(), store.clone(), config);
        let checked = match tier.is_owner().await {
            Ok(None) => tier.check_format().await,
            other => other.map(drop),
        };
        match checked {
            Err(error @ (TierError::NewerFormat { .. } | TierError::Store(_))) => {
                Err(cold_storage_error(error))
            }
            _ => store.check().await.map_err(cold_storage_error),
        }
    })
}

fn cold_storage_error(error: impl ToString) -> Error {
    Error::Part {
        what: "cold storage",
        reason: error.to_string(),
    }
}

/// Starts the metadata quorum and registers this broker. A node that joined waits here until the
/// cluster's controller answers.
async fn start_quorum(
    runtime: &Runtime,
    machine: &Machine,
    settings: &Settings,
    mut listeners: Vec<Advertised>,
    links: &Links,
) -> Result<Quorum, Error> {
    listeners.push(links.advertised.clone());
    let mut config = QuorumConfig::new(settings.data_dir.clone(), settings.node_id, listeners);
    config.rack.clone_from(&settings.rack);
    let size = runtime.memory.size();
    config.capacity = millstream_metadata::admission::Capacity {
        pool_bytes: (size != MemorySize::UNLIMITED).then(|| size.pool_bytes() as u64),
        files: machine.files,
    };
    config.unfence = Unfence::OnRequest;
    config.boot_id.clone_from(&machine.boot_id);
    config.static_configs.clone_from(&settings.broker);
    if settings.backup.has_store {
        // Only its presence counts.
        let name = millstream_metadata::cold_retention::TIER_URL.to_owned();
        config.static_configs.insert(name, String::new());
    }
    config.cluster_id = Some(links.cluster_id);
    config.directory = links.directory;
    config.form = links.directory.is_none();
    config.seeds.clone_from(&settings.cluster.join);
    config.may_have_members = !settings.cluster.is_default && settings.cluster.listener.port() != 0;
    config.early_calls = links.services.early_calls.clone();
    config.session_timeout = settings.cluster.session_timeout;
    config.peers = Arc::new(RemotePeers(links.client.clone()));
    copied_folders::check(&runtime.disk, settings).await?;
    let connect = |quorum: Quorum| async move {
        // The quorum holds the lock of the data folder now.
        restrict_metadata_folder(&settings.data_dir);
        links.save(&*runtime.disk, &settings.data_dir).await?;
        links.services.serve_quorum(quorum.inbound());
        Ok(())
    };
    QuorumService::start_with(runtime, config, connect).await
}

fn controller(
    runtime: &Runtime,
    settings: &Settings,
    quorum: &Quorum,
) -> Result<QuorumController, Error> {
    Ok(QuorumController {
        quorum: quorum.clone(),
        runtime: runtime.clone(),
        offsets_partitions: settings.broker_number("offsets.topic.num.partitions")?,
        transactions_partitions: settings.broker_number("transaction.state.log.num.partitions")?,
        share_states_partitions: settings
            .broker_number("share.coordinator.state.topic.num.partitions")?,
    })
}

fn folder_layout(settings: &Settings, quorum: &Quorum) -> Layout {
    Layout {
        first: absolute(&settings.data_dir),
        others: settings.other_dirs.clone(),
        identity: quorum.identity(),
    }
}

fn partition_config(settings: &Settings) -> Result<PartitionConfig, Error> {
    let mut config = PartitionConfig::new(settings.node_id);
    config.cleaner = cleaner_config(settings)?;
    config.has_readers = true;
    config.is_temporary = settings.is_dev;
    config.producer_expiry = producer_expiry(settings)?;
    config.retention_interval =
        Duration::from_millis(settings.broker_number("log.retention.check.interval.ms")?);
    config.replica_lag_max =
        Duration::from_millis(settings.broker_number("replica.lag.time.max.ms")?);
    config.scrub = ScrubConfig {
        interval: Duration::from_millis(settings.broker_number("log.scrub.interval.ms")?),
        bytes_per_second: settings.broker_number("log.scrub.max.bytes.per.second")?,
    };
    Ok(config)
}

/// Tells the quorum the state of the data folders. The first one has the metadata.
async fn watch_disks(quorum: Quorum, partitions: Partitions) {
    let problem = |folder: FolderStatus| {
        let cause = folder.failure.or(folder.refusal)?;
        Some(format!(
            "the data folder {} takes no writes: {cause}",
            folder.path.display()
        ))
    };
    let check = || {
        let folders = partitions.folders();
        let blocks_metadata = folders.first().is_some_and(|first| first.is_broken);
        DiskHealth {
            problem: folders.into_iter().find_map(problem),
            blocks_metadata,
        }
    };
    quorum.watch_disks(check).await;
}

/// Closes the metadata to other users of the machine: it contains password hashes and the secrets
/// of deployments.
fn restrict_metadata_folder(data_dir: &std::path::Path) {
    use std::os::unix::fs::PermissionsExt;
    let folder = data_dir.join("metadata");
    if let Err(error) = std::fs::set_permissions(&folder, std::fs::Permissions::from_mode(0o700)) {
        tracing::warn!(folder = %folder.display(), %error, "other users of this machine may be able to read secrets in this folder");
    }
}

pub(super) fn producer_expiry(settings: &Settings) -> Result<Duration, SettingsError> {
    Ok(Duration::from_millis(
        settings.broker_number("producer.id.expiration.ms")?,
    ))
}

pub(super) fn cleaner_config(settings: &Settings) -> Result<CleanerConfig, SettingsError> {
    Ok(CleanerConfig {
        enabled: settings.broker_number("log.cleaner.enable")?,
        threads: settings.broker_number("log.cleaner.threads")?,
        dedupe_buffer_bytes: settings.broker_number("log.cleaner.dedupe.buffer.size")?,
        load_factor: settings.broker_number("log.cleaner.io.buffer.load.factor")?,
        io_buffer_bytes: settings.broker_number("log.cleaner.io.buffer.size")?,
        io_bytes_per_second: settings.broker_number("log.cleaner.io.max.bytes.per.second")?,
        backoff: Duration::from_millis(settings.broker_number("log.cleaner.backoff.ms")?),
    })
}

fn consumer_config(settings: &Settings) -> Result<ConsumerConfig, Error> {
    let range = |min, max| -> Result<RangeInclusive<i32>, Error> {
        Ok(settings.broker_number(min)?..=settings.broker_number(max)?)
    };
    Ok(ConsumerConfig {
        session_timeout_ms: settings.broker_number("group.consumer.session.timeout.ms")?,
        session_timeout_ms_range: range(
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        )?,
        heartbeat_interval_ms: settings.broker_number("group.consumer.heartbeat.interval.ms")?,
        heartbeat_interval_ms_range: range(
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        )?,
        assignment_interval_ms: settings.broker_number("group.consumer.assignment.interval.ms")?,
        assignment_interval_ms_range: range(
            "group.consumer.min.assignment.interval.ms",
            "group.consumer.max.assignment.interval.ms",
        )?,
        members_max: settings.broker_number("group.consumer.max.size")?,
        migration: settings.broker_number("group.consumer.migration.policy")?,
        regex_refresh_interval_ms: settings
            .broker_number("group.consumer.regex.refresh.interval.ms")?,
    })
}

fn share_config(settings: &Settings) -> Result<ShareConfig, Error> {
    let number = |name| settings.broker_number::<i32>(name);
    Ok(ShareConfig {
        session_timeout_ms: number("group.share.session.timeout.ms")?,
        session_timeout_ms_range: number("group.share.min.session.timeout.ms")?
            ..=number("group.share.max.session.timeout.ms")?,
        heartbeat_interval_ms: number("group.share.heartbeat.interval.ms")?,
        heartbeat_interval_ms_range: number("group.share.min.heartbeat.interval.ms")?
            ..=number("group.share.max.heartbeat.interval.ms")?,
        assignment_interval_ms: number("group.share.assignment.interval.ms")?,
        assignment_interval_ms_range: number("group.share.min.assignment.interval.ms")?
            ..=number("group.share.max.assignment.interval.ms")?,
        members_max: settings.broker_number("group.share.max.size")?,
    })
}

fn coordinator_config(settings: &Settings) -> Result<CoordinatorConfig, Error> {
    let minutes: i64 = settings.broker_number("offsets.retention.minutes")?;
    let group = millstream_coordinator::group::Config {
        initial_rebalance_delay_ms: settings.broker_number("group.initial.rebalance.delay.ms")?,
        session_timeout_ms_min: settings.broker_number("group.min.session.timeout.ms")?,
        session_timeout_ms_max: settings.broker_number("group.max.session.timeout.ms")?,
        members_max: settings.broker_number("group.max.size")?,
        offset_metadata_bytes_max: settings.broker_number("offset.metadata.max.bytes")?,
        offsets_retention_check_interval_ms: settings
            .broker_number("offsets.retention.check.interval.ms")?,
        offsets_retention_ms: (minutes > 0).then_some(minutes.saturating_mul(60_000)),
        empty_groups_max: settings.broker_number("offsets.retention.max.empty.groups")?,
        consumer: consumer_config(settings)?,
        share: share_config(settings)?,
    };
    let transactions = millstream_txn::Config {
        timeout_ms_max: settings.broker_number("transaction.max.timeout.ms")?,
        timeout_check_interval_ms: settings
            .broker_number("transaction.abort.timed.out.transaction.cleanup.interval.ms")?,
        id_expiration_ms: settings.broker_number("transactional.id.expiration.ms")?,
        ..millstream_txn::Config::default()
    };
    let shares = millstream_coordinator::group::share::StateConfig {
        updates_per_snapshot: settings
            .broker_number("share.coordinator.snapshot.update.records.per.snapshot")?,
        prune_interval_ms: settings
            .broker_number("share.coordinator.state.topic.prune.interval.ms")?,
    };
    Ok(CoordinatorConfig {
        group,
        transactions,
        shares,
    })
}
