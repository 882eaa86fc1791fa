//! Calls of WebAssembly functions from a worker. The guest runs in the node, which has compiled it,
//! within the limits of its sandbox.

use super::columns::{decode_columns, encode_columns};
use super::link::Channel;
use super::message::Message;
use super::outcome;
use super::protocol::Lookup;
use crate::worker::proxy::{Proxy, wait};
use crate::{Engine, Error, Session};
use async_trait::async_trait;
use millstream_record::{Columns, Outcome};
use millstream_task::{
    CallSite, Error as TaskError, FunctionReference, FunctionRunner, FunctionUse, OpenFunction,
    OperatorError, SqlLog,
};
use millstream_types::PartitionIndex;
use std::sync::Arc;
use tokio::sync::Mutex;

struct RemoteGuest(Mutex<Channel>);

/// Opens a function in the node, and calls it for each message.
pub(crate) async fn serve(
    engine: &Engine,
    session: Option<&Session>,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let ports = engine.function_ports()?;
    let (function, log): (FunctionReference, Option<SqlLog>) = request.head()?;
    let log = log.unwrap_or_else(|| log_of_caller(session, &function.name));
    let guest = ports.runner.open_with_log(&function, log).await?;
    if session.is_some() {
        guest.use_for_query();
    }
    channel.send(Message::default()).await?;
    let thread = ports.compute.dedicated("sql-guest", 1, || {});
    while let Some(input) = channel.recv().await? {
        let guest = guest.clone();
        let is_cancelled = channel.watch_closed();
        let called = thread.run(async move {
            let (topic, partition): (String, PartitionIndex) = input.head()?;
            let origin = CallSite {
                topic: &topic,
                partition,
            };
            let records = decode_columns(input.into_part()?)?;
            Ok::<_, Error>(encode(guest.call_blocking(origin, &records, &is_cancelled)))
        });
        let answer = called.await.map_err(|error| Error::Aborted {
            reason: error.to_string(),
        })??;
        channel.send(answer).await?;
    }
    Ok(())
}

#[async_trait]
impl FunctionRunner for Proxy {
    fn component(&self, name: &str) -> Result<String, TaskError> {
        Ok(self.lookup(&Lookup::Component(name.to_owned()))?)
    }

    /// The node chooses the readers of the log by the rights of the caller.
    async fn open(
        &self,
        function: &FunctionReference,
        _: FunctionUse,
    ) -> Result<Arc<dyn OpenFunction>, TaskError> {
        self.open_guest(function, None).await
    }

    async fn open_with_log(
        &self,
        function: &FunctionReference,
        log: SqlLog,
    ) -> Result<Arc<dyn OpenFunction>, TaskError> {
        self.open_guest(function, Some(log)).await
    }
}

impl Proxy {
    async fn open_guest(
        &self,
        function: &FunctionReference,
        log: Option<SqlLog>,
    ) -> Result<Arc<dyn OpenFunction>, TaskError> {
        let channel = self.link.open("guest", Message::new(&(function, log)));
        channel.next().await?;
        Ok(Arc::new(RemoteGuest(Mutex::new(channel))))
    }
}

#[async_trait]
impl OpenFunction for RemoteGuest {
    async fn call(&self, origin: CallSite<'_>, input: &Columns) -> Result<Outcome, OperatorError> {
        let request = Message::new(&(origin.topic, origin.partition)).with([encode_columns(input)]);
        let answer = self.0.lock().await.ask(request).await;
        answer.and_then(decode).map_err(|error| OperatorError {
            kind: error.kind(),
            message: error.to_string(),
        })
    }

    /// The node interrupts the guest when the statement is cancelled.
    fn call_blocking(
        &self,
        origin: CallSite<'_>,
        input: &Columns,
        _: &dyn Fn() -> bool,
    ) -> Result<Outcome, OperatorError> {
        wait(self.call(origin, input))
    }
}

fn log_of_caller(session: Option<&Session>, function: &str) -> SqlLog {
    match session.map(|session| &session.access) {
        Some(access) if access.may_change_function(function) => SqlLog::Kept {
            user: access.claimant().map(|claimant| claimant.user),
        },
        Some(_) => SqlLog::Dropped,
        None => SqlLog::FOR_ADMINISTRATORS,
    }
}

fn encode(called: Result<Outcome, OperatorError>) -> Message {
    match called.map(outcome::encode_whole) {
        Ok((head, parts)) => Message::new(&Ok::<_, TaskError>(head)).with(parts),
        Err(error) => Message::new(&Err::<(), _>(TaskError::new(error.kind, error.message))),
    }
}

fn decode(message: Message) -> Result<Outcome, Error> {
    outcome::decode(message.head::<Result<_, TaskError>>()??, message.parts)
}
