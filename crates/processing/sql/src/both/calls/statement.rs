//! Statements that a node hands to a worker of its pool, with both ends of each call.

use super::batch;
use super::columns::decode_columns;
use super::link::Channel;
use super::message::{Message, malformed};
use super::prefetch::expected_answers;
use crate::both::index::request::Request as IndexRequest;
use crate::both::key_lookup::plan::LookupPlan;
use crate::both::key_lookup::{KeyLookup, PlannedLookup, StatementKey, with_parameters};
use crate::both::query::Context;
use crate::both::session::Goal;
use crate::both::session::show::lists_queries;
use crate::node::pool::{Demand, Worker, Workers};
use crate::worker::kept::short_run;
use crate::worker::proxy::Proxy;
use crate::worker::serve::try_reset;
use crate::{Engine, Error, LeftOut, Request, Session, SqlFunction, Stats, StreamKind};
use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use datafusion::error::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, stream};
use millstream_task::{Deployment, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A query that returns no rows for this long reports its statistics.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A larger request has no kept plan, and is not read twice.
const SHORT_BYTES_MAX: usize = 16 << 10;

/// A call with one answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    StreamSpec(Request),
    ValidateStream(Box<Deployment>),
    CheckFunction(SqlFunction),
    QueryNames(String),
    /// Compiles a condition, and applies it to the records in the message if it has some.
    Condition {
        topic: String,
        text: String,
        partition: i32,
    },
}

/// First answer to a query. Its parts are the schema and, for a lookup, the types of the parameters.
#[derive(Serialize, Deserialize)]
struct Planned {
    frontend: Option<Value>,
    readable: BTreeSet<String>,
    warnings: Vec<String>,
    lookup: Option<LookupPlan>,
    /// Set if no answer follows, and the first part has all rows.
    end: Option<Progress>,
}

/// Further answers. Each can have a batch as its part.
#[derive(Serialize, Deserialize)]
struct Progress {
    stats: Stats,
    left_out: Vec<LeftOut>,
    notices: Vec<String>,
    is_last: bool,
    /// Set if the worker is ready for its next statement.
    is_reset: bool,
}

/// A query that can start again in another worker, after it has stopped for lack of memory or of an
/// index.
struct RemoteQuery {
    workers: Arc<Workers>,
    session: Session,
    context: Arc<Context>,
    request: Request,
    goal: Goal,
    /// Key under which the query is kept if it is a lookup.
    key: Option<StatementKey>,
}

struct RemoteRows {
    query: RemoteQuery,
    run: Run,
    /// Set with the first row, after which a second run would repeat rows.
    has_rows: bool,
}

/// One run of a query that has been planned.
struct Run {
    schema: SchemaRef,
    /// The rows that came with the first answer, and the report after them.
    rows: Option<RecordBatch>,
    end: Option<Progress>,
    channel: Channel,
    worker: Worker,
}

impl Workers {
    /// Makes a call within the time limit of a query.
    pub(crate) async fn call(
        self: &Arc<Self>,
        engine: &Engine,
        session: Option<&Session>,
        call: Call,
        part: Option<Bytes>,
    ) -> Result<Message, Error> {
        let answer = async {
            let _permit = self.calls.acquire().await;
            let request = Message::new(&call).with(part);
            let demand = Demand::of(session);
            loop {
                let worker = self.take_in_turn(engine, &demand).await?;
                let answer = worker.link().call("statement", request.clone()).await;
                match answer {
                    Ok(answer) => return Ok::<_, Error>(answer),
                    Err(error) => self.wait_for_restart(worker, error).await?,
                }
            }
        };
        tokio::select! {
            answer = answer => answer,
            error = engine.interruption() => Err(error),
        }
    }

