//! The services on top of the log: the task host with all kinds of deployments, and the HTTP API.

use super::copied_folders::LOCAL_COPIES;
use super::core::Core;
use super::http::Routers;
use super::machine::StandIns;
#[cfg(feature = "sql")]
use crate::adapters::buckets::StoredBuckets;
use crate::adapters::cluster::QuorumCluster;
use crate::adapters::deployments::QuorumDeployments;
use crate::adapters::dev::QuorumDevNode;
use crate::adapters::gauges::NodeGauges;
#[cfg(feature = "sql")]
use crate::adapters::log_tables::RouterLogTables;
use crate::adapters::problems::{ListProblems, NodeProblems};
use crate::adapters::readers::ObjectReaders;
use crate::adapters::record_check::NodeCheck;
use crate::adapters::schemas::QuorumSchemas;
use crate::cluster::{Forwarder, Links, NodeOwners, ProcessingCalls, ProcessingService};
use crate::kinds;
use crate::{Error, Settings, Testing};
use millstream_access::Access;
use millstream_connect::{AllowedFolders, ConnectorHost, Environment, Programs};
use millstream_events::{Connections, RulePorts, Rules};
use millstream_http::{DevNode, Node as Api, Oidc, Traffic, TrafficSources};
use millstream_runtime::{Runtime, Tasks};
use millstream_sender::Sender;
use millstream_task::{Config as TaskConfig, FunctionRunner, Host, Ports, Topics};
use millstream_telemetry::Metrics;
use std::sync::Arc;
use std::time::Duration;

const QUEUE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Tasks, queries and HTTP API of this node.
pub struct Processing {
    pub host: Host,
    pub routers: Routers,
    components: Option<Arc<dyn millstream_operations::Components>>,
    /// Running SQL queries.
    pub queries: Tasks,
    #[cfg(feature = "sql")]
    pub postgres: Arc<millstream_pgwire::Server>,
}

/// Services of the node that tasks, queries and the HTTP API use.
pub struct Parts {
    /// Authentication of HTTP clients.
    pub access: Arc<Access>,
    pub core: Core,
    pub settings: Settings,
    pub metrics: Metrics,
    pub environment: Environment,
    pub testing: Option<Testing>,
    pub stand_ins: Option<StandIns>,
    /// TLS of all listeners.
    pub tls: Vec<Arc<millstream_net::Tls>>,
    /// Authentication of PostgreSQL's clients.
    #[cfg(feature = "sql")]
    pub postgres_access: Arc<Access>,
}

impl Parts {
    /// Returns the runtime for the services on top of the log.
    pub fn runtime(&self, of_node: &Runtime) -> Runtime {
        let mut runtime = of_node.clone();
        runtime.clock = self.core.quorum.corrected_clock();
        if let Some(testing) = &self.testing {
            runtime.clock = testing.clock.clone();
        }
        runtime
    }

    /// Creates the task host, with connectors as its first kind of deployment.
    fn host(
        &self,
        runtime: &Runtime,
        topics: Arc<dyn Topics>,
        calls: &Arc<ProcessingCalls>,
        functions: &Arc<dyn FunctionRunner>,
    ) -> (Host, Arc<ConnectorHost>) {
        let mut config = TaskConfig {
            commit_interval: self.settings.task_commit_interval,
            dead_letter_bytes_max: self.settings.dead_letter_bytes_max,
            copies: self
                .stand_ins
                .is_none()
                .then(|| self.settings.data_dir.join(LOCAL_COPIES)),
            ..TaskConfig::default()
        };
        if let Some(testing) = &self.testing {
            config.test_clock = Some(testing.clock.clone());
            // A test waits for the first position of each schedule.
            config.position_interval = config.commit_interval;
        }
        let ports = Ports {
            runtime: runtime.clone(),
            topics: topics.clone(),
            store: calls.deployments.clone(),
            metrics: self.metrics.clone(),
        };
        let host = Host::new(ports, config);
        let schedules = millstream_events::Schedules::new(runtime.clock.clone(), topics.clone());
        host.register(Arc::new(schedules));
        host.register(Arc::new(millstream_events::Delays {
            topics: topics.clone(),
            has_test_clock: self.testing.is_some(),
        }));
        let owners = NodeOwners {
            router: self.core.router.clone(),
            calls: calls.clone(),
        };
        owners.start(&host);
        let quorum = self.core.quorum.clone();
        crate::cluster::follow_lake_options(quorum, calls.deployments.clone(), &runtime.tasks);
        runtime.tasks.spawn_until_stopped(
            "authors of deployments",
            self.access.watch_authors(host.clone()),
        );
        let origins = self.access.clone().keep_origins();
        (runtime.tasks).spawn_until_stopped("origins of dead letters", origins);
        let connectors = Arc::new(self.connector_host(runtime, topics, functions));
        host.register(connectors.clone());
        (host, connectors)
    }

