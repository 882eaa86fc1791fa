//! Tests the limits and their error messages.

use crate::harness::{Harness, flights};
use millstream_sql::{Error, Limits};
use millstream_types::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_column_error_lists_the_available_columns() {
    let harness = flights().await;
    let error = harness.fails("SELECT flite FROM flights").await;
    assert_eq!(error.kind(), ErrorKind::Invalid);
    let text = error.to_string();
    assert!(
        text.contains("column \"flite\" does not exist in \"flights\"")
            && text.contains("\"flight\""),
        "{text}"
    );
    let text = harness
        .fails("SELECT f.nothing FROM flights f WHERE f.carrier = 'UA'")
        .await
        .to_string();
    assert!(
        text.contains("column \"nothing\" does not exist in \"f\""),
        "{text}"
    );
    let text = harness
        .fails("SELECT depDelay FROM flights")
        .await
        .to_string();
    assert!(
        text.contains("\"depDelay\"") && text.contains("double quotes"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_topic_error_lists_the_available_topics() {
    let harness = flights().await;
    let error = harness.fails("SELECT * FROM flight").await;
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(
        error.to_string(),
        "topic or table \"flight\" does not exist; the topics are: \"flights\", \"airlines\""
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_syntax_error_has_its_position() {
    let harness = flights().await;
    let text = harness
        .fails("SELECT * FORM flights WHERE (")
        .await
        .to_string();
    assert!(
        text.starts_with("the statement can't be parsed: ") && text.contains("Line: 1"),
        "{text}"
    );
    assert!(matches!(
        harness.fails("SELECT 'abc").await,
        Error::Syntax { .. }
    ));
}

/// Returns `WITH` queries from `c0` to `c<count>`. In `link`, `@` stands for the previous one.
fn chain(link: &str, count: usize) -> String {
    let next = |index: usize| {
        format!(
            ", c{} AS ({})",
            index + 1,
            link.replace('@', &format!("c{index}"))
        )
    };
    format!(
        "WITH c0 AS (SELECT 1 AS a){} SELECT * FROM c{count}",
        (0..count).map(next).collect::<String>()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_paths_and_result_types_are_refused() {
    let harness = flights().await;
    for (sql, words) in [
        (
            format!("SELECT 'a' #> '{{a{}}}'", ",a".repeat(1_000)),
            "JSON path",
        ),
        (chain("SELECT struct(a) AS a FROM @", 130), "depth of types"),
    ] {
        let error = harness.fails(&sql).await.to_string();
        assert!(
            error.contains(words) && error.contains("simplify it"),
            "{}...: {error}",
            &sql[..40]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_statements_run() {
    let harness = flights().await;
    for sql in [
        format!("SELECT {}1{}", "(".repeat(60), ")".repeat(60)),
        format!("SELECT {}1{}", "abs(".repeat(60), ")".repeat(60)),
        format!("SELECT {}1{}", "(SELECT ".repeat(8), ")".repeat(8)),
        format!(
            "SELECT count(*) FROM {}flights{}",
            "(SELECT * FROM ".repeat(8),
            ") AS t".repeat(8)
        ),
        format!("SELECT 1{}", "+1".repeat(900)),
        format!(
            "SELECT count(*) FROM flights WHERE flight = 1{}",
            " OR flight = 2".repeat(400)
        ),
        format!(
            "SELECT {}1{}",
            "CASE WHEN true THEN ".repeat(30),
            " END".repeat(30)
        ),
        format!("SELECT 1 IN (1{})", ",2".repeat(20_000)),
        format!("SELECT 1 IN (1{})", ",-2".repeat(2_000)),
        format!(
            "SELECT count(*) FROM (VALUES (1, 'a'){})",
            ", (2, NULL)".repeat(4_000)
        ),
    ] {
        let rows = tokio::time::timeout(Duration::from_secs(60), harness.rows(&sql)).await;
        assert_eq!(rows.map(|rows| rows.len()), Ok(1), "{}...", &sql[..30]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_is_bounded_per_query() {
    let harness = Harness::limited(Limits {
        memory_bytes_max: 8 << 20,
        ..Limits::default()
    });
    let error = harness.fails("SELECT sum(length(b)) FROM (SELECT a % 99991 AS k, max(repeat('y', 100 + a % 2)) AS b FROM generate_series(1, 100000) AS t(a) GROUP BY k)").await;
    assert_eq!(error.kind(), ErrorKind::Exhausted, "{error}");
    assert!(
        error
            .to_string()
            .contains("more than its 8388608 bytes of memory"),
        "{error}"
    );
    assert_eq!(harness.rows("SELECT 1").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn time_is_bounded_per_query() {
    let harness = Harness::limited(Limits {
        time_max: Duration::from_millis(3_000),
        ..Limits::default()
    });
    let sql = "SELECT count(*) FROM generate_series(1, 1000000000000) a WHERE a.value % 7 = 3";
    let error = harness.fails(sql).await;
    assert_eq!(error, Error::TimeLimit { limit_ms: 3_000 });
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert_eq!(harness.rows("SELECT 1").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_beyond_the_limit_wait_in_a_bounded_queue() {
    let harness = Harness::limited(Limits {
        queries_max: 1,
        idle_max: Duration::MAX,
        ..Limits::default()
    });
    let running = harness.engine.query("SELECT 1").await.expect("a query");
    let mut waiting = Vec::new();
    for _ in 0..512 {
        let mut query = Box::pin(harness.engine.query("SELECT 1"));
        assert!(futures::poll!(&mut query).is_pending());
        waiting.push(query);
    }
    let error = harness.fails("SELECT 1").await;
    assert_eq!(error.kind(), ErrorKind::Throttled);
    assert!(
        error.to_string().contains("512 queries that wait"),
        "{error}"
    );
    // Cancelled queries leave the queue, and the others run in their order.
    waiting.drain(..509).for_each(drop);
    drop(running);
    while !waiting.is_empty() {
        let running = waiting.remove(0).await.expect("a query");
        for later in &mut waiting {
            assert!(futures::poll!(later).is_pending());
        }
        drop(running);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_counts_toward_the_time_limit() {
    let harness = Harness::limited(Limits {
        queries_max: 1,
        idle_max: Duration::MAX,
        time_max: Duration::from_secs(2),
        ..Limits::default()
    });
    let _running = harness.engine.query("SELECT 1").await.expect("a query");
    let error = harness.fails("SELECT 1").await;
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("waited for its turn"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_keeps_its_kind() {
    let harness = flights().await;
    harness.topics.inner.fail_next(
        millstream_task_memory::Operation::Read,
        8,
        ErrorKind::Unavailable,
    );
    assert_eq!(
        harness.fails("SELECT * FROM flights").await.kind(),
        ErrorKind::Unavailable
    );
    // The first failure ends the query, without a wait for each further partition.
    harness.topics.is_cut_off.store(true, Ordering::Relaxed);
    let error = harness.fails("SELECT * FROM flights").await;
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("no leader answers"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failing_expression_gives_a_clear_error() {
    let harness = flights().await;
    let error = harness.fails("SELECT carrier::int FROM flights").await;
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert!(
        error.to_string().contains("UA")
            || error.to_string().contains("AA")
            || error.to_string().contains("B6"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_loses_its_slot() {
    let harness = Harness::limited(Limits {
        queries_max: 1,
        idle_max: Duration::ZERO,
        ..Limits::default()
    });
    let mut idle = harness
        .engine
        .query("SELECT * FROM generate_series(1, 100000000)")
        .await
        .expect("a query");
    assert_eq!(harness.rows("SELECT 1").await.len(), 1);
    assert!(
        idle.collect_all()
            .await
            .expect_err("evicted")
            .to_string()
            .contains("stopped reading")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn large_limits_allocate_nothing_in_advance() {
    let harness = Harness::new();
    let values = "(VALUES (1), (2)) v(i)";
    for query in [
        format!("SELECT DISTINCT i FROM {values} ORDER BY i"),
        format!("SELECT i FROM {values} GROUP BY i ORDER BY i DESC"),
        format!("SELECT i, max(i) m FROM {values} GROUP BY i ORDER BY m DESC NULLS LAST"),
        format!("SELECT i FROM {values} UNION SELECT 1 ORDER BY 1"),
    ] {
        for count in [i64::from(i32::MAX), i64::MAX] {
            let limited = format!("{query} LIMIT {count}");
            for (sql, rows) in [
                (format!("{query} LIMIT 1 OFFSET {count}"), 0),
                (
                    format!("SELECT 1 WHERE 2 = (SELECT count(*) FROM ({limited}))"),
                    1,
                ),
                (limited, 2),
            ] {
                assert_eq!(harness.rows(&sql).await.len(), rows, "{sql}");
            }
        }
    }
}
