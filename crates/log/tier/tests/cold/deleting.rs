//! Retention in the store and on local disk.

use crate::faulty::Fault;
use crate::harness::{Harness, TOPIC, id, read_all};
use millstream_tier::{Error, SegmentSource, Tier, TierStore, TopicDescription, Work};
use millstream_types::{LeaderEpoch, Offset, TopicConfig, TopicPartition};
use std::sync::Arc;
use std::sync::atomic::Ordering;

#[tokio::test]
async fn reads_continue_after_local_retention() {
    let harness = Harness::new(&[("local.retention.ms", "1000")]).await;
    harness.segments(3, 10).await;
    let local = harness.local().await;
    let tended = harness.tier.maintain(&harness.source).await.unwrap();
    assert_eq!(
        (
            tended.offloaded.segments,
            tended.dropped_local,
            tended.deleted_remote
        ),
        (3, 3, 0)
    );
    let log = &harness.source.log;
    assert_eq!(
        (log.log_start(), log.local_start(), log.size()),
        (Offset(0), Offset(90), 0)
    );
    assert_eq!(read_all(&harness.tier, Offset(0), 1 << 20).await, local);
}

#[tokio::test]
async fn old_records_that_have_just_arrived_stay_on_the_disk_and_in_the_store() {
    let defaults = [
        ("retention.ms", "604800000"),
        ("retention.from.arrival", "true"),
    ];
    let mut harness = Harness::paged(&defaults).await;
    harness.segments(7, 1).await;
    let log = harness.source.log.clone();
    let arrived = log.closed_segments().await.unwrap()[6].arrived;
    let tended = harness.tier.maintain(&harness.source).await.unwrap();
    assert_eq!((tended.dropped_local, log.log_start()), (0, Offset(0)));
    harness.offload().await;
    harness.tier.drop_local(&harness.source).await.unwrap();
    harness.tier = harness.new_tier("restarted");
    let manifest = harness.tier.load(TOPIC, id()).await.unwrap();
    assert_eq!(manifest.entries.last().unwrap().arrived, Some(arrived));
    harness.tier.maintain(&harness.source).await.unwrap();
    assert_eq!((log.log_start(), log.size()), (Offset(0), 0));
}

#[tokio::test]
async fn drop_local_removes_only_uploaded_segments() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 10).await;
    harness.offload().await;
    harness.segments(1, 10).await;
    let dropped = harness.tier.drop_local(&harness.source).await.unwrap();
    assert_eq!(harness.source.log.local_start(), Offset(60));
    assert_eq!(dropped, harness.tier.status_of(id()).unwrap().bytes);
}

#[tokio::test]
async fn retention_covers_the_store_and_moves_the_log_start() {
    let harness =
        Harness::new(&[("retention.bytes", "6000"), ("local.retention.bytes", "0")]).await;
    harness.segments(4, 10).await;
    harness.offload().await;
    let tended = harness.tier.maintain(&harness.source).await.unwrap();
    let one = harness.tier.status_of(id()).unwrap().bytes / 2;
    assert_eq!(
        (tended.deleted_remote, tended.dropped_local),
        (2, 2),
        "{one} bytes a segment"
    );
    assert_eq!(
        (harness.source.log.log_start(), harness.tier.log_start(id())),
        (Offset(60), Some(Offset(60)))
    );
    assert_eq!(harness.objects(".log").await.len(), 2);
    // A node with an outdated manifest finds that objects are gone and reloads it.
    assert_eq!(
        harness
            .tier
            .read(id(), Offset(0), 1)
            .await
            .map(crate::harness::first_offset)
            .unwrap(),
        Some(60)
    );
}

#[tokio::test]
async fn a_new_leader_takes_the_log_start_of_an_emptied_store() {
    let former = Harness::new(&[]).await;
    former.segments(2, 10).await;
    former.offload().await;
    former.source.start_at(Offset(60)).await.unwrap();
    former.tier.maintain(&former.source).await.unwrap();
    let next = Harness::over(former.store.clone(), &[]).await;
    next.segments(2, 10).await;
    next.source.delete_local_before(Offset(60)).await.unwrap();
    assert_eq!(next.source.log.log_start(), Offset(0));
    // The first turn loads the manifest.
    for _ in 0..2 {
        next.tier.maintain(&next.source).await.unwrap();
    }
    assert_eq!(next.source.log.log_start(), Offset(60));
}

