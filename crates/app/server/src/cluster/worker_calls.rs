//! Calls between the task hosts and the SQL engines of the nodes.

use crate::adapters::deployments::QuorumDeployments;
use bytes::Bytes;
use millstream_admin::NodeLog;
use millstream_operations::Components;
use millstream_peer::Client;
use millstream_quorum::Handle as Quorum;
use millstream_router::cluster_address;
use millstream_task::{DeploymentKey, Error, Host, OwnerRequest};
use millstream_types::{BrokerId, ErrorKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Number of the call between nodes.
pub const WORKER_CALL: u16 = 600;
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// A deletion stops tasks, and cleans up in external systems.
const DELETE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time after which a request is answered from the metadata that this node has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
pub enum Request {
    Owner(OwnerRequest),
    Logs(DeploymentKey),
    #[cfg(feature = "sql")]
    Queries,
    #[cfg(feature = "sql")]
    Cancel(millstream_statements::Cancel),
}

type Answer<T> = Result<T, (ErrorKind, String)>;

/// The calling side.
pub struct WorkerCalls {
    pub quorum: Quorum,
    pub deployments: Arc<QuorumDeployments>,
    pub client: Client,
    /// Start of the last catch-up. Requests that have arrived before it need no other.
    caught_up_at: Mutex<Instant>,
}

impl WorkerCalls {
    pub fn new(quorum: Quorum, deployments: Arc<QuorumDeployments>, client: &Client) -> Self {
        Self {
            quorum,
            deployments,
            client: client.separate(),
            caught_up_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits until this node knows the changes that a client may have made through other nodes.
    pub async fn catch_up(&self) {
        if !self.quorum.image().is_spread() || !self.quorum.reaches_majority() {
            return;
        }
        let arrived = Instant::now();
        let caught_up = async {
            let mut last = self.caught_up_at.lock().await;
            let began = Instant::now();
            if *last < arrived && self.quorum.catch_up().await.is_ok() {
                *last = began;
            }
        };
        let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
        self.deployments.refresh();
    }

    /// Calls another node once.
    pub async fn call<T: DeserializeOwned>(
        &self,
        node: BrokerId,
        request: &Request,
    ) -> Result<T, Error> {
        let missing = |reason: &dyn std::fmt::Display| {
            let message =
                format!("node {node} does not answer ({reason}); see `millstream cluster status`");
            Error::new(ErrorKind::Unavailable, message)
        };
        let address = cluster_address(&self.quorum.image(), node)
            .ok_or_else(|| missing(&"its address is unknown"))?;
        let limit = match request {
            Request::Owner(OwnerRequest::Delete { .. }) => DELETE_TIMEOUT,
            _ => CALL_TIMEOUT,
        };
        let body = json!(request).to_string().into();
        let mut images = self.quorum.watch();
        let is_fenced = async { images.wait_for(|image| !image.is_alive(node)).await.is_ok() };
        let answer = tokio::select! {
            biased;
            true = is_fenced => Err(missing(&"it is fenced")),
            answer = self.client.call(&address, WORKER_CALL, body, limit) => answer.map_err(|error| missing(&error)),
        };
        let answer: Answer<T> =
            serde_json::from_slice(&answer?).map_err(|error| missing(&error))?;
        answer.map_err(|(kind, message)| Error::new(kind, message))
    }

    /// Returns the answers of those other nodes that answer.
    #[cfg(feature = "sql")]
    async fn call_others<T: DeserializeOwned>(&self, request: &Request) -> Vec<T> {
        let mut nodes: Vec<_> = self.quorum.image().brokers().map(|one| one.id).collect();
        nodes.retain(|node| *node != self.quorum.node_id());
        let calls = nodes.into_iter().map(|node| self.call::<T>(node, request));
        futures::future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}

#[cfg(feature = "sql")]
#[async_trait::async_trait]
impl millstream_statements::OtherNodes for WorkerCalls {
    async fn catch_up(&self) {
        Self::catch_up(self).await;
    }

    async fn queries(&self) -> Vec<serde_json::Map<String, Value>> {
        self.call_others::<Vec<_>>(&Request::Queries).await.concat()
    }

    async fn cancel(&self, cancel: millstream_statements::Cancel) {
        self.call_others::<()>(&Request::Cancel(cancel)).await;
    }
}

/// The answering side.
pub struct WorkerService {
    pub calls: Arc<WorkerCalls>,
    pub host: Host,
    pub components: Option<Arc<dyn Components>>,
    #[cfg(feature = "sql")]
    pub postgres: Arc<millstream_postgres::Server>,
}

impl WorkerService {
    pub async fn serve(&self, body: &[u8]) -> Result<Bytes, String> {
        let request = serde_json::from_slice(body).map_err(|error| error.to_string())?;
        let answer: Answer<Value> = self
            .answer(request)
            .await
            .map_err(|error| (error.kind, error.message));
        Ok(json!(answer).to_string().into())
    }

    async fn answer(&self, request: Request) -> Result<Value, Error> {
        match request {
            Request::Logs(key) => Ok(json!(NodeLog::of(
                &self.host,
                self.components.as_deref(),
                &key
            ))),
            Request::Owner(request) => {
                if matches!(request, OwnerRequest::Delete { .. }) {
                    self.calls.catch_up().await;
                }
                Ok(json!(self.host.answer(request).await?))
            }
            #[cfg(feature = "sql")]
            Request::Queries => Ok(json!(self.postgres.statements().local_queries())),
            #[cfg(feature = "sql")]
            Request::Cancel(cancel) => {
                self.postgres.cancel_locally(cancel);
                Ok(Value::Null)
            }
        }
    }
}
