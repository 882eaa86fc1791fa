//! Stores that do not fit the log: emptied, older, newer, or another node's. No record is skipped
//! or dropped in silence.

use crate::harness::{Harness, TOPIC, first_offset, id, open, read_all};
use millstream_storage::Recovery;
use millstream_tier::Error;
use millstream_types::{Offset, TimestampMs};
use object_store::ObjectStoreExt;

impl Harness {
    async fn delete(&self, text: &str) {
        for name in self.objects(text).await {
            self.store.delete(&name).await.unwrap();
        }
    }

    /// Appends a segment of 30 records and moves it to the store.
    async fn offloaded(&self) {
        self.segments(1, 10).await;
        self.tier.offload(&self.source).await.unwrap();
        self.tier.drop_local(&self.source).await.unwrap();
    }
}

#[tokio::test]
async fn lost_records_stop_reads_and_uploads_until_their_loss_is_accepted() {
    for (gone, first) in [("/manifest/", 0), ("/manifest/00000000000000000002", 30)] {
        let harness = Harness::new(&[]).await;
        harness.offloaded().await;
        harness.offloaded().await;
        harness.delete(gone).await;
        harness.segments(1, 10).await;
        let tier = harness.new_tier("restarted");
        let remote = Offset(0)..Offset(60);
        let expected = format!("orders-0: records {first} to 59 are neither");
        let upload = tier.maintain(&harness.source).await.unwrap_err();
        let read = tier
            .check_coverage(id(), remote.clone(), Offset(first + 1))
            .await
            .unwrap_err();
        assert!(
            [&upload, &read]
                .iter()
                .all(|error| error.to_string().starts_with(&expected)),
            "{upload} {read}"
        );
        tier.check_coverage(id(), remote.clone(), Offset(first))
            .await
            .unwrap();

        let accepted = tier.accept_loss(&harness.source).await.unwrap();
        assert_eq!(
            (accepted.len(), &accepted[0]),
            (1, &(Offset(first)..Offset(60)))
        );
        assert_eq!(tier.offload(&harness.source).await.unwrap().segments, 1);
        tier.check_coverage(id(), remote, Offset(60)).await.unwrap();
        assert_eq!(
            first_offset(tier.read(id(), Offset(first), 1).await.unwrap()),
            Some(60)
        );
    }
}

#[tokio::test]
async fn an_accepted_loss_stays_accepted_when_retention_reaches_it() {
    // With three or five later segments a page spans the gap, and the loss of a local one unfolds
    // that page. With five, a segment between the gap and the lost one stays in the store.
    let layouts = [(2, 1, "-60-", 2), (2, 3, "-60-", 4), (3, 5, "-90-", 5)];
    let cases = [30, 45, 60].map(|start| layouts.map(|layout| (start, layout)));
    for (start, (page_entries, later, lost, uploaded_again)) in cases.into_iter().flatten() {
        let mut harness = Harness::paged(&[]).await;
        harness.config.page_entries = page_entries;
        harness.offloaded().await;
        harness.offloaded().await;
        harness.delete("/manifest/00000000000000000002").await;
        harness.tier = harness.new_tier("restarted");
        let Harness { tier, source, .. } = &harness;
        tier.accept_loss(source).await.unwrap();
        harness.segments(later, 10).await;
        harness.offload().await;
        source.log.delete_before(Offset(start)).await.unwrap();
        tier.maintain(source).await.unwrap();

        harness.segments(1, 10).await;
        assert_eq!(harness.offload().await, 1);
        harness.delete(lost).await;
        assert_eq!(tier.accept_loss(source).await.unwrap(), []);
        assert_eq!(harness.offload().await, uploaded_again);
        assert!(read_all(tier, Offset(start), 1 << 20).await == harness.local().await);
    }
}

#[tokio::test]
async fn a_new_leader_with_an_old_manifest_finds_the_newer_one() {
    let harness = Harness::new(&[]).await;
    let other = harness.new_tier("other");
    other.load(TOPIC, id()).await.unwrap();
    harness.offloaded().await;
    other
        .check_coverage(id(), Offset(0)..Offset(30), Offset(1))
        .await
        .unwrap();
    assert_eq!(
        first_offset(other.read(id(), Offset(0), 1).await.unwrap()),
        Some(0)
    );
}

#[tokio::test]
async fn a_local_segment_stays_if_its_copy_has_gone() {
    let harness = Harness::new(&[]).await;
    harness.segments(1, 10).await;
    harness.offload().await;
    harness.delete(".log").await;
    assert!(matches!(
        harness.tier.drop_local(&harness.source).await,
        Err(Error::Unreadable { .. })
    ));
    assert_eq!(harness.source.log.local_start(), Offset(0));
}

#[tokio::test]
async fn a_follower_drops_only_segments_in_its_own_store() {
    let leader = Harness::new(&[]).await;
    let follower = Harness::new(&[]).await;
    leader.offloaded().await;
    follower.segments(2, 10).await;
    let refused = follower.tier.follow(&follower.source, Offset(30)).await;
    assert!(
        matches!(refused, Err(Error::NotShared { .. })),
        "{refused:?}"
    );
    assert_eq!(
        leader
            .new_tier("shared")
            .follow(&follower.source, Offset(30))
            .await
            .unwrap(),
        1
    );
    assert_eq!(follower.source.log.local_start(), Offset(30));
}

#[tokio::test]
async fn a_new_leader_uploads_only_the_rest_of_a_larger_segment() {
    let old = Harness::new(&[]).await;
    let new = Harness::new(&[]).await;
    old.offloaded().await;
    old.offloaded().await;
    new.segments(1, 30).await;
    old.new_tier("new").offload(&new.source).await.unwrap();
    let reader = old.new_tier("reader");
    assert_eq!(
        reader.load(TOPIC, id()).await.unwrap().bytes(),
        new.source.log.size()
    );
    assert_eq!(
        read_all(&reader, Offset(0), 1 << 20).await,
        new.local().await
    );
}

