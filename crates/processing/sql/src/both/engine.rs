//! The SQL engine: plans statements and runs queries. Each query has its own session, which sees
//! the current topics.

pub(crate) mod states;

use crate::both::admission::Admission;
use crate::both::calls::catalog_version::CatalogVersion;
use crate::both::calls::statement::Call;
use crate::both::catalog::{CATALOG, Catalog, PUBLIC};
use crate::both::counters::Counters;
use crate::both::distributed::Distribution;
use crate::both::files::Files;
use crate::both::limits::{
    BATCH_ROWS_MAX, CONSTANTS_BYTES_MAX, LISTINGS_MAX, SMALL_BATCH_ROWS_MAX, THREADS_MAX,
};
use crate::both::log::{Log, SharedSystem};
use crate::both::query::{Context, QueryStream, Threads};
use crate::both::stream::header::Header;
use crate::both::stream::spec::StreamSpec;
use crate::both::topic::latest::LatestTable;
use crate::both::topic::table::TopicTable;
use crate::both::user_function::{FunctionPorts, FunctionScope};
use crate::both::view::stored::MaterializedViews;
use crate::both::view::table::ViewTable;
use crate::node::files::bucket::BucketConnections;
use crate::node::files::open::{OpenFiles, Stores};
use crate::node::pool::Workers;
use crate::worker::attempts::Attempts;
use crate::worker::proxy::Proxy;
use crate::worker::spill::BYTES_PER_BATCH_ROW;
use crate::worker::stream::compile;
use crate::worker::topic::optimizer_rules::physical_rules;
use crate::worker::topic::two_ended::{TWO_ENDED_BATCH_ROWS, is_two_ended, shrink_filters};
use crate::{Access, Error, Limits, SqlFunction, SqlFunctions, SystemTables};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::config::{Dialect, OptimizerOptions};
use datafusion::datasource::source_as_provider;
use datafusion::error::DataFusionError;
use datafusion::execution::{
    SendableRecordBatchStream, SessionState, SessionStateBuilder, TaskContext,
};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::SessionConfig;
use futures::future::{BoxFuture, FutureExt, select};
use millstream_lake::Lake;
use millstream_runtime::{Compute, Runtime};
use millstream_schema::{SchemaLookup, UTC};
use millstream_sql_dialect::{
    ScalarFunctions, apply_with_shared, build_session, constant_bytes_max, optimize, parse_query,
};
use millstream_task::{Deployment, FunctionRunner, Topics};
use millstream_upgrade::Meaning;
use states::States;
use std::any::Any;
use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

/// Services and limits of an engine.
pub struct EngineConfig {
    pub topics: Arc<dyn Topics>,
    pub schemas: Arc<dyn SchemaLookup>,
    /// Source of the system tables.
    pub system: Arc<dyn SystemTables>,
    /// Clock and compute threads. When its tasks are stopped, running queries are cancelled.
    pub runtime: Runtime,
    pub limits: Limits,
}

/// Plans and runs statements.
pub struct Engine {
    config: EngineConfig,
    pub(crate) materialized: Arc<MaterializedViews>,
    /// Calls [`States::take`]. The closure hides its type: the compiler would walk the whole syntax
    /// tree for each future that holds an engine, to prove that it is `Send`.
    new_state: Box<dyn Fn() -> Result<SessionState, Error> + Send + Sync>,
    pub(crate) admission: Admission,
    /// Slots of `SHOW QUERIES`, which must answer while all others are taken.
    pub(crate) listings: Admission,
    pub(crate) distribution: Distribution,
    pub(crate) catalog_version: CatalogVersion,
    stores: Arc<Stores>,
    functions: OnceLock<FunctionPorts>,
    /// The worker processes, and this engine for their calls.
    workers: OnceLock<(Arc<Workers>, Weak<Self>)>,
}