    fn folders(&self) -> AllowedFolders {
        let access = self.access.clone();
        AllowedFolders {
            folders: self.settings.http_security.connector_folders.clone(),
            has_users: Arc::new(move || access.needs_login()),
        }
    }

    fn connector_host(
        &self,
        runtime: &Runtime,
        topics: Arc<dyn Topics>,
        functions: &Arc<dyn FunctionRunner>,
    ) -> ConnectorHost {
        let folders = self.folders();
        let paths = self.settings.http_security.connector_programs.clone();
        let folder = self.settings.data_dir.join("programs");
        let programs = Programs::new(runtime.clone(), paths, &folder);
        if self.stand_ins.is_none() {
            programs.remove_remains();
        }
        let types = self.core.connector_types.clone();
        let stored = self.access.clone();
        let quorum = self.core.quorum.clone();
        ConnectorHost {
            cluster: self.core.quorum.cluster_id(),
            runtime: runtime.clone(),
            topics,
            schemas: Arc::new(QuorumSchemas(self.core.quorum.clone())),
            functions: Some(functions.clone()),
            types,
            environment: self.environment.clone(),
            sender: Arc::new(Sender::new(runtime.clock.clone())),
            connections: Arc::new(move |name| stored.connection(name)),
            folders,
            programs,
            is_upgraded: Arc::new(move || {
                quorum.image().feature_level() >= millstream_upgrade::LEVEL_OF_CONNECTORS
            }),
        }
    }

    /// Starts SQL over the services of `api`, and returns that API with SQL and the PostgreSQL
    /// server.
    #[cfg(feature = "sql")]
    fn with_sql(
        &self,
        (api, problems): (Api, &NodeProblems),
        queries: &Tasks,
        other_nodes: Arc<ProcessingCalls>,
        functions: Arc<dyn FunctionRunner>,
    ) -> Result<(Api, Arc<millstream_pgwire::Server>), Error> {
        let deployments = other_nodes.deployments.clone();
        let lake = kinds::lake::start(&self.core.router, &self.settings, &api.host, deployments);
        let catalog = Arc::new(kinds::lake::LakeCatalog {
            quorum: self.core.quorum.clone(),
            lake: lake.clone(),
        });
        self.core.backup.use_tables(catalog.clone());
        let ports = millstream_statements::Ports {
            runtime: api.runtime.clone(),
            query_tasks: queries.clone(),
            metrics: api.metrics.clone(),
            quorum: self.core.quorum.clone(),
            topics: api.topics.clone(),
            lookup: api.lookup.clone(),
            host: api.host.clone(),
            cluster: api.cluster.clone(),
            objects: self.core.objects.clone(),
            problems: api.problems.clone(),
            groups: api.groups.clone(),
            connector_types: api.connector_types.clone(),
            functions,
            other_nodes,
            log_tables: Arc::new(RouterLogTables(self.core.router.clone())),
        };
        let statements = kinds::sql::start(&self.settings, ports)?;
        api.host.register(Arc::new(millstream_events::Alerts {
            clock: api.runtime.clock.clone(),
            queries: Arc::new(kinds::alerts::AuthorQueries {
                statements: statements.clone(),
                access: self.access.clone(),
                host: api.host.clone(),
            }),
            connections: self.access.clone(),
            sender: api.connectors.sender.clone(),
            environment: self.environment.clone(),
        }));
        problems
            .engine
            .get_or_init(|| Arc::downgrade(&statements.engine()));
        statements.engine().use_lake(lake);
        statements.engine().use_buckets(Arc::new(StoredBuckets {
            access: self.access.clone(),
            environment: self.environment.clone(),
        }));
        let finishing = statements.clone().finish_interrupted(self.access.clone());
        queries.spawn_until_stopped("interrupted statements", finishing);
        let postgres = millstream_pgwire::Server::new(
            Runtime {
                tasks: queries.clone(),
                ..api.runtime.clone()
            },
            self.postgres_access.clone(),
            statements.clone(),
            self.settings.postgres.connections_max,
        );
        let api = Api {
            sql: Some(Arc::new(kinds::sql::HttpSql(statements))),
            catalog: Some(catalog),
            ..api
        };
        Ok((api, Arc::new(postgres)))
    }