#[tokio::test]
async fn a_log_with_other_records_in_the_same_epoch_is_refused() {
    let original = Harness::new(&[]).await;
    let restored = Harness::new(&[]).await;
    // This one has checked the store before the other node writes to it.
    let running = original.new_tier("running");
    running.offload(&restored.source).await.unwrap();
    original.offloaded().await;
    let mut other = millstream_record::BatchBuilder::new(millstream_record::Codec::None);
    other.push(TimestampMs(0), None, Some(b"written after the restore"), []);
    let epoch = millstream_types::LeaderEpoch(0);
    restored
        .source
        .log
        .append(&[other.build(Offset(0), epoch).unwrap()], epoch)
        .await
        .unwrap();
    restored.segments(2, 10).await;
    for tier in [original.new_tier("restored"), running] {
        assert!(matches!(
            tier.offload(&restored.source).await,
            Err(Error::Diverged { .. })
        ));
    }
}

#[tokio::test]
async fn a_log_behind_the_store_goes_on_once_the_loss_is_accepted() {
    let append = async |harness: &Harness, epoch| {
        let epoch = millstream_types::LeaderEpoch(epoch);
        let mut batch = millstream_record::BatchBuilder::new(millstream_record::Codec::None);
        batch.push(TimestampMs(0), None, Some(b"after an election"), []);
        let batches = [batch.build(Offset(0), epoch).unwrap()];
        harness.source.log.append(&batches, epoch).await.unwrap();
    };
    for new_segments in [0, 3] {
        let ahead = Harness::new(&[]).await;
        let behind = Harness::new(&[]).await;
        ahead.segments(1, 30).await;
        append(&ahead, 7).await;
        ahead.offload().await;
        behind.segments(2, 10).await;
        append(&behind, 0).await;
        behind.segments(new_segments, 10).await;
        let tier = ahead.new_tier("recovered");
        let refused = tier.offload(&behind.source).await.unwrap_err();
        assert!(refused.to_string().contains("--accept-loss"), "{refused}");
        behind.segments(1, 1).await;
        let expected = behind.local().await;
        let follower = ahead.new_tier("follower");
        assert_eq!(
            follower.follow(&behind.source, Offset(30)).await.unwrap(),
            1
        );

        let accepted = tier.accept_loss(&behind.source).await.unwrap();
        assert_eq!(
            (accepted.len(), &accepted[0]),
            (1, &(Offset(60)..Offset(90)))
        );
        tier.offload(&behind.source).await.unwrap();
        let reader = ahead.new_tier("reader");
        reader.load(TOPIC, id()).await.unwrap();
        assert_eq!(read_all(&reader, Offset(0), 1 << 20).await, expected);
    }
}

#[tokio::test]
async fn cold_records_outlive_the_end_of_uploads_and_a_deleted_checkpoint() {
    let mut harness = Harness::new(&[]).await;
    harness.offloaded().await;
    harness.append(1, 0).await;
    harness.source.log.close(None).await.unwrap();
    std::fs::remove_file(harness.source.log.folder().join("millstream.checkpoint")).unwrap();
    harness
        .options
        .insert("retention.ms".to_owned(), "1000".to_owned());
    harness
        .options
        .insert("remote.log.copy.disable".to_owned(), "true".to_owned());
    let log = open(
        &harness.runtime,
        harness.dir.path(),
        &harness.options,
        Recovery::CLEAN,
    )
    .await;
    assert_eq!(
        (log.log_start(), log.local_start()),
        (Offset(0), Offset(30))
    );
    // The local records have expired at the later time, but only the tier knows the times of the
    // remote ones.
    for now in [0, 1_000_000] {
        assert_eq!(
            log.retained_from(TimestampMs(now), log.log_end())
                .await
                .unwrap(),
            Offset(0)
        );
    }
}

#[tokio::test]
async fn a_log_below_the_start_of_an_emptied_store_keeps_its_records() {
    let newer = Harness::new(&[]).await;
    newer.offloaded().await;
    newer.source.log.delete_before(Offset(30)).await.unwrap();
    newer.tier.maintain(&newer.source).await.unwrap();
    let older = Harness::new(&[]).await;
    older.segments(4, 5).await;
    let tier = newer.new_tier("older");
    tier.offload(&older.source).await.unwrap();
    assert!(read_all(&tier, Offset(0), 1 << 20).await == older.local().await);
}

#[tokio::test]
async fn a_short_disk_drops_the_oldest_uploaded_segments_of_any_replica() {
    let leader = Harness::new(&[]).await;
    leader.segments(3, 10).await;
    leader.offload().await;
    let tier = leader.new_tier("follower");
    let follower = Harness::new(&[]).await;
    follower.segments(5, 7).await;
    for (bytes, local_start) in [(1, 21), (3_000, 63), (u64::MAX, 84), (1, 84)] {
        let before = follower.source.log.size();
        let freed = tier.drop_uploaded(&follower.source, bytes).await.unwrap();
        assert_eq!(follower.source.log.local_start(), Offset(local_start));
        assert_eq!(freed, before - follower.source.log.size());
    }
    let diverged = Harness::new(&[]).await;
    diverged.append(10, 3).await;
    diverged.source.log.roll().await.unwrap();
    let refused = tier.drop_uploaded(&diverged.source, 1).await;
    assert!(
        matches!(refused, Err(Error::Diverged { .. })),
        "{refused:?}"
    );
}
