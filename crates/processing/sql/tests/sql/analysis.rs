//! Everyday queries of analysts that DataFusion alone refuses or answers differently from
//! PostgreSQL.

use crate::harness::Harness;

const T: &str = "WITH t(id, n) AS (VALUES (1, 1), (2, NULL), (10, 3))";

async fn raw() -> Harness {
    let harness = Harness::new();
    harness.topic("raw", 1, None).await;
    harness
        .append(
            "raw",
            0,
            &[
                (0, None, Some(br#"{"n":2.5}"#)),
                (1, None, Some(br#"{"n":10}"#)),
            ],
        )
        .await;
    harness
}

/// Compares the column `v` of each query, as JSON values with spaces between them.
async fn check(table: &[(&str, &str)]) {
    let harness = raw().await;
    let mut failures = Vec::new();
    for (sql, expected) in table {
        let rows = harness
            .run(&format!("{T} SELECT {sql}"))
            .await
            .map(|(rows, _)| rows);
        let values = rows.map(|rows| {
            rows.iter()
                .map(|row| row["v"].to_string().replace('"', ""))
                .collect::<Vec<_>>()
                .join(" ")
        });
        if values.as_deref() != Ok(*expected) {
            failures.push(format!("{sql}: {values:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn subqueries_respect_nulls() {
    check(&[
        (
            "id v FROM t WHERE id NOT IN (SELECT n FROM t) OR id = 1",
            "1",
        ),
        (
            "id v FROM t WHERE n NOT IN (SELECT id FROM t) OR id = 0",
            "10",
        ),
        (
            "count(*) v FROM t WHERE n NOT IN (SELECT id FROM t WHERE id > 99) OR id = 0",
            "3",
        ),
        ("id v FROM t WHERE (n IN (SELECT id FROM t)) IS NULL", "2"),
        (
            "id v FROM t WHERE id NOT IN (SELECT n FROM t u WHERE u.id = t.id)",
            "10",
        ),
        (
            "EXISTS (SELECT 1 FROM t u WHERE u.n = t.id) v FROM t ORDER BY id",
            "true false false",
        ),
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
        (
            "timestamptz '2026-01-31 23:30Z' AT TIME ZONE 'Europe/Oslo' v",
            "2026-02-01T00:30:00",
        ),
        (
            "timestamp '2026-07-01 10:00' AT TIME ZONE 'utc' AT TIME ZONE 'Europe/Oslo' v",
            "2026-07-01T12:00:00",
        ),
        (
            "timestamp '2026-03-29 02:30' AT TIME ZONE 'Europe/Oslo' v",
            "2026-03-29T01:30:00Z",
        ),
        (
            "timestamp '2026-10-25 02:30' AT TIME ZONE 'Europe/Oslo' v",
            "2026-10-25T01:30:00Z",
        ),
        (
            "count(*) v FROM raw WHERE _timestamp AT TIME ZONE 'America/Lima' < date '1970-01-01'",
            "2",
        ),
        (
            "DISTINCT date_trunc('day', _timestamp, 'Asia/Tokyo') AT TIME ZONE 'UTC' v FROM raw",
            "1969-12-31T15:00:00",
        ),
        (
            "date(timestamp '2026-01-01' + n * interval '1 day') v FROM t ORDER BY id",
            "2026-01-02 null 2026-01-04",
        ),
        (
            "timestamp '2026-01-01' + interval '1 month 1 day' * 1.5 v",
            "2026-02-17T12:00:00",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_keep_their_digits() {
    check(&[
        (
            "CAST(-1234567890123456.789 AS numeric(30, 3))::text v",
            "-1234567890123456.789",
        ),
        (
            "(id * 19999999.99)::numeric(20, 10)::text v FROM t WHERE id = 1",
            "19999999.9900000000",
        ),
        ("1e-300::numeric(3, 1)::text v", "0.0"),
        ("count(*) v FROM raw WHERE _value->'n' > 2", "2"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clauses_take_effect_or_are_refused() {
    check(&[
        ("id v FROM t ORDER BY id OFFSET 1 FETCH FIRST ROW ONLY", "2"),
        (
            "g v FROM generate_series(1, 5) g ORDER BY g FETCH FIRST 2 ROWS ONLY",
            "1 2",
        ),
    ])
    .await;
    let harness = raw().await;
    for (sql, words) in [
        (
            "SELECT * FROM raw TABLESAMPLE BERNOULLI (10)",
            "TABLESAMPLE is not supported",
        ),
        ("SELECT 1e30 * interval '1 day'", "out of range"),
    ] {
        let error = harness.fails(sql).await;
        assert!(error.to_string().contains(words), "{sql}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_queries_accept_the_same_syntax() {
    let harness = raw().await;
    for (sql, refusal) in [
        (
            "AS SELECT DISTINCT ON (_key) _key AS k, _value AS v FROM raw ORDER BY _key, _offset DESC",
            None,
        ),
        (
            "AS SELECT e, count(*) FROM raw, json_array_elements_text(_value) AS e GROUP BY e",
            None,
        ),
        (
            "AS SELECT _key FROM raw EXCEPT ALL SELECT _key FROM latest(raw)",
            Some("EXCEPT ALL"),
        ),
        (
            "WITH (lateness = '1 second') AS SELECT date(_timestamp AT TIME ZONE 'Asia/Tokyo') d, count(*) FROM raw GROUP BY d",
            None,
        ),
        (
            "AS SELECT date(_timestamp AT TIME ZONE 'Asia/Tokyo') d, count(*) FROM raw GROUP BY d",
            None,
        ),
    ] {
        match (
            harness
                .engine
                .create_stream_spec(&format!("CREATE MATERIALIZED VIEW v {sql}"))
                .await,
            refusal,
        ) {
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
        (
            "* FROM (SELECT id v FROM t) z LEFT JOIN (SELECT n v FROM t) a USING (v) ORDER BY v",
            "1 2 10",
        ),
        (
            "* FROM (SELECT id v FROM t) a FULL JOIN (SELECT n v FROM t) b USING (v) ORDER BY v",
            "1 2 3 10 null",
        ),
        (
            "id v FROM (SELECT 1 id) a RIGHT JOIN t USING (id) ORDER BY id DESC",
            "10 2 1",
        ),
        (
            "id v FROM (SELECT 7 id) a FULL JOIN t USING (id) WHERE id > 2 GROUP BY id ORDER BY id",
            "7 10",
        ),
        (
            "c.n v FROM (SELECT 7 id) a FULL JOIN t USING (id) JOIN t c USING (id) WHERE id = 10",
            "3",
        ),
    ])
    .await;
    let error = raw()
        .await
        .fails("SELECT * FROM raw a NATURAL FULL JOIN raw b LEFT SEMI JOIN raw c ON true")
        .await;
    assert!(error.to_string().contains("with ON"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_and_orders_take_effect() {
    check(&[
        ("sum(id) OVER (w ORDER BY id) v FROM t WINDOW w AS (PARTITION BY n IS NULL) ORDER BY id", "1 2 11"),
        ("sum(id) OVER x v FROM t WINDOW w AS (PARTITION BY n IS NULL), x AS (w ORDER BY id) ORDER BY id", "1 2 11"),
        ("v FROM (SELECT id v FROM t ORDER BY id DESC) s WHERE v > 0 LIMIT 2", "10 2"),
        ("-id AS id, n v FROM t ORDER BY -id", "3 null 1"),
        ("id v FROM t ORDER BY (1) DESC", "10 2 1"),
        ("(r - 1) / 2 v FROM (SELECT row_number() OVER (ORDER BY id) r FROM t) s ORDER BY r", "0 0 1"),
        ("generate_series(1, 3) v", "1 2 3"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_compare_field_by_field() {
    check(&[
        ("(id, n) <> (2, 1) v FROM t ORDER BY id", "true null true"),
        ("(n, id) <= (3, 9) v FROM t ORDER BY id", "true null false"),
        (
            "(id, n) NOT IN ((1, 1), (2, 2)) v FROM t ORDER BY id",
            "false null true",
        ),
        (
            "(id, n) IS NOT NULL v FROM t ORDER BY id",
            "true false true",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn correlated_aggregates_have_one_row() {
    check(&[
        ("id v FROM t WHERE 0 IN (SELECT count(*) FROM t u WHERE u.n = t.id) ORDER BY id", "2 10"),
        (
            "(SELECT count(*) FROM (VALUES (timestamp '2026-01-02 10:00'), (timestamp '2026-01-02 11:00')) u(at) \
             WHERE u.at::date = date '2026-01-01' + t.id) v FROM t ORDER BY id",
            "2 0 0",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scalar_functions_answer_as_in_postgresql() {
    check(&[
        (
            "extract(minute FROM timestamp '2026-01-01 10:30') / 60 v",
            "0.5",
        ),
        (
            "round(count(*) / sum(id::bigint), 8)::text v FROM t",
            "0.23076923",
        ),
        ("10.05::numeric(4, 2) > '10.049' v", "true"),
        (
            "lag(n, 1, 0.5) OVER (ORDER BY id) v FROM t ORDER BY id LIMIT 1",
            "0.5",
        ),
        ("floor(log(1000))::int v", "3"),
        (
            "round(percentile_cont(0.95) WITHIN GROUP (ORDER BY id * 100000), 6) v FROM t",
            "920000.0",
        ),
        (
            "extract(epoch FROM interval '1 year 1 month') v",
            "34149600.0",
        ),
        ("extract(epoch FROM '90'::interval) v", "90.0"),
        ("to_timestamp(1700000000.123) v", "2023-11-14T22:13:20.123Z"),
        (
            "date_trunc('day', timestamptz '2026-01-02 10:00Z', 'Europe/Oslo') v",
            "2026-01-01T23:00:00Z",
        ),
        (r"regexp_replace('ab', '(a)', '$1 \1x \&') v", "$1 ax ab"),
        ("regexp_match('b', '(a)|(b)') v", "[null,b]"),
        (
            r"k ~ 'a\\b' v FROM (SELECT 'ab' || _offset k FROM raw) s",
            "false false",
        ),
        (r"E'a\nb' ~ 'a.b' v", "true"),
        ("encode('a', 'base64') v", "YQ=="),
        (r"encode('\x00ff'::bytea, 'hex') v", "00ff"),
        (
            "array_replace(array_remove(array_remove(ARRAY[1, 2, 2, NULL, 1], 2), NULL), 1, 7) v",
            "[7,7]",
        ),
        ("array_length(array_remove(ARRAY[1], 1), 1) v", "null"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_with_wrong_results_are_refused() {
    let harness = raw().await;
    for (sql, words) in [
        (
            "(SELECT n FROM t u WHERE u.id > t.id) FROM t",
            "more than one row",
        ),
        ("(SELECT max(t.id) FROM raw) FROM t", "only outer columns"),
        ("(SELECT random() + t.id) FROM t", "random results"),
        (
            "id FROM t WHERE EXISTS (SELECT 1 FROM t u FULL JOIN t w ON w.n = t.id)",
            "FULL JOIN",
        ),
        (
            "array_agg(id) FROM (SELECT id FROM t ORDER BY id) s",
            "move ORDER BY into the call",
        ),
        (
            "* FROM (WITH r AS (SELECT random() x) SELECT a.x = b.x FROM r a, r b) s",
            "random results",
        ),
        (
            "count(u.*) FROM t FULL JOIN (SELECT n FROM t) u ON u.n = t.id",
            "name a column",
        ),
        (
            "DISTINCT -a.id AS id FROM t a, raw ORDER BY abs(id)",
            "both the input and the result",
        ),
        (
            "to_timestamp('2026-01-01 10:30', 'YYYY-MM-DD HH:mm')",
            "repeats the field MM",
        ),
    ] {
        let error = harness.fails(&format!("{T} SELECT {sql}")).await;
        assert!(error.to_string().contains(words), "{sql}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_with_casts_keep_their_meaning() {
    check(&[
        ("_offset v FROM raw WHERE _timestamp::date = '1970-01-01' ORDER BY _timestamp DESC", "1 0"),
        ("_offset v FROM raw WHERE _offset / 100 = 0 ORDER BY _offset DESC LIMIT 1", "1"),
        ("count(*) v FROM (SELECT (id / 4.0)::numeric(5, 2) d FROM t) s WHERE d::numeric(5, 1) = '0.3'", "1"),
        ("count(*) v FROM (SELECT (id / 4.0)::numeric(5, 2) d FROM t) s WHERE d::numeric(5, 0) = 0", "1"),
        ("id v FROM t WHERE round(id::numeric(5, 2), 1) + 1 IN (2::numeric(4, 2), 0, 7, 8)", "1"),
        ("_offset v FROM raw WHERE _timestamp < '1970-01-01 00:00:00.0005'", "0"),
        ("_offset v FROM raw WHERE timestamptz '1970-01-01 00:00:00.0005Z' <= _timestamp", "1"),
        ("_offset v FROM raw WHERE _timestamp BETWEEN '1970-01-01 00:00:00.0005' AND '1971-01-01'", "1"),
        ("count(*) v FROM raw WHERE _timestamp IN ('1970-01-01 00:00:00.0005')", "0"),
    ])
    .await;
}
