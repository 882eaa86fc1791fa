//! Statements that a node hands to a worker of its pool, with both ends of each call.

use super::message::malformed;
use super::{Channel, Message, Worker, Workers, batch, decode_columns};
use crate::query::Context;
use crate::session::Goal;
use crate::{Engine, Error, Insert, LeftOut, Request, Session, SqlFunction, Stats, StreamKind};
use arrow::array::RecordBatch;
use arrow::datatypes::{Field, Schema};
use bytes::Bytes;
use datafusion::error::DataFusionError;
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::{StreamExt, stream};
use millstream_task::{Deployment, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A query that returns no rows for this long reports its statistics.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A call with one answer.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    StreamSpec(Request),
    ValidateStream(Box<Deployment>),
    InsertQuery(Insert),
    CheckFunction(SqlFunction),
    /// Compiles a condition, and applies it to the records in the message if it has some.
    Condition {
        topic: String,
        text: String,
        partition: i32,
    },
}

/// First answer to a query. Its part is the schema.
#[derive(Serialize, Deserialize)]
struct Planned {
    frontend: Option<Value>,
    readable: BTreeSet<String>,
}

/// Further answers. Each can have a batch as its part.
#[derive(Serialize, Deserialize)]
struct Progress {
    stats: Stats,
    left_out: Vec<LeftOut>,
    is_last: bool,
}

struct RemoteRows {
    channel: Channel,
    context: Arc<Context>,
    _worker: Worker,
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
            let worker = self.lease(engine, session.cloned())?;
            worker
                .link()
                .call("statement", Message::new(&call).with(part))
                .await
        };
        tokio::select! {
            answer = answer => answer,
            error = engine.interruption() => Err(error),
        }
    }

    /// Plans a query and returns its rows. `context` receives its statistics.
    pub(crate) async fn query(
        self: Arc<Self>,
        session: Session,
        context: Arc<Context>,
        request: Request,
        goal: Goal,
    ) -> Result<SendableRecordBatchStream, Error> {
        let worker = self.lease(&session.engine, Some(session.clone()))?;
        let frontend = request.frontend.as_ref().map(|frontend| frontend.save());
        let channel = worker
            .link()
            .open("query", Message::new(&(&request, goal, frontend)));
        let answer = channel.next().await?;
        let planned: Planned = answer.head()?;
        if let Some((frontend, findings)) = request.frontend.zip(planned.frontend) {
            frontend.set_findings(findings);
        }
        *context.log.readable.lock() = planned.readable;
        context.log.require_readable()?;
        let schema = batch::decode(&answer.part(0)?)?.schema();
        let rows = RemoteRows {
            channel,
            context,
            _worker: worker,
        };
        let batches = stream::try_unfold(rows, RemoteRows::next);
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

impl RemoteRows {
    async fn next(self) -> Result<Option<(RecordBatch, Self)>, DataFusionError> {
        loop {
            let message = self.channel.next().await?;
            let progress: Progress = message.head()?;
            self.context
                .counters
                .set(progress.stats, &progress.left_out);
            if let Some(part) = message.parts.first() {
                return Ok(Some((batch::decode(part)?, self)));
            }
            if progress.is_last {
                return Ok(None);
            }
        }
    }
}

pub(super) async fn serve_call(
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
        Call::InsertQuery(insert) => Message::new(&session.insert_query(&insert).await?),
        Call::CheckFunction(function) => {
            session.engine.check_function(function).await?;
            Message::default()
        }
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

pub(super) async fn serve_query(
    session: &Session,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let proxy = session
        .engine
        .proxy()
        .ok_or_else(|| malformed("a query reached the node"))?;
    proxy.set_caching(true);
    let (mut request, goal, saved): (Request, Goal, Option<Value>) = request.head()?;
    let frontend = saved
        .map(proxy.load_frontend)
        .transpose()
        .map_err(malformed)?;
    request.frontend.clone_from(&frontend);
    let planned = |schema, readable| {
        let frontend = frontend.as_ref().map(|frontend| frontend.findings());
        let schema = batch::encode(&RecordBatch::new_empty(schema))?;
        Ok::<_, Error>(Message::new(&Planned { frontend, readable }).with([schema]))
    };
    if goal == Goal::ParameterTypes {
        let types = session.parameter_types(request).await?;
        let fields = Vec::from_iter(types.into_iter().map(|one| Field::new("", one, true)));
        return channel
            .send(planned(Arc::new(Schema::new(fields)), BTreeSet::new())?)
            .await;
    }
    let mut query = session.start(request, goal).await?;
    let context = query.context.clone();
    let readable = context.log.readable.lock().clone();
    channel.send(planned(query.schema(), readable)?).await?;
    loop {
        let (rows, is_last) = tokio::select! {
            biased;
            next = query.next() => match next {
                Some(rows) => (Some(batch::encode(&rows?)?), false),
                None => (None, true),
            },
            () = session.engine.runtime().clock.sleep(PROGRESS_INTERVAL) => (None, false),
        };
        let progress = Progress {
            stats: context.counters.stats(),
            left_out: context.counters.left_out(),
            is_last,
        };
        channel.send(Message::new(&progress).with(rows)).await?;
        if is_last {
            return Ok(());
        }
    }
}
