//! A worker that runs the tasks of a query on its node. They share one memory limit.

use super::codec::Codec;
use super::connections::Connections;
use crate::both::calls::link::Channel;
use crate::both::calls::message::Message;
use crate::both::distributed::OnDrop;
use crate::both::distributed::wire::{BUFFER_BYTES, relay, unavailable};
use crate::worker::serve::check_no_panic;
use crate::{Engine, Error};
use async_trait::async_trait;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionState;
use datafusion_distributed::{DistributedExt, Worker, WorkerQueryContext, WorkerSessionBuilder};
use futures::{StreamExt, stream};
use millstream_runtime::Tasks;
use tonic::transport::Server;

/// Runs a part, and answers the coordinator until it goes away.
pub(crate) async fn serve_part(
    engine: &Engine,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let node = engine.proxy().ok_or(Error::Stopping)?;
    node.set_caching(true);
    let options: Vec<(String, String)> = channel.next().await?.head()?;
    let context = engine.context();
    let mut state = engine.session(&context)?;
    for (key, value) in options {
        state
            .config_mut()
            .options_mut()
            .set(&key, &value)
            .map_err(|error| context.explain(error))?;
    }
    let tasks = Tasks::new();
    let connections = Connections {
        link: node.link.clone(),
        query: request.head()?,
        tasks: tasks.clone(),
        codec: Codec {
            context: context.clone(),
            functions: crate::both::engine::task_context(&state),
        },
    };
    let service = &engine.distribution.service;
    *service.lock() = Some(Worker::from_session_builder(TaskSessions {
        state,
        connections,
    }));
    let _running = OnDrop(|| {
        service.lock().take();
        tasks.stop();
    });
    loop {
        check_no_panic()?;
        let report = Message::new(&context.counters.part_report()?);
        channel.ask(report).await?;
    }
}

/// Serves one gRPC connection to the part of this worker.
pub(crate) async fn serve_connection(engine: &Engine, channel: &Channel) -> Result<(), Error> {
    let service = engine.distribution.service.lock().clone();
    let service = service.ok_or_else(|| unavailable("the query has ended"))?;
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let incoming = stream::iter([Ok::<_, std::io::Error>(near)]).chain(stream::pending());
    let served = Server::builder().serve_with_incoming(service.into_worker_server(), incoming);
    tokio::select! {
        ended = served => ended.map_err(unavailable),
        ended = relay(far, channel) => ended,
    }
}

/// Gives each task our functions, the session's options and the part's memory pool.
struct TaskSessions {
    state: SessionState,
    connections: Connections,
}

#[async_trait]
impl WorkerSessionBuilder for TaskSessions {
    async fn build_session_state(
        &self,
        mut task: WorkerQueryContext,
    ) -> Result<SessionState, DataFusionError> {
        let mut config = task.builder.config().take().unwrap_or_default();
        let mut options = self.state.config().options().as_ref().clone();
        options.extensions = config.options().extensions.clone();
        *config.options_mut() = options;
        config.set_distributed_user_codec(self.connections.codec.clone());
        config.set_distributed_channel_resolver(self.connections.clone());
        let mut state = self.state.clone();
        *state.config_mut() = config;
        Ok(state)
    }
}
