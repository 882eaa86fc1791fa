//! Passes HTTP requests on to another node, over the connections between nodes.

use super::ownership::stored_key;
use super::processing_calls::{DeploymentLog, ProcessingCalls};
use async_trait::async_trait;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Uri, header};
use axum::response::Response;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use millstream_http::{Connection, Destination, Forwarding, LogRequest, NodeLog};
use millstream_metadata::Image;
use millstream_peer::{Channel, Stream};
use millstream_runtime::Runtime;
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind, PartitionIndex};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the successor of a node that can't be reached.
const FAILOVER_MAX: Duration = Duration::from_secs(10);
/// Time that a node has to finish its responses after it was fenced.
const FINISH_MAX: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct Forwarder {
    pub calls: Arc<ProcessingCalls>,
    pub runtime: Runtime,
}

#[async_trait]
impl Forwarding for Forwarder {
    async fn catch_up(&self) {
        self.calls.catch_up().await;
    }

    fn node(&self) -> BrokerId {
        self.calls.quorum.node_id()
    }

    async fn log(&self, node: BrokerId, request: &LogRequest) -> Result<NodeLog, Error> {
        self.calls.call(node, &DeploymentLog(request.clone())).await
    }

    async fn connect(&self, to: &Destination) -> Result<Option<Box<dyn Connection>>, Error> {
        let quorum = &self.calls.quorum;
        let clock = &*self.runtime.clock;
        let deadline = clock.elapsed() + FAILOVER_MAX;
        loop {
            let Some(node) = node_of(&quorum.image(), to).filter(|node| *node != quorum.node_id())
            else {
                return Ok(None);
            };
            let mut images = quorum.watch();
            let has_changed = async {
                images
                    .wait_for(|image| node_of(image, to) != Some(node))
                    .await
                    .is_ok()
            };
            // A paused node accepts the connection but does not answer.
            let connected = tokio::select! {
                connected = self.connect_to(node) => connected,
                true = has_changed => continue,
            };
            let reason = match connected {
                Ok(connection) => return Ok(Some(connection)),
                Err(reason) => reason,
            };
            if clock.elapsed() >= deadline {
                let message = format!(
                    "node {node} handles this request, but can't be reached ({reason}); a majority of the nodes must run before another one takes over"
                );
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }
}

impl Forwarder {
    async fn connect_to(&self, node: BrokerId) -> Result<Box<dyn Connection>, String> {
        let stream = self.calls.links.open(node, Channel::Http).await?;
        let (sender, connection) = handshake::<TokioIo<Stream>, Body>(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        let mut images = self.calls.quorum.watch();
        // A node that is paused or cut off would never end the connection.
        let fenced = async move {
            let _ = images
                .wait_for(|image| !image.is_alive(node))
                .await
                .map(drop);
            tokio::time::sleep(FINISH_MAX).await;
        };
        self.runtime
            .tasks
            .spawn_until_stopped("http to another node", async move {
                tokio::select! {
                    biased;
                    ended = connection => if let Err(error) = ended {
                        tracing::debug!(%error, "a connection to another node ended early");
                    },
                    () = fenced => {}
                }
            });
        Ok(Box::new(ForwardingConnection(sender)))
    }
}

/// Returns `None` if any node can answer, even if only with an error.
fn node_of(image: &Image, to: &Destination) -> Option<BrokerId> {
    let node = match to {
        Destination::Any => None,
        Destination::Owner(key) => Some(image.owner(&stored_key(key))?.node),
        Destination::Leader(topic) => Some(
            image
                .topic_named(topic)?
                .partition(PartitionIndex(0))?
                .leader,
        ),
    };
    node.filter(|node| *node != BrokerId::NONE)
}

struct ForwardingConnection(SendRequest<Body>);

#[async_trait]
impl Connection for ForwardingConnection {
    async fn send(mut self: Box<Self>, request: Request) -> Result<Response, Error> {
        let lost = |error: &dyn std::fmt::Display| {
            let message = format!(
                "the connection to the responsible node ended ({error}); check whether the request took effect before you repeat it"
            );
            Error::new(ErrorKind::Unavailable, message)
        };
        let (mut parts, body) = request.into_parts();
        let path = parts
            .uri
            .path_and_query()
            .map_or("/", axum::http::uri::PathAndQuery::as_str);
        parts.uri = path.parse::<Uri>().map_err(|error| lost(&error))?;
        // These headers belong to the connection of the client.
        for name in [
            header::CONNECTION,
            header::EXPECT,
            header::TRANSFER_ENCODING,
            header::UPGRADE,
        ] {
            parts.headers.remove(name);
        }
        let response = self
            .0
            .send_request(Request::from_parts(parts, body))
            .await
            .map_err(|error| lost(&error))?;
        let mut response = response.map(Body::new);
        for name in [header::CONNECTION, header::TRANSFER_ENCODING] {
            response.headers_mut().remove(name);
        }
        Ok(response)
    }
}
