//! One reader of a table's records while its files change.

use super::{Node, TOPIC};
use millstream_task::{History, HistoryOf, LakeErasure, Topics};
use millstream_types::{Offset, PartitionIndex};
use std::ops::Range;
use std::time::Duration;

/// Reads one record at a time until the end of `offsets`, and returns their offsets.
async fn read(node: &Node, reader: &dyn History, index: i32, offsets: Range<i64>) -> Vec<i64> {
    let partition = node.partition(index);
    let of = HistoryOf {
        topic: node.topics.topic(TOPIC).unwrap(),
        partition,
        log_start: node.topics.log_end(partition).await.unwrap(),
        is_whole: true,
    };
    let mut from = Offset(offsets.start);
    let mut seen = Vec::new();
    while from.0 < offsets.end {
        let (records, next) = reader.read(&of, from, 1).await.unwrap().unwrap();
        assert_eq!(
            Vec::from_iter(records.values.iter()),
            [Some(index.to_string().as_bytes())]
        );
        seen.extend(records.offsets);
        from = next;
    }
    seen
}

#[tokio::test(start_paused = true)]
async fn a_reader_decodes_a_file_once_and_follows_an_erasure_and_a_merge() {
    let node = Node::new(1, false).await;
    let add_file = async || {
        node.produce(0, &[("k", "0"); 10]).await;
        node.produce(1, &[("k", "1"); 3]).await;
        node.commit().await;
    };
    add_file().await;
    let reader = node.store.lake.history();
    let fetches = || {
        let stats = node.store.store.counters.stats();
        stats.gets + stats.cache_hits
    };
    assert_eq!(read(&node, &*reader, 0, 0..1).await, [0]);
    let before = fetches();
    assert_eq!(read(&node, &*reader, 0, 1..4).await, [1, 2, 3]);
    assert_eq!(read(&node, &*reader, 1, 0..2).await, [0, 1]);
    assert_eq!(fetches(), before);

    let erasure = LakeErasure {
        id: 0,
        rows: vec![(PartitionIndex(0), Offset(5))],
        kept_snapshots: Vec::new(),
        refusal: None,
    };
    let topic = node.topics.topic(TOPIC).unwrap();
    node.host().erase_lake_rows(&topic, erasure).await.unwrap();
    tokio::time::advance(Duration::from_secs(1)).await;
    assert_eq!(read(&node, &*reader, 0, 4..7).await, [4, 6]);

    for _ in 0..9 {
        add_file().await;
    }
    assert!(node.store.snapshot().await.files.len() < 10);
    assert_eq!(read(&node, &*reader, 0, 7..95).await, Vec::from_iter(7..95));
    assert_eq!(read(&node, &*reader, 1, 2..30).await, Vec::from_iter(2..30));
    // An aborted transaction takes a task back to an earlier file.
    assert_eq!(read(&node, &*reader, 0, 4..7).await, [4, 6]);
}
