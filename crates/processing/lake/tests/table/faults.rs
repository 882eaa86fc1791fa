//! Failed requests, competing writers, and damaged objects.

use super::harness::{Harness, Pause, append, maintain, position, rows, sequence, stage, up_to};
use millstream_lake::{Error, Lake, Retention};
use millstream_runtime::RealDisk;
use millstream_store::{Cache, Counters, CountingStore, TierStore};
use millstream_testing::Rng;
use millstream_types::Offset;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// A failed write of the version hint is a commit without a response.
#[tokio::test(start_paused = true)]
async fn each_offset_is_there_once_after_failed_requests() {
    for seed in millstream_testing::seeds(1).iter() {
        let harness = Harness::new(seed);
        let mut rng = Rng(seed);
        for round in 0..20 {
            *harness.faults.failure.lock() = Some(round + rng.below(8));
            let work = async {
                let mut table = harness.open().await?;
                for _ in 0..2 {
                    append(&mut table, 3, 0).await?;
                    maintain(&mut table).await?;
                }
                Ok::<_, Error>(())
            };
            if let Err(error) = work.await {
                assert!(error.to_string().contains("was reset"), "{error}");
            }
        }
        *harness.faults.failure.lock() = None;
        let mut table = harness.open().await.unwrap();
        maintain(&mut table).await.unwrap();
        let next = position(&table).next.0;
        assert!(next > 24, "{next}");
        assert_eq!(harness.other_node().offsets().await, sequence(0..next));
        harness.assert_no_orphans().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_without_a_response_is_recognized() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    // The data file, its manifest, the list and the metadata precede the hint.
    *harness.faults.failure.lock() = Some(4);
    append(&mut table, 3, 0).await.unwrap();
    assert_eq!(*harness.faults.failure.lock(), None);
    maintain(&mut table).await.unwrap();
    assert_eq!(harness.offsets().await, sequence(0..3));
    harness.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_writer_cannot_commit_a_deleted_version() {
    let old = Harness::new(1);
    let new = old.other_node();
    let mut paused = old.open().await.unwrap();
    let (reached, has_reached) = oneshot::channel();
    let (go_on, resume) = oneshot::channel();
    *old.faults.pause.lock() = Some(Pause {
        suffix: "v3.metadata.json",
        reached,
        resume,
    });
    let successor = async {
        has_reached.await.unwrap();
        let mut table = new.open().await.unwrap();
        for _ in 0..6 {
            append(&mut table, 1, 0).await.unwrap();
            maintain(&mut table).await.unwrap();
        }
        assert!(new.objects("v3.metadata.json").await.is_empty());
        go_on.send(()).unwrap();
        table
    };
    let (late, mut table) = tokio::join!(append(&mut paused, 100, 0), successor);
    assert!(matches!(late, Err(Error::Conflict { .. })), "{late:?}");
    append(&mut table, 1, 0).await.unwrap();
    maintain(&mut table).await.unwrap();
    assert_eq!(old.offsets().await, sequence(0..7));
    new.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn a_former_writer_deletes_nothing() {
    let harness = Harness::new(1);
    let mut former = harness.open().await.unwrap();
    let mut table = harness.open().await.unwrap();
    stage(&mut table, &rows(0..3, 0)).await.unwrap();
    assert!(maintain(&mut former).await.is_err());
    table.commit(&up_to(3)).await.unwrap();
    assert_eq!(harness.offsets().await, sequence(0..3));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_table_stays_dropped() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    append(&mut table, 3, 0).await.unwrap();
    for path in harness.objects("").await {
        harness.objects.delete(&path).await.unwrap();
    }
    assert!(table.commit(&up_to(4)).await.is_err());
    assert!(harness.objects("").await.is_empty());
    assert!(harness.lake.snapshot(&harness.id).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_only_reads() {
    let harness = Harness::new(1);
    append(&mut harness.open().await.unwrap(), 3, 0)
        .await
        .unwrap();
    let before = harness.objects("").await;
    harness.store.is_read_only.store(true, Ordering::Release);
    let error = harness.open().await.err().unwrap().to_string();
    assert!(error.contains("this cluster is a rehearsal"), "{error}");
    assert_eq!(harness.objects("").await, before);
    assert_eq!(harness.offsets().await, sequence(0..3));
}

async fn damage(harness: &Harness, path: &Path, change: fn(&mut Vec<u8>)) {
    let mut content = harness.store.get(path).await.unwrap().to_vec();
    change(&mut content);
    harness.objects.put(path, content.into()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_is_reported_and_left_out_of_merges() {
    let changes: [fn(&mut Vec<u8>); 3] = [
        |file| file[10] ^= 1,
        |file| *file.iter_mut().nth_back(20).unwrap() ^= 1,
        |file| file.truncate(10),
    ];
    for change in changes {
        let harness = Harness::new(1);
        let mut table = harness.open().await.unwrap();
        append(&mut table, 3, 0).await.unwrap();
        let path = harness.objects("/data/").await.remove(0);
        damage(&harness, &path, change).await;
        let error = harness.read(&rows(0..0, 0).schema()).await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains(&path.to_string()), "{text}");
        assert!(text.contains("millstream lake rebuild orders"), "{text}");
        for _ in 0..8 {
            append(&mut table, 1, 0).await.unwrap();
        }
        let maintained = table.maintain(&Retention::default()).await.unwrap();
        assert_eq!(maintained.problems, [text]);
        assert_eq!(harness.snapshot().await.files.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_metadata_costs_only_its_versions_and_only_on_request() {
    for (part, next) in [("v4.metadata.json", 3), ("/manifests/", 0)] {
        let harness = Harness::new(1);
        let Harness { lake, id, .. } = &harness;
        let mut table = harness.open().await.unwrap();
        for _ in 0..2 {
            append(&mut table, 3, 0).await.unwrap();
        }
        lake.drop_unreadable(id, false).await.unwrap();
        for path in harness.objects(part).await {
            damage(&harness, &path, |file| file[40] ^= 1).await;
        }
        let node = harness.other_node();
        assert!(matches!(node.open().await, Err(Error::Damaged { .. })));
        let before = harness.objects("").await;
        let refusal = lake.drop_unreadable(id, false).await.unwrap_err();
        assert!(refusal.to_string().contains("--accept-loss"), "{refusal}");
        assert_eq!(harness.objects("").await, before);
        lake.drop_unreadable(id, true).await.unwrap();
        assert_eq!(position(&node.open().await.unwrap()).next, Offset(next));
        assert_eq!(node.offsets().await, sequence(0..next));
    }
}

#[tokio::test(start_paused = true)]
async fn missing_metadata_stops_the_writer_and_deletes_nothing() {
    for (part, next) in [("v4.metadata.json", 3), (".json", 0), ("/metadata/", 0)] {
        let harness = Harness::new(1);
        let Harness { lake, id, .. } = &harness;
        let mut table = harness.open().await.unwrap();
        for _ in 0..2 {
            append(&mut table, 3, 0).await.unwrap();
        }
        for path in harness.objects(part).await {
            harness.objects.delete(&path).await.unwrap();
        }
        assert!(append(&mut table, 1, 0).await.is_err());
        assert!(matches!(harness.open().await, Err(Error::Damaged { .. })));
        let refused = lake.drop_unreadable(id, false).await;
        assert!(matches!(refused, Err(Error::Loss { .. })), "{refused:?}");
        assert_eq!(harness.objects("/data/").await.len(), 3);
        lake.drop_unreadable(id, true).await.unwrap();
        assert_eq!(position(&harness.open().await.unwrap()).next, Offset(next));
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_in_a_copied_bucket_needs_a_rebuild() {
    let original = Harness::new(1);
    append(&mut original.open().await.unwrap(), 3, 0)
        .await
        .unwrap();
    let copy = Harness::with(
        original.runtime.clone(),
        original.objects.clone(),
        "s3://copy",
    );
    let mut table = copy.open().await.unwrap();
    let refused = append(&mut table, 1, 0).await;
    assert!(matches!(refused, Err(Error::Moved { .. })), "{refused:?}");
    let columns = super::harness::columns(rows(0..0, 0).schema());
    table
        .start_rebuild(columns, &BTreeMap::new(), false)
        .unwrap();
    append(&mut table, 2, 0).await.unwrap();
    assert_eq!(copy.snapshot().await.rows(), 3);
    table.finish_rebuild().await.unwrap();
    assert_eq!(copy.offsets().await, sequence(0..2));
    assert_eq!(
        table.loaded().metadata.location(),
        copy.lake.location(&copy.id)
    );
}

#[tokio::test]
async fn the_files_of_interrupted_writes_to_a_folder_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut harness = Harness::new(1);
    let store = TierStore::from_url(dir.path().to_str().unwrap(), &BTreeMap::new()).unwrap();
    let store = CountingStore::new(store, Counters::default(), Arc::new(RealDisk::new()), None);
    let cache = Cache::new(harness.runtime.disk.clone(), "/cache".into(), 0);
    harness.lake = Lake::new(harness.runtime.clone(), Arc::new(store), Arc::new(cache));
    let mut table = harness.open().await.unwrap();
    append(&mut table, 3, 0).await.unwrap();
    let location = harness.lake.location(&harness.id);
    let unfinished = format!(
        "{}/data/x.parquet#1",
        location.strip_prefix("file://").unwrap()
    );
    std::fs::write(&unfinished, "PAR1").unwrap();
    maintain(&mut table).await.unwrap();
    assert!(!std::fs::exists(&unfinished).unwrap());
    assert_eq!(harness.offsets().await, sequence(0..3));
}