#[tokio::test]
async fn a_reader_reloads_a_stale_manifest() {
    let harness = Harness::new(&[("retention.ms", "1000")]).await;
    harness.segments(2, 10).await;
    harness.offload().await;
    let reader = harness.new_tier("other");
    reader.load(TOPIC, id()).await.unwrap();
    harness.tier.maintain(&harness.source).await.unwrap();
    assert!(harness.objects("/segments/").await.is_empty());
    assert_eq!(reader.read(id(), Offset(0), 1).await.unwrap(), None);
}

#[tokio::test]
async fn records_deleted_by_request_are_gone_from_the_store_too() {
    let harness = Harness::new(&[]).await;
    harness.segments(3, 10).await;
    harness.offload().await;
    harness.source.log.delete_before(Offset(45)).await.unwrap();
    let tended = harness.tier.maintain(&harness.source).await.unwrap();
    assert_eq!(
        (tended.deleted_remote, harness.tier.log_start(id())),
        (1, Some(Offset(45)))
    );
    let records = harness.tier.read(id(), Offset(0), 1).await.unwrap();
    assert_eq!(crate::harness::first_offset(records), Some(45));
    let restored = harness
        .new_tier("other")
        .recover_one(TOPIC, id())
        .await
        .unwrap();
    assert_eq!(restored.log_start, Offset(45));
}

#[tokio::test]
async fn deleting_a_topic_removes_only_its_objects() {
    let harness = Harness::new(&[]).await;
    harness.segments(2, 10).await;
    harness.offload().await;
    let mut other = harness.source.clone();
    other.topic = TopicDescription {
        name: "orders.v2".to_owned(),
        ..other.topic
    };
    harness.new_tier("other").offload(&other).await.unwrap();
    let before = harness.objects("").await.len();
    let deleted = harness.tier.delete_topic(TOPIC, id().topic).await.unwrap();
    assert_eq!(deleted * 2, before);
    assert!(harness.objects("one/orders/").await.is_empty());
    assert_eq!(harness.tier.status_of(id()), None);
    assert!(matches!(
        harness.tier.stored_topic(TOPIC).await,
        Err(Error::UnknownTopic { .. })
    ));
}

/// A node that has lost leadership and does not know it yet.
pub struct Deposed(pub millstream_tier::LogSource, pub LeaderEpoch);

#[async_trait::async_trait]
impl SegmentSource for Deposed {
    fn topic(&self) -> TopicDescription {
        self.0.topic()
    }
    fn partition(&self) -> TopicPartition {
        self.0.partition()
    }
    fn log(&self) -> &millstream_storage::Log {
        self.0.log()
    }
    fn leader_epoch(&self) -> LeaderEpoch {
        self.1
    }
    async fn still_leads(&self) -> bool {
        false
    }
    fn config(&self) -> Arc<TopicConfig> {
        self.0.config()
    }
    fn stable_end(&self) -> Offset {
        self.0.stable_end()
    }
    fn log_start(&self) -> Offset {
        self.0.log_start()
    }
    fn log_end(&self) -> Offset {
        self.0.log_end()
    }
    fn local_bytes(&self) -> u64 {
        self.0.local_bytes()
    }
    fn epochs(&self) -> millstream_storage::Epochs {
        self.0.epochs()
    }
    async fn closed_segments(&self) -> Result<Vec<millstream_storage::ClosedSegment>, Error> {
        self.0.closed_segments().await
    }
    fn set_tiered_to(&self, offset: Offset) {
        self.0.set_tiered_to(offset);
    }
    async fn delete_local_before(&self, offset: Offset) -> Result<usize, Error> {
        self.0.delete_local_before(offset).await
    }
    async fn start_at(&self, start: Offset) -> Result<(), Error> {
        self.0.start_at(start).await
    }
}

#[tokio::test]
async fn nothing_is_deleted_before_the_leadership_is_confirmed() {
    let harness = Harness::new(&[("retention.ms", "1000"), ("local.retention.ms", "0")]).await;
    harness.segments(2, 10).await;
    let deposed = Deposed(harness.source.clone(), LeaderEpoch(0));
    let tended = harness.tier.maintain(&deposed).await.unwrap();
    assert_eq!((tended.dropped_local, tended.deleted_remote), (0, 0));
    assert_eq!(harness.tier.drop_local(&deposed).await.unwrap(), 0);
    assert_eq!(
        harness
            .tier
            .sweep(&deposed, std::time::Duration::ZERO)
            .await
            .unwrap(),
        0
    );
    assert_eq!(
        (
            harness.source.log.local_start(),
            harness.objects(".log").await.len()
        ),
        (Offset(0), 2)
    );
}

