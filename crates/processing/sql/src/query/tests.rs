//! Tests that queries stop after their reader is dropped.

use crate::{Engine, EngineConfig, Limits, NoSystem};
use futures::StreamExt;
use millstream_runtime::Runtime;
use millstream_schema::MemorySchemas;
use millstream_task::memory::MemoryTopics;
use std::sync::Arc;
use std::time::Duration;

fn engine() -> Engine {
    engine_on(Runtime::real())
}

fn engine_on(runtime: Runtime) -> Engine {
    let config = EngineConfig {
        topics: Arc::new(MemoryTopics::new()),
        schemas: Arc::new(MemorySchemas::new()),
        system: Arc::new(NoSystem),
        runtime,
        limits: Limits::default(),
    };
    Engine::new(config).expect("an engine")
}

/// Queries that would run for minutes or forever, each in a different part of DataFusion.
const ENDLESS: [&str; 12] = [
    // Joins: with many rows, without any rows, and with a hash table of a single key.
    "SELECT sum(a.value * b.value) FROM generate_series(1, 300000) a, generate_series(1, 300000) b",
    "SELECT count(*) FROM generate_series(1, 300000) a JOIN generate_series(1, 300000) b ON a.value * b.value = -1",
    "SELECT count(*) FROM generate_series(1, 300000) a LEFT JOIN generate_series(1, 300000) b ON a.value + b.value = -1",
    "SELECT count(*) FROM generate_series(1, 300000) a JOIN generate_series(1, 300000) b ON a.value / 1000000 = b.value / 1000000 AND a.value + b.value < 0",
    // Windows.
    "SELECT max(m) FROM (SELECT median(value) OVER (ORDER BY value) AS m FROM generate_series(1, 300000))",
    "SELECT max(m) FROM (SELECT sum(value) OVER (ORDER BY value ROWS BETWEEN 100 PRECEDING AND UNBOUNDED FOLLOWING) AS m FROM generate_series(1, 3000000))",
    // Recursion, long series and sorts.
    "WITH RECURSIVE t AS (SELECT 1 AS n UNION ALL SELECT 1 - n FROM t) SELECT max(n) FROM t",
    "SELECT count(*) FROM generate_series(1, 1000000000000) WHERE value % 7 = 3",
    "SELECT value FROM generate_series(1, 1000000000000) ORDER BY -value LIMIT 1",
    // Functions.
    "SELECT count(*) FROM generate_series(1, 100000) WHERE regexp_like(repeat('ab', 100000 + value % 2), '(a|b)*c(a|b)*d')",
    "SELECT sum(levenshtein(repeat('ab', 1000 + value % 2), repeat('ba', 1000))) FROM generate_series(1, 1000000)",
    "SELECT sum(length(replace(repeat('ab', 100000 + value % 2), 'a', 'cd'))) FROM generate_series(1, 1000000)",
];

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_query_frees_its_threads() {
    let engine = engine();
    for sql in ENDLESS {
        let mut query = engine
            .query(sql)
            .await
            .unwrap_or_else(|error| panic!("{sql}: {error}"));
        let early = tokio::time::timeout(Duration::from_millis(200), query.next()).await;
        assert!(early.is_err(), "{sql}: {early:?}");
        let budget = Arc::downgrade(&query.threads.budget);
        drop(query);
        let ended = tokio::time::timeout(Duration::from_secs(20), async {
            // Each thread of the query holds a reference.
            while budget.strong_count() > 0 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        assert!(ended.await.is_ok(), "{sql} still runs");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_cancels_its_queries() {
    let runtime = Runtime::real();
    let engine = engine_on(runtime.clone());
    let long = "SELECT sum(a.value * b.value) FROM generate_series(1, 1000000) a, generate_series(1, 1000000) b";
    let mut query = engine.query(long).await.expect("a query");
    runtime.tasks.stop();
    let ended = tokio::time::timeout(Duration::from_secs(10), query.next())
        .await
        .expect("an end");
    assert_eq!(
        ended.expect("an error").map(|_| ()),
        Err(crate::Error::Stopping)
    );
}