impl Engine {
    /// Creates an engine.
    ///
    /// # Errors
    /// DataFusion cannot be set up, which is a bug.
    pub fn new(config: EngineConfig) -> Result<Self, Error> {
        let states = States::new(config.limits.memory_bytes_max)?;
        let [admission, listings] = [config.limits.queries_max, LISTINGS_MAX].map(|count| {
            Admission::new(config.runtime.clock.clone(), count, config.limits.idle_max)
        });
        let admission = admission.with_memory(config.runtime.memory.clone());
        let materialized = Arc::new(MaterializedViews::new(&config));
        let stores = Stores::new(config.topics.clone(), config.runtime.clock.clone());
        Ok(Self {
            config,
            stores: Arc::new(stores),
            materialized,
            new_state: Box::new(move || states.take()),
            admission,
            listings,
            distribution: Distribution::default(),
            catalog_version: CatalogVersion::default(),
            functions: OnceLock::new(),
            workers: OnceLock::new(),
        })
    }

    /// Runs one statement that returns rows: SELECT, WITH, VALUES, EXPLAIN, SHOW or DESCRIBE. The
    /// query reads up to the current high watermarks.
    ///
    /// # Errors
    /// The statement cannot be parsed or planned, refers to something that does not exist, or too
    /// many queries wait for their turn.
    pub async fn query(&self, sql: &str) -> Result<QueryStream, Error> {
        let context = self.context();
        let state = self.session(&context)?;
        let sql = sql.to_owned();
        let inner = context.clone();
        let plan = async move { start(state, &sql, &inner).await };
        self.run(&self.admission, context, plan).await
    }

    /// Waits for the turn of a query, and then plans and runs it within the limits, on threads of
    /// its own.
    pub(crate) async fn run(
        &self,
        admission: &Admission,
        context: Arc<Context>,
        plan: impl Future<Output = Result<SendableRecordBatchStream, Error>> + Send + 'static,
    ) -> Result<QueryStream, Error> {
        let mut end = self.interruption().boxed();
        let permit = admission.admit(context.log.claimant(), &mut end).await?;
        context.permit.get_or_init(|| Arc::downgrade(&permit));
        // A query that runs in a worker needs no threads here.
        let compute = match self.workers() {
            Some(_) => Compute::inline(),
            None => self.config.runtime.compute.clone(),
        };
        let threads = Threads::new(&compute, threads_max(), self.config.limits.memory_bytes_max);
        let is_relayed = self.workers().is_some();
        let planned = if is_relayed {
            plan.map(Ok).boxed()
        } else {
            threads.run(plan).boxed()
        };
        let plan = match select(planned, &mut end).await {
            futures::future::Either::Left((planned, _)) => planned??,
            futures::future::Either::Right((error, _)) => return Err(error),
        };
        Ok(QueryStream::new(
            (threads, is_relayed),
            context,
            plan,
            end,
            permit,
        ))
    }

