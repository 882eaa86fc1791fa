//! Keeps one deployment of the kind `lake` for each topic with `lake.enable`.

use millstream_metadata::{DeploymentKey, Image, Topic, TopicFilter};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::{Deadline, Tasks};
use millstream_task::object::parse_spec;
use millstream_task::{Deployment, DeploymentSpec, DeploymentStore, Error, LakeSpec};
use millstream_types::TopicId;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Follows the options of topics while this node is the controller.
pub fn follow_lake_options(quorum: Quorum, store: Arc<dyn DeploymentStore>, tasks: &Tasks) {
    tasks.spawn_until_stopped("writers of tables", async move {
        let mut changes = quorum.changes();
        let mut enabled = TopicFilter::new(|topic| topic.config.lake_enable);
        loop {
            let image = quorum.image();
            let topics = enabled.apply(&image);
            let mut has_failed = false;
            if quorum.controller() == Some(quorum.node_id()) {
                for name in names(&image, &topics) {
                    if let Err(error) = follow(&image, name, store.as_ref()).await {
                        tracing::debug!(topic = name, %error, "lake.enable has no effect yet");
                        has_failed = true;
                    }
                }
            }
            tokio::select! {
                biased;
                _ = changes.wait(Deadline::NONE) => {}
                () = sleep(RETRY_PAUSE), if has_failed => {}
            }
        }
    });
}

/// Returns the `enabled` topics, and those that have a writer.
fn names<'a>(image: &'a Image, enabled: &'a [Arc<Topic>]) -> BTreeSet<&'a str> {
    let first = DeploymentKey {
        kind: LakeSpec::KIND.as_str().to_owned(),
        name: String::new(),
    };
    let later = image.deployments().iter_from(&first).map(|(key, _)| key);
    let writers = later.take_while(|key| key.kind == first.kind);
    let names = writers.map(|key| key.name.as_str());
    names
        .chain(enabled.iter().map(|topic| &*topic.name))
        .collect()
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