    /// Returns the rows of a query. `context` receives its statistics.
    pub(crate) async fn query(
        self: Arc<Self>,
        session: Session,
        context: Arc<Context>,
        request: Request,
        mut goal: Goal,
    ) -> Result<SendableRecordBatchStream, Error> {
        let general = with_parameters(&request);
        let key = StatementKey::of(general.as_ref().unwrap_or(&request));
        match key.as_ref().map(|key| self.lookups.get(key, &session)) {
            Some(Some(lookup)) => {
                let request = general.unwrap_or_else(|| request.clone());
                let run = (lookup, request, goal.clone());
                if let Some(row) = look_up(run, &session, &context).await? {
                    let schema = row.schema();
                    let rows = stream::iter((row.num_rows() > 0).then_some(Ok(row)));
                    return Ok(Box::pin(RecordBatchStreamAdapter::new(schema, rows)));
                }
            }
            Some(None) if goal == Goal::Rows => goal = Goal::RowsAndLookup,
            _ => {}
        }
        let query = RemoteQuery {
            workers: self,
            session,
            context,
            request,
            goal,
            key,
        };
        let run = Box::pin(query.start()).await?;
        let schema = run.schema.clone();
        let rows = RemoteRows {
            query,
            run,
            has_rows: false,
        };
        let batches = stream::try_unfold(rows, RemoteRows::next);
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

impl RemoteQuery {
    async fn start(&self) -> Result<Run, Error> {
        let Self {
            workers,
            session,
            request,
            goal,
            ..
        } = self;
        let mut demand = Demand::of(Some(session));
        demand.is_urgent = lists_queries(&request.sql);
        loop {
            let worker = workers.take_in_turn(&session.engine, &demand).await?;
            worker.set_waiter(&self.context.waiter);
            let frontend = request.frontend.as_ref().map(|frontend| frontend.save());
            let now_ms = session.engine.runtime().clock.now().0;
            let version = session.engine.catalog_version.get();
            let lacks = |lookup: &Bytes| worker.sent_answers().lock().lacks(version, lookup);
            let message = Message::new(&(request, goal, frontend, now_ms, version));
            let message = message.with(expected_answers(session, request, lacks));
            let channel = worker.link().open("query", message);
            let answer = channel.next().await;
            match answer {
                Ok(answer) => {
                    let (rows, end) = self.accept_plan(answer, version).await?;
                    return Ok(Run {
                        schema: rows.schema(),
                        rows: (rows.num_rows() > 0).then_some(rows),
                        end,
                        channel,
                        worker,
                    });
                }
                Err(error) => workers.wait_for_restart(worker, error).await?,
            }
        }
    }

    /// Takes over the results of planning, and returns the first rows with [`Planned::end`].
    async fn accept_plan(
        &self,
        answer: Message,
        version: Option<u64>,
    ) -> Result<(RecordBatch, Option<Progress>), Error> {
        let Self {
            session,
            context,
            request,
            ..
        } = self;
        let planned: Planned = answer.head()?;
        if let Some((frontend, findings)) = request.frontend.as_ref().zip(planned.frontend.clone())
        {
            frontend.set_findings(findings);
        }
        *context.log.readable.lock() = planned.readable;
        context.log.require_readable()?;
        context.counters.warn(planned.warnings);
        let rows = batch::decode(&answer.part(0)?)?;
        if let (Some(plan), Some(key), Some(version)) = (planned.lookup, &self.key, version) {
            let parameter_types = batch::decode(&answer.part(1)?)?.schema();
            let lookup = PlannedLookup {
                plan,
                parameter_types,
            };
            let lookup =
                KeyLookup::new((lookup, version), rows.schema(), planned.frontend, session);
            if let Some(lookup) = lookup.await {
                self.workers.lookups.keep(key.clone(), lookup);
            }
        }
        Ok((rows, planned.end))
    }

    /// Starts the query again if `error` has stopped it to make room for others.
    async fn restart(&self, stopped: Run, error: Error) -> Result<Run, Error> {
        self.workers.wait_for_restart(stopped.worker, error).await?;
        self.start_with(stopped.schema).await
    }

    /// Frees the worker of a stalled query, and starts the query again after its wait.
    async fn restart_after_build(
        &self,
        run: Run,
        stalled: Arc<IndexRequest>,
    ) -> Result<Run, Error> {
        let schema = run.schema.clone();
        drop(run);
        stand_aside(&self.session.engine, &self.context, stalled).await?;
        self.start_with(schema).await
    }

    /// Starts a query whose client already has the columns `schema`.
    async fn start_with(&self, schema: SchemaRef) -> Result<Run, Error> {
        let run = self.start().await?;
        if run.schema != schema {
            let reason = "a table got other columns while the query waited; run it again";
            return Err(Error::Aborted {
                reason: reason.to_owned(),
            });
        }
        Ok(run)
    }
}

impl RemoteRows {
    async fn next(mut self) -> Result<Option<(RecordBatch, Self)>, DataFusionError> {
        loop {
            if let Some(end) = &mut self.run.end {
                end.report(&self.query.context);
                self.run.worker.is_reset = end.is_reset;
                return Ok(self.run.rows.take().map(|rows| (rows, self)));
            }
            let received = tokio::select! {
                biased;
                received = self.run.channel.next() => received,
                stalled = self.query.context.waiter.stalled(), if !self.has_rows => {
                    self.run = Box::pin(self.query.restart_after_build(self.run, stalled)).await?;
                    continue;
                }
            };
            let message = match received {
                Ok(message) => message,
                Err(error) if self.has_rows => return Err(error.into()),
                Err(error) => {
                    self.run = Box::pin(self.query.restart(self.run, error)).await?;
                    continue;
                }
            };
            let mut progress: Progress = message.head()?;
            progress.report(&self.query.context);
            if let Some(part) = message.parts.first() {
                let rows = batch::decode(part)?;
                if !self.has_rows && rows.num_rows() > 0 {
                    self.has_rows = true;
                    self.run.worker.stop_last();
                }
                return Ok(Some((rows, self)));
            }
            if progress.is_last {
                self.run.worker.is_reset = progress.is_reset;
                return Ok(None);
            }
        }
    }
}

/// Returns the result of a kept lookup, or `None` if a worker must run the statement.
async fn look_up(
    (lookup, request, goal): (Arc<KeyLookup>, Request, Goal),
    session: &Session,
    context: &Arc<Context>,
) -> Result<Option<RecordBatch>, Error> {
    let owned = (lookup.clone(), context.clone());
    let run = Box::pin(async move { owned.0.run(&request, &goal, &owned.1).await });
    // On the I/O threads, the lookups of many clients would use fewer cores.
    let result = tokio::select! {
        biased;
        result = session.engine.runtime().compute.run(run) => result,
        stalled = context.waiter.stalled() => {
            stand_aside(&session.engine, context, stalled).await?;
            return Ok(None);
        }
    };
    match result.map_err(|error| Error::Aborted {
        reason: error.to_string(),
    })? {
        // The replacement of a view can delete its topic under a query.
        Err(_) if !lookup.is_current(session) => Ok(None),
        row => row,
    }
}

/// Waits for the index of a stalled query without the query's slot.
async fn stand_aside(
    engine: &Engine,
    context: &Context,
    stalled: Arc<IndexRequest>,
) -> Result<(), Error> {
    let wait = Box::pin(context.materialized.indexes.wait(&stalled, &context.waiter));
    let permit = context.permit.get().and_then(Weak::upgrade);
    let permit = permit.ok_or(Error::Stopping)?;
    let claimant = context.log.claimant();
    engine.admission.stand_aside(&permit, claimant, wait).await
}

pub(crate) async fn serve_call(
    session: &Session,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let call: Call = request.head()?;
    let answer = match call {
        Call::StreamSpec(request) => Message::new(&session.create_stream_spec(&request).await?),
        Call::ValidateStream(deployment) => {
            StreamKind::new(session.engine.clone())
                .validate(&deployment)
                .await?;
            Message::default()
        }
        Call::CheckFunction(function) => {
            session.engine.check_function(function).await?;
            Message::default()
        }
        Call::QueryNames(query) => Message::new(&session.engine.query_names(query).await?),
        Call::Condition {
            topic,
            text,
            partition,
        } => {
            let condition = session.engine.condition(&topic, &text).await?;
            match request.parts.first() {
                Some(part) => {
                    let records = Arc::new(decode_columns(part.clone())?);
                    Message::new(&condition.matches(partition, records).await?)
                }
                None => Message::default(),
            }
        }
    };
    channel.send(answer).await
}

/// Returns the only answer to a query if it has a [short run](short_run).
pub(crate) async fn short_answer(session: &Session, message: &Message) -> Option<Message> {
    if message.json.len() > SHORT_BYTES_MAX {
        return None;
    }
    let (proxy, request, goal) = begin_query(session, message.clone()).ok()?;
    if !matches!(goal, Goal::Rows | Goal::RowsAndLookup) {
        return None;
    }
    let calls_before = proxy.link.calls();
    let (rows, context) = short_run::run(session, &request).await?;
    let rows = batch::encode(&rows).ok()?;
    let planned = Planned {
        end: Some(Progress::of(&context, proxy, calls_before, true)),
        ..Planned::of(&request, Some(&context))
    };
    Some(Message::new(&planned).with([rows]))
}

/// Reads the message that starts a query, and gives the proxy the answers in it.
fn begin_query(session: &Session, message: Message) -> Result<(&Proxy, Request, Goal), Error> {
    let proxy = session
        .engine
        .proxy()
        .ok_or_else(|| malformed("a query reached the node"))?;
    let (mut request, goal, saved, now_ms, version): (Request, Goal, Option<Value>, i64, _) =
        message.head()?;
    *proxy.query_time_ms.lock() = Some(now_ms);
    proxy.begin_query(version);
    proxy.preload(message.parts);
    request.frontend = saved
        .map(proxy.load_frontend)
        .transpose()
        .map_err(malformed)?;
    Ok((proxy, request, goal))
}

pub(crate) async fn serve_query(
    session: &Session,
    message: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let (proxy, request, goal) = begin_query(session, message)?;
    let mut served = ServedQuery {
        session,
        proxy,
        channel,
        request,
        goal,
        calls_before: proxy.link.calls(),
        schema: None,
        has_rows: false,
    };
    let mut result = served.run().await;
    // The replacement of a view or table can delete its topic under a query.
    while result.is_err() && !served.has_rows && proxy.has_outdated_view().await {
        proxy.set_caching(true);
        result = served.run().await;
    }
    result
}

/// A query in its worker.
struct ServedQuery<'a> {
    session: &'a Session,
    proxy: &'a Proxy,
    channel: &'a Channel,
    request: Request,
    goal: Goal,
    calls_before: u64,
    /// Columns that the node has got.
    schema: Option<SchemaRef>,
    has_rows: bool,
}

impl ServedQuery<'_> {
    async fn run(&mut self) -> Result<(), Error> {
        let session = self.session;
        if self.goal == Goal::ParameterTypes {
            let types = session.parameter_types(self.request.clone()).await?;
            return self.announce(Arc::new(Schema::new(types)), None).await;
        }
        let mut query = session
            .start(self.request.clone(), self.goal.clone())
            .await?;
        let context = query.context.clone();
        self.announce(query.schema(), Some(&context)).await?;
        loop {
            let (rows, is_last) = tokio::select! {
                biased;
                next = query.next() => match next {
                    Some(rows) => (Some(batch::encode(&rows?)?), false),
                    None => (None, true),
                },
                () = session.engine.runtime().clock.sleep(PROGRESS_INTERVAL) => (None, false),
            };
            self.has_rows |= rows.is_some();
            let progress = Progress::of(&context, self.proxy, self.calls_before, is_last);
            self.channel
                .send(Message::new(&progress).with(rows))
                .await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Sends the result of planning, unless an earlier run has done so.
    async fn announce(
        &mut self,
        schema: SchemaRef,
        context: Option<&Context>,
    ) -> Result<(), Error> {
        match self.schema.replace(schema.clone()) {
            Some(sent) if sent == schema => return Ok(()),
            Some(_) => {
                let reason =
                    "a table or view got other columns while it was read; run the query again";
                return Err(Error::Aborted {
                    reason: reason.to_owned(),
                });
            }
            None => {}
        }
        let lookup = context.and_then(|one| one.lookup.lock().take());
        let types = lookup.as_ref().map(|one| one.parameter_types.clone());
        let planned = Planned {
            lookup: lookup.map(|one| one.plan),
            ..Planned::of(&self.request, context)
        };
        let encode = |schema| batch::encode(&RecordBatch::new_empty(schema));
        let message = Message::new(&planned).with([encode(schema)?]);
        self.channel
            .send(message.with(types.map(encode).transpose()?))
            .await
    }
}

impl Planned {
    fn of(request: &Request, context: Option<&Context>) -> Self {
        Self {
            frontend: request.frontend.as_ref().map(|one| one.findings()),
            readable: context.map_or_else(BTreeSet::new, |one| one.log.readable.lock().clone()),
            warnings: context.map_or_else(Vec::new, |one| one.counters.warnings()),
            lookup: None,
            end: None,
        }
    }
}

impl Progress {
    /// Moves the figures and notices to the query in the node.
    fn report(&mut self, context: &Context) {
        context.counters.set(self.stats, &self.left_out);
        context.counters.notices.lock().append(&mut self.notices);
    }

    /// Takes the new notices. The last report also resets the worker if it can.
    fn of(context: &Context, proxy: &Proxy, calls_before: u64, is_last: bool) -> Self {
        Self {
            stats: Stats {
                node_calls: proxy.link.calls() - calls_before,
                ..context.counters.stats()
            },
            left_out: context.counters.left_out(),
            notices: std::mem::take(&mut context.counters.notices.lock()),
            is_last,
            is_reset: is_last && try_reset(proxy),
        }
    }
}
