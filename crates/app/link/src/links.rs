//! The links that run on this node, for the routes of the API.

use crate::link::Link;
use crate::report::report;
use crate::state::State;
use async_trait::async_trait;
use millstream_metadata::access::Acl;
use millstream_operations::{AclCopy, LinkReport, Links, Promotion, PromotionRequest, Schemas};
use millstream_router::Router;
use millstream_schema::SchemaLookup;
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for a link that was just created or resumed.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(50);

/// The services that links use, and the links that have reached their sources.
pub struct NodeLinks {
    pub(crate) router: Router,
    pub(crate) schemas: Arc<dyn Schemas>,
    pub(crate) lookup: Arc<dyn SchemaLookup>,
    running: Mutex<BTreeMap<String, Arc<Link>>>,
}

impl NodeLinks {
    #[must_use]
    pub fn new(router: Router, schemas: Arc<dyn Schemas>, lookup: Arc<dyn SchemaLookup>) -> Self {
        Self {
            router,
            schemas,
            lookup,
            running: Mutex::default(),
        }
    }

    pub(crate) fn add(&self, link: Arc<Link>) {
        self.running.lock().insert(link.name.clone(), link);
    }

    pub(crate) fn remove(&self, link: &Arc<Link>) {
        self.running.lock().retain(|_, one| !Arc::ptr_eq(one, link));
    }

    pub(crate) fn running(&self, name: &str) -> Option<Arc<Link>> {
        self.running.lock().get(name).cloned()
    }

    pub(crate) async fn until_running(&self, name: &str) -> Result<Arc<Link>, Error> {
        let clock = &self.router.runtime.clock;
        let deadline = clock.elapsed() + START_TIMEOUT;
        while clock.elapsed() < deadline {
            if let Some(link) = self.running(name) {
                return Ok(link);
            }
            clock.sleep(START_POLL).await;
        }
        let message = format!(
            "the link {name:?} is paused or can't reach its source; see `millstream link describe {name}`. A promotion with --force needs no source"
        );
        Err(Error::new(ErrorKind::Conflict, message))
    }

    pub(crate) fn describe(&self, name: &str) -> LinkReport {
        if let Some(link) = self.running(name) {
            let mut report = link.report();
            report
                .warnings
                .extend(crate::objects::warnings(&link.state.lock()));
            return report;
        }
        let mut state = State::default();
        state.follow_image(&self.router.quorum.image(), name);
        report(&state, name, Duration::ZERO)
    }
}

#[async_trait]
impl Links for NodeLinks {
    fn report(&self, link: &str) -> LinkReport {
        self.describe(link)
    }

    async fn promote(&self, link: &str, request: PromotionRequest) -> Result<Promotion, Error> {
        self.promote_topics(link, &request).await
    }

    async fn compare_acls(&self, link: &str) -> Result<(AclCopy, Vec<Acl>), Error> {
        self.until_running(link).await?.compare_acls().await
    }
}
