//! Says for each field of a pattern why an event does not match.

use crate::error::Error;
use crate::json::Event;
use crate::pattern::Pattern;
use crate::test::abbreviate;
use serde_json::{Value, json};

/// Returns the reasons why an event does not match a pattern. There are none if it matches.
///
/// # Errors
/// Those of [`Pattern::from_value`], [`Event::parse`] and [`Pattern::matches`].
pub fn explain(pattern: &Value, event: &[u8]) -> Result<Vec<String>, Error> {
    let parsed = Event::parse(event)?;
    if Pattern::from_value(pattern)?.matches(&parsed)? {
        return Ok(Vec::new());
    }
    let event = (parsed, serde_json::from_slice(event).unwrap_or_default());
    let mut reasons = reasons(pattern, "", &event)?;
    if reasons.is_empty() {
        reasons.push("each field matches, but not in the same element of an array".to_owned());
    }
    Ok(reasons)
}

fn reasons(pattern: &Value, prefix: &str, event: &(Event, Value)) -> Result<Vec<String>, Error> {
    let mut all = Vec::new();
    for (name, tests) in pattern.as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        let Some(list) = tests.as_array() else {
            all.extend(reasons(tests, &format!("{path}."), event)?);
            continue;
        };
        // A list that is not one of tests has the alternatives of `$or`.
        if Pattern::from_value(&json!({"field": tests})).is_err() {
            let each = list
                .iter()
                .map(|alternative| reasons(alternative, prefix, event));
            let each = each.collect::<Result<Vec<_>, _>>()?;
            if each.iter().all(|reasons| !reasons.is_empty()) {
                for (at, reasons) in each.iter().enumerate() {
                    all.extend(reasons.iter().map(|reason| format!("$or[{at}]: {reason}")));
                }
            }
        } else if !Pattern::from_value(&json!({path.as_str(): tests}))?.matches(&event.0)? {
            let found = match values(&event.1, &path)[..] {
                [] => "no such field".to_owned(),
                [value] => abbreviate(value),
                ref several => abbreviate(&json!(several)),
            };
            all.push(format!(
                "{path}: expected {}, found {found}",
                abbreviate(tests)
            ));
        }
    }
    Ok(all)
}

fn values<'a>(within: &'a Value, path: &str) -> Vec<&'a Value> {
    if let Value::Array(elements) = within {
        return elements.iter().flat_map(|one| values(one, path)).collect();
    }
    let mut found = Vec::from_iter(within.get(path));
    for (at, _) in path.match_indices('.') {
        if let Some(inner) = within.get(&path[..at]) {
            found.extend(values(inner, &path[at + 1..]));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failing_field_has_a_reason() {
        let event = br#"{"type": "order", "data": {"n": "5", "items": [{"a": 1, "b": 2}, {"a": 3, "b": 4}]}}"#;
        let reasons = |pattern: Value| explain(&pattern, event).unwrap();
        assert!(reasons(json!({"type": ["order"]})).is_empty());
        assert_eq!(
            reasons(json!({"type": ["order"], "data": {"m": [1], "n": [5]}})),
            [
                "data.m: expected [1], found no such field",
                "data.n: expected [5], found \"5\""
            ]
        );
        assert_eq!(
            reasons(json!({"$or": [{"type": [1]}, {"data": {"items": {"a": [2]}}}]})),
            [
                "$or[0]: type: expected [1], found \"order\"",
                "$or[1]: data.items.a: expected [2], found [1,3]"
            ]
        );
        assert!(
            reasons(json!({"data": {"items": {"a": [1], "b": [4]}}}))[0].contains("same element")
        );
    }
}
