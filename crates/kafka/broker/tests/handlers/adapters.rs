//! Includes the server's adapters, so that these tests run tasks over the same code. The server
//! crate is in a higher layer, so this crate cannot depend on it.

#[path = "../../../../app/server/src/adapters/cluster_view.rs"]
pub mod cluster_view;
#[path = "../../../../app/server/src/adapters/deployments.rs"]
pub mod deployments;

use crate::node::Node;
use millstream_peer::{Client, Identity, Links};
use millstream_router::{Deps, Router};
use millstream_telemetry::Metrics;
use millstream_tier::{Config, Tier, TierStore};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Creates the router of a single node. No test here uses its cold storage.
pub fn router(node: &Node) -> Router {
    let metrics = Metrics::new();
    let store = TierStore::from_url(env!("CARGO_TARGET_TMPDIR"), &BTreeMap::new()).unwrap();
    let config = Config::new(PathBuf::from("cold-cache"));
    let deps = Deps {
        tier: Tier::new(node.runtime.clone(), &metrics, store, config),
        metrics,
        failed_deletions: Default::default(),
        quorum: node.quorum.clone(),
        partitions: node.partitions.clone(),
        coordinator: node.coordinator.clone(),
        runtime: node.runtime.clone(),
    };
    let client = Client::new(&node.runtime, Identity::joining(None));
    let members = Box::new(node.quorum.clone());
    Router::new(deps, Links::new(&client, &node.runtime.tasks, members))
}
