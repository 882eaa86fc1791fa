//! Tests reads of materialized views and of `latest(topic)`.

use crate::harness::{Harness, flights};
use crate::streams::deployment;
use millstream_record::Columns;
use millstream_task::Topics;
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn a_lookup_reads_one_committed_row_and_no_log() {
    let harness = flights().await;
    let sql =
        "CREATE MATERIALIZED VIEW v AS SELECT flight, count(*) AS n FROM flights GROUP BY flight";
    let spec = harness
        .engine
        .create_stream_spec(sql)
        .await
        .expect("a spec");
    harness
        .engine
        .watch_views(tokio::sync::watch::channel(vec![deployment(&spec)]).1);
    harness.topic("v", 1, Some(&spec.schema)).await;
    let partition = harness
        .topics
        .topic("v")
        .expect("the topic")
        .topic_partitions()
        .next()
        .expect("a partition");
    let mut records = Columns::default();
    for flight in 0..200 {
        let key = json!({"flight": flight}).to_string();
        let value = json!({"flight": flight, "n": 5}).to_string();
        records.push(0, Some(key.as_bytes()), Some(value.as_bytes()), []);
    }
    let producer = harness
        .topics
        .producer("v", Duration::from_secs(60))
        .await
        .expect("a producer");
    producer
        .append(partition, &records)
        .await
        .expect("appended");
    assert_eq!(
        harness.rows("SELECT count(*) AS n FROM v").await,
        [json!({"n": 0})]
    );
    producer.commit("v", &[]).await.expect("committed");
    assert_eq!(
        harness.rows("SELECT count(*) AS n FROM v").await,
        [json!({"n": 200})]
    );
    let (rows, stats) = harness
        .run("SELECT n FROM v WHERE flight = 1")
        .await
        .expect("rows");
    assert_eq!(
        (rows, stats.rows_read, stats.bytes_read),
        (vec![json!({"n": 5})], 1, 0)
    );
}

#[tokio::test]
async fn latest_holds_only_the_newest_records_in_memory() {
    let harness = Harness::limited(millstream_sql::Limits {
        memory_bytes_max: 8 << 20,
        ..Default::default()
    });
    harness.topic("t", 2, None).await;
    harness
        .append(
            "t",
            0,
            &[
                (9, Some("moved"), Some(b"new")),
                (0, Some("gone"), Some(b"x")),
                (0, None, Some(b"x")),
            ],
        )
        .await;
    for round in 0..200 {
        let value = format!("{round:03}{}", "x".repeat(60_000));
        harness
            .append(
                "t",
                0,
                &[(1000 - round, Some("hot"), Some(value.as_bytes()))],
            )
            .await;
    }
    harness.append("t", 0, &[(0, Some("gone"), None)]).await;
    harness
        .append("t", 1, &[(8, Some("moved"), Some(b"old"))])
        .await;
    let rows = harness
        .rows("SELECT t._key AS k, left(_value, 3) AS v FROM latest(t) ORDER BY k")
        .await;
    assert_eq!(
        rows,
        [
            json!({"k": "hot", "v": "199"}),
            json!({"k": "moved", "v": "new"})
        ]
    );
    assert_eq!(
        harness
            .rows("SELECT count(*) AS n FROM latest('t') AS x")
            .await,
        [json!({"n": 2})]
    );
}
