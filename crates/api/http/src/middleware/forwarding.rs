//! Passes on the few requests that one certain node must handle: actions, logs and checks of a
//! deployment, requests to a link, and events for a bus, whose duplicates one node detects. Every
//! node answers all others itself.

use crate::middleware::authentication;
use crate::ports::Node;
use crate::response::error_response;
use crate::v1::session;
use crate::{aws, sqs};
use async_trait::async_trait;
use axum::Extension;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;
use millstream_access::Caller;
use millstream_events::Webhook;
use millstream_operations::{Components, CpuUsage, format_time};
use millstream_task::{DeploymentKey, DeploymentKind, DeploymentSpec, Error, Host, LoggedError};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Paths that a node answers without waiting for any other.
const LOCAL_PATHS: [&str; 4] = ["/healthz", "/readyz", "/metrics", "/v1/cluster/join-token"];

/// The node that must handle a request.
pub enum Destination {
    Any,
    /// The owner of a deployment.
    Owner(DeploymentKey),
    /// The leader of the first partition of a topic.
    Leader(String),
}

/// Request for a [`NodeLog`].
#[derive(Clone, Serialize, Deserialize)]
pub struct LogRequest {
    pub(crate) key: DeploymentKey,
    /// Unset if only the usage is needed.
    pub(crate) has_lines: bool,
}

/// The log and the CPU usage of a deployment on one node.
#[derive(Default, Serialize, Deserialize)]
pub struct NodeLog {
    pub(crate) guest: Vec<serde_json::Value>,
    pub(crate) errors: Vec<LoggedError>,
    pub(crate) usage: Option<CpuUsage>,
}

impl NodeLog {
    /// Returns the log on this node.
    #[must_use]
    pub fn of(host: &Host, components: Option<&dyn Components>, request: &LogRequest) -> Self {
        let key = &request.key;
        let components = components.filter(|_| key.kind == DeploymentKind::Function);
        let mut log = Self::default();
        if request.has_lines {
            log.guest = components.map_or_else(Vec::new, |all| all.logs(&key.name));
            // A line with an empty topic can quote any topic.
            log.guest.extend(host.logged_lines(key).into_iter().map(|line| {
                let time = format_time(line.at);
                serde_json::json!({"time": time, "level": "info", "message": line.text, "number": line.number, "topic": ""})
            }));
            log.errors = host.errors(key);
        } else {
            log.usage = components.and_then(|all| Some(all.usage(&host.deployment(key)?)));
        }
        log
    }
}

/// Port to the other nodes.
#[async_trait]
pub trait Forwarding: Send + Sync + 'static {
    /// Waits until this node knows the changes that a client may have made through other nodes.
    async fn catch_up(&self);

    /// Returns the id of this node.
    fn node(&self) -> BrokerId;

    /// Returns the log of a deployment on another node.
    ///
    /// # Errors
    /// The node does not answer.
    async fn log(&self, node: BrokerId, request: &LogRequest) -> Result<NodeLog, Error>;

    /// Connects to the destination, and waits during a failover. Returns `None` for this node.
    ///
    /// # Errors
    /// The destination could not be reached in time.
    async fn connect(&self, to: &Destination) -> Result<Option<Box<dyn Connection>>, Error>;
}

/// Connection to another node for one request.
#[async_trait]
pub trait Connection: Send {
    /// Sends the request.
    ///
    /// # Errors
    /// The connection ended. The request may have been handled.
    async fn send(self: Box<Self>, request: Request) -> Result<Response, Error>;
}

/// Brings the metadata up to date before the request reads them.
pub async fn catch_up(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_deferred = aws::has_path(path) && sqs::is_message_request(request.headers());
    if !is_deferred && !LOCAL_PATHS.contains(&path) {
        node.forwarding.catch_up().await;
    }
    next.run(request).await
}

/// Handles the request here, unless its destination is another node.
pub async fn forward(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    if LOCAL_PATHS.contains(&path.as_str())
        || path == "/v1/cluster"
        || path.starts_with(session::PATH)
    {
        return next.run(request).await;
    }
    let destination = destination(&node, request.method(), &path);
    let forwarded = match node.forwarding.connect(&destination).await {
        Ok(None) => return next.run(request).await,
        Ok(Some(connection)) => {
            authentication::forward(&caller, request.headers_mut());
            connection.send(request).await
        }
        Err(error) => Err(error),
    };
    forwarded.unwrap_or_else(|error| error_response(&path, error))
}

/// The names of deployments and buses have no characters that a path escapes.
fn destination(node: &Node, method: &Method, path: &str) -> Destination {
    let segments: Vec<&str> = path.splitn(6, '/').collect();
    if let ["", "v1", "links", name, ..] = segments[..] {
        return Destination::Owner(millstream_connect::Spec::key(name));
    }
    let ["", "v1", resource, name, action] = segments[..] else {
        return Destination::Any;
    };
    if resource == "verify" {
        let graph = node.access.graph();
        let key = graph.find(name, action).and_then(|it| it.key.clone());
        return key.map_or(Destination::Any, Destination::Owner);
    }
    match DeploymentKind::DEPLOYED
        .into_iter()
        .find(|kind| resource.strip_suffix('s') == Some(kind.as_str()))
    {
        Some(kind) if method == Method::POST || action == "logs" => {
            Destination::Owner(DeploymentKey {
                kind,
                name: name.to_owned(),
            })
        }
        None if resource == "buses" && method == Method::POST => {
            Destination::Leader(node.buses.topic(name))
        }
        None if resource == "webhooks" => match node.access.document::<Webhook>(name) {
            Ok(webhook) => Destination::Leader(node.buses.topic(&webhook.spec.bus)),
            Err(_) => Destination::Any,
        },
        _ => Destination::Any,
    }
}
