//! Requests for a partition with ten years of hourly segments, against one with a day of them.

use crate::backup::{back_up, cut};
use crate::harness::{Harness, TOPIC, first_offset, id};
use millstream_tier::{Entry, Manifest};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const TEN_YEARS: usize = 87_600;
const EPOCH: i32 = 1;
/// Records of a segment: about 280 a second.
const RECORDS: i64 = 1_000_000;

/// Returns a partition whose first segment is real. The others have empty objects, and entries with
/// numbers of a real size.
async fn partition(segments: usize) -> Harness {
    let mut harness =
        Harness::over(Arc::new(InMemory::new()), &[("local.retention.bytes", "0")]).await;
    harness.segments(1, 10).await;
    harness.offload().await;
    let mut manifest = Manifest::clone(&harness.tier.manifest(id()).unwrap());
    let first = manifest.entries[0];
    for hour in 1..segments as i64 {
        let base = manifest.end().unwrap();
        let segment = Entry {
            id: Uuid::from_u128(hour as u128),
            base,
            end: base + RECORDS,
            records: RECORDS as u64,
            bytes: 128 << 20,
            min_timestamp: TimestampMs(first.uploaded.0 + hour),
            max_timestamp: TimestampMs(first.uploaded.0 + hour),
            aborts_from: Some(base),
            has_snapshot: true,
            ..first
        };
        let log = harness.tier.log_object(id(), &segment).unwrap();
        for name in [log.replace(".log", ".meta"), log] {
            let name = Path::parse(name).unwrap();
            harness.store.put(&name, PutPayload::new()).await.unwrap();
        }
        manifest.push(segment);
    }
    manifest.vacant_to = manifest.end().unwrap();
    harness.restore(&manifest, LeaderEpoch(EPOCH)).await;
    let swept = harness.tier.sweep(&harness.source, Duration::ZERO).await;
    assert_eq!(swept.unwrap(), 0);
    harness
}

async fn requests<T>(harness: &Harness, work: impl Future<Output = T>) -> usize {
    let before = harness.faults.requests();
    Box::pin(work).await;
    harness.faults.requests() - before
}

async fn turns(harness: &Harness) {
    while harness
        .tier
        .maintain(&harness.source)
        .await
        .unwrap()
        .has_more
    {}
}

/// Counts the requests of a day's work.
async fn costs(harness: &mut Harness) -> BTreeMap<&'static str, usize> {
    let mut costs = BTreeMap::new();
    let log = harness.source.log.clone();
    harness.tier = harness.new_tier("restarted");
    let harness = &*harness;
    costs.insert("start", requests(harness, turns(harness)).await);
    let mut uploads = Vec::new();
    for _ in 0..24 {
        harness.append(1, EPOCH).await;
        let snapshot = log.write_producer_snapshot(log.log_end(), "producers".into());
        snapshot.await.unwrap();
        log.roll().await.unwrap();
        uploads.push(requests(harness, turns(harness)).await);
    }
    uploads.sort_unstable();
    costs.insert("upload", uploads[22]);
    costs.insert("dearest upload", uploads[23]);
    costs.insert("idle turn", requests(harness, turns(harness)).await);
    harness.append(1, EPOCH).await;
    let checkpoint = async {
        let kept = [back_up(harness, cut(harness), None).await.manifest];
        harness.tier.garbage(TOPIC, id(), &kept).await.unwrap();
    };
    costs.insert("checkpoint", requests(harness, checkpoint).await);
    let sweep = async {
        harness
            .tier
            .sweep(&harness.source, Duration::ZERO)
            .await
            .unwrap()
    };
    costs.insert("sweep", requests(harness, sweep).await);
    let replica = async {
        let tier = harness.new_tier("replica");
        let prefix = tier.recover_prefix(TOPIC, id(), Offset::ZERO..log.local_start());
        assert_eq!(prefix.await.unwrap().unwrap().end, log.local_start());
    };
    costs.insert("new replica", requests(harness, replica).await);
    costs
}

fn at_most(figure: &str, found: usize, goal: usize) {
    println!("{figure}: {found} (goal: {goal})");
    assert!(found <= goal, "{figure}");
}

#[tokio::test]
async fn ten_years_cost_what_one_day_does() {
    let day = costs(&mut partition(24).await).await;
    let mut harness = partition(TEN_YEARS).await;
    let reader = harness.new_tier("reader");
    let root = reader.load(TOPIC, id()).await.unwrap();
    assert_eq!(root.live.segments, TEN_YEARS);
    at_most("entries of the root", root.entries.len(), 273);
    at_most(
        "bytes of the root",
        reader.stats().bytes_fetched as usize,
        100_000,
    );
    for (figure, goal) in [("GETs to the first record", 4), ("to a cached one", 0)] {
        let read = async {
            let records = reader.read(id(), Offset::ZERO, 1).await.unwrap();
            assert_eq!(first_offset(records), Some(0));
            reader.aborted(id(), Offset(0)..Offset(3)).await.unwrap();
        };
        at_most(figure, requests(&harness, read).await, goal);
    }

    let years = costs(&mut harness).await;
    at_most("requests for a segment", years["upload"], 7);
    at_most("requests of an idle turn", years["idle turn"], 0);
    for (work, requests) in years {
        let figure = format!("{work}, {} with 24 segments", day[work]);
        at_most(&figure, requests, day[work] + 2);
    }

    let Harness { tier, source, .. } = &harness;
    let copies = tier.garbage(TOPIC, id(), &[]).await.unwrap();
    tier.delete_garbage(copies).await.unwrap();
    source
        .log
        .delete_before(Offset(1000 * RECORDS))
        .await
        .unwrap();
    let deletion = async {
        assert!(tier.maintain(source).await.unwrap().has_more);
        turns(&harness).await;
    };
    at_most(
        "requests to delete 1,000 segments",
        requests(&harness, deletion).await,
        15,
    );
    let left = TEN_YEARS + 24 - 1000;
    assert_eq!(harness.objects(".log").await.len(), left);
    assert_eq!(tier.status_of(id()).unwrap().segments, left);
}
