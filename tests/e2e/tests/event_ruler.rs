//! Compares our matcher with Event Ruler, the matcher of EventBridge. Both must agree on random
//! patterns and events generated from a seed.

mod generator;

use generator::Generator;
use millstream_e2e::event_ruler;
use millstream_pattern::{Event, Pattern};

const PATTERNS: usize = 3_000;
const EVENTS: usize = 8;

/// Our answer in the form of Event Ruler's: `refused`, or a 1 or a 0 for each event.
fn ours(case: &[String]) -> Result<String, String> {
    let pattern = Pattern::parse(case[0].as_bytes()).map_err(|error| error.to_string())?;
    let matches = |event: &String| {
        pattern
            .matches(&Event::parse(event.as_bytes()).unwrap())
            .unwrap()
    };
    Ok(case[1..]
        .iter()
        .map(|event| if matches(event) { '1' } else { '0' })
        .collect())
}

/// Asserts that both matchers give the same answer for each case. A case is a pattern and the
/// events to match against it.
fn compare(cases: &[Vec<String>]) -> Vec<String> {
    let theirs = event_ruler(cases);
    let differs = |(case, theirs): (&Vec<String>, &String)| {
        let ours = ours(case);
        let is_same = ours
            .as_ref()
            .map_or_else(|_| theirs.starts_with("refused: "), |ours| ours == theirs);
        (!is_same).then(|| format!("{case:?}\n  Event Ruler: {theirs}\n  ours: {ours:?}\n"))
    };
    let differences: Vec<String> = cases.iter().zip(&theirs).filter_map(differs).collect();
    assert!(
        differences.is_empty(),
        "{} of {} differ:\n{}",
        differences.len(),
        cases.len(),
        differences[..differences.len().min(20)].concat()
    );
    theirs
}

#[test]
fn random_patterns_match_as_in_event_ruler() {
    let seed = millstream_testing::seed(1);
    let mut generator = Generator::new(seed);
    let cases: Vec<Vec<String>> = (0..PATTERNS).map(|_| generator.case(EVENTS)).collect();
    let answers = compare(&cases);
    // The comparison is meaningful only if refused patterns, accepted patterns and matches are all
    // frequent.
    let refused = answers
        .iter()
        .filter(|answer| answer.starts_with("refused"))
        .count();
    let matches: usize = answers
        .iter()
        .map(|answer| answer.matches('1').count())
        .sum();
    assert!(
        refused > PATTERNS / 20 && refused < PATTERNS / 4 * 3,
        "{refused} patterns are refused"
    );
    assert!(matches > PATTERNS * EVENTS / 20, "{matches} events match");
}

/// The differences that `docs/reference/event-patterns.md` lists: pattern, event, Event Ruler's
/// answer and our answer.
#[test]
fn documented_differences_are_accurate() {
    let cases = [
        (
            r#"{"a":[{"cidr":"10.0.0.1/32"}]}"#,
            r#"{"a":"10.0.0.1"}"#,
            "refused",
            "1",
        ),
        (
            r#"{"a":[{"numeric":[">",9007199254740993]}]}"#,
            r#"{"a":9007199254740994}"#,
            "refused",
            "1",
        ),
        (r#"{"a":[{"cidr":"0.0.0.0/0"}]}"#, r#"{"a":3}"#, "1", "0"),
        (
            r#"{"a":[{"cidr":"::/0"}]}"#,
            r#"{"a":"10.0.0.1"}"#,
            "1",
            "0",
        ),
        (r#"{"a":[{"prefix":"x\""}]}"#, r#"{"a":"x"}"#, "1", "0"),
        (
            r#"{"a":[{"equals-ignore-case":"😀"}]}"#,
            r#"{"a":"😀"}"#,
            "0",
            "1",
        ),
    ];
    let texts: Vec<Vec<String>> = cases
        .iter()
        .map(|(pattern, event, ..)| vec![(*pattern).to_owned(), (*event).to_owned()])
        .collect();
    // Our matcher refuses these patterns.
    let refused = [
        r#"{"a":[5,{"anything-but":{"suffix":[]}}]}"#,
        r#"{"a":{"b":[1]},"a":{"c":[1]}}"#,
    ];
    for (pattern, theirs) in refused.iter().zip(event_ruler(
        &refused.map(|pattern| vec![pattern.to_owned()]),
    )) {
        assert!(
            theirs.is_empty() && Pattern::parse(pattern.as_bytes()).is_err(),
            "{pattern}: {theirs}"
        );
    }
    for ((text, theirs), (_, _, expected, expected_ours)) in
        texts.iter().zip(event_ruler(&texts)).zip(cases)
    {
        assert!(theirs.starts_with(expected), "{text:?}: {theirs}");
        assert_eq!(ours(text).unwrap(), expected_ours, "{text:?}");
    }
}
