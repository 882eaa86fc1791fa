//! The harm that one deploy does to other objects, for commands that have no plan.

use crate::Caller;
use millstream_task::Host;
use millstream_task::object::{
    Effect, Flow, HARM_PREFIX, Harm, Loss, TopicFact, Transition, carry,
};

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
}
