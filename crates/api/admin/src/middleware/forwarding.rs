//! Passes requests on to the home node, which runs tasks and queries and leads the partitions. Each
//! node answers for its own health, metrics and logins.

use crate::middleware::authentication;
use crate::ports::Node;
use crate::response::error_response;
use crate::routes::session;
use async_trait::async_trait;
use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use millstream_access::Caller;
use millstream_task::Error;
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Paths that every node answers itself.
const LOCAL_PATHS: [&str; 4] = ["/healthz", "/readyz", "/metrics", "/v1/cluster/join-token"];
/// Path of the cluster's status, which an operator needs most when the home node is gone.
const STATUS_PATH: &str = "/v1/cluster";
/// Time after which a node answers [`STATUS_PATH`] from its own metadata.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The node that answers requests, on this machine or another one.
#[async_trait]
pub trait Home: Send + Sync + 'static {
    /// Returns whether it is this node.
    fn is_here(&self) -> bool;

    /// Connects to the home node. Returns `None` if it is this node.
    ///
    /// # Errors
    /// No home node could be reached in time.
    async fn connect(&self) -> Result<Option<Box<dyn Connection>>, Error>;
}

/// Connection to the home node for one request.
#[async_trait]
pub trait Connection: Send {
    /// Sends the request.
    ///
    /// # Errors
    /// The connection ended. The request may have been handled.
    async fn send(self: Box<Self>, request: Request) -> Result<Response, Error>;
}

/// Handles the request here if this is the home node, and passes it on otherwise.
pub async fn forward_to_home(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    if node.home.is_here() || LOCAL_PATHS.contains(&path) || path.starts_with(session::PATH) {
        return next.run(request).await;
    }
    if path == STATUS_PATH && request.method() == Method::GET {
        let mut copy = Request::new(Body::empty());
        (*copy.uri_mut(), *copy.headers_mut()) = (request.uri().clone(), request.headers().clone());
        return match forward_status(&node, &caller, copy).await {
            Some(response) => response,
            None => next.run(request).await,
        };
    }
    let path = path.to_owned();
    let forwarded = match node.home.connect().await {
        Ok(None) => return next.run(request).await,
        Ok(Some(connection)) => {
            authentication::forward(&caller, request.headers_mut());
            connection.send(request).await
        }
        Err(error) => Err(error),
    };
    forwarded.unwrap_or_else(|error| error_response(&path, error))
}

/// Returns the response of the home node to a request for [`STATUS_PATH`], unless that node is
/// unavailable or late.
async fn forward_status(node: &Node, caller: &Caller, mut request: Request) -> Option<Response> {
    authentication::forward(caller, request.headers_mut());
    let forwarded = async { node.home.connect().await.ok()??.send(request).await.ok() };
    tokio::select! {
        biased;
        response = forwarded => response.filter(|response| !response.status().is_server_error()),
        () = node.runtime.clock.sleep(STATUS_TIMEOUT) => None,
    }
}

/// Refuses a request of another node if this is not the home node any more.
pub async fn require_home(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    if node.home.is_here() {
        return next.run(request).await;
    }
    error_response(
        request.uri().path(),
        Error::new(
            ErrorKind::Unavailable,
            "another node has taken over; try again",
        ),
    )
}
