//! Keeps one deployment of the kind `lake` for each topic with `lake.enable`.

use millstream_metadata::Image;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Tasks;
use millstream_task::object::parse_spec;
use millstream_task::{Deployment, DeploymentSpec, DeploymentStore, Error, LakeSpec};
use millstream_types::TopicId;
use serde_json::{Value, json};
use std::collections::BTreeSet;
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
                for name in names(&image) {
                    if let Err(error) = follow(&image, name, store.as_ref()).await {
                        tracing::debug!(topic = name, %error, "lake.enable has no effect yet");
                    }
                }
            }
            // The quorum keeps the sender alive.
            let _ = timeout(CHECK_INTERVAL, images.changed()).await;
        }
    });
}

/// Returns the topics that have a writer or need one.
fn names(image: &Image) -> BTreeSet<&str> {
    let mut names: BTreeSet<&str> = BTreeSet::new();
    for topic in image.topics() {
        if topic.config.lake_enable {
            names.insert(&topic.name);
        }
    }
    for stored in image.deployments().keys() {
        if stored.kind == LakeSpec::KIND.as_str() {
            names.insert(&stored.name);
        }
    }
    names
}

/// Returns the topic of a stored writer.
fn topic_id(stored: &Value) -> Option<TopicId> {
    Some(parse_spec::<LakeSpec>(&stored["spec"]).ok()?.topic_id)
}

async fn follow(image: &Image, name: &str, store: &dyn DeploymentStore) -> Result<(), Error> {
    let topic = image.topic_named(name);
    let wanted = topic.filter(|topic| topic.config.lake_enable && !topic.is_restoring);
    let stored = image.deployment(LakeSpec::KIND.as_str(), name);
    let key = LakeSpec::key(name);
    match (stored, wanted.map(|topic| topic.id)) {
        (None, Some(id)) => {
            store
                .put(Deployment::new(key, json!(LakeSpec::new(id))))
                .await
        }
        (Some(stored), id) if id.is_none() || topic_id(&stored.value.to_value()) != id => {
            store.delete(&key).await
        }
        _ => Ok(()),
    }
}
