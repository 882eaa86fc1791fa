//! The harm that one deploy or deletion does to other objects, for commands that have no plan.

use crate::Caller;
use millstream_metadata::Topic;
use millstream_metadata::links::Link;
use millstream_task::object::{
    Effect, Flow, Graph, HARM_PREFIX, Harm, Loss, Object, TopicFact, Transition, carry,
};
use millstream_task::{DeploymentKey, Host, matches_pattern};

/// Warnings travel in a header, whose size is limited.
const WARNINGS_MAX: usize = 10;

impl Caller {
    /// Returns warnings about the objects that the caller may list, if the object `id` gets `flow`.
    pub async fn harm_of(
        &self,
        host: &Host,
        id: String,
        flow: Flow,
        effects: Vec<Effect>,
    ) -> Vec<String> {
        let facts = host.topic_facts(&flow, true).await;
        if facts.iter().all(|(_, fact)| *fact != TopicFact::Written) {
            return Vec::new();
        }
        let graph = self.graph();
        let listed = graph.objects().filter(|one| self.may_list(one));
        let mut all = Vec::from_iter(
            listed.map(|one| Transition::unchanged(one.id.to_string(), one.footprint.flow())),
        );
        let stored = all.iter().position(|one| one.id == id);
        let before = stored.and_then(|at| all.swap_remove(at).before);
        all.push(Transition {
            id,
            before,
            after: Some(flow),
            effects,
        });
        let forecast = carry(&all, &facts);
        let columns = forecast.conflicts.iter().chain(&forecast.warnings);
        let columns = columns.filter(|one| one.effect == Harm::Column);
        let text = |loss: &Loss| {
            let message = match loss.effect {
                Harm::Refill => {
                    "its table differs from its topic until `millstream connector snapshot` fills it again"
                }
                _ => loss.message.as_str(),
            };
            format!("{HARM_PREFIX}{}: {message}", loss.object)
        };
        forecast
            .losses
            .iter()
            .chain(columns)
            .take(WARNINGS_MAX)
            .map(text)
            .collect()
    }

    /// Describes the duplicates that a deployment causes if it reads its inputs again.
    pub async fn harm_of_repeat(&self, host: &Host, key: &DeploymentKey) -> Vec<String> {
        let graph = self.graph();
        let Some(object) = graph.objects().find(|one| one.key.as_ref() == Some(key)) else {
            return Vec::new();
        };
        let mut flow = object.footprint.flow();
        if flow.replaces {
            return Vec::new();
        }
        // The start in the spec does not limit a reset.
        flow.reads_stored |= !flow.inputs.is_empty();
        flow.sends_stored |= key.kind.has_lanes() && !flow.is_pure;
        let id = object.id.to_string();
        let mut harms = self.harm_of(host, id, flow, vec![Effect::Restart]).await;
        // The advice after the semicolon is about a deploy.
        for harm in &mut harms {
            harm.truncate(harm.find(';').unwrap_or(harm.len()));
        }
        harms
    }
}

/// Returns the reason not to delete a topic that a link or a source would fill again. Positions
/// are deleted with their topic, so its readers would take the old records for new ones. A topic
/// that is being reprocessed has a reason too.
pub fn deletion_refusal(
    graph: &Graph,
    topic: &Topic,
    mention: impl Fn(&Object) -> String,
) -> Option<String> {
    let name = &*topic.name;
    if topic.beginning.run.is_some() {
        return Some(format!(
            "topic {name:?} is being reprocessed: wait for the end with `millstream wait`, or end the run with `millstream reprocess --abandon`"
        ));
    }
    let is_linked = topic.link.as_ref().is_some_and(Link::is_copying);
    let mut captured = graph.objects().flat_map(|one| &one.footprint.chosen);
    let is_captured = captured.any(|pattern| matches_pattern(pattern, name));
    // A view stops until it is reset, and a row that is read by key replaces itself.
    let readers = graph.dependents().filter(|one| {
        one.footprint.reads(name)
            && !one.footprint.behavior.replaces
            && !one.footprint.reads_by_key(name, topic.config.compact)
            && one
                .key
                .as_ref()
                .is_none_or(|key| !key.kind.is_part_of_topic())
    });
    let readers = Vec::from_iter(readers.map(|one| mention(one))).join(", ");
    ((is_linked || is_captured) && !readers.is_empty()).then(|| format!(
        "topic {name:?} can be copied again, and these readers would repeat their finished work: {readers}. Pause them and stop the workers of queues, run `millstream topic delete {name} --force`, and wait for the new copy. Then skip the finished records with `reset --to` or `queue purge`, and resume"
    ))
}
