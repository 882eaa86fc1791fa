//! Finds the options that the owner of a topic needs, in the graph of objects.

use millstream_access::{Objects, deletion_refusal};
use millstream_broker::TopicOwners;
use millstream_metadata::Topic;
use millstream_types::TopicConfig;
use std::sync::Arc;

pub struct GraphOwners(pub Arc<Objects>);

impl TopicOwners for GraphOwners {
    fn refusal(&self, topic: &Topic, changed: &TopicConfig) -> Option<String> {
        let name = &*topic.name;
        self.0.graph().objects().find_map(|owner| {
            let (_, needs) = owner.footprint.needs.iter().find(|(own, _)| own == name)?;
            let needed = needs.iter().find_map(|need| need.broken_by(&topic.config, changed))?;
            let kind = owner.id.kind;
            Some(format!(
                "topic {name:?} belongs to a {kind}, which would fail or lose records after this change: it needs {needed}"
            ))
        })
    }

    fn deletion_refusal(&self, topic: &Topic) -> Option<String> {
        // The client may lack the right to see their names.
        deletion_refusal(&self.0.graph(), topic, |one| format!("a {}", one.id.kind))
    }
}
