//! Tables with `lake.partition.by`, whose records have timestamps in any order.

use super::{Node, PARTITIONS, TOPIC};
use millstream_record::Columns;
use millstream_task::{History, HistoryOf, LakeErasure, Topics};
use millstream_testing::Rng;
use millstream_types::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// Timestamps by partition and offset.
type Times = BTreeMap<(i32, i64), i64>;

impl Node {
    fn partition_by(&self, transform: Option<&str>) {
        self.metadata.config.lock().lake_partition_by = transform.map(str::to_owned);
    }

    async fn end(&self, index: i32) -> Offset {
        self.topics.log_end(self.partition(index)).await.unwrap()
    }

    async fn produce_at(&self, index: i32, times: &[i64]) -> Times {
        let offsets = self.end(index).await.0..;
        let mut records = Columns::default();
        for time in times {
            records.push(*time, Some(&b"k"[..]), Some(&b"v"[..]), []);
        }
        self.topics
            .append(self.partition(index), &records)
            .await
            .unwrap();
        offsets
            .zip(times)
            .map(|(offset, time)| ((index, offset), *time))
            .collect()
    }

    async fn history_of(&self, index: i32) -> HistoryOf {
        HistoryOf {
            topic: self.topics.topic(TOPIC).unwrap(),
            partition: self.partition(index),
            log_start: self.end(index).await,
            is_whole: true,
        }
    }

    /// Reads the partitions by turns, with buffers of a few records.
    async fn backfill(&self, reader: &dyn History, rng: &mut Rng) -> Times {
        let mut times = Times::new();
        let mut open = Vec::from_iter((0..PARTITIONS).map(|index| (index, Offset::ZERO)));
        let partitions = 1 << (14 + rng.below(6));
        while !open.is_empty() {
            let (index, from) = open.swap_remove(rng.index(open.len()));
            let mut of = self.history_of(index).await;
            of.topic.partitions = partitions;
            if let Some((records, next)) = reader.read(&of, from, rng.index(99)).await.unwrap() {
                let all = [&[from.0 - 1], &records.offsets[..], &[next.0]].concat();
                assert!(all.is_sorted_by(|a, b| a < b) && from < next, "{all:?}");
                let places = records.offsets.iter().map(|offset| (index, *offset));
                times.extend(places.zip(records.timestamps));
                open.push((index, next));
            }
        }
        times
    }

    async fn erase(&self, (index, offset): (i32, i64)) {
        let erasure = LakeErasure {
            rows: vec![(PartitionIndex(index), Offset(offset))],
            kept_snapshots: self.commit().await.content.kept_snapshots,
            ..LakeErasure::default()
        };
        let topic = self.topics.topic(TOPIC).unwrap();
        self.host().erase_lake_rows(&topic, erasure).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_backfill_over_shuffled_timestamps_equals_the_log() {
    const TIMES: [i64; 7] = [
        -DAY_MS - 500,
        -1,
        0,
        HOUR_MS,
        DAY_MS,
        3650 * DAY_MS,
        i64::MAX / 2,
    ];
    for seed in millstream_testing::seeds(1).iter() {
        let mut node = Node::new(seed, false).await;
        let mut rng = Rng(seed);
        let reader = node.store.lake.history();
        let mut model = Times::new();
        for (transform, period_ms) in [
            (Some("day"), Some(DAY_MS)),
            (None, None),
            (Some("hour"), Some(HOUR_MS)),
            (Some("month"), None),
        ] {
            node.partition_by(transform);
            for step in 0..5 {
                let index = rng.index(3) as i32;
                let times = [0; 12].map(|_| TIMES[rng.index(TIMES.len())]);
                model.extend(node.produce_at(index, &times).await);
                *node.store.faults.failure.lock() = Some(rng.below(20));
                node.restart().await;
                sleep(Duration::from_secs(2)).await;
                *node.store.faults.failure.lock() = None;
                node.commit().await;
                let end = node.end(index).await;
                match step {
                    1 => {
                        node.produce_at(index, &times).await;
                        node.commit().await;
                        node.topics.elect(TOPIC, index, end);
                    }
                    3 => {
                        let place = *model.keys().nth(rng.index(model.len())).unwrap();
                        model.remove(&place);
                        node.erase(place).await;
                    }
                    _ => node.topics.delete_before(TOPIC, index, end),
                }
                assert_eq!(node.commit().await.content.rows, model.len() as u64);
                sleep(Duration::from_secs(1)).await;
                let read = node.backfill(&*reader, &mut rng).await;
                assert_eq!(read, model, "seed {seed}, {transform:?}, step {step}");
            }
            let snapshot = node.store.snapshot().await;
            assert!(snapshot.files.len() <= 2 * TIMES.len(), "files are merged");
            for file in &snapshot.files {
                let period = |micros: i64| period_ms.map(|ms| micros.div_euclid(ms * 1000));
                let (first, last) = file.bounds["_timestamp"];
                assert_eq!(period(first), period(last));
            }
        }
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn retention_finds_old_rows_behind_a_file_that_the_log_has() {
    let node = Node::new(1, false).await;
    node.partition_by(Some("day"));
    node.produce_at(1, &[-9 * DAY_MS]).await;
    node.commit().await;
    node.produce_at(0, &[-DAY_MS, -2 * DAY_MS, -DAY_MS]).await;
    node.commit().await;
    node.topics.delete_before(TOPIC, 0, Offset(3));
    node.metadata.config.lock().lake_retention_ms = 0;
    assert_eq!(node.commit().await.content.rows, 1);
}

#[tokio::test(start_paused = true)]
async fn retention_reports_the_highest_removed_offset_of_an_unsorted_file() {
    let node = Node::new(1, false).await;
    node.partition_by(Some("day"));
    node.produce_at(0, &[-DAY_MS, -2 * DAY_MS, -DAY_MS]).await;
    node.commit().await;
    node.topics.delete_before(TOPIC, 0, Offset(3));
    node.partition_by(Some("month"));
    assert_eq!(node.commit().await.content.files, 1);
    node.metadata.config.lock().lake_retention_ms = 0;
    node.commit().await;
    let of = node.history_of(0).await;
    let start = node.store.lake.history().start(&of).await.unwrap();
    assert_eq!(start, Some(Offset(3)));
}

#[tokio::test(start_paused = true)]
async fn a_default_policy_of_compaction_removes_the_partitions() {
    let node = Node::new(1, false).await;
    node.partition_by(Some("day"));
    node.produce_at(0, &[0, DAY_MS, 0]).await;
    for (compact, files, rows) in [(false, 2, 3), (true, 1, 1), (false, 2, 3)] {
        node.metadata.config.lock().compact = compact;
        let content = node.commit().await.content;
        assert_eq!((content.files, content.rows), (files, rows));
        assert_eq!(node.rows().await, node.expected());
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_needs_no_more_requests_with_2000_files_than_with_20() {
    let node = Node::new(1, false).await;
    node.partition_by(Some("day"));
    let requests = || {
        let stats = node.store.store.counters.stats();
        stats.gets + stats.puts + stats.lists + stats.deletes
    };
    let mut counts = Vec::new();
    for days in [0..20, 21..2000] {
        let times = Vec::from_iter(days.clone().map(|day| day * DAY_MS));
        node.produce_at(0, &times).await;
        assert_eq!(node.commit().await.content.files as i64, days.end);
        let before = requests();
        node.produce_at(0, &[days.end * DAY_MS]).await;
        node.commit().await;
        counts.push(requests() - before);
    }
    println!("requests: {counts:?}");
    assert!(counts[1] <= counts[0] + 2, "{counts:?}");
}
