//! Tests rolling by time, retention, replication, snapshots, remote storage and deletion.
use crate::fixtures::{batch, id};
use bytes::Bytes;
use millstream_record::{BatchBuilder, Codec, TimestampType, split};
use millstream_runtime::{Disk, Runtime, SimDisk};
use millstream_storage::{EpochEnd, Error, Log, LogId, Recovery, remove_deleted};
use millstream_types::{
    LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicConfig, TopicId, TopicPartition,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

fn config() -> TopicConfig {
    TopicConfig {
        segment_bytes: 1000,
        index_interval_bytes: 200,
        ..TopicConfig::default()
    }
}

async fn open(config: TopicConfig) -> (Arc<SimDisk>, Runtime, Log) {
    open_on(SimDisk::new(), config).await
}

async fn open_on(disk: SimDisk, config: TopicConfig) -> (Arc<SimDisk>, Runtime, Log) {
    let disk = Arc::new(disk);
    let runtime = Runtime::simulated(1, disk.clone());
    let log = Log::open(runtime.clone(), id(), Arc::new(config), Recovery::CLEAN)
        .await
        .unwrap();
    (disk, runtime, log)
}

async fn append(log: &Log, timestamps: impl IntoIterator<Item = i64>) {
    for timestamp in timestamps {
        log.append(&[batch(timestamp)], LeaderEpoch(0))
            .await
            .unwrap();
    }
}

/// Applies the retention settings and returns the log start offset.
async fn retain(log: &Log, now: i64, below: i64) -> Offset {
    let start = log
        .retained_from(TimestampMs(now), Offset(below))
        .await
        .unwrap();
    log.delete_before(start).await.unwrap()
}

#[tokio::test]
async fn a_segment_is_closed_when_its_first_batch_is_segment_ms_old() {
    let (_, _, log) = open(TopicConfig {
        segment_ms: 1000,
        segment_bytes: 1 << 20,
        ..config()
    })
    .await;
    append(&log, [0, 500, 1000]).await;
    assert_eq!(log.segment_count(), 1);
    append(&log, [1001]).await;
    assert_eq!(log.segment_count(), 2);
    append(&log, [1002]).await;
    assert_eq!(log.segment_count(), 2);
}

#[tokio::test]
async fn a_quiet_segment_is_overdue_for_compaction_and_uploads() {
    for (compact, remote_storage_enable, expected) in [
        (true, false, [false, true, true]),
        (false, true, [false, false, true]),
        (false, false, [false, false, false]),
    ] {
        let (_, runtime, log) = open(TopicConfig {
            compact,
            remote_storage_enable,
            max_compaction_lag_ms: 1000,
            segment_ms: 2000,
            ..config()
        })
        .await;
        let written = runtime.clock.now().0;
        append(&log, [written]).await;
        let is_overdue = |waited| log.is_active_overdue(TimestampMs(written + waited));
        assert_eq!([1000, 1001, 2001].map(is_overdue), expected);
        log.roll().await.unwrap();
        assert!(!is_overdue(9000));
    }
}

#[tokio::test]
async fn retention_moves_the_log_start_durably() {
    let (_, runtime, log) = open(TopicConfig {
        retention_ms: 1000,
        retention_from_arrival: false,
        ..config()
    })
    .await;
    append(&log, (0..30).map(|number| number * 100)).await;
    let closed = log.closed_segments().await.unwrap();
    let now = closed[1].max_timestamp.0 + 1001;
    // Records above the high watermark are never deleted.
    assert_eq!(retain(&log, now, 3).await, Offset(0));
    assert_eq!(retain(&log, now, 30).await, closed[2].base);
    assert_eq!(
        (log.log_start(), log.local_start()),
        (closed[2].base, closed[2].base)
    );
    assert!(matches!(
        log.read(Offset(0), Offset(30), 100, true).await,
        Err(Error::OutOfRange { .. })
    ));
    log.close(None).await.unwrap();
    let log = Log::open(runtime, id(), Arc::new(config()), Recovery::CLEAN)
        .await
        .unwrap();
    assert_eq!(
        (log.log_start(), log.log_end()),
        (closed[2].base, Offset(30))
    );
    assert_eq!(
        log.epochs().iter().collect::<Vec<_>>(),
        [(LeaderEpoch(0), closed[2].base)]
    );
}

#[tokio::test(start_paused = true)]
async fn the_age_of_a_record_counts_from_its_arrival_at_the_earliest() {
    const DAY_MS: i64 = 86_400_000;
    // The timestamp and the last day of the record, both in days after its arrival.
    for (timestamp, last_day) in [(-30, 7), (0, 7), (1, 8)] {
        let (_, runtime, log) = open(TopicConfig::default()).await;
        // The age of the segment does not count.
        runtime.clock.sleep(Duration::from_secs(3_600)).await;
        let arrived = runtime.clock.now().0;
        append(&log, [arrived + timestamp * DAY_MS]).await;
        let end = arrived + last_day * DAY_MS;
        assert_eq!(retain(&log, end, 1).await, Offset(0), "{timestamp}");
        assert_eq!(retain(&log, end + 1, 1).await, Offset(1), "{timestamp}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_flow_of_records_with_one_old_timestamp_expires_too() {
    let (_, runtime, log) = open(TopicConfig::default()).await;
    for _ in 0..5 {
        append(&log, [1]).await;
        runtime.clock.sleep(Duration::from_secs(3 * 86_400)).await;
    }
    assert_eq!(retain(&log, runtime.clock.now().0, 5).await, Offset(3));
}

#[tokio::test]
async fn segments_without_timestamps_expire_by_their_last_write() {
    let (_, runtime, log) = open(TopicConfig {
        retention_ms: 1000,
        ..config()
    })
    .await;
    append(&log, [-1; 30]).await;
    let written = runtime.clock.now().0;
    assert_eq!(retain(&log, written + 500, 30).await, Offset(0));
    assert_eq!(retain(&log, written + 5_000, 30).await, Offset(30));
}

#[tokio::test]
async fn a_time_index_that_does_not_fit_is_rebuilt() {
    let (disk, runtime, log) = open(config()).await;
    append(&log, (1..40).map(|number| number * 100)).await;
    log.close(None).await.unwrap();
    let times: Vec<PathBuf> = disk.files().into_iter().map(|(path, _)| path).collect();
    let times: Vec<PathBuf> = times
        .into_iter()
        .filter(|path| path.extension().is_some_and(|end| end == "timeindex"))
        .collect();
    assert!(times.len() > 3);
    for damage in 0..4 {
        let mut sound = Vec::new();
        for path in &times {
            let content = disk.read(path).await.unwrap();
            let damaged = match damage {
                0 => Bytes::from(vec![0; content.len()]),
                1 => Bytes::new(),
                2 => content.slice(..content.len() / 24 * 12),
                // The first entry has a later offset than its timestamp.
                _ => [
                    &content[..8],
                    &content[content.len() - 4..],
                    &content[12.min(content.len())..],
                ]
                .concat()
                .into(),
            };
            disk.write_atomic(path, damaged).await.unwrap();
            sound.push(content);
        }
        let log = Log::open(runtime.clone(), id(), Arc::new(config()), Recovery::CLEAN)
            .await
            .unwrap();
        for number in 1..40 {
            for time in [number * 100 - 99, number * 100] {
                let found = log.offset_for_time(TimestampMs(time)).await.unwrap();
                assert_eq!(
                    found,
                    Some((Offset(number - 1), TimestampMs(number * 100))),
                    "{damage}: {time}"
                );
            }
        }
        assert_eq!(log.offset_for_time(TimestampMs(3_901)).await.unwrap(), None);
        let largest = log.offset_of_max_timestamp().await.unwrap();
        assert_eq!(largest, Some((Offset(38), TimestampMs(3_900))), "{damage}");
        log.close(None).await.unwrap();
        for (path, content) in times.iter().zip(sound) {
            disk.write_atomic(path, content).await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_empty_segment_keeps_the_end_of_an_expired_log() {
    let (disk, runtime, log) = open(TopicConfig {
        retention_ms: 1000,
        retention_from_arrival: false,
        ..config()
    })
    .await;
    append(&log, 0..20).await;
    retain(&log, 1_000_000, 20).await;
    assert_eq!(
        (
            log.log_start(),
            log.log_end(),
            log.size(),
            log.segment_count()
        ),
        (Offset(20), Offset(20), 0, 1)
    );
    drop((log, runtime));
    let log = Log::open(
        Runtime::simulated(2, disk),
        id(),
        Arc::new(config()),
        Recovery::KILLED,
    )
    .await
    .unwrap();
    assert_eq!((log.log_start(), log.log_end()), (Offset(20), Offset(20)));
}

#[tokio::test]
async fn segments_beyond_retention_bytes_are_deleted() {
    let (_, _, log) = open(TopicConfig {
        retention_bytes: 2500,
        retention_ms: -1,
        ..config()
    })
    .await;
    append(&log, 0..40).await;
    let before = log.size();
    retain(&log, 0, 40).await;
    let largest = log
        .closed_segments()
        .await
        .unwrap()
        .iter()
        .map(|closed| closed.size)
        .max()
        .unwrap();
    assert!(
        log.size() >= 2500 && log.size() < 2500 + largest && before > log.size(),
        "{} of {before}",
        log.size()
    );
}

#[tokio::test]
async fn a_compacted_topic_ignores_retention() {
    let (_, _, log) = open(TopicConfig {
        delete: false,
        compact: true,
        retention_ms: 1,
        ..config()
    })
    .await;
    append(&log, 0..20).await;
    assert_eq!(retain(&log, 1_000_000, 20).await, Offset(0));
}

#[tokio::test]
async fn local_segments_include_the_active_one() {
    let (_, _, log) = open(config()).await;
    append(&log, 0..20).await;
    let all = log.local_segments().await.unwrap();
    let closed = log.closed_segments().await.unwrap();
    assert_eq!(all.len(), closed.len() + 1);
    for (segment, closed) in all.iter().zip(&closed) {
        let told = (
            segment.base,
            segment.next,
            segment.size,
            segment.max_timestamp,
        );
        assert_eq!(
            told,
            (closed.base, closed.next, closed.size, closed.max_timestamp)
        );
    }
    assert_eq!(
        all.iter().map(|segment| segment.size).sum::<u64>(),
        log.size()
    );
    assert_eq!(all.last().unwrap().next, log.log_end());
}

#[tokio::test]
async fn deleting_offloaded_segments_keeps_the_log_start() {
    let (_, runtime, log) = open(TopicConfig {
        remote_storage_enable: true,
        retention_ms: 1,
        ..config()
    })
    .await;
    append(&log, 0..20).await;
    assert_eq!(retain(&log, 1_000_000, 20).await, Offset(0));
    let closed = log.closed_segments().await.unwrap();
    assert_eq!(log.delete_local_before(closed[1].next).await.unwrap(), 2);
    assert_eq!(
        (log.log_start(), log.local_start()),
        (Offset(0), closed[2].base)
    );
    assert!(matches!(
        log.read(Offset(0), Offset(20), 100, true).await,
        Err(Error::NotLocal { .. })
    ));
    log.close(None).await.unwrap();
    let config = TopicConfig {
        remote_storage_enable: true,
        ..config()
    };
    let log = Log::open(runtime, id(), Arc::new(config), Recovery::CLEAN)
        .await
        .unwrap();
    assert_eq!(
        (log.log_start(), log.local_start()),
        (Offset(0), closed[2].base)
    );
    // DeleteRecords can specify an offset that exists only in remote storage.
    assert_eq!(log.delete_before(Offset(1)).await.unwrap(), Offset(1));
    assert_eq!(log.local_start(), closed[2].base);
}

#[tokio::test]
async fn total_retention_applies_when_copying_is_disabled() {
    let config = TopicConfig {
        remote_storage_enable: true,
        remote_log_copy_disable: true,
        retention_ms: 1,
        ..config()
    };
    let (_, _, log) = open(config).await;
    append(&log, 0..20).await;
    let closed = log.closed_segments().await.unwrap();
    let start = retain(&log, 1_000_000_000_000_000, 20).await;
    assert!(
        start >= closed.last().unwrap().next,
        "nobody else would ever delete it"
    );
    assert_eq!(log.local_start(), start);
}

#[tokio::test]
async fn a_follower_takes_batches_as_they_are() {
    let (_, _, leader) = open(config()).await;
    let (_, _, follower) = open(config()).await;
    append(&leader, 0..3).await;
    leader.append(&[batch(3)], LeaderEpoch(4)).await.unwrap();
    let slice = leader
        .read(Offset(0), Offset(4), 1 << 20, true)
        .await
        .unwrap();
    let batches = split(slice.records.unwrap().read().await.unwrap()).unwrap();
    follower.append_replicated(&batches).await.unwrap();
    assert_eq!(follower.epochs(), leader.epochs());
    assert_eq!(
        follower.epoch_end(LeaderEpoch(2)),
        Some(EpochEnd {
            epoch: LeaderEpoch(0),
            end_offset: Offset(3)
        })
    );
    let again = follower.append_replicated(&batches).await.unwrap_err();
    assert!(
        matches!(
            again,
            Error::OutOfOrder {
                expected: Offset(4),
                found: Offset(0)
            }
        ),
        "{again}"
    );
    follower.reset(Offset(50)).await.unwrap();
    assert_eq!(
        (
            follower.log_start(),
            follower.log_end(),
            follower.epochs().latest()
        ),
        (Offset(50), Offset(50), None)
    );
}

#[tokio::test]
async fn a_read_passes_the_gap_at_which_a_follower_has_rolled() {
    let (_, _, log) = open(config()).await;
    for offset in (0..2000).step_by(10) {
        let parts = batch(1).with_offsets(Offset(offset), LeaderEpoch(0), None);
        log.append_replicated(&split(parts.concat().into()).unwrap())
            .await
            .unwrap();
    }
    let base = log.segment_bases(Offset(1))[0];
    let slice = log.read(base + -9, log.log_end(), 1, true).await.unwrap();
    assert_eq!(slice.first_offset, base);
}

#[tokio::test]
async fn epochs_never_decrease() {
    let (_, _, log) = open(config()).await;
    log.append(&[batch(0)], LeaderEpoch(4)).await.unwrap();
    let stale = log.append(&[batch(1)], LeaderEpoch(3)).await.unwrap_err();
    assert!(
        matches!(
            stale,
            Error::StaleEpoch {
                given: LeaderEpoch(3),
                newest: LeaderEpoch(4)
            }
        ),
        "{stale}"
    );
    let [head, rest] = batch(1).with_offsets(Offset(1), LeaderEpoch(3), None);
    let replicated = split([head, rest].concat().into()).unwrap();
    assert!(matches!(
        log.append_replicated(&replicated).await,
        Err(Error::StaleEpoch { .. })
    ));
    assert_eq!(log.log_end(), Offset(1));
}

#[tokio::test]
async fn truncation_at_the_log_end_removes_an_epoch_without_records() {
    let (_, _, log) = open(config()).await;
    log.append(&[batch(0)], LeaderEpoch(1)).await.unwrap();
    log.assign_epoch(LeaderEpoch(2)).await.unwrap();
    assert_eq!(log.truncate_to(Offset(1)).await.unwrap(), Offset(1));
    assert_eq!(log.latest_epoch(), Some(LeaderEpoch(1)));
}

#[tokio::test]
async fn log_append_time_follows_the_topic_config() {
    let (_, _, log) = open(TopicConfig {
        log_append_time: true,
        ..config()
    })
    .await;
    let appended = log.append(&[batch(5)], LeaderEpoch(0)).await.unwrap();
    let slice = log.read(Offset(0), Offset(1), 1 << 20, true).await.unwrap();
    let stored = &split(slice.records.unwrap().read().await.unwrap()).unwrap()[0];
    stored.check_crc().unwrap();
    assert_eq!(stored.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(Some(stored.max_timestamp()), appended.append_time);
}

#[tokio::test]
async fn retention_and_truncation_remove_snapshots() {
    let (_, _, log) = open(config()).await;
    append(&log, 0..20).await;
    let bases: Vec<Offset> = log
        .closed_segments()
        .await
        .unwrap()
        .iter()
        .map(|closed| closed.next)
        .collect();
    for base in &bases {
        log.write_producer_snapshot(*base, Bytes::from(format!("at {base}")))
            .await
            .unwrap();
    }
    let (at, content) = log.producer_snapshot(bases[1] + 1).await.unwrap().unwrap();
    assert_eq!(
        (at, content),
        (bases[1], Bytes::from(format!("at {}", bases[1])))
    );
    log.truncate_to(bases[1] + 1).await.unwrap();
    assert_eq!(log.producer_snapshots().await.unwrap(), bases[..2]);
    log.delete_before(bases[1]).await.unwrap();
    assert_eq!(log.producer_snapshots().await.unwrap(), [bases[1]]);
}

#[tokio::test]
async fn flush_is_due_by_records() {
    let (_, _, log) = open(TopicConfig {
        flush_messages: 3,
        ..config()
    })
    .await;
    append(&log, 0..2).await;
    assert!(!log.flush_due());
    append(&log, 2..3).await;
    assert!(log.flush_due());
    log.flush().await.unwrap();
    assert!(!log.flush_due());
    assert_eq!(log.recovery_point(), Offset(3));
}

#[tokio::test]
async fn a_deleted_log_frees_its_name_and_readers_end_cleanly() {
    let (disk, runtime, log) = open(config()).await;
    append(&log, 0..5).await;
    let reading = log
        .read(Offset(0), Offset(5), 1 << 20, true)
        .await
        .unwrap()
        .records
        .unwrap();
    log.delete().await.unwrap();
    assert!(!disk.exists(Path::new("data/t-0")).await.unwrap());
    assert!(reading.read().await.is_ok());
    assert!(matches!(
        log.append(&[batch(1)], LeaderEpoch(0)).await,
        Err(Error::Deleted { .. })
    ));
    assert!(matches!(
        log.read(Offset(0), Offset(5), 1, true).await,
        Err(Error::Deleted { .. })
    ));
    let again = Log::open(runtime.clone(), id(), Arc::new(config()), Recovery::CLEAN)
        .await
        .unwrap();
    assert_eq!(again.log_end(), Offset(0));
    assert!(runtime.tasks.stop_and_wait(Duration::from_secs(10)).await);
    assert!(
        disk.files()
            .iter()
            .all(|(path, _)| path.starts_with("data/t-0")),
        "{:?}",
        disk.files()
    );
    disk.create_dir_all(Path::new(
        "data/t-1.00000000000000000000000000000001-delete",
    ))
    .await
    .unwrap();
    assert_eq!(
        remove_deleted(&runtime, Path::new("data"), &[])
            .await
            .unwrap(),
        1
    );
}

#[tokio::test]
async fn a_deletion_waits_for_a_running_flush_and_ends_later_ones() {
    let (_, _, log) = open_on(SimDisk::slow(), config()).await;
    append(&log, 0..5).await;
    let (running, deleted, flushed) = tokio::join!(biased; log.flush(), log.delete(), log.flush());
    running.unwrap();
    deleted.unwrap();
    assert!(matches!(flushed, Err(Error::Deleted { .. })), "{flushed:?}");
}

#[tokio::test]
async fn another_topics_folder_is_refused() {
    let (_, runtime, log) = open(config()).await;
    log.close(None).await.unwrap();
    let other: TopicId = "AAAAAAAAAAAAAAAAAAAAAQ".parse().unwrap();
    let id = LogId {
        partition: TopicPartition::new(other, PartitionIndex(0)),
        ..id()
    };
    let error = Log::open(runtime, id, Arc::new(config()), Recovery::CLEAN)
        .await
        .map(|_| ())
        .unwrap_err();
    assert!(
        matches!(error, Error::WrongTopic { expected, .. } if expected == other),
        "{error}"
    );
}

#[tokio::test]
async fn an_oversized_batch_error_names_the_limit() {
    let (_, _, log) = open(TopicConfig {
        segment_bytes: 100,
        ..config()
    })
    .await;
    let error = log.append(&[batch(0)], LeaderEpoch(0)).await.unwrap_err();
    assert!(error.to_string().contains("segment.bytes"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn jitter_closes_segments_at_different_times_also_after_a_restart() {
    let config = || {
        Arc::new(TopicConfig {
            segment_ms: 1000,
            segment_jitter_ms: 1000,
            ..TopicConfig::default()
        })
    };
    let mut early = 0;
    for seed in 0..20 {
        let disk = Arc::new(SimDisk::new());
        let runtime = Runtime::simulated(seed, disk.clone());
        let log = Log::open(runtime.clone(), id(), config(), Recovery::CLEAN)
            .await
            .unwrap();
        let at = |time: i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(TimestampMs(time), None, Some(b"v"), []);
            [builder.build(Offset(0), LeaderEpoch(0)).unwrap()]
        };
        log.append(&at(10_000), LeaderEpoch(0)).await.unwrap();
        log.close(None).await.unwrap();
        let log = Log::open(runtime, id(), config(), Recovery::CLEAN)
            .await
            .unwrap();
        early += usize::from(
            log.append(&at(10_500), LeaderEpoch(0))
                .await
                .unwrap()
                .rolled,
        );
        assert!(early > 0 || log.segment_count() == 1);
        log.append(&at(11_600), LeaderEpoch(0)).await.unwrap();
        assert!(log.segment_count() > 1, "never later than segment.ms");
    }
    assert!((3..18).contains(&early), "{early} of 20");
}
