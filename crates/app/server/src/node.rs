//! Start and stop of a node. The parts start in the order of their dependencies and stop in
//! reverse.

mod address_quota;
mod admission;
pub(crate) mod advertised;
mod copied_folders;
mod core;
mod dynamic_options;
pub(crate) mod http;
mod http_client;
mod http_listeners;
mod initial_users;
#[cfg(feature = "sql")]
mod live;
mod machine;
#[cfg(feature = "sql")]
mod postgres;
mod processing;
#[cfg(test)]
mod router_tests;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod simulation;
mod sql_listeners;
mod testing;
#[cfg(feature = "sql")]
mod write_timeout;

pub(crate) use self::core::Core;
pub use self::core::check_bucket;
pub(crate) use self::initial_users::NodeUsers;
pub use self::testing::Testing;

use self::dynamic_options::{DynamicListener, Reconfigurer};
use self::http::HttpServing;
use self::http_listeners::HttpListeners;
use self::machine::Machine;
use self::processing::{Parts, Processing};
use self::sql_listeners::SqlListeners;
use crate::cluster::{Links, is_cluster};
use crate::settings::ListenerLimits;
use crate::{Error, Settings};
use millstream_connect::Environment;
use millstream_metadata::CLUSTER_LISTENER;
use millstream_net::{
    Budget, ConnectionQuota, ExternalConnections, Listener, ListenerConfig, Serving, Tls,
};
use millstream_runtime::{Memory, MemorySize, Runtime};
use millstream_telemetry::Metrics;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Longest time for a connection to finish its current request when the node stops.
const CONNECTIONS_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time for the node's own tasks to end.
const TASKS_STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Addresses that a node listens on.
#[derive(Debug, Clone)]
pub struct Bound {
    /// Name and address of each Kafka listener.
    pub kafka: Vec<(String, SocketAddr)>,
    /// Address of the HTTP listener.
    pub http: SocketAddr,
    /// Address for the other nodes of the cluster.
    pub cluster: SocketAddr,
    /// Address for PostgreSQL's clients, unless that listener is off.
    pub postgres: Option<SocketAddr>,
}

pub struct Node {
    runtime: Runtime,
    core: Core,
    processing: Processing,
    serving: Vec<Serving>,
    http: HttpServing,
    bound: Bound,
}

impl Node {
    /// Starts a node and returns when it serves clients. A failed start leaves nothing running.
    /// Secrets in the settings of connectors are resolved from `environment`.
    ///
    /// # Errors
    /// A port is in use, the data folder cannot be used or belongs to another node, or a part does
    /// not start.
    pub async fn start(settings: Settings, environment: Environment) -> Result<Self, Error> {
        Self::start_with(settings, environment, None).await
    }