    /// Returns the error that ends a running query: its time is over, or the node stops.
    pub(crate) fn interruption(&self) -> impl Future<Output = Error> + Send + 'static {
        let clock = self.config.runtime.clock.clone();
        let time_max = self.config.limits.time_max;
        let shutdown = self.config.runtime.tasks.shutdown();
        async move {
            let stop = pin!(shutdown.requested());
            let time = pin!(clock.sleep(time_max));
            match select(stop, time).await {
                futures::future::Either::Left(_) => Error::Stopping,
                futures::future::Either::Right(_) => Error::TimeLimit {
                    limit_ms: time_max.as_millis(),
                },
            }
        }
    }

    /// Parses a `CREATE STREAM` statement and plans its query. Returns the spec to deploy, with the
    /// schema to register for the topic. Nothing is stored or created.
    ///
    /// # Errors
    /// The statement cannot be parsed or planned, or streams do not support its query.
    pub async fn create_stream_spec(&self, sql: &str) -> Result<StreamSpec, Error> {
        self.stream_spec_in(self.context(), sql).await
    }

    pub(crate) fn stream_spec_in<'a>(
        &'a self,
        context: Arc<Context>,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<StreamSpec, Error>> {
        Box::pin(async move {
            let state = self.session(&context)?;
            let sql = sql.to_owned();
            let planned = self
                .config
                .runtime
                .compute
                .run(async move { compile::spec(&state, &sql, &context).await });
            let spec = planned.await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })??;
            spec.check_shards()?;
            let old = match (&spec.view, &spec.state) {
                (Some(_), _) => self.materialized.spec(&spec.name),
                (None, Some(_)) => self.materialized.stream_spec(&spec.name),
                (None, None) => None,
            };
            Ok(self.keep_state(spec, old).await)
        })
    }

    /// Names of the listed tables, for completion in a prompt.
    #[must_use]
    pub fn table_names(&self) -> Vec<String> {
        self.context().table_names()
    }

    /// Compiles the query of a stream for its tasks.
    pub(crate) async fn compile(&self, spec: &StreamSpec) -> Result<compile::Program, Error> {
        let mut context = self.stored_context(spec);
        let subject = millstream_schema::value_subject(&spec.input);
        if let Some(id) = spec.input_schema
            && let Some(latest) = self.schemas().latest(&subject)
            && !millstream_schema::lineage::keeps_names(id, &latest, self.schemas().as_ref())
            && let Some(context) = Arc::get_mut(&mut context)
        {
            context.schemas = Arc::new(crate::both::view::spec::PinnedSchemas {
                registry: self.schemas(),
                ids: [(subject, Some(id))].into(),
            });
        }
        self.compile_in(context, &spec.query).await
    }

    pub(crate) fn compile_in<'a>(
        &'a self,
        context: Arc<Context>,
        query: &'a str,
    ) -> BoxFuture<'a, Result<compile::Program, Error>> {
        Box::pin(async move {
            let state = self.session(&context)?;
            let query = query.to_owned();
            let planned = self
                .config
                .runtime
                .compute
                .run(async move { compile::program(&state, &query, &context).await });
            planned.await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })?
        })
    }

    /// Makes the functions of `CREATE FUNCTION` available. Only the first call has an effect.
    pub fn use_functions(
        &self,
        signatures: Arc<dyn SqlFunctions>,
        runner: Arc<dyn FunctionRunner>,
    ) {
        self.functions.get_or_init(|| FunctionPorts {
            signatures,
            runner,
            compute: self.config.runtime.compute.clone(),
        });
    }

    /// Checks a function before it is stored.
    ///
    /// # Errors
    /// Its name is taken, a type is unknown, or its code cannot run in SQL.
    pub fn check_function(&self, function: SqlFunction) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if let Some(workers) = self.workers() {
                let call = Call::CheckFunction(function);
                return workers.call(self, None, call, None).await.map(drop);
            }
            let context = self.context();
            let state = self.session(&context)?;
            let compute = &self.config.runtime.compute;
            let checked = compute.run(async move {
                let checked = context.functions.check(&state, function).await;
                checked.map_err(|error| context.explain(error))
            });
            checked.await.map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })?
        })
    }

    /// Lets queries read the tables of topics. Only the first call has an effect.
    pub fn use_lake(&self, lake: Lake) {
        self.stores.lake.get_or_init(|| lake);
    }

    /// Makes `read_parquet` available. Only the first call has an effect.
    pub fn use_buckets(&self, connections: Arc<dyn BucketConnections>) {
        self.stores.buckets.connections.get_or_init(|| connections);
    }

    /// Returns the files of a new query. In a worker, the node has the permissions of the caller.
    pub(crate) fn files(&self, access: Option<Arc<dyn Access>>) -> Arc<dyn Files> {
        match self.proxy() {
            Some(node) => node.clone(),
            None => Arc::new(OpenFiles::new(self.stores.clone(), access)),
        }
    }

    /// Makes queries refuse the views with an input topic for which `outage` describes a problem.
    pub fn watch_outages(&self, outage: impl Fn(&str) -> Option<String> + Send + Sync + 'static) {
        self.materialized.outage.get_or_init(|| Box::new(outage));
    }

    /// Makes the materialized views among these deployments known to queries. Only the first call
    /// has an effect.
    pub fn watch_views(&self, deployments: tokio::sync::watch::Receiver<Vec<Deployment>>) {
        self.materialized.deployments.get_or_init(|| deployments);
    }

    /// Makes queries refuse the views that have failed on `host`, and puts large indexes in its
    /// folder.
    pub fn use_host(&self, host: millstream_task::Host) {
        self.materialized.indexes.use_copies(host.copies());
        self.materialized.host.get_or_init(|| host);
    }

    /// Runs SQL in worker processes from now on, which end with the tasks of `runtime`. The running
    /// binary must answer [`crate::WORKER_COMMAND`].
    pub fn use_workers(self: &Arc<Self>, runtime: Runtime) {
        let limits = self.config.limits.clone();
        self.workers
            .get_or_init(|| (Workers::new(runtime, limits), Arc::downgrade(self)));
    }

    /// Makes this the engine of a worker.
    pub(crate) fn use_node(self: &Arc<Self>, node: Arc<Proxy>) {
        self.materialized
            .engine
            .get_or_init(|| Arc::downgrade(self));
        self.use_functions(node.clone(), node.clone());
        self.materialized.node.get_or_init(|| node);
    }

    /// Returns the workers, or `None` if this process runs SQL itself.
    pub(crate) fn workers(&self) -> Option<&Arc<Workers>> {
        self.workers.get().map(|(workers, _)| workers)
    }

    /// Returns a handle to an engine that has workers.
    pub(crate) fn shared(&self) -> Result<Arc<Self>, Error> {
        let shared = self.workers.get().and_then(|(_, engine)| engine.upgrade());
        shared.ok_or(Error::Stopping)
    }

    /// Returns the node's services, in a worker.
    pub(crate) fn proxy(&self) -> Option<&Arc<Proxy>> {
        self.materialized.node.get()
    }

    pub(crate) fn function_ports(&self) -> Result<&FunctionPorts, Error> {
        self.functions.get().ok_or_else(|| {
            millstream_sql_dialect::unsupported("CREATE FUNCTION", "this node has no functions")
        })
    }

    pub(crate) fn host(&self) -> Option<&millstream_task::Host> {
        self.materialized.host.get()
    }

    /// Returns the version of meaning of the stored stream or view whose query a statement repeats.
    pub(crate) fn kept_meaning(&self, sql: &str) -> Option<Meaning> {
        let Header { name, query, .. } = Header::parse(sql).ok()?;
        let views = &self.materialized;
        let old = views.spec(&name).or_else(|| views.stream_spec(&name))?;
        crate::has_same_tokens(&old.query, &query).then_some(old.semantics.meaning)
    }

    /// Returns the version of meaning for SQL that is stored now, which all nodes can run.
    #[must_use]
    pub fn newest_meaning(&self) -> Meaning {
        let host = self.host();
        host.map_or(Meaning::CURRENT, millstream_task::Host::newest_meaning)
    }

    /// Returns whether a name is that of a materialized view, in a node.
    #[must_use]
    pub fn is_view(&self, name: &str) -> bool {
        self.materialized.stored(name).is_some()
    }

    pub(crate) fn view_spec(&self, name: &str) -> Option<StreamSpec> {
        self.materialized.spec(name)
    }

    pub(crate) fn topics(&self) -> Arc<dyn Topics> {
        self.config.topics.clone()
    }

    pub(crate) const fn runtime(&self) -> &Runtime {
        &self.config.runtime
    }

    pub(crate) fn schemas(&self) -> Arc<dyn SchemaLookup> {
        self.config.schemas.clone()
    }

    pub(crate) fn context(&self) -> Arc<Context> {
        Arc::new(self.unshared_context())
    }

    /// Returns a context with the functions that a stream had when its statement ran.
    pub(crate) fn stored_context(&self, spec: &StreamSpec) -> Arc<Context> {
        let mut context = self.unshared_context();
        context.semantics.clone_from(&spec.semantics);
        context.bindings.is_stored = true;
        let named = |function: &SqlFunction| (function.name.clone(), function.clone());
        *context.functions.bound.get_mut() = spec.functions.iter().map(named).collect();
        if let Some(state) = &spec.state {
            context
                .bindings
                .queries
                .get_mut()
                .clone_from(&state.plain_views);
            *context.bindings.meanings.get_mut() = state.view_meanings.clone();
            context.bindings.schema_ids.clone_from(&state.schema_ids);
            context.bindings.are_tables = state.are_tables();
        }
        Arc::new(context)
    }

    pub(crate) fn unshared_context(&self) -> Context {
        let compute = &self.config.runtime.compute;
        Context {
            log: Log::new(self.config.topics.clone(), compute.clone()),
            files: self.files(None),
            stores: self.stores.clone(),
            schemas: self.config.schemas.clone(),
            system: Arc::new(SharedSystem {
                inner: self.config.system.clone(),
                compute: compute.clone(),
            }),
            materialized: self.materialized.clone(),
            bindings: Default::default(),
            lookup: Default::default(),
            permit: OnceLock::new(),
            waiter: Arc::default(),
            semantics: Default::default(),
            counters: Arc::new(Counters::default()),
            functions: FunctionScope {
                ports: self.functions.get().cloned(),
                ..FunctionScope::default()
            },
            limits: self.config.limits.clone(),
        }
    }

    /// Creates the session of one query, with its own memory pool and catalog.
    pub(crate) fn session(&self, context: &Arc<Context>) -> Result<SessionState, Error> {
        let mut state = (self.new_state)()?;
        Catalog(context.clone(), context.semantics.meaning).install(&mut state);
        // Sets the time that `now()` and similar functions return.
        state.mark_start_execution();
        if let Some(now_ms) = self.proxy().and_then(|node| *node.query_time_ms.lock()) {
            state.execution_props_mut().query_execution_start_time =
                chrono::DateTime::from_timestamp_millis(now_ms);
        }
        Ok(state)
    }
}

