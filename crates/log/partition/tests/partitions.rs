//! Partitions on a disk: appends, reads, idempotence, restarts, full disks, deletion and waiting.

mod cold_reads;
mod group_commit;
mod record_check;
mod restarts;

use crate::node;
use crate::node::{
    Node, T0, TOPIC, add_topic, at, batch, file, image, led_in, pairs, read_all, sequenced, set,
    values,
};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::Record;
use millstream_partition::{
    AbortedTxn, AppendOptions, ColdError, ColdReader, Error, Isolation, OffsetAt, Origin,
    ReadRequest, TimeQuery,
};
use millstream_record::Batch;
use millstream_replica::Error as Refused;
use millstream_runtime::{Fault, Publish, Runtime, SimDisk};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicId, TopicPartition};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

fn disk() -> Arc<SimDisk> {
    Arc::new(SimDisk::new())
}

#[tokio::test(start_paused = true)]
async fn appended_records_are_read_with_their_offsets() {
    let node = Node::start(&disk(), image(&[])).await;
    let first = node.append(batch(&["a", "b"])).await.unwrap();
    let second = node.append(batch(&["c"])).await.unwrap();
    assert_eq!(
        (first.base_offset, first.next_offset),
        (Offset(0), Offset(2))
    );
    assert_eq!(
        (second.base_offset, second.append_time, second.duplicate),
        (Offset(2), None, false)
    );
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b", "c"]));
    let bounds = node.t0().bounds();
    assert_eq!(
        (bounds.log_start, bounds.high_watermark, bounds.log_end),
        (Offset(0), Offset(3), Offset(3))
    );
    assert!(bounds.is_leader);
}

