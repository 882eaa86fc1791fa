//! Raises the cluster's feature level once all nodes support it. The controller asks the nodes.

use crate::Handle;
use futures::future::join_all;
use millstream_metadata::features::{self, LEVEL_SUPPORTED};
use std::time::Duration;

/// Pause between two rounds of questions during an upgrade.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when the cluster has the level of this version.
pub(crate) async fn raise_feature_level(quorum: Handle) {
    // The handle keeps the sender alive.
    let _ = quorum
        .watch()
        .wait_for(|image| image.cluster_id().is_some())
        .await
        .map(drop);
    while quorum.image().feature_level() < LEVEL_SUPPORTED {
        quorum.shared().runtime.clock.sleep(POLL_INTERVAL).await;
        if quorum.leader_term().is_none() {
            continue;
        }
        let nodes: Vec<_> = quorum.image().brokers().map(|broker| broker.id).collect();
        let answers = nodes
            .into_iter()
            .map(|node| quorum.upgraded_registration(node));
        let upgraded: Vec<_> = join_all(answers).await.into_iter().flatten().collect();
        match quorum
            .decide(|image| Ok(features::raise(image, &upgraded)))
            .await
        {
            Ok(true) => tracing::info!(
                feature_level = LEVEL_SUPPORTED,
                "all nodes are upgraded; older versions can't join this cluster any more"
            ),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "the feature level was not raised yet"),
        }
    }
}