    #[cfg(feature = "functions")]
    fn engine(&self, runtime: &Runtime) -> Result<kinds::functions::NodeFunctions, Error> {
        let topics: Arc<dyn Topics> = Arc::new(self.core.router.clone());
        let ports = (topics, self.core.quorum.clone(), self.metrics.clone());
        kinds::functions::start(
            runtime,
            &self.settings,
            ports,
            (self.environment.clone(), self.folders()),
            self.testing.as_ref(),
        )
    }

    /// Registers rules with the host.
    fn rules(
        &self,
        runtime: &Runtime,
        host: &Host,
        functions: Arc<dyn FunctionRunner>,
        sender: Arc<Sender>,
    ) -> Rules {
        let rules = Rules::new(RulePorts {
            runtime: runtime.clone(),
            topics: Arc::new(self.core.router.clone()),
            environment: self.environment.clone(),
            connections: self.access.clone(),
            sender,
            functions,
            registry: Arc::new(QuorumSchemas(self.core.quorum.clone())),
        });
        host.register(Arc::new(rules.clone()));
        rules
    }

    fn traffic(&self, runtime: &Runtime, cluster: Arc<QuorumCluster>, host: &Host) -> Arc<Traffic> {
        let sources = TrafficSources {
            cluster,
            topics: Arc::new(self.core.router.clone()),
            groups: Arc::new(self.core.router.clone()),
            host: host.clone(),
        };
        Traffic::start(runtime, sources)
    }

    /// Lets other nodes ask for the problems of this one.
    fn problems(
        &self,
        runtime: &Runtime,
        host: &Host,
        links: &Links,
    ) -> Result<Arc<NodeProblems>, Error> {
        let identity = links.client.identity().clone();
        let cluster = QuorumCluster::new(&self.core, host.clone(), &self.settings, identity)?;
        let cluster = Arc::new(cluster);
        let problems = Arc::new(NodeProblems {
            traffic: self.traffic(runtime, cluster.clone(), host),
            cluster,
            backup: self.core.backup.clone(),
            tls: self.tls.clone(),
            users: self.core.users.clone(),
            access: self.access.clone(),
            records: millstream_operations::Records {
                runtime: runtime.clone(),
                topics: Arc::new(self.core.router.clone()),
                lookup: Arc::new(QuorumSchemas(self.core.quorum.clone())),
            },
            resends: Default::default(),
            #[cfg(feature = "sql")]
            engine: Default::default(),
            last_survey: Default::default(),
            host: host.clone(),
        });
        links.services.handlers.add::<ListProblems>(&problems);
        Ok(problems)
    }

    /// Lets retention and compaction ask for the positions of the deployments.
    fn connect_readers(&self, host: &Host) {
        let readers = Arc::new(ObjectReaders {
            quorum: self.core.quorum.clone(),
            access: self.access.clone(),
            host: host.clone(),
        });
        self.core.router.partitions.set_readers(Some(readers));
    }

    /// Creates the routes of the API, and lets the controller finish the work that they begin.
    fn routers(&self, api: Arc<Api>) -> Routers {
        let routers = Routers::new(&api);
        let quorum = self.core.quorum.clone();
        let tasks = api.runtime.tasks.clone();
        tasks.spawn_until_stopped("reprocessing", reprocess(api.clone(), quorum.clone()));
        tasks.spawn_until_stopped("deleted queues", async move {
            let mut changes = quorum.changes();
            loop {
                api.runtime.clock.sleep(QUEUE_CHECK_INTERVAL).await;
                let has_deletions = quorum.controller() == Some(quorum.node_id())
                    && quorum.reaches_majority()
                    && millstream_http::finish_queue_deletions(&api).await;
                if !has_deletions {
                    changes.wait(millstream_runtime::Deadline::NONE).await;
                }
            }
        });
        routers
    }

    fn dev(&self) -> Option<Arc<dyn DevNode>> {
        let dev: Arc<dyn DevNode> = Arc::new(QuorumDevNode(self.core.quorum.clone()));
        self.settings.is_dev.then_some(dev)
    }