#[tokio::test(start_paused = true)]
async fn reads_end_at_the_high_watermark_and_check_their_range() {
    let node = Node::start(&disk(), image(&[])).await;
    node.append(batch(&["a"])).await.unwrap();
    let end = node
        .t0()
        .read(ReadRequest::new(Offset(1), 100))
        .await
        .unwrap();
    assert_eq!((end.len, end.records.len()), (0, 0));
    for outside in [-1, 2] {
        let error = node
            .t0()
            .read(ReadRequest::new(Offset(outside), 100))
            .await
            .unwrap_err();
        assert!(
            matches!(
                error,
                Error::Replica {
                    source: Refused::OffsetOutOfRange { .. },
                    ..
                }
            ),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn max_bytes_limits_a_read_except_its_first_batch() {
    let node = Node::start(&disk(), image(&[])).await;
    for value in ["a", "b", "c"] {
        node.append(batch(&[value])).await.unwrap();
    }
    let size = batch(&["a"]).size();
    let read = |max_bytes, at_least_one| {
        let handle = node.t0();
        async move {
            handle
                .read(ReadRequest {
                    max_bytes,
                    at_least_one,
                    ..ReadRequest::new(Offset(0), 0)
                })
                .await
                .unwrap()
                .len
        }
    };
    assert_eq!(read(2 * size, false).await, 2 * size);
    assert_eq!(read(size - 1, true).await, size);
    assert_eq!(read(size - 1, false).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_retried_batch_is_deduplicated() {
    let node = Node::start(&disk(), image(&[])).await;
    let first = node.append(sequenced(9, 0, 0, &["a", "b"])).await.unwrap();
    node.append(sequenced(9, 0, 2, &["c"])).await.unwrap();
    let again = node.append(sequenced(9, 0, 0, &["a", "b"])).await.unwrap();
    assert_eq!(
        (again.base_offset, again.duplicate),
        (first.base_offset, true)
    );
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b", "c"]));
}

#[tokio::test(start_paused = true)]
async fn a_gap_in_a_producers_sequence_is_refused() {
    let node = Node::start(&disk(), image(&[])).await;
    node.append(sequenced(9, 0, 0, &["a"])).await.unwrap();
    let error = node.append(sequenced(9, 0, 2, &["c"])).await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::Producer {
                source: millstream_txn::Error::OutOfOrderSequence { .. },
                ..
            }
        ),
        "{error}"
    );
    node.append(sequenced(9, 1, 0, &["b"])).await.unwrap();
    let fenced = node.append(sequenced(9, 0, 1, &["x"])).await.unwrap_err();
    assert_eq!(fenced.kind(), ErrorKind::Fenced);
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b"]));
}

#[tokio::test(start_paused = true)]
async fn several_batches_of_one_producer_in_one_append_follow_each_other() {
    let node = Node::start(&disk(), image(&[])).await;
    let options = AppendOptions::new(Origin::Internal);
    let both = vec![sequenced(9, 0, 0, &["a"]), sequenced(9, 0, 1, &["b"])];
    assert_eq!(
        node.t0()
            .append(both.clone(), options)
            .await
            .unwrap()
            .next_offset,
        Offset(2)
    );
    assert!(node.t0().append(both, options).await.unwrap().duplicate);
    let gap = vec![sequenced(9, 0, 2, &["c"]), sequenced(9, 0, 4, &["e"])];
    assert!(node.t0().append(gap, options).await.is_err());
    assert_eq!(
        values(&node.t0(), 0).await,
        pairs(&["a", "b"]),
        "an append must be atomic"
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_fails_only_the_append() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    node.append(sequenced(9, 0, 0, &["a"])).await.unwrap();
    disk.set_fault(Some(Fault::Full));
    let error = node.append(sequenced(9, 0, 1, &["b"])).await.unwrap_err();
    assert!(matches!(error, Error::Storage { .. }), "{error}");
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a"]));
    let refusal = || node.partitions.folders()[0].refusal.clone();
    assert!(
        refusal().is_some_and(|cause| cause.contains("free some space")),
        "{:?}",
        refusal()
    );
    node.partitions.reopen_failed_now().await;
    assert!(refusal().is_some(), "it is still full");
    disk.set_fault(None);
    node.append(sequenced(9, 0, 1, &["b"])).await.unwrap();
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b"]));
    node.partitions.reopen_failed_now().await;
    assert_eq!(refusal(), None);
}

#[tokio::test(start_paused = true)]
async fn a_small_batch_does_not_overtake_the_refused_first_one_of_its_producer() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    disk.set_fault(Some(Fault::NearlyFull(1_000)));
    let large = "x".repeat(2_000);
    let batches = [sequenced(9, 0, 0, &[&large]), sequenced(9, 0, 1, &["b"])];
    for batch in batches.clone() {
        assert!(node.append(batch).await.unwrap_err().kind().is_retriable());
    }
    disk.set_fault(None);
    for batch in batches {
        node.append(batch).await.unwrap();
    }
    assert_eq!(values(&node.t0(), 0).await, pairs(&[&large, "b"]));
}

#[tokio::test(start_paused = true)]
async fn a_disk_without_room_for_a_large_batch_refuses_writes_until_it_has_room() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    node.append(sequenced(9, 0, 0, &["a"])).await.unwrap();
    disk.set_fault(Some(Fault::NearlyFull(300 << 10)));
    let large = "x".repeat(400 << 10);
    node.append(sequenced(9, 0, 1, &[&large]))
        .await
        .unwrap_err();
    let refusal = || node.partitions.folders()[0].refusal.clone();
    node.partitions.reopen_failed_now().await;
    assert!(
        refusal().is_some_and(|cause| cause.contains("307200 bytes are free")),
        "{:?}",
        refusal()
    );
    node.append(sequenced(9, 0, 1, &["b"])).await.unwrap();
    disk.set_fault(Some(Fault::NearlyFull(1 << 20)));
    node.partitions.reopen_failed_now().await;
    assert_eq!(refusal(), None);
    node.append(sequenced(9, 0, 2, &[&large])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn internal_readers_resume_at_the_new_log_start() {
    let node = Node::start(&disk(), image(&[("segment.bytes", "100")])).await;
    for value in ["a", "b", "c"] {
        node.append(batch(&[value])).await.unwrap();
    }
    // Retention and DeleteRecords move the start of the log before they update the replica.
    node.t0().log().delete_before(Offset(2)).await.unwrap();
    let (batches, bounds) = node.t0().read_committed(Offset(0), 1_000).await.unwrap();
    let offsets: Vec<Offset> = batches.iter().map(Batch::base_offset).collect();
    assert_eq!((offsets, bounds.log_start), (vec![Offset(2)], Offset(2)));
}

#[tokio::test(start_paused = true)]
async fn internal_readers_get_all_but_damaged_batches() {
    for damaged in [0, 1, 2, 3] {
        let disk = disk();
        // A segment holds two batches, so the last two of the four are in the active segment.
        let node = Node::start(&disk, image(&[("segment.bytes", "150")])).await;
        for value in ["a", "b", "c", "d"] {
            node.append(batch(&[value])).await.unwrap();
        }
        let bases = node.t0().log().segment_bases(Offset(0));
        assert_eq!(bases, [Offset(0), Offset(2)]);
        let file = format!("data/t-0/{:020}.log", damaged / 2 * 2);
        let size = batch(&["a"]).size();
        assert!(disk.flip(
            std::path::Path::new(&file),
            usize::try_from(damaged % 2).unwrap() * size + 65,
            1
        ));
        let mut at = Offset(0);
        let mut read = Vec::new();
        let mut refused = Vec::new();
        while at < Offset(4) {
            match node.t0().read_committed(at, 1_000).await {
                Ok((batches, _)) => {
                    read.extend(batches.iter().map(|batch| batch.base_offset().0));
                    at = batches.last().unwrap().next_offset();
                }
                Err(error) => {
                    let offsets = error.damaged_offsets().unwrap_or_else(|| panic!("{error}"));
                    assert!(error.to_string().contains("millstream log"), "{error}");
                    refused.extend(offsets.start.0..offsets.end.0);
                    at = offsets.end;
                }
            }
        }
        assert_eq!(
            (read, refused),
            (
                (0..4).filter(|offset| *offset != damaged).collect(),
                vec![damaged]
            )
        );
        let told = node.t0().log().damage_count();
        assert_eq!(told, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_oversized_batch_fails_alone() {
    let node = Node::start(&disk(), image(&[("segment.bytes", "200")])).await;
    let large = "x".repeat(500);
    let handle = node.t0();
    let options = AppendOptions::new(Origin::Internal);
    let (one, two, three) = tokio::join!(
        handle.append(vec![batch(&["a"])], options),
        handle.append(vec![batch(&[&large])], options),
        handle.append(vec![batch(&["b"])], options),
    );
    assert!(one.is_ok() && three.is_ok());
    assert_eq!(two.unwrap_err().kind(), ErrorKind::Invalid);
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b"]));
}

#[tokio::test(start_paused = true)]
async fn waiting_readers_wake_on_new_records() {
    let node = Node::start(&disk(), image(&[])).await;
    let handle = node.t0();
    let (waited, appended) = tokio::join!(handle.readable(Offset(0)), node.append(batch(&["a"])));
    waited.unwrap();
    appended.unwrap();
    tokio::time::timeout(Duration::from_secs(1), handle.readable(Offset(1)))
        .await
        .expect_err("nothing is there yet");
}

#[tokio::test(start_paused = true)]
async fn deleting_a_topic_fails_waiters_and_removes_its_folder() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    let handle = node.t0();
    node.append(batch(&["a"])).await.unwrap();
    let waiting = handle.readable(Offset(1));
    let (waited, ()) = tokio::join!(
        waiting,
        node.decide(&[Record::RemoveTopic { topic: TOPIC }])
    );
    assert!(matches!(waited, Err(Error::Closed { .. })));
    let error = handle
        .append(vec![batch(&["b"])], AppendOptions::new(Origin::Client))
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Closed { .. }), "{error}");
    assert!(matches!(
        node.partitions.get(T0),
        Err(Error::NotHere { .. })
    ));
    node.stop().await;
    assert_eq!(
        disk.files()
            .iter()
            .filter(|(path, _)| path.starts_with("data/t-0"))
            .count(),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn a_topic_recreated_during_downtime_starts_empty() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    node.append(batch(&["old"])).await.unwrap();
    node.stop().await;
    let other = TopicId(Uuid::from_u128(0x7002));
    let mut again = image(&[]);
    again.replay(&Record::RemoveTopic { topic: TOPIC }).unwrap();
    add_topic(&mut again, other, "t", &[]);
    let node = Node::start(&disk, again).await;
    let handle = node
        .partitions
        .get(TopicPartition::new(other, T0.partition))
        .unwrap();
    assert_eq!(handle.bounds().log_end, Offset(0));
    let is_kept = |path: &std::path::Path| {
        path.to_string_lossy()
            .ends_with("-stray/00000000000000000000.log")
    };
    assert!(
        disk.files()
            .iter()
            .any(|(path, len)| is_kept(path) && *len > 0),
        "the old folder is set aside, not deleted"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_is_opened_with_its_options() {
    let node = Node::start(&disk(), image(&[])).await;
    let id = TopicId(Uuid::from_u128(0x7003));
    let mut next = image(&[]);
    add_topic(&mut next, id, "u", &[]);
    let partition = TopicPartition::new(id, T0.partition);
    assert!(matches!(
        node.partitions.get(partition),
        Err(Error::NotHere { .. })
    ));
    let limit = Duration::from_secs(5);
    let (ready, _) = tokio::join!(node.partitions.ready(partition, limit), async {
        node.image.publish(Arc::new(next))
    });
    let handle = ready.unwrap();
    assert_eq!(handle.validation_rules().batch_bytes_max, 1_048_588);
    node.decide(&[set(id, "max.message.bytes", "500")]).await;
    assert_eq!(handle.validation_rules().batch_bytes_max, 500);
}

#[tokio::test(start_paused = true)]
async fn epochs_are_checked_and_begin_where_the_log_ends() {
    let node = Node::start(&disk(), image(&[])).await;
    node.append(batch(&["a", "b"])).await.unwrap();
    node.decide(&[led_in(3)]).await;
    node.append(batch(&["c"])).await.unwrap();
    let handle = node.t0();
    let epochs: Vec<i32> = read_all(&handle, 0)
        .await
        .iter()
        .map(|batch| batch.partition_leader_epoch().0)
        .collect();
    assert_eq!(epochs, [0, 3]);
    let end = |epoch| {
        handle
            .epoch_end(LeaderEpoch(3), LeaderEpoch(epoch))
            .map(|end| (end.epoch.0, end.end_offset.0))
    };
    assert_eq!(end(0).unwrap(), (0, 2));
    assert_eq!(end(2).unwrap(), (0, 2));
    assert_eq!(end(3).unwrap(), (3, 3));
    assert_eq!(end(4).unwrap(), (-1, -1));
    let ask = |epoch| {
        handle.read(ReadRequest {
            leader_epoch: LeaderEpoch(epoch),
            ..ReadRequest::new(Offset(0), 100)
        })
    };
    assert!(matches!(
        ask(0).await,
        Err(Error::Replica {
            source: Refused::FencedEpoch { .. },
            ..
        })
    ));
    assert!(matches!(
        ask(4).await,
        Err(Error::Replica {
            source: Refused::UnknownEpoch { .. },
            ..
        })
    ));
    assert!(ask(3).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn deleted_records_are_gone_for_readers() {
    let disk = disk();
    let node = Node::start(&disk, image(&[])).await;
    for value in ["a", "b", "c"] {
        node.append(batch(&[value])).await.unwrap();
    }
    assert_eq!(
        node.t0().delete_records(Offset(2)).await.unwrap(),
        Offset(2)
    );
    assert_eq!(node.t0().bounds().log_start, Offset(2));
    assert!(
        node.t0()
            .read(ReadRequest::new(Offset(1), 100))
            .await
            .is_err()
    );
    assert!(
        node.t0().delete_records(Offset(4)).await.is_err(),
        "beyond the high watermark"
    );
    assert_eq!(
        node.t0().delete_records(Offset::NONE).await.unwrap(),
        Offset(3)
    );
    node.stop().await;
    let node = Node::start(&disk, image(&[])).await;
    assert_eq!(node.t0().bounds().log_start, Offset(3));
    assert_eq!(
        node.append(batch(&["d"])).await.unwrap().base_offset,
        Offset(3)
    );
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_expired_segments() {
    let overrides = [("segment.bytes", "150"), ("retention.ms", "60000")];
    let node = Node::start(&disk(), image(&overrides)).await;
    let now = node.runtime.clock.now().0;
    for index in 0..6 {
        node.append(at(now + index, &["x"])).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    let later = node.runtime.clock.now().0;
    node.append(at(later, &["y"])).await.unwrap();
    node.partitions.retain_now().await;
    assert_eq!(
        values(&node.t0(), node.t0().bounds().log_start.0).await,
        [(6, "y".to_owned())]
    );
}

#[tokio::test(start_paused = true)]
async fn offsets_are_found_by_time() {
    let node = Node::start(&disk(), image(&[])).await;
    for time in [100, 300, 200] {
        node.append(at(time, &["x"])).await.unwrap();
    }
    let handle = node.t0();
    let find = |query| {
        let handle = handle.clone();
        async move {
            handle
                .offset_for_time(query, LeaderEpoch::NONE)
                .await
                .unwrap()
                .map(|at| (at.offset.0, at.timestamp.0))
        }
    };
    assert_eq!(find(TimeQuery::At(TimestampMs(101))).await, Some((1, 300)));
    assert_eq!(find(TimeQuery::At(TimestampMs(301))).await, None);
    assert_eq!(find(TimeQuery::MaxTimestamp).await, Some((1, 300)));
    assert_eq!(find(TimeQuery::Earliest).await, Some((0, -1)));
    assert_eq!(find(TimeQuery::EarliestLocal).await, Some((0, -1)));
    assert_eq!(
        find(TimeQuery::Latest(Isolation::ReadCommitted)).await,
        Some((3, -1))
    );
    assert_eq!(find(TimeQuery::LatestTiered).await, None);
}

#[tokio::test(start_paused = true)]
async fn log_append_time_is_set_and_returned() {
    let node = Node::start(
        &disk(),
        image(&[("message.timestamp.type", "LogAppendTime")]),
    )
    .await;
    let now = node.runtime.clock.now();
    let appended = node.append(at(5, &["x"])).await.unwrap();
    assert_eq!(appended.append_time, Some(now));
    let stored = &read_all(&node.t0(), 0).await[0];
    assert_eq!(stored.max_timestamp(), now);
    stored.check_crc().unwrap();
}

#[tokio::test(start_paused = true)]
async fn checkpoints_are_kafkas() {
    let node = Node::start(&disk(), image(&[])).await;
    node.append(batch(&["a", "b"])).await.unwrap();
    node.t0().delete_records(Offset(1)).await.unwrap();
    let runtime = node.runtime.clone();
    node.stop().await;
    for (name, offset) in [("replication", 2), ("recovery-point", 2), ("log-start", 1)] {
        let content = node::content(&runtime, &format!("data/{name}-offset-checkpoint")).await;
        assert_eq!(content, format!("0\n1\nt 0 {offset}\n"), "{name}");
    }
}

/// Thirty-two tasks append on real threads and a real disk, to segments so small that every few
/// appends start a new one. Some appends are dropped. Each producer's records must be in the log
/// once and in order, without gaps in the offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn appends_keep_their_order_despite_cancellations() {
    const PRODUCERS: i64 = 32;
    const BATCHES: i32 = 40;
    let folder = tempfile::tempdir().unwrap();
    let node = Node::over(
        Runtime::real(),
        folder.path(),
        image(&[("segment.bytes", "2000")]),
        None,
    )
    .await;
    let handle = node.t0();
    let producing = (0..PRODUCERS).map(|producer| {
        let handle = handle.clone();
        async move {
            for sequence in 0..BATCHES {
                // Retry until there is a response, like a client. A dropped first attempt may or
                // may not have been written.
                if (producer + i64::from(sequence)) % 5 == 0 {
                    let dropped = handle.append(
                        vec![sequenced(producer, 0, sequence, &["x"])],
                        AppendOptions::new(Origin::Client),
                    );
                    let mut dropped = Box::pin(dropped);
                    let _ = futures::poll!(&mut dropped);
                }
                handle
                    .append(
                        vec![sequenced(producer, 0, sequence, &["x"])],
                        AppendOptions::new(Origin::Client),
                    )
                    .await
                    .unwrap();
            }
        }
    });
    #[expect(
        clippy::disallowed_methods,
        reason = "the test wants its producers on threads of their own"
    )]
    let tasks: Vec<_> = producing.map(tokio::spawn).collect();
    for task in tasks {
        task.await.unwrap();
    }
    let batches = read_all(&handle, 0).await;
    assert_eq!(
        batches.len(),
        usize::try_from(PRODUCERS).unwrap() * usize::try_from(BATCHES).unwrap()
    );
    let mut next = vec![0; usize::try_from(PRODUCERS).unwrap()];
    for (offset, batch) in (0..).zip(&batches) {
        assert_eq!(batch.base_offset(), Offset(offset));
        let expected = &mut next[usize::try_from(batch.producer_id().0).unwrap()];
        assert_eq!(batch.base_sequence(), *expected);
        *expected += 1;
    }
    node.stop().await;
}
