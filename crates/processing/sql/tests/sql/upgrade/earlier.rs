//! The SQL that releases before 0.4 have stored gives their answers, or is refused.

use super::catalog::Catalog;
use millstream_sql::{Meaning, Request};
use millstream_task::{Fate, Kind, StoredState, Topics};
use serde_json::json;

const ROWS: &str = "(SELECT n, ARRAY[1, 2, 3] AS a, timestamp '2026-01-01' AS came, timestamp '2026-01-02 03:00' AS went
    FROM (VALUES (1), (2), (2)) t(n)) rows";
const REFUSALS: [&str; 2] = ["can have another answer than in", "\" does not exist"];
const SPANS: &str = "SELECT * FROM (VALUES (interval '1 day'), (interval '24 hours')) t(span)";

/// Returns the lowest text in the column `v` of a plain view with this meaning, or else `stops`.
async fn answer(catalog: &Catalog, query: &str, meaning: Meaning) -> String {
    let view = (query.to_owned(), meaning);
    catalog.saved.views.lock().insert("old".to_owned(), view);
    let request = Request::new("SELECT min(v::text) AS v FROM old");
    let batches = async { catalog.session.query(request).await?.collect_all().await };
    match batches.await {
        Ok(batches) => {
            let rows = crate::harness::json(&batches[0]);
            rows[0]["v"].as_str().unwrap_or("NULL").to_owned()
        }
        Err(error) if REFUSALS.iter().any(|it| error.to_string().contains(it)) => {
            "stops".to_owned()
        }
        Err(error) => error.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expression_keeps_its_answer_or_stops() {
    let mut catalog = Catalog::new(Meaning::CURRENT);
    let spans = format!("CREATE VIEW spans AS {SPANS}");
    catalog.declare(&spans).await.unwrap();
    let cases = std::fs::read_to_string("tests/sql/upgrade/earlier.txt").unwrap();
    let mut wrong = Vec::new();
    for case in (cases.lines()).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [expression, of_0_3, of_0_2] = Vec::from_iter(case.split(" | "))[..] else {
            panic!("{case} needs three parts");
        };
        let query = format!("SELECT {expression} AS v FROM {ROWS}");
        let of_0_2 = if of_0_2 == "=" { of_0_3 } else { of_0_2 };
        for (meaning, expected) in [(Meaning::OF_0_3, of_0_3), (Meaning::OF_0_2, of_0_2)] {
            let found = answer(&catalog, &query, meaning).await;
            if found != expected {
                wrong.push(format!("{expression} is {found} with {meaning:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_view_of_0_2_needs_the_names_of_its_columns() {
    let catalog = Catalog::new(Meaning::CURRENT);
    for query in [
        "SELECT 1 AS v, count(*)",
        "SELECT * FROM (SELECT 1 AS v, count(*)) t",
    ] {
        assert_eq!(answer(&catalog, query, Meaning::OF_0_3).await, "1");
        assert_eq!(answer(&catalog, query, Meaning::OF_0_2).await, "stops");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_or_view_stops_unless_its_records_keep_their_form() {
    const KEYED: &str = "STREAM s AS SELECT n, at FROM t PARTITION BY n, at";
    let mut catalog = Catalog::new(Meaning::CURRENT);
    for sql in [
        "CREATE TABLE t (k text, n bigint, at timestamptz)",
        "CREATE FUNCTION twice(a bigint) RETURNS bigint LANGUAGE javascript AS $$ return 2 * a $$",
    ] {
        catalog.declare(sql).await.unwrap();
    }
    // The statement that gives the stored schema, the stored query if it is another, the meaning,
    // and a part of the refusal.
    let cases = json!([
        ["STREAM s AS SELECT k, n + 1 AS m FROM t WHERE n > 5", null, -3, null],
        ["STREAM s AS SELECT n FROM t WHERE n > 1.5", null, -2, null],
        ["STREAM s AS SELECT n FROM t WHERE n > 1.5", null, -3, "a number with a point"],
        [KEYED, null, -1, null],
        [KEYED, null, -2, "PARTITION BY"],
        ["STREAM s AS SELECT k, n FROM t PARTITION BY k, n", null, -2, null],
        ["STREAM s AS SELECT twice(n) AS m FROM t", null, 0, null],
        ["STREAM s AS SELECT twice(n) AS m FROM t", null, -1, "function (bigint, bigint)"],
        ["STREAM s AS SELECT n, at AS m FROM t", "SELECT n, at AS _timestamp FROM t", -1, "column \"m\""],
        ["STREAM s AS SELECT n FROM t", "SELECT n * 1.5 AS n FROM t", 0, "column \"n\""],
        ["MATERIALIZED VIEW v AS SELECT avg(n::float8) AS m FROM t", "SELECT avg(n) AS m FROM t", 0, null],
        ["MATERIALIZED VIEW v AS SELECT k, min(n) AS n FROM t GROUP BY k",
            "SELECT k, n FROM t GROUP BY k, n", 0, "the key"],
        ["MATERIALIZED VIEW v WITH (format = 'avro') AS SELECT k, sum(n) AS n FROM t GROUP BY k", null, -2, null],
        ["MATERIALIZED VIEW v WITH (lateness = '1 hour') AS
            SELECT window_end, count(*) AS n FROM tumble(t, at, interval '1 hour') GROUP BY 1", null, -1, null],
        ["MATERIALIZED VIEW v WITH (lateness = '1 hour') AS
            SELECT window_end, count(*) AS n FROM hop(t, at, interval '1 hour', interval '2 hours') GROUP BY 1", null, -1, null],
    ]);
    let cases: Vec<(String, Option<String>, Meaning, Option<String>)> =
        serde_json::from_value(cases).unwrap();
    for (statement, query, meaning, refusal) in cases {
        let created = catalog.deploy(&format!("CREATE {statement}")).await;
        let mut stored = created.unwrap();
        stored.spec["semantics"]["meaning"] = json!(meaning);
        if let Some(query) = query {
            stored.spec["query"] = json!(query);
        }
        let error = catalog.start(&stored).await.err().map(|it| it.message);
        let is_expected = match (&error, &refusal) {
            (Some(error), Some(refusal)) => error.contains(refusal),
            (error, refusal) => error == refusal,
        };
        assert!(is_expected, "{statement} with {meaning:?}: {error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_is_computed_again_only_if_no_reader_gets_a_row_twice() {
    const COUNTS: &str =
        "AS SELECT date_trunc('hour', _timestamp) AS since, count(*) AS n FROM t GROUP BY 1";
    let with_lateness = format!("WITH (lateness = '1 hour') {COUNTS}");
    // The statement, the topic that has a record, and a part of the obstacle.
    for (statement, filled, expected) in [
        (COUNTS, "v", None),
        ("AS SELECT n FROM t", "t", None),
        ("AS SELECT n FROM t", "v", Some(r#"readers of "v""#)),
        (&with_lateness, "v", None),
        (&with_lateness, "v-late", Some(r#"readers of "v-late""#)),
    ] {
        let mut catalog = Catalog::new(Meaning::OF_0_2);
        catalog.declare("CREATE TABLE t (n bigint)").await.unwrap();
        let sql = format!("CREATE MATERIALIZED VIEW v {statement}");
        let stored = catalog.deploy(&sql).await.unwrap();
        let harness = &catalog.harness;
        harness.topic("v-late", 1, None).await;
        harness
            .append(filled, 0, &[(0, Some("k"), Some(b"{}"))])
            .await;
        let plan = catalog.start(&stored).await.unwrap().unwrap();
        let mut state = StoredState {
            fingerprint: "another".to_owned(),
            definition: plan.definition.clone(),
            inputs: vec![harness.topics.topic("t").unwrap().id],
            ..StoredState::default()
        };
        let kind = &catalog.kind;
        assert!(matches!(
            kind.fate(&stored, &plan, &state),
            Fate::Recomputed
        ));
        let found = kind.obstacle(&stored, &state).await.unwrap();
        let is_expected = match (&found, expected) {
            (Some(found), Some(expected)) => found.contains(expected),
            (found, expected) => found.as_deref() == expected,
        };
        assert!(is_expected, "{statement} with rows in {filled}: {found:?}");

        state.inputs.clear();
        let found = kind.obstacle(&stored, &state).await.unwrap();
        assert_eq!(found.unwrap(), r#"its input "t" was deleted"#);
        // A state with a layout is of a later release, which an upgrade never deletes.
        state.layout_id = Some(1);
        assert!(matches!(kind.fate(&stored, &plan, &state), Fate::Stops));
    }
}
