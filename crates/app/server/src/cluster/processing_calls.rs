//! Calls between the task hosts and the SQL engines of the nodes.

use crate::adapters::deployments::QuorumDeployments;
use millstream_http::{LogRequest, NodeLog};
use millstream_operations::Components;
use millstream_peer::{Api, Call, Handlers, Links, Outcome, Service};
use millstream_quorum::Handle as Quorum;
use millstream_task::{DeploymentStatus, Error, Host, OwnerRequest};
use millstream_types::{BrokerId, ErrorKind};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// A deletion stops tasks, and cleans up in external systems.
const DELETE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time after which a request is answered from the metadata that this node has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The calling side.
pub struct ProcessingCalls {
    pub quorum: Quorum,
    pub deployments: Arc<QuorumDeployments>,
    pub links: Arc<Links>,
    /// Start of the last catch-up. Requests that have arrived before it need no other.
    caught_up_at: Mutex<Instant>,
}

impl ProcessingCalls {
    pub fn new(quorum: Quorum, deployments: Arc<QuorumDeployments>, links: Arc<Links>) -> Self {
        Self {
            quorum,
            deployments,
            links,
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
    pub async fn call<C: Call<Service = ProcessingService>>(
        &self,
        node: BrokerId,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let missing = |reason: &dyn std::fmt::Display| {
            let message =
                format!("node {node} does not answer ({reason}); see `millstream cluster status`");
            Error::new(ErrorKind::Unavailable, message)
        };
        let mut images = self.quorum.watch();
        let is_fenced = async { images.wait_for(|image| !image.is_alive(node)).await.is_ok() };
        tokio::select! {
            biased;
            true = is_fenced => Err(missing(&"it is fenced")),
            answer = millstream_peer::call(&*self.links, node, call) => answer.map_err(|error| missing(&error))?,
        }
    }

    /// Returns the answers of those other nodes that answer.
    #[cfg(feature = "sql")]
    async fn call_others<C: Call<Service = ProcessingService>>(&self, call: &C) -> Vec<C::Answer> {
        let mut nodes: Vec<_> = self.quorum.image().brokers().map(|one| one.id).collect();
        nodes.retain(|node| *node != self.quorum.node_id());
        let calls = nodes.into_iter().map(|node| self.call(node, call));
        futures::future::join_all(calls)
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}

#[cfg(feature = "sql")]
#[async_trait::async_trait]
impl millstream_statements::OtherNodes for ProcessingCalls {
    async fn catch_up(&self) {
        Self::catch_up(self).await;
    }

    async fn queries(&self) -> Vec<serde_json::Map<String, serde_json::Value>> {
        self.call_others(&ListQueries).await.concat()
    }

    async fn cancel(&self, cancel: millstream_statements::Cancel) {
        self.call_others(&CancelStatement(cancel)).await;
    }
}

/// The answering side.
pub struct ProcessingService {
    pub calls: Arc<ProcessingCalls>,
    pub host: Host,
    pub components: Option<Arc<dyn Components>>,
    #[cfg(feature = "sql")]
    pub postgres: Arc<millstream_pgwire::Server>,
}

impl ProcessingService {
    /// Answers the calls of other nodes from now on.
    pub fn serve(self, handlers: &Handlers) {
        let node = &Arc::new(self);
        handlers.add::<AskOwner>(node);
        handlers.add::<DeleteDeployment>(node);
        handlers.add::<DeploymentLog>(node);
        #[cfg(feature = "sql")]
        handlers.add::<ListQueries>(node);
        #[cfg(feature = "sql")]
        handlers.add::<CancelStatement>(node);
    }
}

impl Service for ProcessingService {
    type Error = Error;
}

/// Any request to an owner except a deletion.
#[derive(Serialize, Deserialize)]
pub struct AskOwner(pub OwnerRequest);

impl Call for AskOwner {
    const API: Api = Api::AskOwner;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = ProcessingService;
    type Answer = Vec<DeploymentStatus>;

    async fn run(&self, node: &ProcessingService) -> Outcome<Self> {
        node.host.answer(self.0.clone()).await
    }
}

#[derive(Serialize, Deserialize)]
pub struct DeleteDeployment(pub OwnerRequest);

impl Call for DeleteDeployment {
    const API: Api = Api::DeleteDeployment;
    const TIMEOUT: Duration = DELETE_TIMEOUT;
    type Service = ProcessingService;
    type Answer = Vec<DeploymentStatus>;

    async fn run(&self, node: &ProcessingService) -> Outcome<Self> {
        node.calls.catch_up().await;
        node.host.answer(self.0.clone()).await
    }
}

#[derive(Serialize, Deserialize)]
pub struct DeploymentLog(pub LogRequest);

impl Call for DeploymentLog {
    const API: Api = Api::DeploymentLog;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = ProcessingService;
    type Answer = NodeLog;

    async fn run(&self, node: &ProcessingService) -> Outcome<Self> {
        Ok(NodeLog::of(&node.host, node.components.as_deref(), &self.0))
    }
}

#[cfg(feature = "sql")]
#[derive(Serialize, Deserialize)]
struct ListQueries;

#[cfg(feature = "sql")]
impl Call for ListQueries {
    const API: Api = Api::ListQueries;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = ProcessingService;
    type Answer = Vec<serde_json::Map<String, serde_json::Value>>;

    async fn run(&self, node: &ProcessingService) -> Outcome<Self> {
        Ok(node.postgres.statements().local_queries())
    }
}

#[cfg(feature = "sql")]
#[derive(Serialize, Deserialize)]
struct CancelStatement(millstream_statements::Cancel);

#[cfg(feature = "sql")]
impl Call for CancelStatement {
    const API: Api = Api::CancelStatement;
    const TIMEOUT: Duration = CALL_TIMEOUT;
    type Service = ProcessingService;
    type Answer = ();

    async fn run(&self, node: &ProcessingService) -> Outcome<Self> {
        node.postgres.cancel_locally(self.0);
        Ok(())
    }
}
