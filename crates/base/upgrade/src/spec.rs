//! Steps for the specs of objects.
//!
//! A reader applies all of them. The Raft entry that raises the feature level, and a restore, also
//! store their results. So a step must leave a spec alone that has the new form.

use serde_json::{Value, json};
use std::borrow::Cow;

/// Returns the new form of a spec, or `None` if it has that form.
type Step = fn(&Value) -> Option<Value>;

/// The steps in the order of their levels, each with the stored name of its kind.
const STEPS: &[(&str, Step)] = &[("stream", name_origin)];

/// Returns a spec in its present form.
#[must_use]
pub fn convert<'a>(kind: &str, spec: &'a Value) -> Cow<'a, Value> {
    let steps = STEPS.iter().filter(|(of, _)| *of == kind);
    steps.fold(Cow::Borrowed(spec), |spec, (_, step)| {
        step(&spec).map_or(spec, Cow::Owned)
    })
}

/// Converts the spec and the earlier specs in the stored value of an object. An object without
/// tasks can be its own spec. Returns `None` if nothing changes.
#[must_use]
pub fn convert_stored(kind: &str, stored: &Value) -> Option<Value> {
    let mut next = stored.clone();
    for_each(&mut next, |spec| *spec = convert(kind, spec).into_owned());
    (next != *stored).then_some(next)
}

pub(crate) fn for_each(stored: &mut Value, apply: impl Fn(&mut Value)) {
    match stored.get_mut("spec") {
        Some(spec) => apply(spec),
        None => apply(stored),
    }
    let history = stored.get_mut("history").and_then(Value::as_array_mut);
    let entries = history.into_iter().flatten();
    entries.filter_map(|entry| entry.get_mut(1)).for_each(apply);
}

/// Returns the *origin* of a stream or view with state: the identity of the statement at which its
/// state began. It is a number, or for a statement of 0.4 the parts of the spec that 0.4 compared.
#[must_use]
pub fn origin(spec: &Value) -> Option<Value> {
    let state = spec.get("state").filter(|state| state.is_object())?;
    if !state["continues"].is_null() {
        return Some(state["continues"].clone());
    }
    let or = |value: &Value, absent: Value| match value {
        Value::Null => absent,
        given => given.clone(),
    };
    let options = &state["options"];
    let parts = json!([
        spec["query"],
        options["lateness_ms"],
        options["retention_ms"],
        or(&options["emits_final"], json!(false)),
        or(&options["key"], json!([])),
        or(&state["plain_views"], json!({})),
        {"time_zone": spec["semantics"]["time_zone"]},
        or(&spec["functions"], json!([])),
    ]);
    let has_repeats = !spec["view"].is_null() && spec["repeats"] == "process";
    Some(if has_repeats {
        json!([parts, "process"])
    } else {
        parts
    })
}

/// Level 3: 0.4 derived the origin from its structs at each start, so a change of one erased the state.
fn name_origin(spec: &Value) -> Option<Value> {
    if !spec["state"]["continues"].is_null() {
        return None;
    }
    let origin = origin(spec)?;
    let mut next = spec.clone();
    next["state"]["continues"] = origin;
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view() -> Value {
        json!({"query": "SELECT 1", "view": {}, "semantics": {"time_zone": "UTC"},
            "state": {"options": {"lateness_ms": 5, "emits_final": true, "key": ["k"]}}})
    }

    #[test]
    fn the_origin_is_the_definition_of_0_4() {
        let parts = json!(["SELECT 1", 5, null, true, ["k"], {}, {"time_zone": "UTC"}, []]);
        assert_eq!(origin(&view()), Some(parts.clone()));
        let mut repeating = view();
        repeating["repeats"] = json!("process");
        assert_eq!(origin(&repeating), Some(json!([parts, "process"])));
    }

    #[test]
    fn a_new_field_keeps_the_origin() {
        for parent in ["", "/semantics", "/state", "/state/options", "/view"] {
            let mut spec = view();
            spec.pointer_mut(parent).unwrap()["added"] = json!(1);
            assert_eq!(origin(&spec), origin(&view()), "{parent}");
        }
    }

    #[test]
    fn a_stored_value_is_converted_once_with_its_history() {
        let stored = json!({"spec": view(), "history": [[1, view()], [2, {"query": "plain"}]]});
        let next = convert_stored("stream", &stored).unwrap();
        for spec in [&next["spec"], &next["history"][0][1]] {
            assert_eq!(Some(spec["state"]["continues"].clone()), origin(&view()));
        }
        assert_eq!(next["history"][1], stored["history"][1]);
        assert_eq!(convert_stored("stream", &next), None);
        assert_eq!(convert_stored("function", &stored), None);
    }

    #[test]
    fn other_shapes_stay() {
        for value in [
            json!(null),
            json!([1]),
            json!({"spec": {"state": 3}, "history": [4]}),
        ] {
            assert_eq!(convert_stored("stream", &value), None, "{value}");
        }
    }
}
