//! Common expressions return the same result as in PostgreSQL, or a clear error.

use crate::harness::{Harness, flights};
use serde_json::{Value, json};

const SCHEMA: &str = r#"{"type":"object","properties":{"id":{"type":"integer"},"amount":{"type":["number","null"]},
    "at":{"type":["string","null"],"format":"date-time"},"big":{"type":["integer","null"]}}}"#;

async fn orders() -> Harness {
    let harness = Harness::new();
    harness.topic("t", 1, Some(SCHEMA)).await;
    let one = |text: &'static str| (1000, None, Some(text.as_bytes()));
    let rows = [
        one(r#"{"id":1,"amount":1.1,"at":"2024-01-15T10:00:09.5Z","big":9000000000000000000}"#),
        one(r#"{"id":2,"amount":2.5,"at":"2024-02-20T23:30:00Z","big":9000000000000000000}"#),
        one(r#"{"id":3,"amount":-2.7,"at":null,"big":1}"#),
    ];
    harness.append("t", 0, &rows).await;
    harness
}

#[tokio::test(flavor = "multi_thread")]
async fn number_and_time_expressions_answer_as_in_postgresql() {
    let harness = orders().await;
    let table = [
        ("sum(big) FROM t", json!(18_000_000_000_000_000_001_u64)),
        ("sum(id)::bigint FROM t", json!(6)),
        ("sum(id) / count(*) = 2 FROM t", json!(true)),
        ("(sum(id) + 1) / 2 = 3.5 FROM t", json!(true)),
        ("sum(id * 2 + 1)::int FROM t", json!(15)),
        ("2147483647::bigint + 1", json!(2_147_483_648_i64)),
        ("2.7::int", json!(3)),
        ("2.5::int", json!(3)),
        ("(-2.5)::int", json!(-3)),
        ("'7.5'::numeric::int", json!(8)),
        ("amount::int FROM t WHERE id = 2", json!(2)),
        ("amount::int FROM t WHERE id = 3", json!(-3)),
        (
            "to_char(at, 'YYYY-MM-DD HH24:MI') FROM t WHERE id = 1",
            json!("2024-01-15 10:00"),
        ),
        ("to_char(at, '%Y/%m') FROM t WHERE id = 1", json!("2024/01")),
        ("to_char(at, 'YYYY') FROM t WHERE id = 3", json!(null)),
        (
            "to_char(date '2024-03-05', 'FMDay, DD Mon')",
            json!("Tuesday, 05 Mar"),
        ),
        (
            "to_char(at AT TIME ZONE 'Europe/Berlin', 'DD HH24') FROM t WHERE id = 2",
            json!("21 00"),
        ),
        ("to_date('05.03.2024', 'DD.MM.YYYY')", json!("2024-03-05")),
        (
            "to_timestamp('2024-03-05 14:07', 'YYYY-MM-DD HH24:MI')",
            json!("2024-03-05T14:07:00Z"),
        ),
        ("extract(second FROM at) FROM t WHERE id = 1", json!(9.5)),
        (
            "extract(milliseconds FROM at) FROM t WHERE id = 1",
            json!(9500.0),
        ),
        ("extract(year FROM at) FROM t WHERE id = 1", json!(2024)),
        (
            "date '2024-01-31' + interval '1 hour'",
            json!("2024-01-31T01:00:00"),
        ),
        (
            "date '2024-01-31' - interval '1 hour'",
            json!("2024-01-30T23:00:00"),
        ),
        ("date '2024-01-31' + 1", json!("2024-02-01")),
        ("date '2024-03-01' - date '2024-02-01'", json!(29)),
    ];
    answers(&harness, &table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn text_and_json_expressions_answer_as_in_postgresql() {
    let harness = orders().await;
    let table = [
        ("'abc' SIMILAR TO '(a|b)%'", json!(true)),
        ("'abc' SIMILAR TO 'b'", json!(false)),
        ("'1' SIMILAR TO id::text FROM t WHERE id = 1", json!(true)),
        ("'abc' ~ 'b'", json!(true)),
        ("'ABC' ILIKE 'a%'", json!(true)),
        (r#"'{"a":{"b":7}}' #>> '{a,b}'"#, json!("7")),
        (r#"'{"a":{"b":7}}' #> '{a,b}'"#, json!(7)),
        (r#"'{"l":[1,{"k":"z"}]}' #>> '{l,1,k}'"#, json!("z")),
        (r#"'{"0":"x"}' #>> '{0}'"#, json!("x")),
        (
            r#"'{"l":[1,{"k":"z"}]}'::jsonb -> 'l' -> 1 ->> 'k'"#,
            json!("z"),
        ),
        (r#"('{"a":1.7}'::json -> 'a')::int"#, json!(2)),
        (
            r#"('{"a":9007199254740993}'::json -> 'a')::bigint"#,
            json!(9_007_199_254_740_993_i64),
        ),
        (r#"'{"a":1}'::json ? 'a'"#, json!(true)),
        (r#"json_array_length('[1,2,3]')"#, json!(3)),
        (
            "string_agg(id::text, ',' ORDER BY id DESC) FROM t",
            json!("3,2,1"),
        ),
        ("count(*) FILTER (WHERE id > 1) FROM t", json!(2)),
        (
            "count(*) FROM t WHERE at < date '2024-02-20' + interval '12 hours'",
            json!(1),
        ),
        ("coalesce(NULL, 'a') || 'b'", json!("ab")),
        ("sign(-2.0)", json!(-1)),
        ("gen_random_uuid() IS NOT NULL", json!(true)),
        (
            "CASE WHEN 2 BETWEEN 1 AND 3 THEN 'in' ELSE 'out' END",
            json!("in"),
        ),
    ];
    answers(&harness, &table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_apply_to_the_right_operands() {
    let table = [
        (
            "count(*) FROM t WHERE id is distinct from 1 AND id < 3",
            json!(1),
        ),
        (
            "true is not distinct from false OR 1 + 1 is distinct from 1 + 2",
            json!(true),
        ),
        (
            "count(*) FROM t WHERE nullif(id, 2) NOT IN (1, 2, 3, 4) OR nullif(id, 2) NOT IN (7, 0, 8, 9)",
            json!(2),
        ),
        ("false is not distinct from true AND false", json!(false)),
        (
            "max(b.id) FROM t a RIGHT JOIN t b ON a.id = b.id + 1 WHERE a.amount IS NULL AND b.amount IS NOT NULL",
            json!(3),
        ),
        (
            "max(a.big) FROM t a LEFT JOIN t b ON a.id + 1 = b.id JOIN t c ON c.id = a.id WHERE b.big IS NULL",
            json!(1),
        ),
        (
            "b._offset + 10 * a._offset FROM t a JOIN t b ON a.id + b.id = 4 ORDER BY b._offset DESC LIMIT 1",
            json!(2),
        ),
    ];
    answers(&orders().await, &table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn decimals_and_intervals_compare_as_in_postgresql() {
    let harness = orders().await;
    let table = [
        ("'385379.58'::numeric(12, 2) = 385379.58", json!(true)),
        ("'385379.58'::numeric(12, 2) IN (1, 385379.58)", json!(true)),
        (
            "'385379.58'::numeric(12, 2) BETWEEN 385379.58 AND 385379.585",
            json!(true),
        ),
        ("id::float / 3 FROM t WHERE id = 1", json!(1.0 / 3.0)),
        (
            "(id + 1000000000000000) * 0.5::real FROM t WHERE id = 1",
            json!(500_000_000_000_000.5),
        ),
        (
            "extract(epoch FROM at - timestamptz '2024-01-15 10:00Z') FROM t WHERE id = 1",
            json!(9.5),
        ),
        (
            "extract(day FROM at - timestamptz '2024-01-14 08:58:30Z') FROM t WHERE id = 1",
            json!(1),
        ),
        (
            "extract(hour FROM at - timestamptz '2024-01-14 08:58:30Z') FROM t WHERE id = 1",
            json!(1),
        ),
        (
            "extract(minute FROM at - timestamptz '2024-01-14 08:58:30Z') FROM t WHERE id = 1",
            json!(1),
        ),
        (
            "extract(second FROM at - timestamptz '2024-01-14 08:58:30Z') FROM t WHERE id = 1",
            json!(39.5),
        ),
        ("timestamp '2024-01-15 10:00'", json!("2024-01-15T10:00:00")),
        ("count(*) FROM t WHERE at > '2024-01-15 10:00'", json!(2)),
        (
            "count(*) FROM t WHERE at - timestamptz '2024-01-15 10:00Z' < '1 hour'",
            json!(1),
        ),
        ("max(at) - min(at) > interval '10 days' FROM t", json!(true)),
        (
            "count(*) FROM t WHERE at - timestamptz '2024-01-01' BETWEEN '2 weeks' AND interval '1 month'",
            json!(1),
        ),
        ("interval '1 month' = interval '30 days'", json!(true)),
        ("count(*) FROM t WHERE (id > 1) = 'true'", json!(2)),
    ];
    answers(&harness, &table).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn functions_answer_as_in_postgresql() {
    let harness = orders().await;
    let table = [
        ("(SELECT sum(id::int) / 4 FROM t)", json!(1)),
        (
            "sum(id::smallint) FROM t GROUP BY big > 1 ORDER BY 1 LIMIT 1",
            json!(3),
        ),
        ("mod(7, 3)", json!(1)),
        ("ln('inf'::float8) * 2 > 1e308", json!(true)),
        (
            "CASE WHEN amount > 0 THEN ln(amount) ELSE log(100) END FROM t WHERE id = 3",
            json!(2.0),
        ),
        ("mod(-7, 3)", json!(-1)),
        ("mod(big, 1000)::int FROM t WHERE id = 3", json!(1)),
        (
            "age(timestamp '2001-04-10', timestamp '1957-06-13') = interval '43 years 9 months 27 days'",
            json!(true),
        ),
        (
            "age(at, '2024-01-14') > interval '1 day' FROM t WHERE id = 1",
            json!(true),
        ),
        ("age(current_date) = interval '0'", json!(true)),
        ("json_typeof('{\"a\":null}'::json -> 'a')", json!("null")),
        ("json_typeof('{\"a\":null}'::json -> 'b')", json!(null)),
        (
            "(SELECT json_typeof(v) FROM (SELECT '{\"a\":[1]}'::json -> 'a' AS v) s)",
            json!("array"),
        ),
        ("jsonb_typeof(' [1]')", json!("array")),
        (
            "json_typeof('1.5') || json_typeof('true') || json_typeof('\"\"')",
            json!("numberbooleanstring"),
        ),
        (
            "percentile_disc(0.5) WITHIN GROUP (ORDER BY id) FROM t",
            json!(2),
        ),
        (
            "percentile_disc(1) WITHIN GROUP (ORDER BY id DESC) FROM t",
            json!(1),
        ),
        (
            "percentile_disc(0.4) WITHIN GROUP (ORDER BY at) = '2024-01-15T10:00:09.5Z' FROM t",
            json!(true),
        ),
        (
            "percentile_disc(0.5) WITHIN GROUP (ORDER BY 'a' || id) FROM t",
            json!("a2"),
        ),
        (
            "(SELECT sum(e::int) FROM (SELECT json_array_elements('[1,2,3]') AS e) s)",
            json!(6),
        ),
        (
            "amount / 'NaN'::float8 IS NOT NULL FROM t WHERE id = 1",
            json!(true),
        ),
        (
            "CASE WHEN id = 0 THEN 1.0::float8 / id ELSE 0.5 END FROM t WHERE id = 1",
            json!(0.5),
        ),
    ];
    answers(&harness, &table).await;
    let rows = harness
        .rows(r#"SELECT id, json_array_elements_text('["a",null,{"b":1}]') FROM t WHERE id = 1"#)
        .await;
    let texts = [json!("a"), json!(null), json!(r#"{"b":1}"#)];
    assert_eq!(
        rows,
        texts.map(|text| json!({"id": 1, "json_array_elements_text": text}))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_invalid_in_postgresql_fail() {
    let harness = orders().await;
    for (expression, words) in [
        ("amount / 0 FROM t", "division by zero"),
        ("amount / (id - 1) FROM t", "division by zero"),
        ("sum(amount) / sum(0.0::float8) FROM t", "division by zero"),
        ("id / 0 FROM t", "division by zero"),
        ("ln(0)", "ln(0.0) is undefined"),
        (
            "date_bin(interval '1 month', timestamp '9999-12-31', '2000-01-01')",
            "use date_trunc",
        ),
        ("ln(amount) FROM t", "ln(-2.7) is undefined"),
        ("log(id - 1) FROM t", "is undefined"),
        ("pow(amount, 0.5) FROM t", "power(-2.7, 0.5) is undefined"),
        ("exp(id * 1000) FROM t", "out of range"),
        ("amount * 1e308 FROM t", "2.5 * 1e308 is out of range"),
        ("1e308 + 1e308", "is out of range"),
        ("amount / 1e-308 FROM t", "is out of range"),
        ("mod(id, 0) FROM t", "division by zero"),
        ("json_array_elements('{}')", "takes a JSON array"),
        (
            "percentile_disc(2) WITHIN GROUP (ORDER BY id) FROM t",
            "from 0 to 1, not 2",
        ),
        ("age(1)", "there is no age(integer)"),
    ] {
        let error = harness.fails(&format!("SELECT {expression}")).await;
        assert!(error.to_string().contains(words), "{expression}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moving_frames_keep_their_precision() {
    let harness = Harness::new();
    let values = "(VALUES (1, 1e20::float8), (2, 1), (3, 2), (4, NULL), (5, 4)) t(i, x)";
    for (aggregate, expected) in [
        ("sum(x)", json!([1e20, 1e20, 3.0, 2.0, 4.0])),
        ("avg(x)", json!([1e20, 5e19, 1.5, 2.0, 4.0])),
        ("var_pop(x)", json!([0.0, 2.5e39, 0.25, 0.0, 0.0])),
    ] {
        let sql = format!(
            "SELECT {aggregate} OVER (ORDER BY i ROWS 1 PRECEDING) AS v FROM {values} ORDER BY i"
        );
        let found: Vec<Value> = harness
            .rows(&sql)
            .await
            .into_iter()
            .map(|row| row["v"].clone())
            .collect();
        assert_eq!(Value::from(found), expected, "{aggregate}");
    }
    // A long moving frame gives the same results as a separate sum for each row.
    let numbers = "(SELECT value AS i, value * 0.1::float8 AS x FROM generate_series(1, 500))";
    let moving = format!(
        "SELECT i, sum(x) OVER (ORDER BY i ROWS BETWEEN 40 PRECEDING AND 3 FOLLOWING) AS v FROM {numbers} t"
    );
    let single = format!(
        "SELECT a.i, sum(b.x) AS v FROM {numbers} a JOIN {numbers} b ON b.i BETWEEN a.i - 40 AND a.i + 3 GROUP BY a.i"
    );
    let differs = format!(
        "SELECT count(*) AS n FROM ({moving}) m JOIN ({single}) s ON m.i = s.i WHERE abs(m.v - s.v) < 1e-9"
    );
    assert_eq!(harness.rows(&differs).await, [json!({"n": 500})]);
}

/// Checks the value of each expression. Text from ` FROM t` on is the rest of the query.
async fn answers(harness: &Harness, table: &[(&str, Value)]) {
    for (expression, expected) in table {
        let sql = match expression.split_once(" FROM t") {
            Some((expression, rest)) if !rest.contains(')') => {
                format!("SELECT ({expression}) AS v FROM t{rest}")
            }
            _ => format!("SELECT {expression}"),
        };
        let rows = harness.rows(&sql).await;
        let values: Vec<&Value> = rows
            .iter()
            .flat_map(|row| row.as_object().expect("an object").values())
            .collect();
        assert_eq!(values, [expected], "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_columns_are_numbered() {
    let harness = orders().await;
    for (sql, expected) in [
        (
            "SELECT id, id::text FROM t WHERE id = 1",
            json!({"id": 1, "id_2": "1"}),
        ),
        (
            "SELECT id, s.id FROM t s WHERE id = 1",
            json!({"id": 1, "id_2": 1}),
        ),
        (
            "SELECT COUNT(*), SUM(id) FROM t",
            json!({"count(*)": 3, "sum(t.id)": 6}),
        ),
        (
            "SELECT (id + 1) * 2, id + 1 * 2 FROM t WHERE id = 1",
            json!({"(id + 1) * 2": 4, "id + 1 * 2": 3}),
        ),
        (
            "SELECT id::text AS id FROM t ORDER BY id % 3 LIMIT 1",
            json!({"id": "3"}),
        ),
        (
            "SELECT count(*), count(*) FROM t",
            json!({"count(*)": 3, "count(*)_2": 3}),
        ),
        (
            "SELECT a.*, id FROM (SELECT id FROM t WHERE id = 1) a",
            json!({"id": 1, "id_2": 1}),
        ),
        (
            "WITH w AS (SELECT id, id FROM t) SELECT sum(id_2) AS v FROM w",
            json!({"v": 6}),
        ),
        (
            "SELECT id, id AS x, id::text FROM t ORDER BY id DESC LIMIT 1",
            json!({"id": 3, "x": 3, "id_2": "3"}),
        ),
    ] {
        assert_eq!(harness.rows(sql).await, [expected], "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overflow_is_an_error() {
    let harness = orders().await;
    for (expression, words) in [
        (
            "big + big",
            "9000000000000000000 + 9000000000000000000 is out of range",
        ),
        ("big * 2", "is out of range"),
        ("-big - big", "is out of range"),
        ("9223372036854775807 + 1", "is out of range"),
        ("2147483647 + 1", "is out of range"),
    ] {
        let error = harness
            .fails(&format!("SELECT {expression} AS v FROM t WHERE id = 1"))
            .await;
        assert_eq!(
            error.kind(),
            millstream_types::ErrorKind::Invalid,
            "{error}"
        );
        assert!(error.to_string().contains(words), "{expression}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_suggest_an_alternative() {
    let harness = orders().await;
    for (sql, words) in [
        ("SELECT to_char(amount, 'RN') FROM t", "RN in the template"),
        ("SELECT to_char('2024', 'YYYY')", "cast its literals"),
        ("SELECT sum(at) FROM t", "there is sum("),
        (
            "SELECT arrow_cast(1, 'Int8')",
            "function \"arrow_cast\" does not exist",
        ),
        (
            "SELECT nope(1)",
            "function \"nope\" does not exist; SHOW FUNCTIONS",
        ),
        ("SELECT to_date('3', 'CC')", "can't read the field CC"),
        (r#"SELECT '{}' #> 'a.b'"#, "write '{a,b}'"),
    ] {
        let text = harness.fails(sql).await.to_string();
        assert!(
            text.contains(words) && !text.contains("rror: "),
            "{sql}: {text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn now_prunes_reads() {
    let harness = flights().await;
    for sql in [
        "SELECT now() > '2024-01-01' AS v",
        "SELECT current_timestamp = now() AS v",
        "SELECT current_date = now()::date AS v",
        "SELECT current_time IS NOT NULL AS v",
    ] {
        assert_eq!(harness.rows(sql).await, [json!({"v": true})], "{sql}");
    }
    // The timestamps of the flights are in 1970.
    let hour = "SELECT flight FROM flights WHERE _timestamp > now() - interval '1 hour'";
    harness.topics.reads.lock().clear();
    assert!(harness.rows(hour).await.is_empty());
    assert!(
        harness.topics.reads.lock().is_empty(),
        "nothing that old is read"
    );
    let all = harness
        .rows("SELECT flight FROM flights WHERE _timestamp < now() - interval '1 hour'")
        .await;
    assert_eq!(all.len(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn far_times_have_their_bins_and_windows() {
    let harness = orders().await;
    for kind in ["timestamp", "timestamp(3)"] {
        for unit in ["minute", "hour", "day"] {
            let query = format!(
                "WITH far AS (SELECT at::{kind} AS at FROM (VALUES ('0001-02-03 04:05:06'), ('2024-01-01 01:01:01'), ('9999-12-30 23:59:59')) v (at))
                 SELECT count(*) AS n FROM tumble(far, at, interval '1 {unit}')
                 WHERE window_start = date_trunc('{unit}', at) AND window_start = date_bin(interval '1 {unit}', at) AND at < window_end"
            );
            assert_eq!(harness.rows(&query).await, [json!({"n": 3})], "{query}");
        }
    }
}
