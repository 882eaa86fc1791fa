//! The objects of a Millstream source, such as queues, delays and streams. The link copies their
//! topics but not their progress, so it warns of them, and its patterns leave out their own topics.

use crate::link::Link;
use crate::selection::selects_topic;
use crate::state::State;
use millstream_task::matches_pattern;
use millstream_types::internal_topics::AUDIT_TOPIC;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest delay of a round over the topics.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const WARNINGS_MAX: usize = 100;

/// The link's knowledge of the objects.
#[derive(Default)]
pub struct SourceObjects {
    /// Objects by the topics that they own, from the last answer.
    pub owners: BTreeMap<String, String>,
    /// Objects that have progress on selected topics, from the last answer.
    with_progress: Vec<String>,
    /// Set once the source has shown a sign of objects. Other sources than Millstream have none.
    pub are_likely: bool,
    /// Reason why the last round has no answer.
    error: Option<String>,
}

/// Answer of `GET /v1/objects`.
#[derive(Deserialize)]
struct Answer {
    objects: Vec<Object>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    kind: String,
    /// Missing if the link's user may not see the object.
    name: Option<String>,
    has_progress: bool,
    inputs: Vec<String>,
    outputs: Vec<String>,
    owned: Vec<String>,
}

impl Link {
    /// Reads the objects. `topics` are all those of the source.
    pub async fn follow_objects(&self, mut topics: Vec<&String>) {
        let objects = match self.read_objects().await {
            Ok(answer) => answer.objects,
            Err(reason) => {
                let known = &mut self.state.lock().objects;
                known.are_likely |= topics.iter().any(|name| is_sign(name));
                known.error = Some(reason);
                return;
            }
        };
        topics.retain(|name| selects_topic(&self.settings, name));
        topics.sort();
        let is_selected = |name: &String| {
            if name.contains('*') {
                topics.iter().any(|topic| matches_pattern(name, topic))
            } else {
                topics.binary_search(&name).is_ok()
            }
        };
        let mut known = SourceObjects {
            are_likely: true,
            ..SourceObjects::default()
        };
        for one in objects {
            let label = match &one.name {
                Some(name) => format!("the {} {name:?}", one.kind),
                None => format!("a hidden {}", one.kind),
            };
            let mut used = one.inputs.iter().chain(&one.outputs).chain(&one.owned);
            if one.has_progress && used.any(is_selected) {
                known.with_progress.push(label.clone());
            }
            known
                .owners
                .extend(one.owned.into_iter().map(|topic| (topic, label.clone())));
        }
        self.state.lock().objects = known;
    }

    async fn read_objects(&self) -> Result<Answer, String> {
        let mirror = self.mirror.as_ref().ok_or("the link has no `registry`")?;
        let read = mirror.source().find::<Answer>("/v1/objects?health=false");
        let answer = tokio::select! {
            biased;
            answer = read => answer.map_err(|error| error.message)?,
            () = self.sleep(READ_TIMEOUT) => return Err("`registry` does not answer".to_owned()),
        };
        answer.ok_or_else(|| "`registry` has no route /v1/objects".to_owned())
    }
}

/// Returns the warnings about objects. They are no problems of the cluster, because a healthy
/// standby has them for ever.
pub fn warnings(state: &State) -> Vec<String> {
    let known = &state.objects;
    let shown = known.with_progress.iter().take(WARNINGS_MAX);
    let mut warnings = Vec::from_iter(shown.map(|object| {
        format!("the progress of {object} in the source is not copied; if you create it here, choose its start, or it repeats its work")
    }));
    let more = known.with_progress.len() - warnings.len();
    if more > 0 {
        warnings.push(format!("the progress of {more} more objects is not copied"));
    }
    if let Some(reason) = known.error.as_ref().filter(|_| known.are_likely) {
        warnings.push(format!(
            "the source seems to have queues, delays or other objects, whose progress is not copied, and the link can't list them: {reason}. For a Millstream source, set --registry to its HTTP address"
        ));
    }
    warnings
}

fn is_sign(topic: &str) -> bool {
    topic.starts_with("queue.")
        || topic.ends_with(".delayed")
        || (topic.starts_with("__millstream") && topic != AUDIT_TOPIC)
}