/// Options under which the first `expired` segments of the local log are too old, or too large.
async fn limits(harness: &Harness, expired: usize) -> [Arc<TopicConfig>; 2] {
    let log = &harness.source.log;
    let first = log.closed_segments().await.unwrap()[expired].base;
    let age = harness.runtime.clock.now().0 - first.0 * 1_000;
    let size = log.size_from(first) as i64;
    [("retention.ms", age), ("retention.bytes", size)].map(|(name, value)| {
        let mut options = harness.options.clone();
        options.insert(name.to_owned(), value.to_string());
        Arc::new(TopicConfig::parse(&options).unwrap())
    })
}

/// Batches of a segment that spans ten minutes.
const LONG: usize = 200;

#[tokio::test]
async fn retention_finds_its_segment_at_any_depth_and_needs_no_store_for_local_ones() {
    for kind in 0..2 {
        let mut harness = Harness::paged(&[]).await;
        harness.segments(13, LONG).await;
        harness.offload().await;
        harness.segments(3, LONG).await;
        let mut configs = Vec::new();
        for expired in [0, 1, 2, 7, 8, 14, 15] {
            configs.push((expired, limits(&harness, expired).await[kind].clone()));
        }
        harness.tier.drop_local(&harness.source).await.unwrap();
        harness.faults.puts("segments/", usize::MAX, Fault::Refuse);
        let log = harness.source.log.clone();
        for (expired, config) in configs {
            log.set_config(config);
            harness.faults.set_unavailable(expired >= 14);
            if expired == 15 {
                harness.tier = harness.new_tier("restarted");
            }
            harness.tier.maintain(&harness.source).await.unwrap_err();
            assert_eq!(log.log_start().0 as usize, expired * LONG * 3, "{kind}");
            assert_eq!(harness.objects(".log").await.len(), 13 - expired.min(8));
        }
        assert_eq!(log.segment_count(), 2);
    }
}

#[tokio::test]
async fn a_refused_deletion_is_shown_and_stops_no_upload() {
    let harness = Harness::paged(&[]).await;
    let Harness {
        tier,
        source,
        faults,
        ..
    } = &harness;
    harness.segments(2, 10).await;
    harness.offload().await;
    source.log.delete_before(Offset(30)).await.unwrap();
    faults.refuses_deletions.store(true, Ordering::SeqCst);
    let oldest = harness.objects(".log").await.remove(0);
    for _ in 0..3 {
        harness.segments(1, 10).await;
        tier.maintain(source).await.unwrap_err();
        assert_eq!(tier.log_end(id()), Some(source.log.log_end()));
        assert!(
            harness
                .failure(Work::Delete)
                .unwrap()
                .contains(oldest.as_ref())
        );
        assert_eq!(harness.failure(Work::Upload), None);
    }
    faults.refuses_deletions.store(false, Ordering::SeqCst);
    tier.maintain(source).await.unwrap();
    assert_eq!(harness.failure(Work::Delete), None);
    assert!(!harness.objects(".log").await.contains(&oldest));
}

#[tokio::test]
async fn expired_objects_are_found_in_the_unsorted_listing_of_a_folder() {
    let harness = Harness::in_folder(&[]).await;
    let folder = harness.dir.path().join("cold");
    let store = TierStore::from_url(folder.to_str().unwrap(), &[].into()).unwrap();
    let metrics = millstream_telemetry::Metrics::new();
    let tier = Tier::new(
        harness.runtime.clone(),
        &metrics,
        store,
        harness.config.clone(),
    );
    harness.segments(12, 1).await;
    let first = tier.maintain(&harness.source).await.unwrap();
    assert_eq!((first.offloaded.segments, first.has_more), (8, true));
    harness.source.log.delete_before(Offset(18)).await.unwrap();
    assert!(!tier.maintain(&harness.source).await.unwrap().has_more);
    assert_eq!(harness.objects("/segments/").await.len(), 12);
}
