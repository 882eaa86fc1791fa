//! Reads return the uploaded data and transfer little else.

use crate::harness::{Harness, first_offset, id, open, read_all};
use millstream_record::{gapless, split};
use millstream_runtime::Runtime;
use millstream_storage::{AbortedTxn, Recovery};
use millstream_tier::{LogSource, TimestampMatch};
use millstream_types::{LeaderEpoch, Offset, ProducerId, TimestampMs};
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test]
async fn bytes_read_back_are_the_bytes_that_were_written() {
    for in_folder in [false, true] {
        let harness = if in_folder {
            Harness::in_folder(&[]).await
        } else {
            Harness::new(&[]).await
        };
        harness.segments(3, 20).await;
        let local = harness.local().await;
        let done = harness.tier.offload(&harness.source).await.unwrap();
        assert_eq!(
            (done.segments, done.bytes, done.end),
            (3, local.len() as u64, Some(Offset(180)))
        );
        for max_bytes in [1, 700, 5_000, 1 << 20] {
            assert_eq!(
                read_all(&harness.tier, Offset(0), max_bytes).await,
                local,
                "max_bytes {max_bytes}"
            );
        }
        assert!(harness.tier.stats().cache_hits > 0);
        // Another node that has only the store.
        let other = harness.new_tier("other");
        other.register(crate::harness::TOPIC, id());
        assert_eq!(read_all(&other, Offset(0), 3_000).await, local);
    }
}

#[tokio::test]
async fn a_read_begins_with_the_batch_that_has_the_offset() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 20).await;
    harness.offload().await;
    for offset in 0..120 {
        let records = harness.tier.read(id(), Offset(offset), 1).await.unwrap();
        assert_eq!(
            first_offset(records),
            Some(offset / 3 * 3),
            "offset {offset}"
        );
    }
    assert_eq!(harness.tier.read(id(), Offset(120), 1).await.unwrap(), None);
    assert_eq!(
        (harness.tier.log_start(id()), harness.tier.log_end(id())),
        (Some(Offset(0)), Some(Offset(120)))
    );
}

#[tokio::test]
async fn active_and_uploaded_segments_are_not_uploaded() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 5).await;
    harness.append(5, 0).await;
    assert_eq!(harness.offload().await, 2);
    let puts = harness.tier.stats().puts;
    assert_eq!(harness.offload().await, 0);
    assert_eq!(harness.tier.stats().puts, puts);
    harness.source.log.roll().await.unwrap();
    assert_eq!(harness.offload().await, 1);
}

#[tokio::test]
async fn a_single_read_fetches_one_chunk() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 400).await;
    harness.offload().await;
    let reader = harness.new_tier("other");
    reader.load(crate::harness::TOPIC, id()).await.unwrap();
    let before = reader.stats();
    reader.read(id(), Offset(600), 1).await.unwrap().unwrap();
    let after = reader.stats();
    assert_eq!(after.gets - before.gets, 2, "the chunk index and one chunk");
    let index_bytes = 16 + 32 * (harness.source.log.size() / 1_700 + 1);
    assert!(
        after.bytes_fetched - before.bytes_fetched < 2_000 + index_bytes,
        "{after:?}"
    );
}

#[tokio::test]
async fn a_replay_downloads_in_parallel_and_each_byte_once() {
    // Segments of many chunks, of two, and of less than one.
    for (segments, batches) in [(1, 600), (60, 10), (150, 4)] {
        let harness = Harness::new(&[]).await;
        harness.segments(segments, batches).await;
        harness.offload().await;
        let Harness { tier, faults, .. } = &harness;
        let mut from = Offset(0);
        let mut read = Vec::new();
        while from < Offset(300) {
            let records = tier.read(id(), from, 2_000).await.unwrap().unwrap();
            read.extend_from_slice(&records);
            from = split(records).unwrap().last().unwrap().next_offset();
            tokio::task::yield_now().await;
        }
        let stalled = faults.ranges.write().await;
        let release = async {
            while faults.waiting.load(Ordering::SeqCst) < 8 {
                tokio::task::yield_now().await;
            }
            drop(stalled);
        };
        let both = futures::future::join(read_all(tier, from, 2_000), release);
        let both = tokio::time::timeout(Duration::from_secs(120), both);
        read.extend(both.await.expect("eight requests at once").0);
        assert!(read == harness.local().await);
        assert!(tier.stats().bytes_fetched <= tier.stats().bytes_put);
        assert!(!harness.config.cache_dir.exists());
    }
}

