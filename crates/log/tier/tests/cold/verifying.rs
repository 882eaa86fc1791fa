//! The comparison of a manifest with the store, and its repair.

use crate::harness::{Harness, id, read_all};
use millstream_testing::Rng;
use millstream_types::Offset;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use std::collections::BTreeSet;

#[tokio::test]
async fn exactly_the_damaged_segments_are_named_and_the_local_ones_are_repaired() {
    for seed in millstream_testing::seeds(12).iter() {
        let mut rng = Rng(seed);
        let harness = Harness::paged(&[]).await;
        let Harness { tier, source, .. } = &harness;
        harness.segments(3, 10).await;
        harness.offload().await;
        tier.drop_local(source).await.unwrap();
        harness.segments(5, 10).await;
        harness.offload().await;
        assert_eq!(tier.verify(source, false).await.unwrap().equal, 8);
        let names = harness.objects("").await;
        let mut damaged = BTreeSet::new();
        for base in Vec::from_iter((0..8).map(|at| at * 30).filter(|_| rng.below(3) == 0)) {
            let extension = ["log", "meta"][rng.index(2)];
            let object = object(&harness, base, extension).await;
            let is_changed = rng.below(2) == 0;
            if is_changed {
                harness.store.put(&object, "short".into()).await.unwrap();
            } else {
                harness.store.delete(&object).await.unwrap();
            }
            damaged.insert((base, object.to_string(), is_changed));
        }
        for repair in [false, true] {
            let verified = tier.verify(source, repair).await.unwrap();
            let found = verified.found.iter().map(|it| {
                assert_eq!(it.is_repaired, repair && it.offsets.start.0 >= 90, "{seed}");
                (it.offsets.start.0, it.object.clone(), it.is_changed)
            });
            assert_eq!(BTreeSet::from_iter(found), damaged, "seed {seed}");
            assert_eq!(verified.equal, 8 - damaged.len(), "seed {seed}");
            assert_eq!(tier.verified(id()), Some(verified));
        }
        let now = harness.objects("").await;
        assert!(now.iter().all(|name| names.contains(name)), "seed {seed}");
        assert!(tier.manifest(id()).unwrap().holes.is_empty());
        let other = harness.new_tier("other");
        other.register(crate::harness::TOPIC, id());
        assert!(read_all(&other, Offset(90), 1 << 20).await == harness.local().await);
    }
}

#[tokio::test]
async fn a_lost_page_or_manifest_is_found_and_written_again() {
    for lost in [".page", "/manifest/"] {
        let harness = Harness::paged(&[]).await;
        let Harness { tier, source, .. } = &harness;
        harness.segments(6, 10).await;
        harness.offload().await;
        let objects = harness.objects(lost).await;
        assert!(!objects.is_empty(), "{:?}", harness.objects("").await);
        for object in objects {
            harness.store.delete(&object).await.unwrap();
        }
        assert!(tier.verify(source, false).await.unwrap().missing > 0);
        let repaired = tier.verify(source, true).await.unwrap();
        assert!(
            repaired.missing == 0 && repaired.repaired > 0,
            "{repaired:?}"
        );
        let other = harness.new_tier("other");
        assert_eq!(other.verify(source, false).await.unwrap().equal, 6);
        assert!(read_all(&other, Offset(0), 1 << 20).await == harness.local().await);
    }
}

#[tokio::test]
async fn a_leader_compares_soon_after_its_start_and_then_daily() {
    let harness = Harness::paged(&[]).await;
    let Harness { tier, source, .. } = &harness;
    harness.segments(1, 10).await;
    harness.offload().await;
    tokio::time::pause();
    let mut seen = Vec::new();
    for minutes in [0, 11, 23 * 60, 61] {
        tokio::time::advance(std::time::Duration::from_secs(minutes * 60)).await;
        tier.verify_if_due(source).await.unwrap();
        seen.push(tier.verified(id()).map(|verified| verified.missing));
        if minutes == 11 {
            let object = object(&harness, 0, "log").await;
            harness.store.delete(&object).await.unwrap();
        }
    }
    assert_eq!(seen, [None, Some(0), Some(0), Some(1)]);
}

async fn object(harness: &Harness, base: i64, extension: &str) -> Path {
    let mut objects = harness.objects(&format!("-{base}-")).await.into_iter();
    objects
        .find(|one| one.extension() == Some(extension))
        .unwrap()
}
