//! Tests the memory limit of queries.

use crate::harness::Harness;
use millstream_sql::Limits;
use millstream_types::ErrorKind;

/// Returns the peak memory usage of this process in bytes.
fn peak() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("a status");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .expect("a peak");
    line.trim()
        .trim_end_matches(" kB")
        .parse::<usize>()
        .expect("a number")
        << 10
}

#[tokio::test(flavor = "multi_thread")]
async fn no_expression_exceeds_the_query_memory_limit() {
    let harness = Harness::limited(Limits {
        memory_bytes_max: 16 << 20,
        ..Limits::default()
    });
    harness.topic("t", 1, None).await;
    let records: Vec<_> = (0..100)
        .map(|n| (n, None, Some(&b"some text"[..])))
        .collect();
    harness.append("t", 0, &records).await;
    for sql in [
        "SELECT length(repeat('x', 2000000000))",
        "SELECT length(lpad('x', 2000000000))",
        "SELECT length(rpad('x', 2000000000, 'yz'))",
        "SELECT length(repeat(_value, 100000000)) FROM t",
        "SELECT length(lpad(_value, 100000000 + _offset::int, 'é')) FROM t",
        "SELECT length(replace(repeat('x', 1000000), 'x', repeat('y', 10000)))",
        "SELECT length(replace(repeat(_value, 100000), 'e', repeat('y', 10000))) FROM t",
        "SELECT length(regexp_replace(repeat('x', 1000000), '(x)', repeat('\\1', 10000), 'g'))",
        "SELECT length(regexp_replace(repeat('x', 1000000), '(.*)', repeat('\\1', 10000)))",
        "SELECT length(array_to_string(range(1, 1000000), repeat('y', 10000)))",
        "SELECT array_length(array_repeat(1, 2000000000))",
        "SELECT array_length(array_repeat(range(1, 10000), 1000000))",
        "SELECT array_length(range(1, 1000000000))",
        "SELECT array_length(generate_series(_offset, 1000000000)) FROM t",
        "SELECT array_length(range(TIMESTAMP '1970-01-01', TIMESTAMP '2070-01-01', INTERVAL '1 millisecond'))",
        "SELECT array_length(array_resize([1], 1000000000, 7))",
        "SELECT length(concat_ws(repeat('x', 5000000), 'a', 'b', 'c', 'd', 'e'))",
        // Functions and operators that double a value repeatedly.
        "WITH a AS (SELECT repeat(_value, 10000) AS s FROM t), b AS (SELECT s||s||s||s||s||s||s||s AS s FROM a), c AS (SELECT s||s||s||s||s||s||s||s AS s FROM b), d AS (SELECT s||s||s||s||s||s||s||s AS s FROM c), e AS (SELECT s||s||s||s||s||s||s||s AS s FROM d) SELECT max(length(s)) FROM e",
        "WITH a AS (SELECT repeat('x', 1000000) AS s), b AS (SELECT concat(s,s,s,s,s,s,s,s) AS s FROM a), c AS (SELECT concat(s,s,s,s,s,s,s,s) AS s FROM b), d AS (SELECT concat(s,s,s,s,s,s,s,s) AS s FROM c) SELECT length(s) FROM d",
        // Rows that operators buffer.
        "SELECT count(r) FROM (SELECT sum(value) OVER () AS r FROM generate_series(1, 100000000))",
        "SELECT count(r) FROM (SELECT array_agg(value) OVER (ORDER BY value) AS r FROM generate_series(1, 100000))",
        "SELECT count(r) FROM (SELECT string_agg(value::text, ',') OVER (ORDER BY value) AS r FROM generate_series(1, 100000))",
        "SELECT length(string_agg(repeat('x', 10000), ',')) FROM generate_series(1, 100000)",
        "SELECT count(s) FROM (SELECT repeat(_value, 10000) AS s, unnest(range(1, 1000000)) AS n FROM t)",
        // A row that is too large to send.
        "SELECT string_agg(repeat('x', 1000), '') FROM generate_series(1, 20000)",
    ] {
        let error = harness.fails(sql).await;
        assert_eq!(error.kind(), ErrorKind::Exhausted, "{sql}: {error}");
        assert!(
            error.to_string().contains("16777216 bytes of memory"),
            "{sql}: {error}"
        );
        assert!(
            error.to_string().contains("sql.memory.bytes"),
            "{sql}: {error}"
        );
        assert!(peak() < 1 << 30, "{sql}: {}", peak());
    }
    // The arguments of table functions are evaluated before planning.
    harness
        .fails("SELECT count(*) FROM generate_series(1, length(repeat('x', 2000000000)))")
        .await;
    assert!(peak() < 1 << 30, "{}", peak());
}

#[tokio::test(flavor = "multi_thread")]
async fn large_rows_stay_within_the_memory_limit() {
    let harness = Harness::limited(Limits {
        memory_bytes_max: 64 << 20,
        ..Limits::default()
    });
    harness.topic("t", 1, None).await;
    harness
        .append("t", 0, &[(1, None, Some(&[b'x'; 5_000]))])
        .await;
    for (sql, expected) in [
        // Constants and joined rows are copied for each row of a batch, which would need gigabytes
        // with thousands of rows per batch.
        (
            "SELECT sum(length(s)) AS n FROM (SELECT repeat('x', 1000000) AS s, value FROM generate_series(1, 300)) WHERE value > 0 AND s > 'a'",
            300_000_000i64,
        ),
        (
            "SELECT sum(length(concat(_value, value))) AS n FROM t, generate_series(1, 3000)",
            15_010_893,
        ),
        (
            "SELECT sum(length(upper(repeat('x', value)))) AS n FROM generate_series(1, 5000)",
            12_502_500,
        ),
        (
            "SELECT sum(length(replace(repeat('ab', 100 + value % 2), 'a', 'xyz'))) AS n FROM generate_series(1, 20000)",
            8_040_000,
        ),
        ("SELECT sum(length(_value || _value)) AS n FROM t", 10_000),
        (
            "SELECT sum(array_length(range(0, value))) AS n FROM generate_series(1, 1000)",
            500_500,
        ),
    ] {
        assert_eq!(harness.rows(sql).await[0]["n"], expected, "{sql}");
        assert!(peak() < 1 << 30, "{sql}: {}", peak());
    }
}
