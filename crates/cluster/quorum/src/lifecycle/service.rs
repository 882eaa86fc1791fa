//! Startup of a quorum node: data folder, log and Raft library.

use crate::changes::announce_controllers;
use crate::controller::fencing::watch_sessions;
use crate::controller::proposals::{Controller, QUEUE_LEN, propose};
use crate::controller::reconfiguration::reconcile_members;
use crate::controller::upgrade::raise_feature_level;
use crate::cuts::probes::watch_links;
use crate::cuts::reports::Reports;
use crate::error::DiskContext;
use crate::handle::{Handle, Shared};
use crate::lifecycle::clocks::watch_clocks;
use crate::lifecycle::heartbeat::{send_heartbeats, unfence_when_fenced};
use crate::lifecycle::identity::{ExpectedIdentity, load_or_create, lock, renew};
use crate::log::retrying_disk::{FreeSpace, RetryingDisk};
use crate::log::state_machine::{Published, StateMachine};
use crate::log::store::LogStore;
use crate::raft_types::{RaftRuntime, ReplicaId, TypeConfig};
use crate::restore::copied_folder::{FolderCheck, StartRole};
use crate::restore::member_check::{StartState, forked, has_data};
use crate::rpc::network::Network;
use crate::{Config, Error};
use millstream_metadata::Image;
use millstream_runtime::{DiskFile, Runtime, Tasks};
use millstream_types::{ClusterId, FolderIdentity};
use openraft::async_runtime::WatchReceiver;
use openraft::{Raft, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Folder of the quorum in the data folder.
pub(crate) const FOLDER: &str = "metadata";

/// The metadata quorum of this node.
pub struct Service;

impl Service {
    /// Starts the quorum and registers the broker: [`Service::open`] and [`Handle::register`]. A
    /// node that forms its own cluster is the controller when this returns.
    ///
    /// # Errors
    /// As [`Service::open`] and [`Handle::register`].
    pub async fn start(runtime: &Runtime, config: Config) -> Result<Handle, Error> {
        Self::start_with(runtime, config, |_| std::future::ready(Ok(()))).await
    }

    /// Like [`Service::start`], and calls `connect` when the quorum can answer other members.
    ///
    /// # Errors
    /// As [`Service::start`] and `connect`.
    pub async fn start_with<E: From<Error>, F: Future<Output = Result<(), E>>>(
        runtime: &Runtime,
        config: Config,
        connect: impl FnOnce(Handle) -> F,
    ) -> Result<Handle, E> {
        let handle = Self::open(runtime, config).await?;
        let entered = async {
            connect(handle.clone()).await?;
            handle.register().await.map_err(E::from)
        };
        if let Err(error) = entered.await {
            // The error of the start matters more than an error of this stop.
            let _ = handle.stop().await;
            return Err(error);
        }
        // Tasks start next, and must not store the time of a wrong clock.
        handle.compare_clocks().await;
        Ok(handle)
    }

    /// Opens the data folder and starts the Raft library. Calls of other members can be answered
    /// from here on, but the broker is not registered before [`Handle::register`].
    ///
    /// # Errors
    /// The data folder belongs to another node, is in use, damaged or written by a newer version;
    /// the disk fails.
    pub async fn open(runtime: &Runtime, config: Config) -> Result<Handle, Error> {
        let dir = config.data_dir.join(FOLDER);
        let disk = &*runtime.disk;
        disk.create_dir_durable(&dir)
            .await
            .disk_context("create", &dir)?;
        let lock = lock(disk, &config.data_dir).await?;
        let expected = ExpectedIdentity {
            node_id: config.node_id,
            cluster_id: config.cluster_id,
            directory: config.directory,
            form: config.form,
        };
        let identity = load_or_create(disk, &*runtime.random, &config.data_dir, expected).await?;
        let tasks = runtime.tasks.child();
        match build(runtime, &tasks, config, (identity, lock)).await {
            Ok(handle) => {
                runtime.clock.trust_up_to(millstream_types::TimestampMs(0));
                tasks.spawn_until_stopped("metadata-wall-clocks", watch_clocks(handle.clone()));
                tasks.spawn_until_stopped("metadata-heartbeats", send_heartbeats(handle.clone()));
                tasks.spawn_until_stopped("metadata-return", unfence_when_fenced(handle.clone()));
                tasks.spawn_until_stopped("metadata-sessions", watch_sessions(handle.clone()));
                tasks.spawn_until_stopped("metadata-leader", announce_controllers(handle.clone()));
                tasks.spawn_until_stopped("metadata-links", watch_links(handle.clone()));
                tasks.spawn_until_stopped("metadata-members", reconcile_members(handle.clone()));
                tasks.spawn_until_stopped("metadata-upgrade", raise_feature_level(handle.clone()));
                Ok(handle)
            }
            Err(error) => {
                tasks.stop();
                Err(error)
            }
        }
    }
}

async fn build(
    runtime: &Runtime,
    tasks: &Tasks,
    mut config: Config,
    (stored, lock): (FolderIdentity, Arc<dyn DiskFile>),
) -> Result<Handle, Error> {
    let dir = config.data_dir.join(FOLDER);
    let free_space = FreeSpace::new(
        runtime.clock.clone(),
        runtime.disk.clone(),
        &config.data_dir,
    );
    let runtime = &with_retrying_disk(runtime, free_space.clone());
    let published = empty_state(&config)?;
    let mut machine = StateMachine::open(runtime, &dir, published.clone()).await?;
    check_cluster(
        &config.data_dir,
        &stored,
        published.image.borrow().cluster_id(),
    )?;
    let log = LogStore::open(runtime, tasks, &dir, config.segment_bytes_max).await?;
    let log_commands = log.commands();
    let reader = log.reader();
    let hard_state = log.hard_state();
    let kept = machine.keep_format_in(hard_state.clone()).await;
    kept.disk_context("write", &dir)?;
    let mut start_state = StartState::read(&config, stored, &log, &machine).await;
    store_boot_id(&config, &log).await?;
    let identity = check_folder(runtime, &config, &log, stored, &mut start_state).await?;
    config.form &= identity.directory == stored.directory;
    let raft = start_raft(
        runtime,
        &config,
        start_state.own,
        (log, machine),
        &published,
    )
    .await?;
    let (proposals, queue) = mpsc::channel(QUEUE_LEN);
    tasks.spawn_until_stopped("metadata-clock", tick_while_needed(raft.clone()));
    let handle = Handle::new(Shared {
        runtime: runtime.clone(),
        tasks: tasks.clone(),
        reports: Mutex::new(Reports::new(identity.node_id, config.session_timeout)),
        is_cut_off: watch::Sender::new(false),
        standing: watch::Sender::new(0),
        config,
        identity,
        raft,
        published,
        controller: Mutex::new(Controller::default()),
        proposals,
        log: reader,
        log_commands,
        free_space,
        lost_writes: hard_state.get().await.lost_writes,
        hard_state,
        start_state,
        diverged: watch::Sender::new(false),
        forked: watch::Sender::new(false),
        is_active: watch::Sender::new(false),
        disk_check: Mutex::default(),
        is_withdrawn: watch::Sender::new(false),
        sessions: Mutex::default(),
        balancer: Mutex::default(),
        majority_time: Mutex::default(),
        confirmed_at: Mutex::new(runtime.clock.elapsed()),
        incoming: Mutex::default(),
        broker_epoch: watch::Sender::new(None),
        lock: Mutex::new(Some(lock)),
    });
    tasks.spawn_until_stopped("metadata-proposals", propose(handle.clone(), queue));
    Ok(handle)
}

fn with_retrying_disk(runtime: &Runtime, free_space: Arc<FreeSpace>) -> Runtime {
    let disk = Arc::new(RetryingDisk {
        disk: runtime.disk.clone(),
        free_space,
    });
    Runtime {
        disk,
        ..runtime.clone()
    }
}

/// Returns the state before the first entry: an image that has only the options of this node.
fn empty_state(config: &Config) -> Result<Published, Error> {
    let image = Image::default().on_node(
        Some(config.node_id),
        Arc::new(config.static_configs.clone()),
    )?;
    Ok(Published {
        image: watch::Sender::new(Arc::new(image)),
        progress: watch::Sender::default(),
    })
}

async fn start_raft(
    runtime: &Runtime,
    config: &Config,
    own: ReplicaId,
    (log, machine): (LogStore, StateMachine),
    published: &Published,
) -> Result<Raft<TypeConfig, StateMachine>, Error> {
    let settings = Arc::new(raft_config(config)?);
    let network = Network {
        peers: config.peers.clone(),
        image: published.image.subscribe(),
        lost: Arc::default(),
    };
    let raft = RaftRuntime::scope(
        runtime.random.next_u64(),
        Raft::new(own, settings, network, log, machine),
    )
    .await;
    raft.map_err(|error| Error::Stopped {
        reason: error.to_string(),
    })
}

/// Returns the identity under which the node starts, and notes it in `start_state`. The identity is
/// a new one if the folder may have forgotten something.
async fn check_folder(
    runtime: &Runtime,
    config: &Config,
    log: &LogStore,
    stored: FolderIdentity,
    start_state: &mut StartState,
) -> Result<FolderIdentity, Error> {
    let check = FolderCheck {
        runtime,
        config,
        log,
    };
    if log.hard_state().get().await.forked {
        return Err(forked(config));
    }
    let is_new = has_lost_metadata(runtime, config, log).await?
        || check.wait(start_state).await? == StartRole::NewMember;
    let identity = if is_new {
        renew(&*runtime.disk, &*runtime.random, &config.data_dir, stored).await?
    } else {
        stored
    };
    start_state.own.directory = identity.directory;
    check.finish().await.map(|()| identity)
}

/// Returns whether the node has to copy all metadata from its cluster. Starting with empty metadata
/// instead would set aside all partitions.
async fn has_lost_metadata(
    runtime: &Runtime,
    config: &Config,
    log: &LogStore,
) -> Result<bool, Error> {
    let path = config.data_dir.clone();
    if log.last_index().is_some() || !has_data(&*runtime.disk, &path).await? {
        return Ok(false);
    }
    if config.seeds.is_empty() {
        return Err(Error::MetadataMissing { path });
    }
    tracing::warn!(
        "the metadata of the data folder are missing; the node returns as a new member and copies them"
    );
    Ok(true)
}

/// Stores the boot id, and whether the logs may have lost their newest records in a failure of the
/// machine. A killed process loses nothing, because its writes are in the page cache.
async fn store_boot_id(config: &Config, log: &LogStore) -> Result<(), Error> {
    let has_crashed = log.last_index().is_some() && !log.was_closed;
    let hard_state = log.hard_state();
    let update = hard_state.update(|stored| {
        let is_same_boot = config.boot_id.is_some() && stored.boot == config.boot_id;
        stored.lost_writes |= has_crashed && !is_same_boot;
        stored.boot.clone_from(&config.boot_id);
    });
    update.await.disk_context("write", &config.data_dir)
}

pub(crate) fn check_cluster(
    data_dir: &Path,
    identity: &FolderIdentity,
    formed: Option<ClusterId>,
) -> Result<(), Error> {
    match formed {
        Some(formed) if formed != identity.cluster_id => Err(Error::WrongFolder {
            path: data_dir.join(FOLDER),
            what: "cluster",
            stored: formed.to_string(),
            given: identity.cluster_id.to_string(),
        }),
        _ => Ok(()),
    }
}

fn raft_config(config: &Config) -> Result<openraft::Config, Error> {
    openraft::Config {
        cluster_name: "millstream".to_owned(),
        heartbeat_interval: 150,
        election_timeout_min: 600,
        election_timeout_max: 1_200,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        max_in_snapshot_log_to_keep: config.kept_entries,
        enable_pre_vote: Some(true),
        // A restarted leader needs a new term, so that it does not mistake decisions of the
        // previous process for its own.
        enable_leader_restore: Some(false),
        // Without this, a member that runs on an undetected old copy of its disk would never get
        // the missing entries.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    }
    .validate()
    .map_err(|error| Error::Stopped {
        reason: error.to_string(),
    })
}

/// Pauses the Raft library's clock while it is not needed: a leader that is the only member sends
/// no heartbeats and needs no election. The ticks would cause most of the CPU use of an idle node.
async fn tick_while_needed(raft: Raft<TypeConfig, StateMachine>) {
    let mut metrics = raft.server_metrics();
    let mut is_ticking = true;
    loop {
        let is_alone = {
            let now = metrics.borrow_watched();
            now.state == ServerState::Leader
                && now.membership_config.membership().nodes().count() == 1
        };
        if is_ticking == is_alone {
            is_ticking = !is_alone;
            raft.runtime_config().tick(is_ticking);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
