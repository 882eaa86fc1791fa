//! The registry of all kinds of objects, and the services that the kinds need.

#[cfg(feature = "sql")]
pub mod alerts;
pub mod buses;
pub mod connectors;
#[cfg(feature = "functions")]
pub mod functions;
#[cfg(feature = "sql")]
pub mod lake;
#[cfg(not(feature = "functions"))]
pub mod no_functions;
#[cfg(feature = "sql")]
pub mod sql;

use millstream_task::LakeObjects;
use millstream_task::object::Registry;

/// Returns all kinds of this binary.
pub fn registry() -> Registry {
    let kinds = Registry::default();
    #[cfg(feature = "functions")]
    let kinds = kinds.with(millstream_function::FunctionObjects);
    #[cfg(feature = "sql")]
    let kinds = millstream_sql::objects::register(kinds);
    millstream_events::register(kinds.with(connectors::types())).with(LakeObjects)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_coordinator::group::deployment_of;

    /// Otherwise a client could fence the transactions of a deployment, or move its offsets.
    #[test]
    fn the_broker_reserves_the_ids_of_every_kind_with_tasks() {
        for kind in registry()
            .all()
            .iter()
            .filter_map(|one| one.about.deployment)
        {
            let id = format!("millstream-{}-x", kind.as_str());
            assert_eq!(deployment_of(&id), Some((kind.as_str(), "x")));
        }
    }

    #[test]
    fn a_misspelled_field_is_refused_with_the_nearest_one() {
        for one in registry().all() {
            let noun = one.about.noun;
            let field = match noun {
                "function" => "inputs",
                "connector" => "topics",
                "bus" => "partitions",
                "rule" => "pattern",
                "schedule" | "webhook" => "bus",
                "alert" => "sql",
                "delay" => "dead_letter_topic",
                "connection" => "authorization",
                "destination" => "url",
                "queue" => "topic",
                // Only the node writes these specs, from a statement or from a topic's option.
                "stream" | "view" | "sql-function" | "lake" => continue,
                other => panic!("add a field of the kind {other} to this table"),
            };
            let misspelled = format!("{field}x");
            let spec = serde_json::json!({misspelled: null});
            let error = one.kind.check(&spec).unwrap_err();
            let question = format!("did you mean {field:?}?");
            assert!(error.ends_with(&question), "{noun}: {error}");
            let footprint = one.kind.footprint("x", &spec).unwrap();
            assert!(footprint.needs_admin(), "{noun}");
        }
    }

    #[test]
    fn the_acls_of_a_topic_cover_a_bus_or_queue_with_any_spec() {
        for (stored_as, topic) in [("", "bus.x"), ("document:queue", "queue.x")] {
            for spec in [serde_json::json!({}), serde_json::json!([])] {
                assert_eq!(registry().footprint(stored_as, "x", &spec).acl_name, topic);
            }
        }
    }

    #[test]
    #[cfg(feature = "functions")]
    fn a_footprint_has_every_topic_and_every_way_out() {
        use serde_json::json;
        let secret = json!({"a": ["${env:MILLSTREAM_SECRET_A}"]});
        let rule = |targets| json!({"input": {"bus": "b"}, "pattern": {}, "dead_letter_topic": "d", "targets": targets});
        let call = json!({"name": "n", "headers": {"a": "${env:MILLSTREAM_SECRET_A}"}});
        let cases = json!([
            ["function", {"inputs": ["a"], "tables": ["t"], "outputs": ["b"]}, "a t > b", false],
            ["function", {"inputs": ["a"], "on_error": {"dead-letter": null}}, "a > x-dead-letters", false],
            ["function", {"http": ["https://a.example"]}, " > ", true],
            ["function", {"settings": secret}, " > ", true],
            ["function", ["hash", ["a"], ["b"]], " > ", true],
            ["stream", {"input": "a"}, " > ", true],
            ["delay", {"dead_letter_topic": "d"}, "x.delayed > x d", false],
            ["rule", rule(json!([{"id": "1", "bus": "c", "dead_letter_topic": "e"}, {"id": "2", "queue": "q"}])), "bus.b > bus.c queue.q e d", false],
            ["rule", rule(json!([{"id": "1", "http": {"url": "http://a"}}])), "bus.b > d", true],
            ["rule", rule(json!([{"id": "1", "destination": call}])), "bus.b > d", true],
            ["connector", {"type": "generator", "topics": ["b"]}, " > b", false],
            ["connector", {"type": "generator", "topics": ["b"], "settings": secret}, " > b", true],
            ["connector", {"type": "file", "topics": ["b"]}, " > b", true],
            ["later", {}, " > ", true],
        ]);
        let kinds = registry();
        for case in cases.as_array().unwrap() {
            let found = kinds.footprint(case[0].as_str().unwrap(), "x", &case[1]);
            let writes = Vec::from_iter(found.writes().cloned()).join(" ");
            let topics = format!("{} > {writes}", found.inputs.join(" "));
            assert_eq!(
                json!([case[0], case[1], topics, found.needs_admin()]),
                *case
            );
        }
    }
}