    fn oidc(&self) -> Result<Option<Oidc>, Error> {
        let oidc = self
            .settings
            .http_security
            .oidc
            .clone()
            .map(Oidc::new)
            .transpose();
        oidc.map_err(|error| Error::Part {
            what: "oidc.issuer",
            reason: error.message,
        })
    }
}

/// Advances the runs of `millstream reprocess` while this node is the controller.
async fn reprocess(api: Arc<Api>, quorum: millstream_quorum::Handle) {
    let mut changes = quorum.changes();
    let mut deployments = api.host.watch();
    loop {
        if quorum.controller() == Some(quorum.node_id())
            && quorum.reaches_majority()
            && let Some(pause) =
                millstream_reprocess::advance_reprocessing(&api.reprocessing()).await
        {
            api.runtime.clock.sleep(pause).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = changes.wait(millstream_runtime::Deadline::NONE) => {}
            Ok(()) = deployments.changed() => {}
        }
    }
}

/// Starts the task host, and creates the API.
pub fn start(runtime: &Runtime, parts: &Parts, links: &Links) -> Result<Processing, Error> {
    let core = &parts.core;
    let settings = &parts.settings;
    let metrics = &parts.metrics;
    let log = core.router.clone();
    let topics: Arc<dyn Topics> = Arc::new(log.clone());
    let deployments = QuorumDeployments::follow(core.quorum.clone(), &runtime.tasks);
    let calls = Arc::new(ProcessingCalls::new(
        core.quorum.clone(),
        deployments,
        core.router.links().clone(),
    ));
    let schemas = Arc::new(QuorumSchemas(core.quorum.clone()));
    #[cfg(feature = "functions")]
    let engine = parts.engine(runtime)?;
    #[cfg(not(feature = "functions"))]
    let engine = kinds::no_functions::NoFunctions;
    let functions = engine.runner(calls.deployments.as_ref());
    NodeCheck::connect(&log, functions.clone());
    let (host, connectors) = parts.host(runtime, topics.clone(), &calls, &functions);
    let sender = connectors.sender.clone();
    let buses = kinds::buses::start(runtime, metrics, topics.clone());
    let queries = runtime.tasks.child();
    let problems = parts.problems(runtime, &host, links)?;
    parts.connect_readers(&host);
    let cluster = problems.cluster.clone();
    let api = Api {
        runtime: runtime.clone(),
        access: parts.access.clone(),
        oidc: parts.oidc()?,
        metrics: metrics.clone(),
        gauges: Arc::new(NodeGauges::new(problems.clone(), metrics.clone())),
        traffic: problems.traffic.clone(),
        problems: problems.clone(),
        cluster,
        topics,
        groups: Arc::new(log.clone()),
        queues: Arc::new(log.clone()),
        resends: Default::default(),
        lookup: schemas.clone(),
        schemas,
        host: host.clone(),
        connector_types: core.connector_types.clone(),
        connectors,
        links: core.cluster_links.clone(),
        buses,
        rules: parts.rules(runtime, &host, functions.clone(), sender),
        tier: Arc::new(core.backup.clone()),
        components: engine.register(runtime, &host),
        sql: None,
        catalog: None,
        component_bytes_max: settings.component_bytes_max,
        forwarding: Arc::new(Forwarder {
            calls: calls.clone(),
            runtime: runtime.clone(),
        }),
        hosts: super::http::hosts(settings),
        dev: parts.dev(),
    };
    #[cfg(feature = "sql")]
    let (api, postgres) = parts.with_sql((api, &problems), &queries, calls.clone(), functions)?;
    let processing = Processing {
        components: api.components.clone(),
        host,
        routers: parts.routers(Arc::new(api)),
        queries,
        #[cfg(feature = "sql")]
        postgres,
    };
    processing.run(parts, calls, links);
    Ok(processing)
}

impl Processing {
    /// Runs the deployments of this node, and answers other nodes.
    fn run(&self, parts: &Parts, calls: Arc<ProcessingCalls>, links: &Links) {
        if let Some(register) = &parts.stand_ins {
            register(&self.host);
        }
        self.host.start();
        #[cfg(feature = "sql")]
        crate::cluster::share_queries(
            self.postgres.statements().engine(),
            calls.clone(),
            links,
            self.queries.clone(),
        );
        let service = ProcessingService {
            calls,
            components: self.components.clone(),
            host: self.host.clone(),
            #[cfg(feature = "sql")]
            postgres: self.postgres.clone(),
        };
        service.serve(&links.services.handlers);
    }
}
