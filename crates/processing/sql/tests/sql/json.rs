//! Tests queries over JSON values without a schema.

use crate::harness::Harness;
use serde_json::{Value, json};

async fn topic(values: &[&str]) -> Harness {
    let harness = Harness::new();
    harness.topic("t", 1, None).await;
    harness
        .append(
            "t",
            0,
            &values
                .iter()
                .map(|value| (0, None, Some(value.as_bytes())))
                .collect::<Vec<_>>(),
        )
        .await;
    harness
}

async fn column(harness: &Harness, sql: &str, name: &str) -> Value {
    harness
        .rows(sql)
        .await
        .iter()
        .map(|row| row[name].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_compare_by_value() {
    let harness = topic(&[
        r#"{"x":120.5}"#,
        r#"{"x":80}"#,
        r#"{"x":900}"#,
        r#"{"x":9007199254740993}"#,
        "{}",
    ])
    .await;
    for (rest, offsets) in [
        ("t WHERE _value->'x' > 100 ORDER BY 1", json!([0, 2, 3])),
        ("t WHERE _value->'x' < 120.6 ORDER BY 1", json!([0, 1])),
        (
            "t WHERE _value->'x' BETWEEN 100 AND 900 ORDER BY 1",
            json!([0, 2]),
        ),
        (
            "t WHERE _value->'x' IN (80, 120.5) ORDER BY 1",
            json!([0, 1]),
        ),
        ("t WHERE _value->'x' = 9007199254740992", json!([])),
        (
            "t WHERE _value->'x' > _offset + 100 ORDER BY 1",
            json!([0, 2, 3]),
        ),
        (
            "(SELECT _offset, _value->'x' AS x FROM t) WHERE x > 100 ORDER BY 1",
            json!([0, 2, 3]),
        ),
        (
            "(SELECT _offset, _value->'x' AS x FROM t) WHERE x::float < 200 ORDER BY 1",
            json!([0, 1]),
        ),
        ("t ORDER BY _value->'x'", json!([1, 0, 2, 3, 4])),
        (
            "(SELECT _offset, _value->'x' AS x FROM t) ORDER BY x LIMIT 2",
            json!([1, 0]),
        ),
    ] {
        assert_eq!(
            column(&harness, &format!("SELECT _offset FROM {rest}"), "_offset").await,
            offsets,
            "{rest}"
        );
    }
    assert!(
        harness
            .fails("SELECT max(_value->'x') FROM t")
            .await
            .to_string()
            .contains("::numeric")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn members_read_together_equal_members_read_alone() {
    let values = [
        r#"{"b":[1, {}],"a":"x\ny"}"#,
        r#"{"a":null,"a":1,"b":1.50}"#,
        r#"{"a":true,"b":"#,
        "[1]",
        "{}",
        "no",
    ];
    let harness = topic(&values).await;
    let together = "SELECT _value->>'a' AS a, _value->>'b' AS b FROM t ORDER BY _offset";
    for name in ["a", "b"] {
        let alone = format!("SELECT _value->>'{name}' AS {name} FROM t ORDER BY _offset");
        assert_eq!(
            column(&harness, together, name).await,
            column(&harness, &alone, name).await
        );
    }
    let grouped =
        "EXPLAIN SELECT _value->>'a', max(_value->>'b') FROM t WHERE _value->>'c' = 'x' GROUP BY 1";
    let plan = column(&harness, grouped, "plan").await[1].to_string();
    assert_eq!(
        (
            plan.matches("json_members(").count(),
            plan.contains("json_as_text(_value@")
        ),
        (1, false),
        "{plan}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyword_after_a_period_is_a_name() {
    let harness = Harness::new();
    let sql = r#"SELECT e.USER.id + e.localtime AS n FROM (SELECT named_struct('id', 7) AS "user", 1 AS "localtime") e"#;
    assert_eq!(column(&harness, sql, "n").await, json!([8]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typed_topic_has_its_value_by_name_only() {
    let harness = topic(&[r#"{"b":0}"#]).await;
    harness
        .topic(
            "typed",
            1,
            Some(r#"{"type":"object","properties":{"a":{"type":"integer"}}}"#),
        )
        .await;
    harness
        .append(
            "typed",
            0,
            &[(0, Some("k"), Some(b"\0\0\0\0\x01{\"a\":1,\"b\":2}"))],
        )
        .await;
    for from in [
        "typed x",
        "latest(typed) x",
        "typed x JOIN typed y USING (a)",
        "typed x NATURAL JOIN typed y",
        "typed x, typed y",
    ] {
        let all = format!("SELECT * FROM {from}");
        let rows = harness
            .rows(&format!("{all} WHERE x._value->>'b' = '2'"))
            .await;
        assert_eq!((rows.len(), rows), (1, harness.rows(&all).await), "{from}");
    }
    for (from, expected) in [("typed", "2"), ("typed, t", "0")] {
        let sql = format!("SELECT _value->>'b' AS b FROM {from}");
        assert_eq!(column(&harness, &sql, "b").await, json!([expected]));
    }
}
