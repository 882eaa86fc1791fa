//! A node's work for distributed queries: it leases workers and relays their bytes.

use crate::both::calls::link::Channel;
use crate::both::calls::message::Message;
use crate::both::distributed::OnDrop;
use crate::both::distributed::wire::{
    BUFFER_BYTES, Hello, Placement, Purpose, read_frame, relay, unavailable, write_frame,
};
use crate::node::pool::Demand;
use crate::{Engine, Error};
use async_trait::async_trait;
use millstream_types::{BrokerId, TopicPartition};
use serde_json::Value;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

/// An authenticated byte stream to a node.
pub trait NodeStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> NodeStream for T {}

/// Port to the nodes of the cluster.
#[async_trait]
pub trait Nodes: Send + Sync + 'static {
    /// Returns the id of this node.
    fn local(&self) -> BrokerId;

    /// Returns the nodes that can run a part of a distributed query now.
    fn available(&self) -> Vec<BrokerId>;

    /// Returns the in-sync replicas of a partition.
    fn replicas(&self, partition: TopicPartition) -> Vec<BrokerId>;

    /// Opens a stream that the other node passes to [`Engine::serve_node`].
    async fn connect(&self, node: BrokerId) -> Result<Box<dyn NodeStream>, String>;

    /// Waits until the controller has fenced a node. A query needs this to notice a node that
    /// hangs, because such a node does not close its streams.
    async fn fenced(&self, node: BrokerId);

    /// Waits until this node knows all topics and schemas that any other one knows now.
    async fn catch_up(&self) -> Result<(), String>;
}

impl Engine {
    /// Returns whether no other node is available.
    pub(crate) fn is_alone(&self) -> bool {
        let nodes = self.distribution.nodes.get();
        nodes.is_none_or(|nodes| nodes.available().len() < 2)
    }

    /// Lets large queries run on all nodes. Only the first call has an effect.
    pub fn use_nodes(&self, nodes: Arc<dyn Nodes>) {
        self.distribution.nodes.get_or_init(|| nodes);
    }

    /// Serves a stream of [`Nodes::connect`] until it ends.
    pub async fn serve_node(&self, stream: Box<dyn NodeStream>) {
        let interruption = self.interruption();
        let ended = tokio::select! {
            ended = self.serve_stream(stream) => ended,
            error = interruption => Err(error),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a stream of a distributed query has ended");
        }
    }

    fn nodes(&self) -> Result<&Arc<dyn Nodes>, Error> {
        self.distribution
            .nodes
            .get()
            .ok_or_else(|| unavailable("there is no cluster"))
    }

    async fn serve_stream(&self, mut stream: Box<dyn NodeStream>) -> Result<(), Error> {
        let hello: Hello = read_frame(&mut stream).await?;
        if hello.version != version() {
            return Err(unavailable(format!(
                "the other node has version {}",
                hello.version
            )));
        }
        let nodes = self.nodes()?;
        match hello.purpose {
            Purpose::Control => tokio::select! {
                ended = self.run_part(hello.query, hello.user, stream) => ended,
                () = nodes.fenced(hello.from) => Ok(()),
            },
            Purpose::Grpc => {
                let link = self.distribution.parts.lock().get(&hello.query).cloned();
                let link = link.ok_or_else(|| unavailable("the query has ended"))?;
                relay(stream, &link.open("part connection", Message::default())).await
            }
        }
    }

    /// Never waits for a slot, because two queries could then wait for each other.
    async fn run_part(
        &self,
        query: u64,
        user: Option<String>,
        mut stream: Box<dyn NodeStream>,
    ) -> Result<(), Error> {
        self.nodes()?.catch_up().await.map_err(unavailable)?;
        let workers = self.workers().ok_or(Error::Stopping)?;
        let _slot = workers.parts.try_acquire().map_err(unavailable)?;
        let worker = workers.take(self, Demand::of_part(user)).await?;
        let worker = worker.map_err(|refusal| refusal.error())?;
        let parts = &self.distribution.parts;
        parts.lock().insert(query, worker.link().clone());
        let _registered = OnDrop(|| drop(parts.lock().remove(&query)));
        let channel = worker.link().open("part", Message::new(&query));
        let (mut reader, mut writer) = tokio::io::split(&mut stream);
        // Reading goes on while a busy worker owes an answer, so that a cancellation arrives.
        let requests = async {
            while let Ok(request) = read_frame::<Value>(&mut reader).await {
                // The answers report the failure of the channel.
                let _ = channel.send(Message::new(&request)).await;
            }
        };
        let answers = async {
            loop {
                let answer = channel.next().await.and_then(|one| one.head::<Value>());
                if write_frame(&mut writer, &answer).await.is_err() || answer.is_err() {
                    return std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            () = requests => Ok(()),
            () = answers => Ok(()),
        }
    }
}

/// Tells a coordinator where its query can run.
pub(crate) async fn serve_placement(
    engine: &Engine,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let partitions: Vec<TopicPartition> = request.head()?;
    let placement = engine.nodes().map(|nodes| Placement {
        query: engine.runtime().random.next_u64(),
        nodes: nodes.available(),
        replicas: partitions
            .into_iter()
            .map(|one| (one, nodes.replicas(one)))
            .collect(),
    });
    channel
        .send(Message::new(&placement.unwrap_or_default()))
        .await
}

/// Connects a channel of a worker to a node.
pub(crate) async fn serve_tunnel(
    engine: &Engine,
    user: Option<String>,
    request: Message,
    channel: &Channel,
) -> Result<(), Error> {
    let (node, query, purpose): (BrokerId, u64, Purpose) = request.head()?;
    let nodes = engine.nodes()?;
    let hello = Hello {
        version: version(),
        from: nodes.local(),
        query,
        user,
        purpose,
    };
    if node == hello.from {
        // A node accepts no connection from itself.
        let (mut near, far) = tokio::io::duplex(BUFFER_BYTES);
        write_frame(&mut near, &hello).await?;
        return tokio::join!(relay(near, channel), engine.serve_node(Box::new(far))).0;
    }
    let relayed = async {
        let mut stream = nodes.connect(node).await.map_err(unavailable)?;
        write_frame(&mut stream, &hello).await?;
        relay(stream, channel).await
    };
    tokio::select! {
        ended = relayed => ended,
        () = nodes.fenced(node) => Ok(()),
    }
}

/// Raise the revision when plans or messages change between releases.
fn version() -> String {
    format!(
        "{} revision 2 {} {}",
        env!("CARGO_PKG_VERSION"),
        datafusion::DATAFUSION_VERSION,
        std::env::consts::ARCH
    )
}
