//! Tests of reading records: merge order, limits and transactions.

use super::*;
use crate::records::codec::Decode;
use crate::records::select::Selection;
use crate::records::tail;
use millstream_record::Columns;
use millstream_schema::MemorySchemas;
use millstream_task::Topics;
use millstream_task_memory::MemoryTopics;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const READ_BYTES: usize = 1 << 20;

async fn reader(topics: &Arc<MemoryTopics>, selection: Selection) -> Reader {
    let source = Source {
        topics: topics.clone(),
        name: "t".into(),
        selection,
        read_bytes: READ_BYTES,
    };
    let mut cursors = Vec::new();
    for partition in topics.topic("t").unwrap().topic_partitions() {
        let bounds = topics.bounds(partition).await.unwrap();
        cursors.push(Cursor::new(
            partition,
            bounds.log_start,
            bounds.high_watermark,
        ));
    }
    let decoder = Decoder::new("t", Decode::None, Arc::new(MemorySchemas::new()));
    Reader {
        start: None,
        source,
        cursors,
        decoder,
        function: None,
        sent: None,
        remaining: u64::MAX,
        follow: false,
        discovery: None,
        quarantined: 0,
        counts_quarantined: true,
    }
}

async fn lines(mut reader: Reader) -> Vec<Value> {
    let mut found = Vec::new();
    while let Some(lines) = reader.next().await.unwrap() {
        let lines = lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty());
        found.extend(lines.map(|line| serde_json::from_slice::<Value>(line).unwrap()));
    }
    found
}

/// Creates a topic whose partitions have records with these timestamps. The value of each record is
/// its timestamp.
async fn topic(times: &[&[i64]]) -> Arc<MemoryTopics> {
    let topics = Arc::new(MemoryTopics::new());
    let topic = topics
        .create("t", i32::try_from(times.len()).unwrap(), &BTreeMap::new())
        .await
        .unwrap();
    for (partition, times) in topic.topic_partitions().zip(times) {
        for time in *times {
            let mut records = Columns::default();
            let key = if time % 2 == 0 { &b"even"[..] } else { b"odd" };
            records.push(*time, Some(key), Some(time.to_string().as_bytes()), []);
            topics.append(partition, &records).await.unwrap();
        }
    }
    topics
}

fn times(lines: &[Value]) -> Vec<i64> {
    lines
        .iter()
        .map(|line| line["timestamp"].as_i64().unwrap())
        .collect()
}

#[tokio::test]
async fn partitions_are_merged_by_time() {
    let topics = topic(&[&[1, 4, 9], &[2, 3, 10, 11], &[], &[5]]).await;
    assert_eq!(
        times(&lines(reader(&topics, Selection::default()).await).await),
        [1, 2, 3, 4, 5, 9, 10, 11]
    );
    let odd = Selection {
        key: Some(b"odd".to_vec()),
        since: Some(3),
        until: Some(11),
        ..Selection::default()
    };
    assert_eq!(times(&lines(reader(&topics, odd).await).await), [3, 5, 9]);
}

#[tokio::test]
async fn last_records_span_all_partitions() {
    let topics = topic(&[&[1, 4, 9], &[2, 3, 10, 11], &[], &[5]]).await;
    for (count, key, expected) in [
        (1, None, &[11][..]),
        (4, None, &[5, 9, 10, 11]),
        (100, None, &[1, 2, 3, 4, 5, 9, 10, 11]),
        (3, Some("even"), &[2, 4, 10]),
        (0, None, &[]),
    ] {
        let selection = Selection {
            key: key.map(|key: &str| key.as_bytes().to_vec()),
            ..Selection::default()
        };
        let mut reader = reader(&topics, selection).await;
        let ranges: Vec<_> = reader
            .cursors
            .iter()
            .map(|one| (one.partition, one.next, one.end))
            .collect();
        let (starts, _) = tail::starts(&reader.source, &ranges, count).await.unwrap();
        reader.cursors = ranges
            .iter()
            .zip(starts)
            .map(|((partition, _, end), start)| Cursor::new(*partition, start, *end))
            .collect();
        assert_eq!(times(&lines(reader).await), expected, "{count} {key:?}");
    }
}

#[tokio::test]
async fn reader_continues_after_a_lone_transaction_marker() {
    let topics = Arc::new(MemoryTopics::new());
    let topic = topics.create("t", 1, &BTreeMap::new()).await.unwrap();
    let partition = topic.topic_partitions().next().unwrap();
    let producer = topics.producer("p", Duration::from_secs(1)).await.unwrap();
    // This value fills a whole read, so it is never fetched together with the transaction marker
    // before it.
    let large = "x".repeat(READ_BYTES);
    for value in ["small", &large, "last"] {
        let mut records = Columns::default();
        records.push(1, None, Some(value.as_bytes()), []);
        producer.append(partition, &records).await.unwrap();
        producer.commit("g", &[]).await.unwrap();
    }
    let found = lines(reader(&topics, Selection::default()).await).await;
    let offsets: Vec<i64> = found
        .iter()
        .map(|line| line["offset"].as_i64().unwrap())
        .collect();
    assert_eq!(offsets, [0, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn following_reader_discovers_new_partitions() {
    let topics = topic(&[&[]]).await;
    let reader = Reader {
        follow: true,
        discovery: Some(Arc::new(millstream_runtime::SimClock::new())),
        remaining: 1,
        ..reader(&topics, Selection::default()).await
    };
    let mut read = std::pin::pin!(lines(reader));
    let minute = Duration::from_secs(60);
    assert!(tokio::time::timeout(minute, &mut read).await.is_err());
    topics.grow("t", 2);
    let mut records = Columns::default();
    records.push(7, None, None, []);
    topics
        .append(
            topics
                .topic("t")
                .unwrap()
                .topic_partitions()
                .last()
                .unwrap(),
            &records,
        )
        .await
        .unwrap();
    let read = tokio::time::timeout(minute, read).await;
    assert_eq!(times(&read.unwrap()), [7]);
}
