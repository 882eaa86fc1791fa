//! Keeps one deployment of the kind `lake` for each topic with `lake.enable`. The writer of a deleted
//! topic removes its deployment itself, after it has deleted the table.

use millstream_metadata::{Image, Topic};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Tasks;
use millstream_task::{Deployment, DeploymentKind, DeploymentStore, Error, LakeSpec};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Interval of the checks for which no metadata change: a new controller, and a failed request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Follows the options of topics while this node is the controller.
pub fn follow_lake_options(quorum: Quorum, store: Arc<dyn DeploymentStore>, tasks: &Tasks) {
    tasks.spawn_until_stopped("writers of tables", async move {
        let mut images = quorum.watch();
        loop {
            let image = images.borrow_and_update().clone();
            if quorum.controller() == Some(quorum.node_id()) {
                for topic in image.topics() {
                    if let Err(error) = follow(&image, topic, store.as_ref()).await {
                        tracing::debug!(topic = %topic.name, %error, "lake.enable has no effect yet");
                    }
                }
            }
            // The quorum keeps the sender alive.
            let _ = timeout(CHECK_INTERVAL, images.changed()).await;
        }
    });
}

async fn follow(image: &Image, topic: &Topic, store: &dyn DeploymentStore) -> Result<(), Error> {
    let stored = image.deployment(DeploymentKind::Lake.as_str(), &topic.name);
    match (stored, topic.config.lake_enable) {
        (None, true) if !topic.is_restoring => {
            let spec = LakeSpec {
                topic_id: topic.id,
                rebuilds: false,
            };
            let key = LakeSpec::key(&topic.name);
            store.put(Deployment::new(key, json!(spec))).await
        }
        (Some(stored), false) if stored.value.to_value()["spec"]["topic_id"] == json!(topic.id) => {
            store.delete(&LakeSpec::key(&topic.name)).await
        }
        _ => Ok(()),
    }
}
