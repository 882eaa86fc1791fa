//! Compares the matcher with individual patterns on random patterns and events, and checks how many
//! conditions it evaluates.

use super::*;
use crate::pattern::EVENT_BYTES_MAX;
use proptest::prelude::*;
use serde_json::{Value, json};

/// There are only few names and values, so that patterns and events often match.
fn name() -> impl Strategy<Value = String> {
    prop_oneof!["[ab]", Just("c".to_owned())]
}

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![
        "[xyXY]{0,3}".prop_map(Value::from),
        (-3i32..4).prop_map(Value::from),
        (-3i32..4).prop_map(|half| Value::from(f64::from(half) / 2.0)),
        any::<bool>().prop_map(Value::from),
        Just(Value::Null),
    ]
}

fn event() -> impl Strategy<Value = Value> {
    scalar().prop_recursive(4, 24, 3, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            proptest::collection::btree_map(name(), inner, 0..3)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

fn parsed(event: &Value) -> Event {
    Event::parse(event.to_string().as_bytes()).unwrap()
}

fn test() -> impl Strategy<Value = Value> {
    let text = "[xyXY]{0,2}";
    let number = -3i32..4;
    prop_oneof![
        3 => scalar(),
        1 => text.prop_map(|text| json!({"prefix": text})),
        1 => text.prop_map(|text| json!({"suffix": text})),
        1 => text.prop_map(|text| json!({"prefix": {"equals-ignore-case": text}})),
        1 => text.prop_map(|text| json!({"suffix": {"equals-ignore-case": text}})),
        1 => text.prop_map(|text| json!({"equals-ignore-case": text})),
        1 => "(\\*[xy])?[xy]?(\\*)?".prop_map(|text| json!({"wildcard": text})),
        1 => scalar().prop_map(|value| json!({"anything-but": value})),
        1 => "[xyXY]{1,2}".prop_map(|text| json!({"anything-but": {"prefix": text}})),
        1 => number.clone().prop_map(|bound| json!({"numeric": [">", bound]})),
        1 => number.clone().prop_map(|bound| json!({"numeric": ["<=", bound]})),
        1 => (number, 1i32..4).prop_map(|(low, width)| json!({"numeric": [">=", low, "<", low + width]})),
        1 => any::<bool>().prop_map(|exists| json!({"exists": exists})),
    ]
}

fn pattern() -> impl Strategy<Value = Value> {
    let tests = proptest::collection::vec(test(), 1..3).prop_map(Value::from);
    tests.prop_recursive(3, 12, 3, |inner| {
        let fields = proptest::collection::btree_map(name(), inner, 1..3);
        let object = fields
            .prop_map(|fields| Value::Object(fields.into_iter().collect()))
            .boxed();
        (object.clone(), object, any::<bool>()).prop_map(|(one, two, is_or)| {
            let is_pattern = |value: &Value| {
                value
                    .as_object()
                    .is_some_and(|fields| !fields.contains_key("$or"))
            };
            if is_or && is_pattern(&one) {
                json!({"$or": [one, two]})
            } else {
                one
            }
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn a_combined_matcher_agrees_with_the_single_patterns(
        patterns in proptest::collection::vec(pattern(), 1..8),
        events in proptest::collection::vec(event(), 1..8),
    ) {
        let patterns: Vec<Pattern> = patterns.iter().filter_map(|pattern| Pattern::from_value(pattern).ok()).collect();
        let matcher = Matcher::new(patterns.clone());
        for event in &events {
            let event = parsed(event);
            let expected: Vec<usize> = (0..patterns.len()).filter(|rule| patterns[*rule].matches(&event).unwrap()).collect();
            prop_assert_eq!(matcher.matches_event(&event).unwrap(), expected, "{:?}", event);
        }
    }
}

#[test]
fn an_event_finds_its_rule_among_many() {
    let patterns = (0..20_000).map(|number| {
        let pattern =
            json!({"source": ["shop"], "type": [format!("order.{number}")], "total": [{"numeric": [">", number, "<=", number + 10]}]});
        Pattern::from_value(&pattern).unwrap()
    });
    let matcher = Matcher::new(patterns.collect());
    let event = |kind: &str, total: i32| {
        json!({"source": "shop", "type": kind, "total": total}).to_string()
    };
    assert_eq!(
        matcher.matches(event("order.700", 705).as_bytes()).unwrap(),
        [700]
    );
    assert_eq!(
        matcher.matches(event("order.700", 700).as_bytes()).unwrap(),
        [] as [usize; 0]
    );
    // The value that all patterns share finds none of them.
    let event = parsed(&json!({"source": "shop", "type": "order.700", "total": 705}));
    let hits = matcher.look_up(&event, &Budget::for_matching()).unwrap();
    assert_eq!(hits.candidates, [700]);
}

#[test]
fn an_event_that_is_not_json_or_too_large_is_refused() {
    let matcher = Matcher::default();
    assert!(matches!(
        matcher.matches(b"{"),
        Err(Error::Json { what: "event", .. })
    ));
    assert!(matches!(
        matcher.matches(&vec![b' '; EVENT_BYTES_MAX + 1]),
        Err(Error::TooLarge { what: "event", .. })
    ));
    let deep = "[".repeat(100_000);
    assert!(matches!(
        matcher.matches(deep.as_bytes()),
        Err(Error::Json { .. })
    ));
    assert!(matcher.matches(b"1").unwrap().is_empty());
}

#[test]
fn arrays_under_one_path_cost_no_more_than_their_size() {
    let elements = |name: &str, count: usize| -> Vec<Value> {
        (0..count).map(|n| json!({name: n, "z": n})).collect()
    };
    let pattern =
        Pattern::from_value(&json!({"a": {"b": {"y": [{"exists": true}], "z": [-1, 19_999]}}}))
            .unwrap();
    // Each element is a choice, and the last one matches.
    assert_eq!(
        pattern.matches(&parsed(&json!({"a": {"b": elements("y", 20_000)}}))),
        Ok(true)
    );
    // Two arrays under one path create pairs of choices, which have a limit.
    let of_both = Pattern::from_value(
        &json!({"a.b": {"x": [{"exists": true}], "y": [{"exists": true}], "z": [-1, 999]}}),
    );
    let event = parsed(&json!({"a": {"b": elements("x", 1_000)}, "a.b": elements("y", 1_000)}));
    assert!(matches!(
        of_both.unwrap().matches(&event),
        Err(Error::TooLarge { what: "event", .. })
    ));
}