/// Returns the number of threads for one query.
pub(crate) fn threads_max() -> usize {
    // The standard library reads several files of the cgroup at each call.
    static CORES: OnceLock<usize> = OnceLock::new();
    let cores = CORES.get_or_init(|| std::thread::available_parallelism().map_or(2, usize::from));
    THREADS_MAX.min(*cores)
}

pub(crate) fn base_session() -> Result<SessionState, DataFusionError> {
    let mut session = SessionConfig::new()
        .with_default_catalog_and_schema(CATALOG, PUBLIC)
        .with_create_default_catalog_and_schema(false)
        .with_information_schema(true)
        .with_batch_size(BATCH_ROWS_MAX)
        .with_target_partitions(threads_max());
    let options = session.options_mut();
    options.sql_parser.dialect = Dialect::PostgreSQL;
    options.sql_parser.collect_spans = false;
    // As in PostgreSQL, a query that only filters or limits a sorted subquery keeps its order.
    options.sql_parser.enable_subquery_sort_elimination = false;
    options.execution.time_zone = Some(UTC.to_owned());
    options.execution.enforce_batch_size_in_joins = true;
    // The rewrites of subqueries and guards change which columns can be null, but not their types.
    options.execution.skip_physical_aggregate_schema_check = true;
    let keys =
        millstream_sql_dialect::PrimaryKeys(crate::both::topic::latest::LatestTable::primary_key);
    session.set_extension(Arc::new(keys));
    let builder = SessionStateBuilder::new_with_default_features()
        .with_config(session)
        .with_relation_planners(vec![Arc::new(
            millstream_sql_dialect::windows::WindowPlanner,
        )])
        .with_physical_optimizer_rules(physical_rules());
    build_session(builder)
}

