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
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// A deletion stops tasks, and cleans up in external systems.
const DELETE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time after which a request is answered from the metadata that this node has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// A confirmation by a majority counts for this long, which is much less than it takes to fence a node.
#[cfg(feature = "sql")]
const CONFIRMATION_AGE_MAX: Duration = Duration::from_millis(500);
/// Time that a statement waits for a confirmation. It allows for the election of a controller.
#[cfg(feature = "sql")]
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(6);
#[cfg(feature = "sql")]
const CONFIRMATION_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The calling side.
pub struct ProcessingCalls {
    pub quorum: Quorum,
    pub deployments: Arc<QuorumDeployments>,
    pub links: Arc<Links>,
    /// Start of the last catch-up. Requests that have arrived before it need no other.
    caught_up_at: Mutex<Instant>,
    /// Set from a confirmation that a statement has awaited in vain until the next catch-up.
    is_unconfirmed: AtomicBool,
}

impl ProcessingCalls {
    pub fn new(quorum: Quorum, deployments: Arc<QuorumDeployments>, links: Arc<Links>) -> Self {
        Self {
            quorum,
            deployments,
            links,
            caught_up_at: Mutex::new(Instant::now()),
            is_unconfirmed: AtomicBool::new(false),
        }
    }

    /// Waits until this node knows the changes that a client may have made through other nodes.
    pub async fn catch_up(&self) {
        if !self.quorum.image().is_spread() || !self.quorum.reaches_majority() {
            return;
        }
        let caught_up = self.catch_up_within(Duration::ZERO);
        let _ = timeout(CATCH_UP_TIMEOUT, caught_up).await;
        self.deployments.refresh();
    }

    /// Catches up, unless a catch-up has begun at most `age_max` before this call. Returns whether one has succeeded.
    async fn catch_up_within(&self, age_max: Duration) -> bool {
        let arrived = Instant::now();
        let mut last = self.caught_up_at.lock().await;
        let began = Instant::now();
        if *last + age_max < arrived {
            if self.quorum.catch_up().await.is_err() {
                return false;
            }
            *last = began;
            self.is_unconfirmed.store(false, Ordering::Relaxed);
        }
        true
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

    async fn is_confirmed(&self) -> bool {
        if !self.quorum.image().is_spread() {
            return true;
        }
        if self.is_unconfirmed.load(Ordering::Relaxed) && !self.quorum.reaches_majority() {
            return false;
        }
        let confirmed = async {
            while !self.catch_up_within(CONFIRMATION_AGE_MAX).await {
                tokio::time::sleep(CONFIRMATION_RETRY_INTERVAL).await;
            }
        };
        let has_failed = timeout(CONFIRMATION_TIMEOUT, confirmed).await.is_err();
        self.is_unconfirmed.store(has_failed, Ordering::Relaxed);
        !has_failed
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