#[tokio::test]
async fn replays_share_any_amount_of_memory() {
    let mut harness = Harness::paged(&[]).await;
    harness.segments(9, 30).await;
    harness.offload().await;
    let local = harness.local().await;
    for bytes in [0, 3_000, 20_000] {
        harness.config.chunk_cache_bytes_max = bytes;
        harness.config.index_bytes_max = bytes;
        let tier = harness.new_tier("small");
        tier.register(crate::harness::TOPIC, id());
        let replays = [700, 2_000, 8_000].map(|max_bytes| read_all(&tier, Offset(0), max_bytes));
        assert!(
            futures::future::join_all(replays)
                .await
                .iter()
                .all(|read| *read == local)
        );
    }
}

#[tokio::test]
async fn large_logs_use_multipart_uploads() {
    let harness = Harness::in_folder(&[
        ("segment.bytes", "100000000"),
        ("max.message.bytes", "10000000"),
    ])
    .await;
    let mut batches = Vec::new();
    for _ in 0..6 {
        let mut builder = millstream_record::BatchBuilder::new(millstream_record::Codec::None);
        builder.push(TimestampMs(1), None, Some(&vec![7; 3 << 20]), []);
        batches.push(builder.build(Offset(0), LeaderEpoch(0)).unwrap());
    }
    harness
        .source
        .log
        .append(&batches, LeaderEpoch(0))
        .await
        .unwrap();
    harness.source.log.roll().await.unwrap();
    let local = harness.local().await;
    harness.offload().await;
    assert_eq!(read_all(&harness.tier, Offset(0), 1).await, local);
}

#[tokio::test]
async fn a_timestamp_is_found_in_any_segment() {
    let harness = Harness::new(&[]).await;
    harness.append(20, 0).await;
    harness.source.log.roll().await.unwrap();
    harness.append(20, 4).await;
    harness.source.log.roll().await.unwrap();
    harness.offload().await;
    let found = async |ms: i64| {
        harness
            .tier
            .offset_for_time(id(), Offset(0), TimestampMs(ms))
            .await
            .unwrap()
    };
    let at = |offset: i64, epoch: i32| {
        let timestamp = TimestampMs(offset * 1_000);
        let offset = Offset(offset);
        let leader_epoch = LeaderEpoch(epoch);
        Some(TimestampMatch {
            offset,
            timestamp,
            leader_epoch,
        })
    };
    assert_eq!(found(-1).await, at(0, 0));
    assert_eq!(found(31_000).await, at(31, 0));
    assert_eq!(found(31_001).await, at(32, 0));
    assert_eq!(found(100_500).await, at(101, 4));
    assert_eq!(found(119_001).await, None);
}

