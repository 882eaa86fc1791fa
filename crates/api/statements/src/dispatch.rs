//! Runs one statement for a caller, whatever its protocol.

use crate::commits::Commits;
use crate::functions::QuorumFunctions;
use crate::materialized_views::own_topics;
use crate::metrics::QueryMetrics;
use crate::permissions::{CallerAccess, Client};
use crate::queries::{Destination, Queries};
use crate::records::RecordMemory;
use crate::remainders::Remainders;
use crate::saved_views::QuorumViews;
use crate::streams::{Created, Streams};
use crate::system::System;
use crate::{OtherNodes, Ports, Transaction};
use futures::StreamExt;
use futures::future::BoxFuture;
use millstream_access::Caller;
use millstream_runtime::{Runtime, Tasks};
use millstream_schema::SchemaCache;
use millstream_sql::{
    Command, DropTable, Engine, EngineConfig, Error, Limits, Outcome, Request, Rows, Session,
    StreamKind, drops_view,
};
use millstream_types::ErrorKind;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Runs SQL statements with the permissions of their callers.
pub struct Statements {
    pub(crate) engine: Arc<Engine>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) views: Arc<QuorumViews>,
    pub(crate) functions: Arc<QuorumFunctions>,
    pub(crate) memory: RecordMemory,
    /// The compiled schemas of the tables that statements have written.
    pub(crate) forms: SchemaCache,
    pub(crate) commits: Arc<Commits>,
    pub(crate) queries: Arc<Queries>,
    pub(crate) query_metrics: QueryMetrics,
    pub(crate) tasks: Tasks,
}

impl Statements {
    /// Returns the engine of this node.
    #[must_use]
    pub fn engine(&self) -> Arc<Engine> {
        self.engine.clone()
    }

    /// Starts the SQL engine and registers streams with the task host.
    ///
    /// # Errors
    /// DataFusion cannot be set up, which is a bug.
    pub fn start(ports: Ports, limits: Limits) -> Result<Arc<Self>, Error> {
        let Ports {
            runtime,
            topics,
            host,
            ..
        } = &ports;
        let queries = Arc::new(Queries::new(&ports));
        follow_permissions(&ports, queries.clone());
        let views = Arc::new(QuorumViews(ports.quorum.clone()));
        let streams = Streams {
            topics: topics.clone(),
            runtime: runtime.clone(),
            remainders: Remainders::new(ports.quorum.clone()),
            lookup: ports.lookup.clone(),
            host: host.clone(),
            clock: runtime.clock.clone(),
            results_timeout: limits.time_max,
            ddl_lock: Default::default(),
        };
        let engine = Arc::new(Engine::new(EngineConfig {
            topics: topics.clone(),
            schemas: ports.lookup.clone(),
            system: Arc::new(System {
                ports: ports.clone(),
                views: views.clone(),
                queries: queries.clone(),
            }),
            runtime: Runtime {
                tasks: ports.query_tasks.clone(),
                ..runtime.clone()
            },
            limits: limits.clone(),
        })?);
        let commits = Arc::new(Commits::new(
            runtime.clone(),
            topics.clone(),
            limits.time_max,
            streams.remainders.clone(),
        ));
        runtime.tasks.spawn_until_stopped(
            "abort an unfinished INSERT",
            commits.clone().abort_unfinished(),
        );
        let functions = Arc::new(QuorumFunctions(ports.quorum.clone()));
        engine.use_functions(functions.clone(), ports.functions.clone());
        let cluster = ports.cluster.clone();
        engine.watch_outages(move |topic| cluster.outage(topic));
        engine.use_workers(runtime.clone());
        engine.watch_views(host.watch());
        engine.use_host(host.clone());
        engine.watch_catalog(ports.quorum.watch());
        engine.watch_catalog(host.watch());
        engine.keep_indexes();
        host.register(Arc::new(StreamKind::new(engine.clone())));
        let query_metrics = QueryMetrics::new(runtime, &ports.metrics);
        Ok(Arc::new(Self {
            memory: RecordMemory::new(engine.clone(), runtime.clone(), &limits),
            forms: SchemaCache::new(ports.lookup.clone()),
            engine,
            streams: Arc::new(streams),
            views,
            functions,
            commits,
            queries,
            query_metrics,
            tasks: runtime.tasks.clone(),
        }))
    }

