//! Tests that other work continues while queries use all their time.

use crate::harness::flights;
use futures::StreamExt;
use std::time::Duration;

const LONG: &str = "SELECT count(*) FROM generate_series(1, 1000000000000) WHERE value % 7 = 3";

#[tokio::test(flavor = "multi_thread")]
async fn long_queries_do_not_block_short_ones_or_streams() {
    let harness = flights().await;
    let mut long = Vec::new();
    for _ in 0..6 {
        let mut query = harness.engine.query(LONG).await.expect("a query");
        assert!(
            tokio::time::timeout(Duration::from_millis(50), query.next())
                .await
                .is_err()
        );
        long.push(query);
    }
    let short = async {
        for _ in 0..3 {
            assert_eq!(
                harness
                    .rows("SELECT count(*) AS n FROM flights")
                    .await
                    .len(),
                1
            );
        }
        // Streams are compiled and run on the shared compute threads.
        let stream = "CREATE STREAM late AS SELECT flight FROM flights WHERE flight > 1";
        harness
            .engine
            .create_stream_spec(stream)
            .await
            .expect("a stream");
    };
    assert!(
        tokio::time::timeout(Duration::from_secs(30), short)
            .await
            .is_ok(),
        "short queries wait for long ones"
    );
    drop(long);
}