/// Returns the context in which a plan runs. Only the decoder of plans and `information_schema` look
/// up its functions, so a plan of few rows gets none.
pub(crate) fn task_context(state: &SessionState) -> Arc<TaskContext> {
    if !crate::worker::few_rows::is_chosen(state.config_options()) {
        return ScalarFunctions::task_context(state);
    }
    Arc::new(TaskContext::new(
        None,
        state.session_id().to_owned(),
        state.config().clone(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        HashMap::new(),
        state.runtime_env().clone(),
    ))
}

/// Lets the threads of a join share one hash table of up to `factor` times DataFusion's default
/// size. This saves the repartitioning of both inputs, but all threads wait while one builds the
/// table, so a large factor suits only few threads.
fn share_hash_tables(state: &mut SessionState, factor: usize) {
    let defaults = OptimizerOptions::default();
    let options = &mut state.config_mut().options_mut().optimizer;
    options.hash_join_single_partition_threshold =
        factor * defaults.hash_join_single_partition_threshold;
    options.hash_join_single_partition_threshold_rows =
        factor * defaults.hash_join_single_partition_threshold_rows;
}

/// Returns whether a plan reads a topic, whose records can be large.
fn reads_topics(plan: &LogicalPlan) -> Result<bool, DataFusionError> {
    let mut found = false;
    apply_with_shared(plan, |node| {
        if let LogicalPlan::TableScan(scan) = node {
            let provider = source_as_provider(&scan.source)?;
            let provider: &dyn Any = provider.as_ref();
            found |= provider.is::<TopicTable>()
                || provider.is::<LatestTable>()
                || provider.is::<ViewTable>();
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

async fn start(
    state: SessionState,
    sql: &str,
    context: &Arc<Context>,
) -> Result<SendableRecordBatchStream, Error> {
    let plan = context
        .plan(
            &state,
            parse_query(sql, context.semantics.meaning)?,
            crate::Purpose::Read,
        )
        .await
        .map_err(|error| context.explain(error))?;
    execute_plan(state, context, plan, crate::Purpose::Read)
        .await
        .map_err(|error| context.explain(error))
}

/// Optimizes a plan and starts it.
pub(crate) async fn execute_plan(
    mut state: SessionState,
    context: &Arc<Context>,
    mut logical: LogicalPlan,
    purpose: crate::Purpose,
) -> Result<SendableRecordBatchStream, DataFusionError> {
    if !context.bindings.is_continuous.load(Ordering::Relaxed) {
        logical = crate::worker::files::plan::with_tables(logical)?;
    }
    context.fix_offsets().await?;
    if matches!(purpose, crate::Purpose::Write | crate::Purpose::NewTable) {
        logical = crate::worker::files::plan::in_log_order(&mut state, logical).await?;
    }
    // With half the threads, half as many wait, and a parallel build would take twice as long.
    share_hash_tables(&mut state, (THREADS_MAX / threads_max()).pow(2));
    let attempts = Attempts {
        state,
        context: context.clone(),
        logical,
    };
    attempts.run().boxed().await
}

/// Returns the optimized and the physical form of a plan, and adapts the options of `state` to it.
pub(crate) async fn physical_plan(
    state: &mut SessionState,
    context: &Arc<Context>,
    logical: &LogicalPlan,
) -> Result<(LogicalPlan, Arc<dyn ExecutionPlan>), DataFusionError> {
    let optimized = match crate::worker::few_rows::optimize(state, logical) {
        Some(optimized) => optimized,
        None => optimize(state, logical)?,
    };
    let physical = lowered(state, context, &optimized).await?;
    Ok((optimized, physical))
}

/// Returns the physical form of an optimized plan, and adapts the options of `state` to it.
pub(crate) async fn lowered(
    state: &mut SessionState,
    context: &Arc<Context>,
    optimized: &LogicalPlan,
) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
    if crate::worker::files::plan::keeps_order(optimized)? {
        state.config_mut().options_mut().execution.target_partitions = 1;
    }
    // Operators copy a constant for each row of a batch, so large constants need smaller batches.
    let mut rows_max = if reads_topics(optimized)? {
        BATCH_ROWS_MAX
    } else {
        SMALL_BATCH_ROWS_MAX
    };
    if state.runtime_env().disk_manager.tmp_files_enabled() {
        rows_max = (context.limits.memory_bytes_max / BYTES_PER_BATCH_ROW).clamp(1, rows_max);
    }
    let rows = (CONSTANTS_BYTES_MAX / constant_bytes_max(optimized)?.max(1)).clamp(1, rows_max);
    if rows != state.config().batch_size() {
        *state.config_mut() = state.config().clone().with_batch_size(rows);
    }
    let mut physical = state
        .query_planner()
        .create_physical_plan(optimized, &*state)
        .await?;
    let notices = crate::worker::files::plan::notices(context, optimized, &physical)?;
    context.counters.warn(notices);
    let fitting = if is_two_ended(&physical)? {
        TWO_ENDED_BATCH_ROWS
    } else if crate::worker::files::plan::has_wide_rows(&physical)? {
        BATCH_ROWS_MAX
    } else {
        rows
    };
    if fitting < rows {
        *state.config_mut() = state.config().clone().with_batch_size(fitting);
        physical = shrink_filters(physical, fitting)?;
    }
    Ok(physical)
}
