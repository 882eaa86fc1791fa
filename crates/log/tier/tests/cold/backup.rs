//! Copies of a partition for checkpoints.

use crate::faulty::Fault;
use crate::harness::{Harness, TOPIC, id, read_all};
use millstream_tier::{Checkpoint, Cut, Error, FORMAT, Manifest, SavedPartition, StoreError, Tier};
use millstream_types::{BucketOwner, LeaderEpoch, Offset, TimestampMs};
use std::time::Duration;

pub fn cut(harness: &Harness) -> Cut {
    Cut {
        partition: id(),
        leader_epoch: LeaderEpoch(0),
        log_start: Offset::ZERO,
        end: harness.source.log.log_end(),
        bytes: harness.source.log.size(),
        swept_at: None,
        has_remote_storage: true,
        open: Vec::new(),
    }
}

pub async fn back_up(
    harness: &Harness,
    cut: Cut,
    previous: Option<&SavedPartition>,
) -> SavedPartition {
    let previous = previous.map(|saved| &saved.manifest);
    harness
        .tier
        .back_up(&harness.source, &cut, previous)
        .await
        .unwrap()
}

pub async fn restorable(tier: &Tier, saved: SavedPartition) -> Manifest {
    let checkpoint = Checkpoint {
        format: FORMAT,
        number: 1,
        owner: BucketOwner::ZERO,
        time: TimestampMs(0),
        is_whole: true,
        records: serde_json::Value::Null,
        partitions: vec![saved],
        old: Vec::new(),
    };
    tier.restorable(TOPIC, id(), Some(&checkpoint))
        .await
        .unwrap()
}

/// Returns all records of the partition after a restore.
async fn restored(harness: &Harness, saved: SavedPartition) -> Vec<u8> {
    let tier = harness.new_tier("restored");
    let manifest = restorable(&tier, saved).await;
    tier.replace_manifest(&manifest, LeaderEpoch(9))
        .await
        .unwrap();
    tier.adopt(&manifest).await.unwrap();
    read_all(&tier, Offset::ZERO, 8_000).await
}

#[tokio::test]
async fn a_segment_that_reaches_beyond_the_cut_ends_there() {
    let harness = Harness::new(&[]).await;
    harness.append(10, 0).await;
    let expected = harness.local().await;
    let cut = cut(&harness);
    harness.segments(2, 10).await;
    harness.offload().await;
    harness.tier.drop_local(&harness.source).await.unwrap();
    let saved = back_up(&harness, cut, None).await;
    assert!(restored(&harness, saved).await == expected);
}

#[tokio::test]
async fn many_checkpoints_leave_few_objects_despite_refused_writes() {
    let harness = Harness::new(&[]).await;
    let mut saved = back_up(&harness, cut(&harness), None).await;
    for _ in 0..30 {
        harness.append(120, 0).await;
        harness.faults.puts("backup/", 1, Fault::Refuse);
        saved = back_up(&harness, cut(&harness), Some(&saved)).await;
    }
    let kept = [saved.manifest.clone()];
    let garbage = harness.tier.garbage(TOPIC, id(), &kept).await.unwrap();
    harness.tier.delete_garbage(garbage).await.unwrap();
    assert!((2..=3).contains(&harness.objects(".log").await.len()));
    assert!(restored(&harness, saved).await == harness.local().await);
}

#[tokio::test]
async fn records_that_an_unclean_election_replaced_are_copied_again() {
    let harness = Harness::new(&[]).await;
    harness.append(1000, 0).await;
    let saved = back_up(&harness, cut(&harness), None).await;
    harness.source.log.truncate_to(Offset(2997)).await.unwrap();
    harness.append(2, 1).await;
    let saved = back_up(&harness, cut(&harness), Some(&saved)).await;
    assert!(restored(&harness, saved).await == harness.local().await);
}

#[tokio::test]
async fn the_search_for_garbage_finds_a_missing_object() {
    use object_store::ObjectStoreExt;
    let harness = Harness::new(&[]).await;
    harness.append(1, 0).await;
    let saved = back_up(&harness, cut(&harness), None).await;
    harness
        .store
        .delete(&harness.objects(".log").await[0])
        .await
        .unwrap();
    let found = harness.tier.garbage(TOPIC, id(), &[saved.manifest]).await;
    assert!(matches!(
        found,
        Err(Error::Store(StoreError::Missing { .. }))
    ));
}

#[tokio::test]
async fn offloaded_segments_outlast_their_deletion_until_the_copy_expires() {
    for disables in [false, true] {
        let harness = Harness::new(&[]).await;
        harness.segments(2, 10).await;
        harness.append(1, 0).await;
        let expected = harness.local().await;
        harness.offload().await;
        harness.tier.drop_local(&harness.source).await.unwrap();
        let before = back_up(&harness, cut(&harness), None).await;

        harness.source.log.delete_before(Offset(60)).await.unwrap();
        if disables {
            let deleted = harness.tier.delete_partition(TOPIC, id(), true);
            deleted.await.unwrap();
        } else {
            harness.tier.maintain(&harness.source).await.unwrap();
        }
        let swept = harness.tier.sweep(&harness.source, Duration::ZERO);
        swept.await.unwrap();
        let after = back_up(&harness, cut(&harness), Some(&before)).await;
        let kept = [before.manifest.clone(), after.manifest.clone()];
        let garbage = harness.tier.garbage(TOPIC, id(), &kept).await.unwrap();
        harness.tier.delete_garbage(garbage).await.unwrap();
        assert!(restored(&harness, before).await == expected);

        // Without the manifest of the restore, only the older copy needs the segments.
        let deleted = harness.tier.delete_partition(TOPIC, id(), true);
        assert!(deleted.await.unwrap());
        assert!(!harness.objects("/segments/").await.is_empty());
        let garbage = harness.tier.garbage(TOPIC, id(), &kept[1..]).await.unwrap();
        harness.tier.delete_garbage(garbage).await.unwrap();
        let is_held = harness.tier.delete_partition(TOPIC, id(), true);
        assert!(!is_held.await.unwrap());
        assert!(harness.objects("/segments/").await.is_empty());
    }
}

#[test]
fn the_format_of_a_checkpoint_follows_the_level() {
    assert_eq!([0, 2, 3].map(Checkpoint::format_at), [5, 5, 6]);
}
