//! Tests that queries stop with their node.

use crate::{Engine, EngineConfig, Limits, NoSystem};
use futures::StreamExt;
use millstream_runtime::Runtime;
use millstream_schema::MemorySchemas;
use millstream_task_memory::MemoryTopics;
use std::sync::Arc;
use std::time::Duration;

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

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_cancels_its_queries() {
    let runtime = Runtime::real();
    let engine = engine_on(runtime.clone());
    let long = "SELECT count(*) FROM generate_series(1, 1000000000000) WHERE value % 7 = 3";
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