    /// As [`Self::start`], with the replacements of a test if there are any.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub async fn start_with(
        settings: Settings,
        environment: Environment,
        testing: Option<Testing>,
    ) -> Result<Self, Error> {
        millstream_os::keep_freed_buffers(settings.memory.0);
        let mut runtime = Runtime::real();
        runtime.memory = Memory::new(settings.memory, runtime.clock.clone());
        if settings.memory < MemorySize::SUPPORTED_MIN {
            tracing::warn!(
                "the node has {} MiB of memory, but the smallest supported size is {} MiB, so the kernel may kill it; raise node.memory.bytes, or the limit of its container",
                settings.memory.0 >> 20,
                MemorySize::SUPPORTED_MIN.0 >> 20
            );
        }
        let round = runtime.memory.clone().keep_measuring();
        runtime.tasks.spawn_until_stopped("measure memory", round);
        let machine = Machine {
            environment,
            testing,
            files: raise_file_limit(),
            boot_id: millstream_os::boot_id(),
            bucket: None,
            stand_ins: None,
        };
        let started = Self::start_on(runtime.clone(), machine, settings).await;
        if started.is_err() {
            runtime.tasks.stop_and_wait(TASKS_STOP_TIMEOUT).await;
        }
        started
    }

    async fn start_on(
        runtime: Runtime,
        machine: Machine,
        mut settings: Settings,
    ) -> Result<Self, Error> {
        // Ports are bound first, so that a port in use is reported before any file changes.
        let quota = ConnectionQuota::new(settings.connection_limits(machine.files)?);
        let (mut listeners, dynamic) = bind(&runtime, &settings, &quota).await?;
        let http = HttpListeners::bind(&runtime, &settings).await?;
        let http_address = http.address;
        let mut sql = SqlListeners::bind(&runtime, &settings, machine.files).await?;
        let mut tls = Vec::from_iter(dynamic.iter().filter_map(|one| one.tls.clone()));
        tls.extend(http.tls.clone().into_iter().chain(sql.tls()));
        let metrics = Metrics::new();
        let addresses = addresses(&listeners);
        let (http, routers) = http::serve(&runtime, http, machine.files);
        let links = open_links(&runtime, &mut settings).await?;
        let endpoints = (&addresses[..], &links);
        let core = Core::start(&runtime, &machine, &metrics, &settings, endpoints).await?;
        let broker = Arc::new(core.broker(&runtime, &metrics, &settings, &dynamic)?);
        serve_kafka_to_nodes(&runtime, &metrics, &settings, &links, broker.clone())?;
        let reconfigurer = Reconfigurer {
            runtime: runtime.clone(),
            settings: settings.clone(),
            quorum: core.quorum.clone(),
            partitions: core.partitions.clone(),
            quota,
            dynamic_listeners: dynamic,
            files: machine.files,
        };
        reconfigurer.start().await;
        core.leadership().start_balancer(&runtime, &settings);
        let serve = |listener| millstream_net::serve(listener, &runtime, &metrics, broker.clone());
        let early = serves_before_ready(&core).then(|| std::mem::take(&mut listeners));
        let mut serving = Vec::from_iter(early.into_iter().flatten().map(serve));
        let parts = Parts {
            #[cfg(feature = "sql")]
            postgres_access: core.access("postgres", &runtime, &settings, &broker)?,
            access: core.access("http", &runtime, &settings, &broker)?,
            core: core.clone(),
            settings,
            metrics: metrics.clone(),
            environment: machine.environment,
            testing: machine.testing,
            stand_ins: machine.stand_ins,
            tls,
        };
        let processing = processing::start(&parts.runtime(&runtime), &parts, &links)?;
        routers.replace(&processing.routers);
        let for_nodes = Box::new(http.for_nodes(&routers));
        links.services.serve_http(for_nodes);
        let postgres = sql.serve_postgres(&runtime, &parts, &processing);
        become_ready(&core, &runtime, &parts.settings).await?;
        serving.extend(listeners.into_iter().map(serve));
        sql.serve_pages(&runtime, &http, &parts, &processing);
        Ok(Self {
            runtime,
            core,
            processing,
            serving,
            http,
            bound: Bound {
                kafka: addresses,
                http: http_address,
                cluster: links.bound,
                postgres,
            },
        })
    }

    #[must_use]
    pub const fn bound(&self) -> &Bound {
        &self.bound
    }

    #[must_use]
    pub const fn host(&self) -> &millstream_task::Host {
        &self.processing.host
    }

    /// Returns once the node has found that it must not serve any more. The caller then stops it.
    /// There is no error if the node has left its cluster at an operator's request.
    pub async fn failure(&self) -> Option<Error> {
        let quorum = &self.core.quorum;
        match quorum.until_excluded().await {
            millstream_quorum::Error::Removed { node } if quorum.image().is_removed(node) => {
                tracing::info!(%node, "the node has left its cluster; to add it again, start it with an empty data folder and --join");
                None
            }
            error => Some(error.into()),
        }
    }

    /// Stops connections, tasks, logs and metadata, in this order. Afterwards all acknowledged
    /// records are on disk, and the next start needs no recovery.
    ///
    /// # Errors
    /// The first error. The next start then runs the necessary recovery.
    pub async fn stop(self) -> Result<(), Error> {
        self.core.deletions.flush().await;
        self.core.leadership().begin_drain().await;
        if is_cluster(&self.core.quorum.image()) {
            // The tasks commit while this node owns them. They move as soon as it is fenced.
            self.processing.host.stop().await;
        }
        self.core.leadership().resign().await;
        // The connections to the other nodes end before the quorum stops.
        self.core.quorum.transfer_leadership().await;
        // Responses with the rows of a query would otherwise use up the time that connections have
        // to finish.
        self.processing.queries.stop();
        let kafka = self
            .serving
            .iter()
            .map(|serving| serving.stop_and_wait(CONNECTIONS_STOP_TIMEOUT));
        futures::future::join(futures::future::join_all(kafka), self.http.stop_and_wait()).await;
        if !self.processing.host.stop().await {
            tracing::warn!(
                "some tasks did not finish their batch in time; they repeat it at the next start"
            );
        }
        self.core.flush_audit().await;
        self.runtime.tasks.stop();
        let closed = self.core.close().await;
        self.runtime.tasks.stop_and_wait(TASKS_STOP_TIMEOUT).await;
        closed
    }
}

