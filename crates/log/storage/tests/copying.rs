//! Copies a log to another data directory during appends, truncations and deletions, with random
//! seeds.
use crate::fixtures::id_in;
use bytes::Bytes;
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::{Disk, Random, Runtime, SeededRandom, SimDisk};
use millstream_storage::{
    EncodedProducerState, Log, Pace, Recovery, copy_folder, is_complete_copy, promote_copy,
};
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicConfig};
use std::path::Path;
use std::sync::Arc;

const UNIQUE: u128 = 0xabc;

fn config() -> Arc<TopicConfig> {
    Arc::new(TopicConfig {
        segment_bytes: 500,
        index_interval_bytes: 100,
        ..TopicConfig::default()
    })
}

fn batch(value: u64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(
        TimestampMs(i64::try_from(value % 1000).unwrap()),
        None,
        Some(&value.to_be_bytes()),
        [],
    );
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

async fn content(log: &Log) -> Vec<u8> {
    let mut from = log.local_start();
    let end = log.log_end();
    let mut all = Vec::new();
    while from < end {
        let slice = log.read(from, end, 1 << 20, true).await.unwrap();
        all.extend(slice.records.unwrap().read().await.unwrap());
        from = slice.next_offset;
    }
    all
}

async fn change(log: &Log, random: &SeededRandom, epoch: &mut i32) {
    let start = log.log_start();
    let end = log.log_end();
    let somewhere =
        start + i64::try_from(random.below(u64::try_from(end - start).unwrap() + 1)).unwrap();
    match random.below(12) {
        0 => drop(log.truncate_to(somewhere).await.unwrap()),
        1 => drop(log.delete_before(somewhere).await.unwrap()),
        2 => log.reset(somewhere).await.unwrap(),
        3 => *epoch += 1,
        4 => drop(log.roll().await.unwrap()),
        5 => log
            .write_producer_snapshot(end, Bytes::from_static(b"some"))
            .await
            .unwrap(),
        _ => {
            for _ in 0..random.below(12) {
                log.append(&[batch(random.next_u64())], LeaderEpoch(*epoch))
                    .await
                    .unwrap();
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_matches_a_log_that_changed_meanwhile() {
    let mut looks = 0;
    for seed in 0..200 {
        let random = SeededRandom::new(seed);
        let disk = Arc::new(SimDisk::new());
        let mut epoch = 0;
        let runtime = Runtime::simulated(seed, disk.clone());
        let pace = Pace::new(&runtime, runtime.tasks.shutdown(), f64::MAX);
        for dir in ["from", "to"] {
            disk.create_dir_durable(Path::new(dir)).await.unwrap();
        }
        let log = Log::open(runtime.clone(), id_in("from", 0), config(), Recovery::CLEAN)
            .await
            .unwrap();
        for _ in 0..random.below(8) {
            change(&log, &random, &mut epoch).await;
        }
        let mut copy = log.copy_into(Path::new("to"), UNIQUE).await.unwrap();
        for _ in 0..random.below(6) {
            // Some passes are stopped early.
            let ends_at = random.below(1000);
            let done = copy
                .catch_up(&pace, &|progress| progress.size < ends_at || ends_at > 500)
                .await
                .unwrap();
            looks += u64::from(done.is_some());
            for _ in 0..random.below(4) {
                change(&log, &random, &mut epoch).await;
            }
        }
        let folder = copy_folder(Path::new("to"), ("t", PartitionIndex(0)), UNIQUE);
        assert!(!is_complete_copy(&*disk, &folder).await.unwrap());
        let expected = content(&log).await;
        let epochs = log.epochs();
        let bounds = (log.log_start(), log.log_end());
        let known = EncodedProducerState {
            snapshot: Bytes::from_static(b"snapshot"),
            kept: Bytes::from_static(b"kept"),
        };
        let left = copy.finish(known).await.unwrap();
        assert!(
            log.append(&[batch(0)], LeaderEpoch(epoch)).await.is_err(),
            "it accepts no more appends"
        );
        // The copy must survive a power failure completely.
        let disk = Arc::new(disk.after_power_cut(|_| 0));
        assert!(
            is_complete_copy(&*disk, &folder).await.unwrap() && disk.exists(&left).await.unwrap()
        );
        promote_copy(&*disk, Path::new("to"), ("t", PartitionIndex(0)), UNIQUE)
            .await
            .unwrap();
        let runtime = Runtime::simulated(seed, disk.clone());
        let log = Log::open(runtime, id_in("to", 0), config(), Recovery::CLEAN)
            .await
            .unwrap();
        assert_eq!((log.log_start(), log.log_end()), bounds, "seed {seed}");
        assert!(
            content(&log).await == expected && log.epochs() == epochs,
            "seed {seed}"
        );
        assert_eq!(
            (
                log.recovery_report().segments_checked,
                log.take_producer_state()
            ),
            (0, Some((bounds.1, Bytes::from_static(b"kept"))))
        );
        log.append(&[batch(1)], LeaderEpoch(epoch)).await.unwrap();
    }
    assert!(looks > 200, "{looks}");
}
