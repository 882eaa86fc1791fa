//! Failing stores (refused and torn writes, lost responses, damaged reads, outages) and changed
//! objects.

use crate::faulty::Fault;
use crate::harness::{Harness, TOPIC, id, read_all};
use millstream_runtime::Backoff;
use millstream_tier::Work;
use millstream_types::{ErrorKind, Offset};
use std::time::Duration;

#[tokio::test]
async fn an_upload_that_fails_is_tried_again_within_the_round() {
    for (name, fault) in [
        (".log", Fault::Refuse),
        (".log", Fault::Tear),
        (".meta", Fault::Refuse),
        (".meta", Fault::LoseAnswer),
    ] {
        let harness = Harness::new(&[]).await;
        harness.segments(1, 10).await;
        let local = harness.local().await;
        harness.faults.puts(name, 2, fault);
        harness.offload().await;
        assert_eq!(
            read_all(&harness.tier, Offset(0), 1 << 20).await,
            local,
            "{name} {fault:?}"
        );
    }
}

#[tokio::test]
async fn persistent_store_failures_are_reported_and_back_off() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 10).await;
    harness.faults.puts("segments/", usize::MAX, Fault::Refuse);
    let error = harness.tier.maintain(&harness.source).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let status = harness.tier.status_of(id()).unwrap();
    assert!(status.failures[&Work::Upload].contains("503 slow down"));
    assert_eq!((status.segments, status.end), (0, None));
    // No manifest names the segment, so its local copy must stay.
    assert_eq!(harness.tier.drop_local(&harness.source).await.unwrap(), 0);
    assert_eq!(harness.source.log.local_start(), Offset(0));
}

#[tokio::test]
async fn rounds_back_off_after_a_failure_but_explicit_requests_do_not() {
    let mut harness = Harness::new(&[]).await;
    let config = millstream_tier::Config {
        backoff: Backoff::new(Duration::from_secs(3_600), Duration::from_secs(3_600)),
        ..crate::harness::config(harness.dir.path())
    };
    harness.tier = crate::harness::tier(&harness.runtime, &harness.store, &harness.faults, config);
    harness.segments(1, 10).await;
    harness.faults.set_unavailable(true);
    harness.tier.maintain(&harness.source).await.unwrap_err();
    harness.faults.set_unavailable(false);
    assert_eq!(
        harness
            .tier
            .maintain(&harness.source)
            .await
            .unwrap()
            .offloaded
            .segments,
        0
    );
    assert_eq!(harness.offload().await, 1);
    assert_eq!(harness.failure(Work::Upload), None);
}

#[tokio::test]
async fn a_manifest_whose_answer_was_lost_counts() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    harness.faults.puts("manifest/", 1, Fault::LoseAnswer);
    harness.offload().await;
    assert_eq!(harness.objects("/manifest/").await.len(), 1);
    assert_eq!(harness.tier.status_of(id()).unwrap().manifest, 1);
}

#[tokio::test]
async fn a_crash_between_upload_and_manifest_leaves_garbage_that_a_sweep_removes() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    harness.offload().await;
    harness.segments(1, 10).await;
    harness.faults.puts("manifest/", 1, Fault::Refuse);
    harness.tier.offload(&harness.source).await.unwrap_err();

    let restarted = harness.new_tier("other");
    assert_eq!(
        restarted.load(TOPIC, id()).await.unwrap().end(),
        Some(Offset(30))
    );
    let local = harness.local().await;
    restarted.offload(&harness.source).await.unwrap();
    let objects = harness.objects("/segments/").await.len();
    // A young object may belong to an upload in progress.
    let day = Duration::from_secs(86_400);
    assert_eq!(restarted.sweep(&harness.source, day).await.unwrap(), 0);
    let removed = restarted
        .sweep(&harness.source, Duration::ZERO)
        .await
        .unwrap();
    assert_eq!(
        (removed, objects - removed),
        (2, 4),
        "two objects of each segment"
    );
    assert_eq!(read_all(&restarted, Offset(0), 1 << 20).await, local);
}

#[tokio::test]
async fn an_unavailable_store_recovers() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    let local = harness.local().await;
    harness.offload().await;
    let restarted = harness.new_tier("other");
    // Until the partition is registered, "not found" would make consumers reset their position.
    assert_eq!(
        restarted.read(id(), Offset(0), 1).await.unwrap_err().kind(),
        ErrorKind::Unavailable
    );
    restarted.register(TOPIC, id());
    harness.faults.set_unavailable(true);
    assert_eq!(
        restarted.load(TOPIC, id()).await.unwrap_err().kind(),
        ErrorKind::Unavailable
    );
    let error = restarted.read(id(), Offset(0), 100).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("the test's store"), "{error}");
    assert_eq!(restarted.log_start(id()), None);
    harness.faults.set_unavailable(false);
    assert_eq!(read_all(&restarted, Offset(0), 1 << 20).await, local);
}

#[tokio::test]
async fn a_damaged_download_is_retried() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    let local = harness.local().await;
    harness.offload().await;
    // Load the chunk index first.
    harness.tier.read(id(), Offset(0), 1).await.unwrap();
    let restarted = harness.new_tier("other");
    restarted.load(TOPIC, id()).await.unwrap();
    restarted.read(id(), Offset(0), 1).await.unwrap();
    harness.faults.damage_reads(1);
    assert_eq!(read_all(&restarted, Offset(0), 1 << 20).await, local);
}

#[tokio::test]
async fn a_corrupt_object_is_refused_by_name() {
    for kind in [".log", ".meta", "/manifest/"] {
        let harness = Harness::new(&[]).await;
        harness.segments(1, 10).await;
        harness.offload().await;
        let name = harness.damage(kind).await;
        let restarted = harness.new_tier("other");
        restarted.register(TOPIC, id());
        let error = restarted.read(id(), Offset(15), 1 << 20).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
        assert!(
            error.to_string().contains(name.filename().unwrap()),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_newer_format_is_retriable_and_shown() {
    use object_store::ObjectStoreExt;
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    harness.offload().await;
    let [name] = harness.objects("/manifest/").await.try_into().unwrap();
    harness
        .store
        .put(&name, r#"{"format": 99}"#.into())
        .await
        .unwrap();
    let tier = harness.new_tier("older");
    let error = tier.load(TOPIC, id()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(tier.status()[0].failures[&Work::Read].contains("format 99"));
}

#[tokio::test]
async fn a_local_segment_that_is_corrupt_is_not_copied() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    let path = harness.source.log.folder().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    let error = harness.tier.offload(&harness.source).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt);
    assert!(
        error.to_string().contains("00000000000000000000.log"),
        "{error}"
    );
    assert!(harness.objects("/manifest/").await.is_empty());
}