/// Checks the metadata in the data folder, and learns the node's id in its cluster.
async fn open_links(runtime: &Runtime, settings: &mut Settings) -> Result<Links, Error> {
    millstream_quorum::check_readable(&*runtime.disk, &settings.data_dir).await?;
    let links = Links::open(runtime, settings).await?;
    settings.set_node_id(links.node);
    Ok(links)
}

/// Returns whether Kafka's clients are served during the start. A member of a cluster can refer them
/// to the others. A single node would refuse their requests, so their connections wait.
fn serves_before_ready(core: &Core) -> bool {
    is_cluster(&core.quorum.image())
}

async fn become_ready(core: &Core, runtime: &Runtime, settings: &Settings) -> Result<(), Error> {
    core.unfence().await?;
    if settings.is_dev {
        core.start_coordinators(runtime).await?;
    }
    Ok(())
}

fn addresses(listeners: &[Listener]) -> Vec<(String, SocketAddr)> {
    listeners
        .iter()
        .map(|listener| (listener.name().to_owned(), listener.address()))
        .collect()
}

/// Serves the Kafka connections that other nodes open through the cluster's listener.
fn serve_kafka_to_nodes(
    runtime: &Runtime,
    metrics: &Metrics,
    settings: &Settings,
    links: &Links,
    broker: Arc<millstream_broker::Service>,
) -> Result<(), Error> {
    broker.serve_nodes(&links.services.handlers);
    let mut config = ListenerConfig::new(CLUSTER_LISTENER, links.bound.to_string());
    config.frame_bytes_max = settings.broker_number("socket.request.max.bytes")?;
    links
        .services
        .serve_kafka(ExternalConnections::new(config, runtime, metrics, broker));
    Ok(())
}

async fn bind(
    runtime: &Runtime,
    settings: &Settings,
    quota: &Arc<ConnectionQuota>,
) -> Result<(Vec<Listener>, Vec<DynamicListener>), Error> {
    let mut listeners = Vec::new();
    let mut dynamic_listeners = Vec::new();
    // The listeners share this memory as well as the connection limits.
    let budget = Budget::new(settings.request_memory()?);
    for listener in &settings.listeners {
        let mut config = ListenerConfig::new(&listener.name, listener.address.to_string());
        let ListenerLimits { max, rate } = listener.connections;
        config.quota = quota.of_listener(max, rate);
        config.budget = budget.clone();
        config.frame_bytes_max = settings.broker_number("socket.request.max.bytes")?;
        config.idle = u64::try_from(settings.broker_number::<i64>("connections.max.idle.ms")?)
            .ok()
            .map(Duration::from_millis);
        if listener.sasl.is_some() {
            config.unauthenticated_frame_bytes_max =
                Some(settings.broker_number("sasl.server.max.receive.size")?);
        }
        if let Some(files) = &listener.tls {
            let interval = settings.tls_reload_interval;
            config.tls = Some(Tls::open(runtime, &listener.name, files.clone(), interval).await?);
        }
        dynamic_listeners.push(DynamicListener {
            quota: config.quota.clone(),
            tls: config.tls.clone(),
        });
        listeners.push(Listener::bind(config).await?);
    }
    Ok((listeners, dynamic_listeners))
}

/// Raises the limit of open files as far as possible, and returns it.
fn raise_file_limit() -> Option<u64> {
    if let Err(error) = millstream_os::raise_file_limit() {
        tracing::warn!(%error, "could not raise the limit of open files, which bounds the number of connections and partitions");
    }
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}
