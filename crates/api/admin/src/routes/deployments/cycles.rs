//! Finds deployments that feed each other. Such a cycle is allowed, because a filter in it can end
//! it, as in retries.

use millstream_task::DeploymentStatus;
use std::collections::{BTreeSet, VecDeque};

/// A deployment with the topics that it reads and writes.
pub struct Step {
    name: String,
    reads: Vec<String>,
    writes: Vec<String>,
}

impl From<&DeploymentStatus> for Step {
    fn from(status: &DeploymentStatus) -> Self {
        Self {
            name: format!("{} {:?}", status.key.kind.as_str(), status.key.name),
            reads: status.inputs.clone(),
            writes: status
                .outputs
                .iter()
                .chain(&status.dead_letter_topic)
                .cloned()
                .collect(),
        }
    }
}

/// Returns a warning with the shortest path on which the output of `start` returns to it.
pub fn warning(start: &Step, all: &[Step]) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut paths = VecDeque::from([(start, start.name.clone())]);
    while let Some((step, path)) = paths.pop_front() {
        for topic in &step.writes {
            let path = format!("{path} -> topic {topic:?}");
            if start.reads.contains(topic) {
                return Some(format!(
                    "its output returns to its input ({path}), so records loop forever unless a step drops them; pause one step if this is a mistake"
                ));
            }
            for next in all {
                if next.reads.contains(topic) && seen.insert(&next.name) {
                    paths.push_back((next, format!("{path} -> {}", next.name)));
                }
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(name: &str, reads: &str, writes: &str) -> Step {
        Step {
            name: name.to_owned(),
            reads: vec![reads.to_owned()],
            writes: vec![writes.to_owned()],
        }
    }

    #[test]
    fn only_the_steps_of_a_cycle_get_a_warning() {
        let all = [
            step("f", "a", "b"),
            step("g", "b", "a"),
            step("before", "x", "a"),
            step("after", "b", "y"),
        ];
        let text = warning(&all[0], &all).unwrap();
        assert!(
            text.contains(r#"(f -> topic "b" -> g -> topic "a")"#),
            "{text}"
        );
        assert_eq!(warning(&all[2], &all), None);
        assert_eq!(warning(&all[3], &all), None);
    }
}
