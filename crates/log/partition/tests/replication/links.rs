//! Logs that a link writes: the offsets of another cluster, with placeholders for its holes.

use crate::node::read_all;
use crate::replication::cluster::{A, B, Cluster, T};
use millstream_partition::{AppendOptions, Origin, PartitionHandle, TimeQuery};
use millstream_record::{Batch, BatchBuilder, Codec, Limits, gapless};
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::time::Duration;

/// Log start of the source. It needs more than two placeholders.
const START: i64 = 5_000_000_000;

/// Returns a batch of the source whose timestamp is its distance from [`START`].
fn record(offset: i64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(ProducerId(7), ProducerEpoch(0), 0)
        .transactional();
    builder.push(
        TimestampMs(offset - START),
        Some(b"key"),
        Some(b"value"),
        [],
    );
    builder.build(Offset(offset), LeaderEpoch(40)).unwrap()
}

/// Copies the records at `offsets` to a log that is expected to end at `from`.
async fn copy(leader: &PartitionHandle, from: i64, offsets: &[i64]) -> i64 {
    let source = offsets.iter().copied().map(record).collect();
    let batches = gapless(source, Offset(from), Offset(from)).unwrap();
    let appended = leader.append(batches, AppendOptions::new(Origin::Link));
    appended.await.unwrap().next_offset.0
}

async fn offsets(leader: &PartitionHandle) -> Vec<i64> {
    let mut found = Vec::new();
    for batch in read_all(leader, leader.bounds().log_start.0).await {
        let read = batch.for_each_record(&Limits::default(), |record| {
            assert_eq!(record.timestamp.0, record.offset.0 - START);
            found.push(record.offset.0);
        });
        read.unwrap();
    }
    found
}

/// Returns 100 offsets with a hole before each.
fn sparse() -> Vec<i64> {
    (0..100).map(|index| START + 3 * index).collect()
}

#[tokio::test(start_paused = true)]
async fn copies_keep_offsets_and_times_across_retries_and_leaders() {
    let options = [
        ("message.timestamp.type", "LogAppendTime"),
        ("produce.schema.validation", "value"),
        ("retention.ms", "-1"),
        ("segment.bytes", "2000"),
    ];
    let mut cluster = Cluster::start(&[A, B], &options).await;
    let all = sparse();
    let (first, second) = all.split_at(50);
    let middle = first[49] + 1;
    let leader = cluster.on(A, T);
    let twice = tokio::join!(copy(&leader, 0, first), copy(&leader, 0, first));
    assert_eq!(twice, (middle, middle));
    assert_eq!(copy(&leader, middle + 1, second).await, middle, "a gap");
    cluster.equal(T).await;

    cluster.kill(A).await;
    cluster.elect(B, &[B]).await;
    let leader = cluster.on(B, T);
    assert_eq!(copy(&leader, 0, &[]).await, middle);
    let end = copy(&leader, middle, second).await;
    assert_eq!(end, all[99] + 1);
    cluster.run(A).await;
    cluster.equal(T).await;

    cluster.elect(A, &[A, B]).await;
    let leader = cluster.on(A, T);
    assert_eq!(offsets(&leader).await, all);
    assert_eq!(leader.bounds().last_stable, Offset(end));
    assert!(leader.active_producers().is_empty());
    for (from, records) in [(0, 100), (START - 9, 100), (START + 4, 98)] {
        let count = leader.count_records(Offset(from)..Offset(end), Duration::MAX);
        let count = count.await;
        assert_eq!(
            (count.records, count.is_estimate),
            (records, false),
            "{from}"
        );
    }
    for (query, offset) in [
        (TimeQuery::At(TimestampMs(0)), START),
        (TimeQuery::At(TimestampMs(151)), START + 153),
        (TimeQuery::MaxTimestamp, all[99]),
    ] {
        let found = leader.offset_for_time(query, LeaderEpoch::NONE).await;
        assert_eq!(found.unwrap().unwrap().offset, Offset(offset), "{query:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_copy_is_cleaned_and_follows_the_log_start() {
    let options = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "2000"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let cluster = Cluster::start(&[A, B], &options).await;
    let all = sparse();
    let leader = cluster.on(A, T);
    let end = copy(&leader, 0, &all).await;
    cluster.equal(T).await;
    for broker in [A, B] {
        cluster.partitions(broker).clean_now().await;
    }
    let left = offsets(&leader).await;
    assert!(left.len() < 20 && left.last() == all.last(), "{left:?}");
    // The start can lie inside of a placeholder.
    let start = Offset(all[99] - 1);
    assert!(leader.delete_records(start).await.is_err());
    assert_eq!(leader.raise_log_start(start).await.unwrap(), start);
    assert_eq!(copy(&leader, end, &[end + 5]).await, end + 6);
    cluster.equal(T).await;
    assert_eq!(cluster.on(B, T).bounds().log_start, start);
    assert_eq!(offsets(&leader).await, [all[99], end + 5]);
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_segments_that_have_placeholders() {
    let cluster = Cluster::start(&[A], &[("retention.ms", "60000")]).await;
    let leader = cluster.on(A, T);
    let end = copy(&leader, 0, &sparse()).await;
    // Segments without a record expire by the time of their write.
    tokio::time::sleep(Duration::from_secs(61)).await;
    cluster.partitions(A).retain_now().await;
    assert_eq!(leader.bounds().log_start, Offset(end));
    assert_eq!(copy(&leader, end, &[end + 1]).await, end + 2);
}
