//! Tests the memory limit of queries.

use crate::harness::Harness;
use millstream_sql::Limits;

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