#[tokio::test]
async fn a_topic_is_recovered_from_the_bucket() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 10).await;
    harness.append(10, 5).await;
    harness
        .source
        .log
        .write_producer_snapshot(Offset(90), "producers".into())
        .await
        .unwrap();
    harness.source.log.roll().await.unwrap();
    let local = harness.local().await;
    harness.offload().await;

    let dir = tempfile::tempdir().unwrap();
    let tier = harness.new_tier("other");
    let topic = tier.stored_topic(crate::harness::TOPIC).await.unwrap();
    assert_eq!(
        (topic.id, &topic.configs, topic.partitions),
        (id().topic, &harness.options, 1)
    );
    let partition = tier.recover_one(&topic.name, id()).await.unwrap();
    assert_eq!(
        (partition.log_start, partition.end),
        (Offset(0), Offset(90))
    );
    assert_eq!(
        partition.producer_snapshot.as_deref(),
        Some(&b"producers"[..])
    );

    assert_eq!(partition.manifest.leader_epoch, LeaderEpoch(5));
    let runtime = Runtime::real();
    let log = open(&runtime, dir.path(), &topic.configs, Recovery::CLEAN).await;
    log.restore(partition.log_start, partition.end, &partition.epochs)
        .await
        .unwrap();
    assert_eq!(
        (log.log_start(), log.local_start(), log.log_end()),
        (Offset(0), Offset(90), Offset(90))
    );
    assert_eq!(log.epochs().at(Offset(70)), Some(LeaderEpoch(5)));
    assert_eq!(read_all(&tier, Offset(0), 4_000).await, local);

    // The upload continues after a restart.
    log.close(None).await.unwrap();
    let log = open(&runtime, dir.path(), &topic.configs, Recovery::CLEAN).await;
    assert_eq!((log.log_start(), log.log_end()), (Offset(0), Offset(90)));
    let again = Harness {
        source: LogSource {
            log,
            ..harness.source.clone()
        },
        tier,
        ..Harness::new(&[]).await
    };
    again.append(5, 6).await;
    again.source.log.roll().await.unwrap();
    let done = again.tier.offload(&again.source).await.unwrap();
    assert_eq!((done.segments, done.end), (1, Some(Offset(105))));
    assert_eq!(
        again.tier.manifest(id()).unwrap().epoch_at(Offset(0)),
        Some(LeaderEpoch(0))
    );
}

fn aborted(first: i64, last: i64) -> AbortedTxn {
    AbortedTxn {
        producer: ProducerId(4),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable: Offset(last + 1),
    }
}

#[tokio::test]
async fn aborted_transactions_are_recovered_from_the_bucket() {
    let harness = Harness::new(&[]).await;
    // One transaction spans two segments, one lies within the third; the last segment has none.
    let noted = [
        vec![],
        vec![aborted(20, 45)],
        vec![aborted(66, 70), aborted(75, 80)],
        vec![],
    ];
    for noted in &noted {
        harness.append(10, 0).await;
        harness.source.log.add_aborted(noted).await.unwrap();
        harness.source.log.roll().await.unwrap();
    }
    harness.offload().await;
    let all = noted.concat();
    let tier = harness.new_tier("other");
    tier.load(crate::harness::TOPIC, id()).await.unwrap();
    assert_eq!(
        tier.aborted(id(), Offset(0)..Offset(120)).await.unwrap(),
        all
    );
    let gets = tier.stats().gets;
    for (from, to, expected) in [
        (0, 20, 0..0),
        (10, 21, 0..1),
        (45, 67, 0..2),
        (71, 120, 2..3),
    ] {
        let found = tier.aborted(id(), Offset(from)..Offset(to)).await;
        assert_eq!(found.unwrap(), all[expected]);
    }
    assert_eq!(tier.stats().gets, gets, "a fetch adds no request");
}

#[tokio::test]
async fn a_topic_that_was_never_copied_is_not_found() {
    let harness = Harness::new(&[]).await;
    let error = harness.tier.stored_topic("nothing").await.unwrap_err();
    assert_eq!(error.kind(), millstream_types::ErrorKind::NotFound);
    assert!(
        error
            .to_string()
            .starts_with("the test's store has no manifest of topic \"nothing\""),
        "{error}"
    );
}

#[tokio::test]
async fn placeholders_of_a_linked_topic_are_read_back() {
    let harness = Harness::new(&[]).await;
    let log = &harness.source.log;
    let skip = async |offsets: i64| {
        let holes = gapless(Vec::new(), log.log_end(), log.log_end() + offsets).unwrap();
        log.append(&holes, LeaderEpoch(0)).await.unwrap();
    };
    skip(5_000_000_000).await;
    for _ in 0..100 {
        skip(1).await;
    }
    let first = log.log_end();
    harness.append(2, 0).await;
    skip(7).await;
    log.roll().await.unwrap();
    let local = harness.local().await;
    harness.offload().await;
    assert_eq!(harness.tier.log_end(id()), Some(first + 13));
    for max_bytes in [1, 1 << 20] {
        assert_eq!(read_all(&harness.tier, Offset(0), max_bytes).await, local);
    }
    let found = harness
        .tier
        .offset_for_time(id(), Offset(0), TimestampMs(0))
        .await;
    assert_eq!(found.unwrap().map(|found| found.offset), Some(first));
}
