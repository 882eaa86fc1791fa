//! Passes HTTP requests on to the home node, over the connections between nodes.

use async_trait::async_trait;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{Uri, header};
use axum::response::Response;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use millstream_admin::{Connection, Home};
use millstream_metadata::Image;
use millstream_peer::{Channel, Client, Stream};
use millstream_quorum::Handle as Quorum;
use millstream_router::cluster_address;
use millstream_runtime::Runtime;
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind};
use std::time::Duration;

/// Longest wait for a home node after the last one failed.
const FAILOVER_MAX: Duration = Duration::from_secs(10);
/// Time that a former home node has to finish its responses after it was fenced.
const FINISH_MAX: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The home node according to the metadata.
#[derive(Clone)]
pub struct HomeFinder {
    pub quorum: Quorum,
    pub client: Client,
    pub runtime: Runtime,
}

#[async_trait]
impl Home for HomeFinder {
    fn is_here(&self) -> bool {
        self.quorum.image().home() == self.quorum.node_id()
    }

    async fn connect(&self) -> Result<Option<Box<dyn Connection>>, Error> {
        let Some((home, stream)) = self.open(Channel::Http).await? else {
            return Ok(None);
        };
        self.http_handshake(home, stream)
            .await
            .map(Some)
            .map_err(|reason| Error::new(ErrorKind::Unavailable, reason))
    }
}

impl HomeFinder {
    /// Returns the home node and a stream to it, or `None` if this node is the home. Waits during a
    /// failover.
    pub async fn open(&self, channel: Channel) -> Result<Option<(BrokerId, Stream)>, Error> {
        let clock = &*self.runtime.clock;
        let deadline = clock.elapsed() + FAILOVER_MAX;
        loop {
            let image = self.quorum.image();
            let home = image.home();
            if home == self.quorum.node_id() {
                return Ok(None);
            }
            let mut images = self.quorum.watch();
            // A paused node accepts the connection but does not answer.
            let connected = tokio::select! {
                connected = self.connect_to(&image, home, channel) => connected,
                true = async { images.wait_for(|image| image.home() != home).await.is_ok() } => continue,
            };
            let reason = match connected {
                Ok(connection) => return Ok(Some((home, connection))),
                Err(reason) => reason,
            };
            if clock.elapsed() >= deadline {
                let message = format!(
                    "the home node {home} can't be reached ({reason}); a majority of the nodes must run before another one takes over"
                );
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn connect_to(
        &self,
        image: &Image,
        home: BrokerId,
        channel: Channel,
    ) -> Result<Stream, String> {
        let address = cluster_address(image, home).ok_or("its address is unknown")?;
        Ok(self.client.open(&address, channel).await?)
    }

    /// Returns once `home` is fenced and replaced. A node that is paused or cut off would otherwise
    /// never end its connections.
    async fn until_replaced(&self, home: BrokerId) {
        // The quorum keeps the sender alive.
        let _ = self
            .quorum
            .watch()
            .wait_for(|image| image.home() != home && !image.is_alive(home))
            .await
            .map(drop);
        self.runtime.clock.sleep(FINISH_MAX).await;
    }

    async fn http_handshake(
        &self,
        home: BrokerId,
        stream: Stream,
    ) -> Result<Box<dyn Connection>, String> {
        let (sender, connection) = handshake::<TokioIo<Stream>, Body>(TokioIo::new(stream))
            .await
            .map_err(|error| error.to_string())?;
        let finder = self.clone();
        self.runtime
            .tasks
            .spawn_until_stopped("http to the home node", async move {
                tokio::select! {
                    biased;
                    ended = connection => if let Err(error) = ended {
                        tracing::debug!(%error, "a connection to the home node ended early");
                    },
                    () = finder.until_replaced(home) => {}
                }
            });
        Ok(Box::new(ForwardingConnection(sender)))
    }
}

struct ForwardingConnection(SendRequest<Body>);

#[async_trait]
impl Connection for ForwardingConnection {
    async fn send(mut self: Box<Self>, request: Request) -> Result<Response, Error> {
        let lost = |error: &dyn std::fmt::Display| {
            let message = format!(
                "the connection to the home node ended ({error}); check whether the request took effect before you repeat it"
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
