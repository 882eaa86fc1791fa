//! A worker's connections to the parts of its query.

use super::codec::Codec;
use crate::both::calls::link::Link;
use crate::both::calls::message::Message;
use crate::both::distributed::wire::{BUFFER_BYTES, Purpose, relay};
use async_trait::async_trait;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_distributed::grpc::{BoxCloneSyncChannel, create_worker_client};
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, ExecuteTaskRequest, GetWorkerInfoRequest,
    GetWorkerInfoResponse, MaybeEncoded, SetPlanRequest, WorkerChannel, WorkerToCoordinatorMsg,
};
use futures::stream::BoxStream;
use hyper_util::rt::TokioIo;
use millstream_runtime::Tasks;
use millstream_types::BrokerId;
use std::sync::Arc;
use tokio::io::DuplexStream;
use tonic::codegen::http::HeaderMap;
use tonic::transport::{Endpoint, Uri};
use url::Url;

/// Rows of one stream from another task that a task buffers, in bytes. HTTP/2 buffers as many again.
pub(crate) const EXCHANGE_BUFFER_BYTES: u32 = 512 << 10;

/// Opens streams to the parts of one query. They close when `tasks` stop.
#[derive(Clone)]
pub(crate) struct Connections {
    pub link: Link,
    pub query: u64,
    pub tasks: Tasks,
    pub codec: Codec,
}

/// Returns the name of a node for `datafusion-distributed`.
pub(crate) fn url_of(node: BrokerId) -> Result<Url> {
    Url::parse(&format!("node:{node}")).map_err(|error| internal_datafusion_err!("{error}"))
}

impl Connections {
    pub fn open(&self, node: BrokerId, purpose: Purpose) -> DuplexStream {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let channel = self
            .link
            .open("tunnel", Message::new(&(node, self.query, purpose)));
        self.tasks
            .spawn_until_stopped("stream to a node", async move {
                // The user of the stream notices its end.
                let _ = relay(far, &channel).await;
            });
        near
    }
}

#[async_trait]
impl ChannelResolver for Connections {
    /// Each client has its own connection, so a stage that waits holds up no other.
    async fn get_worker_client_for_url(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let node = url.path().parse().map(BrokerId);
        let node = node.map_err(|_| internal_datafusion_err!("{url} names no node"))?;
        let this = self.clone();
        let connector = tower::service_fn(move |_: Uri| {
            let stream = TokioIo::new(this.open(node, Purpose::Grpc));
            std::future::ready(Ok::<_, std::io::Error>(stream))
        });
        let channel = Endpoint::from_static("http://node")
            .initial_stream_window_size(EXCHANGE_BUFFER_BYTES)
            .initial_connection_window_size(u32::MAX / 2)
            .max_frame_size(EXCHANGE_BUFFER_BYTES)
            .connect_with_connector_lazy(connector);
        Ok(Box::new(Client {
            inner: create_worker_client(BoxCloneSyncChannel::new(channel)),
            codec: self.codec.clone(),
        }))
    }
}

/// A gRPC client that encodes plans with [`Codec::encode`]. The library's own encoder would send
/// only the names of functions.
struct Client {
    inner: Box<dyn WorkerChannel>,
    codec: Codec,
}

#[async_trait]
impl WorkerChannel for Client {
    async fn coordinator_channel(
        &mut self,
        headers: HeaderMap,
        mut request: SetPlanRequest,
        messages: BoxStream<'static, CoordinatorToWorkerMsg>,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<WorkerToCoordinatorMsg>>> {
        if let MaybeEncoded::Decoded(plan) = &request.plan {
            request.plan = MaybeEncoded::Encoded(self.codec.encode(plan.clone())?);
        }
        self.inner
            .coordinator_channel(headers, request, messages, metrics, context)
            .await
    }

    /// Requests each partition separately. The partitions of one request share a buffer, which one
    /// of them could fill while a merge waits forever for another.
    async fn execute_task(
        &mut self,
        headers: HeaderMap,
        request: ExecuteTaskRequest,
        metrics: ExecutionPlanMetricsSet,
        context: &Arc<TaskContext>,
    ) -> Result<Vec<BoxStream<'static, Result<RecordBatch>>>> {
        let mut streams = Vec::new();
        for partition in request.target_partition_start..request.target_partition_end {
            let one = ExecuteTaskRequest {
                task_key: request.task_key,
                target_partition_start: partition,
                target_partition_end: partition + 1,
                producer_head: request.producer_head.clone(),
            };
            let started = self
                .inner
                .execute_task(headers.clone(), one, metrics.clone(), context);
            streams.extend(started.await?);
        }
        Ok(streams)
    }

    async fn get_worker_info(
        &mut self,
        request: GetWorkerInfoRequest,
    ) -> Result<GetWorkerInfoResponse> {
        self.inner.get_worker_info(request).await
    }
}
