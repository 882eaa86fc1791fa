//! Table tests of the grammar: documented examples, and refused patterns.

use super::*;
use crate::Matcher;
use serde_json::json;

const EVENT: &str = r#"{
  "version": "0",
  "id": "6a7e8feb-b491-4cf7-a9f1-bf3703467718",
  "detail-type": "EC2 Instance State-change Notification",
  "source": "aws.ec2",
  "account": "111122223333",
  "time": "2017-12-22T18:43:48Z",
  "region": "us-west-1",
  "resources": ["arn:aws:ec2:us-west-1:123456789012:instance/i-1234567890abcdef0", "arn:other"],
  "detail": {"instance-id": "i-1234567890abcdef0", "state": "terminated", "c-count": 3.018e2, "d-count": 0, "x-limit": 301.8,
             "responseElements": null, "ok": true, "source-ip": "10.0.0.123", "FileName": "dir/Image.PNG", "empty": "",
             "none": [], "items": [{"sku": "a", "n": 1}, {"sku": "b", "n": 2}]}
}"#;

/// Pattern, and whether the event matches.
const CASES: &[(&str, bool)] = &[
    (r#"{"source": ["aws.ec2"]}"#, true),
    (r#"{"source": ["aws.s3", "aws.ec2"]}"#, true),
    (r#"{"source": ["AWS.EC2"]}"#, false),
    (
        r#"{"source": ["aws.ec2"], "detail": {"state": ["terminated"]}}"#,
        true,
    ),
    (
        r#"{"source": ["aws.ec2"], "detail": {"state": ["running"]}}"#,
        false,
    ),
    (r#"{"resources": ["arn:other"]}"#, true),
    (r#"{"resources": [{"prefix": "arn:aws:ec2:"}]}"#, true),
    (r#"{"time": [{"prefix": "2017-10-02"}]}"#, false),
    (r#"{"region": [{"prefix": ""}]}"#, true),
    (r#"{"detail": {"FileName": [{"suffix": ".PNG"}]}}"#, true),
    (r#"{"detail": {"FileName": [{"suffix": ".png"}]}}"#, false),
    (
        r#"{"detail": {"FileName": [{"suffix": {"equals-ignore-case": ".png"}}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"FileName": [{"prefix": {"equals-ignore-case": "DIR/"}}]}}"#,
        true,
    ),
    (
        r#"{"detail-type": [{"equals-ignore-case": "ec2 instance state-change notification"}]}"#,
        true,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": "initializing"}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": ["stopped", "terminated"]}]}}"#,
        false,
    ),
    (r#"{"detail": {"x-limit": [{"anything-but": 123}]}}"#, true),
    (
        r#"{"detail": {"x-limit": [{"anything-but": [100, 301.8]}]}}"#,
        false,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": {"prefix": "init"}}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": {"suffix": "ated"}}]}}"#,
        false,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": {"suffix": ["x", "ated"]}}]}}"#,
        false,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": {"equals-ignore-case": ["TERMINATED"]}}]}}"#,
        false,
    ),
    (
        r#"{"detail": {"state": [{"anything-but": {"wildcard": "*min*"}}]}}"#,
        false,
    ),
    (r#"{"detail": {"missing": [{"anything-but": "x"}]}}"#, false),
    (
        r#"{"detail": {"c-count": [{"numeric": [">", 0, "<=", 500]}]}}"#,
        true,
    ),
    (r#"{"detail": {"d-count": [{"numeric": ["<", 10]}]}}"#, true),
    (
        r#"{"detail": {"x-limit": [{"numeric": ["=", 3.018e2]}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"c-count": [{"numeric": [">", 301.8]}]}}"#,
        false,
    ),
    (r#"{"detail": {"c-count": [301.80]}}"#, true),
    (r#"{"detail": {"d-count": [0.0]}}"#, true),
    (r#"{"detail": {"d-count": ["0"]}}"#, false),
    (r#"{"detail": {"state": [{"numeric": [">", 0]}]}}"#, false),
    (
        r#"{"detail": {"source-ip": [{"cidr": "10.0.0.0/24"}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"source-ip": [{"cidr": "10.0.1.0/24"}]}}"#,
        false,
    ),
    (
        r#"{"detail": {"source-ip": [{"cidr": "0.0.0.0/0"}]}}"#,
        true,
    ),
    (r#"{"detail": {"source-ip": [{"cidr": "::/0"}]}}"#, false),
    (r#"{"detail": {"state": [{"exists": true}]}}"#, true),
    (r#"{"detail": {"c-count": [{"exists": false}]}}"#, false),
    (r#"{"detail": {"nothing": [{"exists": false}]}}"#, true),
    (r#"{"no": {"such": [{"exists": false}]}}"#, true),
    (r#"{"detail": {"none": [{"exists": false}]}}"#, true),
    (r#"{"detail": [{"exists": true}]}"#, false),
    (
        r#"{"detail": {"nothing": [{"exists": false}, "x"], "state": ["terminated"]}}"#,
        true,
    ),
    (r#"{"detail": {"responseElements": [null]}}"#, true),
    (
        r#"{"detail": {"responseElements": [{"exists": true}]}}"#,
        true,
    ),
    (r#"{"detail": {"empty": [""]}}"#, true),
    (r#"{"detail": {"empty": [null]}}"#, false),
    (r#"{"detail": {"ok": [true]}}"#, true),
    (r#"{"detail": {"ok": ["true", false]}}"#, false),
    (
        r#"{"detail": {"FileName": [{"wildcard": "dir/*.PNG"}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"FileName": [{"wildcard": "*/other/*"}]}}"#,
        false,
    ),
    (
        r#"{"$or": [{"source": ["aws.s3"]}, {"detail": {"c-count": [{"numeric": [">", 300]}]}}]}"#,
        true,
    ),
    (
        r#"{"account": ["111122223333"], "$or": [{"source": ["a"]}, {"region": ["b"]}]}"#,
        false,
    ),
    (
        r#"{"detail": {"$or": [{"state": ["x"]}, {"ok": [true]}]}}"#,
        true,
    ),
    // A value other than text passes an `anything-but` test for texts.
    (
        r#"{"detail": {"responseElements": [{"anything-but": {"prefix": "x"}}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"c-count": [{"anything-but": {"suffix": "x"}}], "ok": [{"anything-but": {"wildcard": "*"}}]}}"#,
        true,
    ),
    (
        r#"{"detail": {"d-count": [{"anything-but": {"equals-ignore-case": "0"}}]}}"#,
        true,
    ),
    // Dots separate the steps of a path.
    (r#"{"detail.state": ["terminated"]}"#, true),
    (r#"{"detail.items": {"sku": ["b"]}}"#, true),
    (r#"{"detail.state": ["running"]}"#, false),
    (r#"{"detail.state": [{"exists": false}]}"#, false),
    // A single element of the array must satisfy all conditions.
    (r#"{"detail": {"items": {"sku": ["b"], "n": [2]}}}"#, true),
    (r#"{"detail": {"items": {"sku": ["a"], "n": [2]}}}"#, false),
];

#[test]
fn documented_examples_match_as_documented() {
    let event = Event::parse(EVENT.as_bytes()).unwrap();
    for (text, expected) in CASES {
        let pattern = Pattern::parse(text.as_bytes()).unwrap();
        assert_eq!(pattern.matches(&event), Ok(*expected), "{text}");
    }
}

#[test]
fn a_matcher_of_all_examples_agrees() {
    let patterns: Vec<Pattern> = CASES
        .iter()
        .map(|(text, _)| Pattern::parse(text.as_bytes()).unwrap())
        .collect();
    let expected: Vec<usize> = CASES
        .iter()
        .enumerate()
        .filter(|(_, (_, matches))| *matches)
        .map(|(rule, _)| rule)
        .collect();
    assert_eq!(
        Matcher::new(patterns).matches(EVENT.as_bytes()).unwrap(),
        expected
    );
}

#[test]
fn a_grammar_error_names_its_field() {
    let tests = "a string, a number, true, false, null, or an object with one of prefix, suffix, anything-but, numeric, exists, equals-ignore-case, wildcard, cidr, exactly";
    let cases: &[(&str, String)] = &[
        ("[]", "pattern field $: expected an object whose fields are lists of tests, or objects, found []".into()),
        (r#"{"a": "x"}"#, "pattern field a: expected a list of tests, or an object, found \"x\"".into()),
        (r#"{"a": []}"#, "pattern field a: expected a list of tests, or an object, found []".into()),
        (r#"{"a": {"b": [["x"]]}}"#, format!("pattern field a.b[0]: expected {tests}, found [\"x\"]")),
        (
            r#"{"a": [1, {"contains": "x"}]}"#,
            format!("pattern field a[1]: expected {tests}, found {{\"contains\":\"x\"}}"),
        ),
        (
            r#"{"$or": [{"a": [1]}, {"b": {"c": [{"exists": 1}]}}]}"#,
            "pattern field $or[1].b.c[0].exists: expected true or false, found 1".into(),
        ),
        (
            r#"{"a": {"b": [1]}, "a.b": [2]}"#,
            "pattern field a.b: expected one list of tests for each field of the event, found a second one for a.b"
                .into(),
        ),
        (
            r#"{"a": [{"prefix": 1}]}"#,
            "pattern field a[0].prefix: expected a string, or an object with equals-ignore-case, found 1".into(),
        ),
        (r#"{"a": [{"exists": "yes"}]}"#, "pattern field a[0].exists: expected true or false, found \"yes\"".into()),
        (
            r#"{"a": [{"wildcard": "a**"}]}"#,
            "pattern field a[0].wildcard: expected no two adjacent *, found \"a**\"".into(),
        ),
        (
            r#"{"a": [{"cidr": "10.0.0.0/33"}]}"#,
            "pattern field a[0].cidr: expected a block of addresses such as 10.0.0.0/24, found \"10.0.0.0/33\"".into(),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(
            Pattern::parse(text.as_bytes()).unwrap_err().to_string(),
            *expected,
            "{text}"
        );
    }
    for wrong in [
        "{}",
        r#"{"a": {}}"#,
        r#"{"a": [{"anything-but": []}]}"#,
        r#"{"a": [{"anything-but": {"numeric": 1}}]}"#,
        r#"{"a": [{"anything-but": null}]}"#,
        r#"{"a": [{"anything-but": [1, "1"]}]}"#,
        r#"{"a": [{"anything-but": {"prefix": ""}}]}"#,
        r#"{"a": [1], "a": [2]}"#,
        r#"{"$or": [{"a": [1]}]}"#,
        r#"{"a": [{"numeric": ["<", 1, ">", 0]}]}"#,
        r#"{"a": [{"numeric": [">"]}]}"#,
        r#"{"a": [{"numeric": [">", "1"]}]}"#,
        r#"{"a": [{"numeric": [">", 5, "<", 5]}]}"#,
        r#"{"a": [{"numeric": [">", 1, ">", 2]}]}"#,
        r#"{"a": [{"numeric": ["!=", 1]}]}"#,
        "{",
    ] {
        assert!(Pattern::parse(wrong.as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn patterns_beyond_the_limits_are_refused() {
    let deep = format!("{}[1]{}", r#"{"a":"#.repeat(33), "}".repeat(33));
    assert!(matches!(
        Pattern::parse(deep.as_bytes()),
        Err(Error::TooLarge {
            unit: "objects within objects",
            ..
        })
    ));
    let deeper = "[".repeat(100_000);
    assert!(matches!(
        Pattern::parse(deeper.as_bytes()),
        Err(Error::TooLarge { .. })
    ));
    let nested = format!("{}1{}", "[".repeat(10_000), "]".repeat(10_000));
    assert!(matches!(
        Pattern::parse(nested.as_bytes()),
        Err(Error::Json { .. })
    ));
    let wide: Vec<String> = (0..10)
        .map(|field| format!(r#""f{field}": {{"$or": [{{"a": [1]}}, {{"b": [1]}}]}}"#))
        .collect();
    let error = Pattern::parse(format!("{{{}}}", wide.join(",")).as_bytes()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the pattern has 1024 combinations of alternatives; at most 1000 are accepted"
    );
}

#[test]
fn patterns_that_would_exhaust_memory_or_stack_are_refused() {
    let alternatives: Vec<Value> = (0..1_000).map(|number| json!({"b": [number]})).collect();
    for (pattern, words) in [
        (
            json!({"a": vec![1; 10_000], "$or": alternatives}),
            "steps to compile",
        ),
        (
            json!({"a.".repeat(30_000): [1]}),
            "30001 names in the path of a field",
        ),
        (json!({"a": vec![1; 40_000]}), "bytes; at most 65536"),
    ] {
        let error = Pattern::from_value(&pattern).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_costly_match_fails_for_its_event_only() {
    let wildcards: Vec<Value> = (0..2_000)
        .map(|number| json!({"wildcard": format!("*a{number}*")}))
        .collect();
    let pattern = Pattern::from_value(&json!({ "a": wildcards })).unwrap();
    let matcher = Matcher::new(vec![pattern.clone()]);
    let event = |value: Value| Event::parse(json!({ "a": value }).to_string().as_bytes()).unwrap();
    for costly in [
        event(json!("a".repeat(900_000))),
        event(json!(vec!["a"; 100_000])),
    ] {
        assert!(matches!(
            pattern.matches(&costly),
            Err(Error::CostlyMatch { .. })
        ));
        assert!(matches!(
            matcher.matches_event(&costly),
            Err(Error::CostlyMatch { .. })
        ));
    }
    assert_eq!(pattern.matches(&event(json!(["b", "a1999"]))), Ok(true));
}
