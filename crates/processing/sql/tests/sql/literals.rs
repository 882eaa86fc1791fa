//! Exact literals, and the functions that build JSON.

use crate::harness::Harness;
use serde_json::json;

/// Checks conditions over one row with a float, an integer and JSON.
async fn assert_all(conditions: &[&str]) {
    let harness = Harness::new();
    for condition in conditions {
        let sql = format!(
            r#"SELECT {condition} AS ok FROM (VALUES (1e300::float8, 9000000000000, '{{"a": 123.45}}')) AS t(x, n, j)"#
        );
        assert_eq!(
            harness.rows(&sql).await,
            [json!({"ok": true})],
            "{condition}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn literals_with_a_point_are_exact() {
    assert_all(&[
        "round(2.50::numeric(12,2) * 1.19, 2)::text = '2.98'",
        "0.1 + 0.2 = 0.3",
        "ceil(9.5)::text = '10' AND floor(-0.5) = -1",
        "(2 / 3.0)::text = '0.666666666666666667'",
        "(n / 60.0) / (n / 1200.0) = 20",
        "(n / 2.0) * (1000 / 4.0) * (1 / 2.0) = 562500000000000",
        "(SELECT avg(v * 1.0) FROM (VALUES (0), (0), (1)) AS s(v)) > 0.33333333333",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn literals_become_floats_beside_floats_and_json() {
    assert_all(&[
        "x * 0.5 = 5e299::float8", "coalesce(CASE x WHEN 0.5 THEN 0 ELSE x END, 0.5) = x",
"(SELECT max(g) FROM (SELECT v * 0.5 AS g FROM (VALUES (1e1)) AS s(v) GROUP BY ROLLUP (v * 0.5)) AS r) = 5",
"(WITH RECURSIVE r AS (SELECT 1.0 AS v UNION ALL SELECT v * 1.5 FROM r WHERE v < 9) SELECT max(v) FROM r) = 11.390625",
        "coalesce(x, 0.0) = greatest(0.5, x)",
        "CASE WHEN n < 0 THEN 0.5 ELSE x END = x",
        "x NOT IN (0.5, 1.5) AND NOT (x = ANY(ARRAY[0.5]))",
        "(SELECT max(v) FROM (SELECT 0.5 AS v UNION ALL SELECT 1e300::float8) AS s) = x",
        "(SELECT max(v) FROM (VALUES (0.5), (1e300::float8)) AS s(v)) = x",
        "(j->>'a')::numeric > 2.5 AND (j->'a') = 123.45",
        "power(1.5, 2) = 2.25 AND sqrt(2.25) = sqrt(2.25::float8)",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn built_json_nests() {
    assert_all(&[
        r#"jsonb_build_object('bb', j->'a', 'c', NULL, 'a', 'x"') = '{"a": "x\"", "c": null, "bb": 123.45}'"#,
        r#"jsonb_build_object('j', j::jsonb, 'o', jsonb_build_object()) = '{"j": {"a": 123.45}, "o": {}}'"#,
        r#"jsonb_build_object('l', jsonb_agg(jsonb_build_object('p', 2.50))) = '{"l": [{"p": 2.50}]}'"#,
        "(SELECT jsonb_agg(v ORDER BY v DESC) FROM (VALUES (1), (NULL), (2)) AS s(v)) = '[null, 2, 1]'",
        "(jsonb_agg(n) FILTER (WHERE n < 0)) IS NULL",
    ])
    .await;
}