    #[must_use]
    pub fn other_nodes(&self) -> &dyn OtherNodes {
        self.queries.other_nodes.as_ref()
    }

    /// Returns this node's rows of `system.queries`.
    #[must_use]
    pub fn local_queries(&self) -> Vec<Map<String, Value>> {
        self.queries.rows()
    }

    /// Cancels a query if it runs on this node. The calling node has checked the right to do so.
    pub fn cancel_local_query(&self, id: u64) {
        self.queries.cancel_locally(id);
    }

    pub(crate) fn client(&self, caller: Caller) -> Client {
        let access = Arc::new(CallerAccess {
            caller: caller.clone(),
            host: self.streams.host.clone(),
        });
        Client {
            caller,
            warnings: Default::default(),
            has_begun_commit: Arc::default(),
            session: Session {
                engine: self.engine.clone(),
                access,
                views: self.views.clone(),
                uncommitted: None,
            },
        }
    }

    /// Runs one statement. If it creates a stream and is not the last statement, it waits so that
    /// the next statement sees the stream's results.
    pub(crate) fn run<'a>(
        &'a self,
        client: &'a Client,
        request: Request,
        is_last: bool,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            client.caller.require_not_revoked()?;
            match Command::parse(&request.sql)? {
                command if request.as_of.is_some() && command != Command::Query => {
                    let reason = crate::WRITE_IN_THE_PAST.to_owned();
                    Err(Error::Invalid { reason })
                }
                Command::Query => self
                    .rows(client, &request, &request.sql, Destination::Client)
                    .await
                    .map(Outcome::Rows),
                Command::Write(write) => self.write_alone(client, &request, &write).await,
                Command::AddColumns(columns) => self.add_columns(client, &request, &columns).await,
                Command::CreateSchema(name) => Ok(done(
                    "CREATE SCHEMA",
                    format!(
                        "the schema {name} has the tables and views whose names begin with \"{name}.\""
                    ),
                )),
                Command::DropTable(table) => self.drop_alone(client, &table).await,
                Command::CreateIndex(index) => Box::pin(self.create_index(client, &index)).await,
                Command::DropIndexes { names, if_exists } => {
                    self.drop_indexes(client, &names, if_exists).await
                }
                Command::CreateTable(table) => self.create_table(client, &request, &table).await,
                Command::CreateView(view) => {
                    self.create_view(client, &view, &request.pending).await
                }
                Command::DropView { name, if_exists } => {
                    self.drop_view(client, &name, if_exists).await
                }
                Command::CreateFunction(function, on_existing) => {
                    self.create_function(client, &function, on_existing).await
                }
                Command::DropFunction { name, if_exists } => {
                    self.drop_function(client, &name, if_exists).await
                }
                Command::CreateStream => {
                    let created = self.deploy(client, &request).await?;
                    if !is_last || created.is_view {
                        self.streams
                            .wait_for_results(&created.name, created.generation)
                            .await?;
                    } else {
                        self.streams.wait_for_topic(&created.name).await;
                    }
                    Ok(Outcome::Done {
                        tag: stream_tag("CREATE", created.is_view),
                        message: created.message(),
                        left_out: Vec::new(),
                        warning: created.warning,
                    })
                }
                Command::DropStream => {
                    let tag = stream_tag("DROP", drops_view(&request.sql)?);
                    let streams = self.streams.clone();
                    let user = client.clone();
                    let dropped = client.caller.perform_steps(|steps| async move {
                        streams.drop_stream(&user, &request.sql, &steps).await
                    });
                    Ok(done(&tag, dropped.await?))
                }
                Command::Cancel(id) => {
                    self.queries.cancel(&client.caller, id).await?;
                    Ok(done("CANCEL", format!("query {id} cancelled")))
                }
            }
        })
    }

    /// Runs one statement that sees the changes of a transaction. Changes of rows, `DROP TABLE` and
    /// new tables under dropped names become part of it.
    pub(crate) fn run_in<'a>(
        &'a self,
        client: &'a Client,
        request: Request,
        transaction: &'a mut Transaction,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            client.caller.require_not_revoked()?;
            let command = Command::parse(&request.sql)?;
            if needs_committed_drops(&command, &request.sql, transaction) {
                self.commit(client, transaction.take_early()).await?;
                let warning = "this statement has a name that the transaction has dropped, so it has committed the transaction so far";
                client.warnings.lock().insert(warning.to_owned());
            }
            self.commits.check_exist(&transaction.pins.ends())?;
            let (client, request) = transaction.show(transaction.changes(), client, &request);
            let is_pending = |name: &str| request.pending.0.contains_key(name);
            let outcome = match &command {
                Command::Write(write) => self.write(&client, &request, write, transaction).await,
                Command::DropTable(table) => {
                    self.note_ends(&table.name, transaction).await;
                    self.drop_table(&client, table, transaction).await
                }
                Command::CreateTable(table) if is_pending(&table.name) => {
                    self.create_pending_table(&client, &request, table, transaction)
                        .await
                }
                Command::AddColumns(columns) if is_pending(&columns.table) => {
                    self.add_pending_columns(&client, &request, columns, transaction)
                        .await
                }
                Command::CreateIndex(index) if is_pending(&index.table) => {
                    self.create_pending_index(&client, index, transaction)
                }
                _ => {
                    let outcome = self.run(&client, request.clone(), false).await;
                    outcome.map(|outcome| note_lasting(outcome, &command, transaction))
                }
            };
            transaction.count_pins();
            outcome
        })
    }

    /// Drops a table in a transaction of its own, and again if another table has taken its name.
    async fn drop_alone(&self, client: &Client, table: &DropTable) -> Result<Outcome, Error> {
        let mut attempts = self.attempts(None).await;
        loop {
            let mut transaction = Transaction::default();
            let outcome = self.drop_table(client, table, &mut transaction).await?;
            let result = self.commit(client, transaction).await;
            if !attempts.go_on(result.as_ref().err()).await {
                return result.map(|()| outcome);
            }
        }
    }

    /// Creates a stream or a materialized view.
    pub(crate) async fn deploy(
        &self,
        client: &Client,
        request: &Request,
    ) -> Result<Created, Error> {
        let spec = client.session.create_stream_spec(request).await?;
        let streams = self.streams.clone();
        let user = client.clone();
        let sql = request.sql.clone();
        let created = client.caller.perform_steps(|steps| async move {
            let mut created = streams.create(&user, &sql, spec).await?;
            if !created.existed {
                steps.done(
                    &stream_tag("CREATE", created.is_view),
                    &format!("stream:{}", created.name),
                );
            }
            streams.rebuild_readers(&user, &mut created, &steps).await?;
            Ok(created)
        });
        Ok(created.await?)
    }

    /// Checks that this node knows who leads each partition. A client can also read from a node without a
    /// majority, and gets the returned warning.
    pub(crate) async fn require_current(
        &self,
        destination: Destination,
    ) -> Result<Option<String>, Error> {
        if self.other_nodes().is_confirmed().await {
            return Ok(None);
        }
        match self.streams.topics.staleness_warning() {
            Some(warning) if destination == Destination::Client => Ok(Some(warning)),
            _ => Err(Error::Service {
                kind: ErrorKind::Unavailable,
                message: "no majority of the cluster has confirmed that this node is up to date, so the statement has not run; use another node, and see `millstream cluster status`".to_owned(),
            }),
        }
    }

    /// Starts `query`, which is the statement of the request or its last part.
    pub(crate) async fn rows(
        &self,
        client: &Client,
        request: &Request,
        query: &str,
        destination: Destination,
    ) -> Result<Rows, Error> {
        let mut measurement = self.query_metrics.start();
        let staleness = self.require_current(destination).await;
        let staleness = staleness.map_err(|error| measurement.fail(error))?;
        let running_query =
            self.queries
                .add(&client.caller, &request.sql, self.streams.clock.now());
        let planned = running_query.until_cancelled(client.session.query(Request {
            sql: query.to_owned(),
            is_stored: destination == Destination::Topic,
            ..request.clone()
        }));
        let query = planned.await.map_err(|error| measurement.fail(error))?;
        client.warnings.lock().extend(query.warnings());
        client.warnings.lock().extend(staleness);
        measurement.set_stats(query.watch_stats());
        let take_notices = query.watch_notices();
        let rows = running_query.rows(query, destination);
        let mut batches = measurement.track(rows.batches);
        let warnings = client.warnings.clone();
        let batches = futures::stream::poll_fn(move |task| {
            let next = std::task::ready!(batches.poll_next_unpin(task));
            warnings.lock().extend(take_notices());
            std::task::Poll::Ready(next)
        });
        Ok(Rows {
            batches: batches.boxed(),
            ..rows
        })
    }
}

