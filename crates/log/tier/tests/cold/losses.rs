//! Objects that a lifecycle rule has deleted: the status shows them, and `--accept-loss` gives up
//! exactly their records.

use crate::harness::{Harness, id, read_all};
use millstream_record::{BatchBuilder, Codec};
use millstream_storage::AbortedTxn;
use millstream_tier::Work;
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use object_store::ObjectStoreExt;
use object_store::path::Path;

/// Moves six segments of 30 records to the store, and returns their bytes.
async fn fill(harness: &Harness) -> Vec<u8> {
    harness.segments(6, 10).await;
    let local = harness.local().await;
    harness.offload().await;
    harness.tier.drop_local(&harness.source).await.unwrap();
    local
}

/// Deletes the object that begins at offset 60, and restarts the node.
async fn lose(harness: &mut Harness, extension: &str) -> Path {
    let mut objects = harness.objects("-60-").await.into_iter();
    let object = objects
        .find(|one| one.extension() == Some(extension))
        .unwrap();
    harness.store.rename(&object, &"lost".into()).await.unwrap();
    harness.tier = harness.new_tier("restarted");
    harness.offload().await;
    object
}

#[tokio::test]
async fn a_failed_read_is_shown_until_its_cause_ends() {
    for (extension, end) in [("log", 90), ("meta", 90), ("page", 120)] {
        for remedy in ["accept", "return", "expire"] {
            let mut harness = Harness::paged(&[]).await;
            let all = fill(&harness).await;
            let after = read_all(&harness.tier, Offset(end), 1 << 20).await;
            let before = all.len() - read_all(&harness.tier, Offset(60), 1 << 20).await.len();
            let object = lose(&mut harness, extension).await;
            let Harness { tier, source, .. } = &harness;
            tier.read(id(), Offset(60), 1).await.unwrap_err();
            tier.read(id(), Offset(0), 1).await.unwrap();
            let _ = tier.maintain(source).await;
            let shown = harness.failure(Work::Read).unwrap();
            let records = format!("records 60 to {}", end - 1);
            for part in [&records, object.as_ref(), "--accept-loss"] {
                assert!(shown.contains(part), "{shown}");
            }
            let expected = match remedy {
                "accept" => {
                    let [lost] = tier.accept_loss(source).await.unwrap().try_into().unwrap();
                    assert_eq!(lost, Offset(60)..Offset(end));
                    assert_eq!(tier.accept_loss(source).await.unwrap(), []);
                    [&all[..before], &after].concat()
                }
                "return" => {
                    harness.store.rename(&"lost".into(), &object).await.unwrap();
                    all
                }
                _ => {
                    source.log.delete_before(Offset(end)).await.unwrap();
                    after
                }
            };
            tier.maintain(source).await.unwrap();
            let status = tier.status_of(id()).unwrap();
            assert!(
                status.failures.is_empty(),
                "{extension} {remedy}: {status:?}"
            );
            assert_eq!(status.bytes, expected.len() as u64);
            assert!(read_all(tier, Offset(0), 1 << 20).await == expected);
        }
    }
}

#[tokio::test]
async fn a_lost_segment_that_is_still_local_is_uploaded_again() {
    for extension in ["log", "meta", "page"] {
        let mut harness = Harness::paged(&[]).await;
        harness.segments(6, 10).await;
        harness.offload().await;
        lose(&mut harness, extension).await;
        assert_eq!(harness.tier.accept_loss(&harness.source).await.unwrap(), []);
        harness.offload().await;
        assert!(read_all(&harness.tier, Offset(0), 1 << 20).await == harness.local().await);
    }
}

/// Fills the store. The producers 4 and 5 have open transactions at offset 60, where the first
/// manifest ends. The next segment aborts that of producer 4.
async fn fill_with_transactions(harness: &Harness) {
    let log = &harness.source.log;
    harness.append(16, 0).await;
    for producer in [4, 5] {
        let mut batch = BatchBuilder::new(Codec::None)
            .producer(ProducerId(producer), ProducerEpoch(0), 0)
            .transactional();
        for _ in 0..3 {
            batch.push(TimestampMs(0), None, Some(b"open"), []);
        }
        let batch = batch.build(Offset(0), LeaderEpoch(0)).unwrap();
        log.append(&[batch], LeaderEpoch(0)).await.unwrap();
    }
    harness.segments(2, 1).await;
    harness.offload().await;
    harness.append(1, 0).await;
    let aborted = AbortedTxn {
        producer: ProducerId(4),
        first_offset: Offset(48),
        last_offset: Offset(62),
        last_stable: Offset(51),
    };
    log.add_aborted(&[aborted]).await.unwrap();
    fill(harness).await;
}

#[tokio::test]
async fn records_stay_aborted_if_their_marker_is_lost() {
    let both = [(ProducerId(4), Offset(48)), (ProducerId(5), Offset(51))];
    for (lost, count) in [("log", 1), ("meta", 2), ("page", 2), ("manifest", 2)] {
        let mut harness = Harness::paged(&[]).await;
        fill_with_transactions(&harness).await;
        if lost == "manifest" {
            for newer in &harness.objects("/manifest/").await[1..] {
                harness.store.delete(newer).await.unwrap();
            }
            harness.tier = harness.new_tier("restarted");
        } else {
            lose(&mut harness, lost).await;
        }
        let Harness { tier, source, .. } = &harness;
        // The second loss lies right before the first one.
        for start in [Offset(60), Offset(57)] {
            let accepted = tier.accept_loss(source).await.unwrap();
            assert_eq!(accepted[0].start, start, "{lost}");
            let found = tier.aborted(id(), Offset(0)..start).await.unwrap();
            let found = Vec::from_iter(found.iter().map(|txn| (txn.producer, txn.first_offset)));
            assert_eq!(found, both[..count], "{lost}");
            let later = tier.aborted(id(), start..Offset(199)).await;
            assert_eq!(later.unwrap(), [], "{lost}");
            for object in harness.objects("060-57-").await {
                harness.store.delete(&object).await.unwrap();
            }
        }
    }
}
