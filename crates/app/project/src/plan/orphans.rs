//! Finds the topics that lose their last writer while something still reads them.

use super::{Harm, Loss, Step, is_same};
use millstream_connect::Spec as ConnectorSpec;
use millstream_operations::ExportedObject;
use millstream_task::matches_pattern;
use millstream_task::object::parse_spec;
use serde_json::Value;
use std::collections::BTreeSet;

/// An object as it will be after the apply.
struct Staying<'a> {
    id: String,
    spec: &'a Value,
    reads: &'a [String],
    writes: &'a [String],
}

/// Adds a loss to each step after which a reader would get no more records. `stored` are all objects
/// of the cluster.
pub fn add_orphans(steps: &mut [Step], stored: &[ExportedObject]) {
    let ids = Vec::from_iter(steps.iter().map(|step| step.id.to_string()));
    let mut staying = Vec::new();
    for step in steps.iter().filter(|step| !step.id.kind.is_storage()) {
        staying.extend(step.object.as_ref().map(|object| Staying {
            id: step.id.to_string(),
            spec: &object.spec,
            reads: &step.change.reads,
            writes: &step.change.writes,
        }));
    }
    let mut planned = Vec::new();
    for one in stored {
        let id = one.id();
        match ids.iter().position(|own| *own == id) {
            Some(at) => planned.push((at, one)),
            None => staying.push(Staying {
                id,
                spec: &one.spec,
                reads: &one.reads,
                writes: &one.writes,
            }),
        }
    }
    planned.retain(|(at, _)| steps[*at].is_change());
    let mut losses = BTreeSet::new();
    for reader in &staying {
        // A bus is meant for events of many senders.
        let is_topic = |name: &&String| {
            name.starts_with("topic/") && !name.starts_with("topic/bus.") && !name.contains('*')
        };
        for topic in reader.reads.iter().filter(is_topic) {
            if staying.iter().any(|one| fills(one.spec, one.writes, topic)) {
                continue;
            }
            for (at, old) in &planned {
                if fills(&old.spec, &old.writes, topic) {
                    let text = format!("it gets no new records in {topic}");
                    let loss = Loss::new([&ids[*at], &reader.id], Harm::NoInput, text);
                    losses.insert((*at, loss));
                }
            }
        }
    }
    for (at, loss) in losses {
        steps[at].harms.push(loss);
    }
}

/// Returns whether an object writes to a topic. A database source has only its prefix in `writes`,
/// and a link only the topics that it would copy.
pub fn fills(spec: &Value, writes: &[String], topic: &str) -> bool {
    let mut matching = writes.iter().filter(|name| is_same(name, topic));
    matching.any(|name| {
        let Ok(source) = parse_spec::<ConnectorSpec>(spec) else {
            return true;
        };
        match name.strip_suffix('*') {
            _ if source.kind == "link" => false,
            Some(prefix) if !source.setting("tables").is_null() => {
                let table = topic.strip_prefix(prefix).unwrap_or(topic);
                let named = entries(source.setting("tables"), table);
                let is_excluded = !entries(source.setting("exclude_tables"), table).is_empty();
                named.iter().any(|one| !is_excluded || !one.contains('*'))
            }
            _ => true,
        }
    })
}

/// Returns the entries of a list of tables that stand for `SCHEMA.TABLE`, as a topic's name has it.
fn entries(list: &Value, table: &str) -> Vec<String> {
    let texts = list
        .as_array()
        .map_or(std::slice::from_ref(list), Vec::as_slice);
    let texts = texts.iter().filter_map(Value::as_str);
    let as_in_topic = |entry: &str| {
        let is_illegal = |one: char| !one.is_ascii_alphanumeric() && !"._-*".contains(one);
        entry
            .trim()
            .replace(['"', '`'], "")
            .replace(is_illegal, "_")
    };
    let mut entries = Vec::from_iter(texts.flat_map(|text| text.split(',')).map(as_in_topic));
    entries
        .retain(|one| matches_pattern(one, table) || matches_pattern(&format!("*.{one}"), table));
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_database_source_fills_the_topics_of_its_tables() {
        for (settings, expected) in [
            (json!({"tables": "orders, users"}), true),
            (json!({"tables": ["public.users"]}), true),
            (json!({"tables": "*"}), true),
            (json!({"tables": "orders"}), false),
            (json!({"tables": "sales.*"}), false),
            (json!({"tables": "*", "exclude_tables": "users"}), false),
        ] {
            let spec = json!({"type": "postgres-cdc", "settings": settings});
            let found = fills(&spec, &["topic/db.*".to_owned()], "topic/db.public.users");
            assert_eq!(found, expected, "{spec}");
        }
    }
}
