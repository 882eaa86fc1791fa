//! Everyday queries of analysts that DataFusion alone refuses or answers differently from PostgreSQL.

use crate::harness::Harness;

const T: &str = "WITH t(id, n) AS (VALUES (1, 1), (2, NULL), (10, 3))";

async fn raw() -> Harness {
    let harness = Harness::new();
    harness.topic("raw", 1, None).await;
    harness.append("raw", 0, &[(0, None, Some(br#"{"n":2.5}"#)), (1, None, Some(br#"{"n":10}"#))]).await;
    harness
}

/// Compares the column `v` of each query, as JSON values with spaces between them.
async fn check(table: &[(&str, &str)]) {
    let (harness, mut wrong) = (raw().await, Vec::new());
    for (sql, expected) in table {
        let rows = harness.run(&format!("{T} SELECT {sql}")).await.map(|(rows, _)| rows);
        let values =
            rows.map(|rows| rows.iter().map(|row| row["v"].to_string().replace('"', "")).collect::<Vec<_>>().join(" "));
        if values.as_deref() != Ok(*expected) {
            wrong.push(format!("{sql}: {values:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_respect_nulls() {
    check(&[
        ("id v FROM t WHERE id NOT IN (SELECT n FROM t) OR id = 1", "1"),
        ("id v FROM t WHERE n NOT IN (SELECT id FROM t) OR id = 0", "10"),
        ("count(*) v FROM t WHERE n NOT IN (SELECT id FROM t WHERE id > 99) OR id = 0", "3"),
        ("id v FROM t WHERE (n IN (SELECT id FROM t)) IS NULL", "2"),
        ("id v FROM t WHERE id NOT IN (SELECT n FROM t u WHERE u.id = t.id)", "10"),
        ("EXISTS (SELECT 1 FROM t u WHERE u.n = t.id) v FROM t ORDER BY id", "true false false"),
        ("NOT EXISTS (SELECT * FROM t WHERE id > 99) v", "true"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_that_differ_in_a_cast_or_table_stay_apart() {
    check(&[
        ("max(id) || '/' || max(id::text) v FROM t", "10/2"),
        ("count(DISTINCT _timestamp) - count(DISTINCT _timestamp::date) v FROM raw", "1"),
        ("a._value->>'n', b._value->>'n' v FROM raw a JOIN raw b ON a._offset < b._offset GROUP BY 1, 2", "10"),
        ("sum((a._value->>'n')::float) - sum((b._value->>'n')::float) v FROM raw a JOIN raw b ON a._offset < b._offset", "-7.5"),
    ]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn times_convert_between_zones() {
    check(&[
        ("timestamptz '2026-01-31 23:30Z' AT TIME ZONE 'Europe/Oslo' v", "2026-02-01T00:30:00"),
        ("timestamp '2026-07-01 10:00' AT TIME ZONE 'utc' AT TIME ZONE 'Europe/Oslo' v", "2026-07-01T12:00:00"),
        ("timestamp '2026-03-29 02:30' AT TIME ZONE 'Europe/Oslo' v", "2026-03-29T01:30:00Z"),
        ("timestamp '2026-10-25 02:30' AT TIME ZONE 'Europe/Oslo' v", "2026-10-25T01:30:00Z"),
        ("count(*) v FROM raw WHERE _timestamp AT TIME ZONE 'America/Lima' < date '1970-01-01'", "2"),
        ("DISTINCT date_trunc('day', _timestamp, 'Asia/Tokyo') AT TIME ZONE 'UTC' v FROM raw", "1969-12-31T15:00:00"),
        ("date(timestamp '2026-01-01' + n * interval '1 day') v FROM t ORDER BY id", "2026-01-02 null 2026-01-04"),
        ("timestamp '2026-01-01' + interval '1 month 1 day' * 1.5 v", "2026-02-17T12:00:00"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_keep_their_digits() {
    check(&[
        ("CAST(-1234567890123456.789 AS numeric(30, 3))::text v", "-1234567890123456.789"),
        ("(id * 19999999.99)::numeric::text v FROM t WHERE id = 1", "19999999.9900000000"),
        ("1e-300::numeric(3, 1)::text v", "0.0"),
        ("count(*) v FROM raw WHERE _value->>'n' > 2", "2"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clauses_take_effect_or_are_refused() {
    check(&[
        ("id v FROM t ORDER BY id OFFSET 1 FETCH FIRST ROW ONLY", "2"),
        ("g v FROM generate_series(1, 5) g ORDER BY g FETCH FIRST 2 ROWS ONLY", "1 2"),
    ])
    .await;
    let harness = raw().await;
    for (sql, words) in [
        ("SELECT * FROM raw TABLESAMPLE BERNOULLI (10)", "TABLESAMPLE is not supported"),
        ("SELECT 1e30 * interval '1 day'", "out of range"),
        ("SELECT _key IN (SELECT _value FROM raw) FROM raw", "write it as a join"),
    ] {
        let error = harness.fails(sql).await;
        assert!(error.to_string().contains(words), "{sql}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn views_accept_and_refuse_what_queries_do() {
    let harness = raw().await;
    for (sql, refusal) in [
        ("AS SELECT DISTINCT ON (_key) _key AS k, _value AS v FROM raw ORDER BY _key, _offset DESC", None),
        ("AS SELECT e, count(*) FROM raw, json_array_elements_text(_value) AS e GROUP BY e", None),
        ("AS SELECT _key FROM raw EXCEPT ALL SELECT _key FROM latest(raw)", Some("EXCEPT ALL")),
        (
            "WITH (lateness = '1 second') AS SELECT date(_timestamp AT TIME ZONE 'Asia/Tokyo') d, count(*) FROM raw GROUP BY d",
            Some("local time"),
        ),
        ("AS SELECT date(_timestamp AT TIME ZONE 'Asia/Tokyo') d, count(*) FROM raw GROUP BY d", None),
    ] {
        match (harness.engine.create_stream_spec(&format!("CREATE MATERIALIZED VIEW v {sql}")).await, refusal) {
            (Ok(_), None) => {}
            (Err(error), Some(words)) if error.to_string().contains(words) => {}
            (other, _) => panic!("{sql}: {:?}", other.err()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn using_merges_the_columns_of_both_sides() {
    check(&[
        ("id v FROM t a JOIN t b USING (id) WHERE id = 1", "1"),
        ("* FROM (SELECT id v FROM t) z LEFT JOIN (SELECT n v FROM t) a USING (v) ORDER BY v", "1 2 10"),
        ("* FROM (SELECT id v FROM t) a FULL JOIN (SELECT n v FROM t) b USING (v) ORDER BY v", "1 2 3 10 null"),
        ("id v FROM (SELECT 1 id) a RIGHT JOIN t USING (id) ORDER BY id DESC", "10 2 1"),
        ("id v FROM (SELECT 7 id) a FULL JOIN t USING (id) WHERE id > 2 GROUP BY id ORDER BY id", "7 10"),
        ("c.n v FROM (SELECT 7 id) a FULL JOIN t USING (id) JOIN t c USING (id) WHERE id = 10", "3"),
    ])
    .await;
    let error = raw().await.fails("SELECT * FROM raw a NATURAL FULL JOIN raw b").await;
    assert!(error.to_string().contains("with ON"), "{error}");
}