/// Returns whether a statement takes effect at once, and may need a name that the transaction has
/// dropped. Any word of a stream or materialized view counts as a name.
fn needs_committed_drops(command: &Command, sql: &str, transaction: &Transaction) -> bool {
    let words = |text: &str| {
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        BTreeSet::from_iter(words.map(str::to_ascii_lowercase))
    };
    match command {
        Command::CreateView(view) => transaction.pending_tables().0.contains_key(&view.name),
        Command::CreateStream => {
            let used = words(sql);
            let pending = transaction.pending_tables();
            pending.0.keys().any(|name| words(name).is_subset(&used))
        }
        // The topic of a view is deleted after the view.
        Command::CreateTable(table) => {
            let mut views = transaction.drops().flat_map(|dropped| &dropped.views);
            views.any(|view| own_topics(view).contains(&table.name))
        }
        _ => false,
    }
}

/// Notes a statement that has taken effect outside of its transaction.
fn note_lasting(mut outcome: Outcome, command: &Command, transaction: &mut Transaction) -> Outcome {
    if let Outcome::Done { warning, .. } = &mut outcome {
        let has_no_effect = matches!(command, Command::CreateSchema(_));
        transaction.has_lasting_effects |= !has_no_effect;
        if *command == Command::CreateStream && !transaction.all().is_empty() {
            let late =
                "streams and materialized views get the rows of this transaction only after COMMIT";
            let both = warning.as_ref().map(|first| format!("{first}; {late}"));
            *warning = Some(both.unwrap_or_else(|| late.to_owned()));
        }
    }
    outcome
}

/// Cancels the queries whose callers lose a right.
fn follow_permissions(ports: &Ports, queries: Arc<Queries>) {
    let mut images = ports.quorum.watch();
    let tasks = &ports.runtime.tasks;
    tasks.spawn_until_stopped("queries follow the permissions", async move {
        while images.changed().await.is_ok() {
            queries.cancel_revoked();
        }
    });
}

pub(crate) fn done(tag: &str, message: String) -> Outcome {
    Outcome::Done {
        tag: tag.to_owned(),
        message,
        left_out: Vec::new(),
        warning: None,
    }
}

fn stream_tag(verb: &str, is_view: bool) -> String {
    format!(
        "{verb} {}",
        if is_view {
            "MATERIALIZED VIEW"
        } else {
            "STREAM"
        }
    )
}
