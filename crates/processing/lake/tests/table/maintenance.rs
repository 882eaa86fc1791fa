//! Merges, expiry, retention, upserts and rollbacks.

use super::harness::{Harness, P0, append, maintain, position, rows, sequence, stage, up_to};
use arrow::array::{ArrayRef, AsArray, BinaryArray, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use millstream_lake::{Pick, Retention};
use millstream_types::Offset;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn many_commits_leave_few_files_and_no_orphan() {
    let commits = 40 * millstream_testing::scale() as i64;
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    for _ in 0..commits {
        append(&mut table, 20, 0).await.unwrap();
        maintain(&mut table).await.unwrap();
    }
    let objects = harness.objects("").await.len();
    let files = harness.snapshot().await.files.len();
    assert!(
        objects < 50 && files < 25,
        "{objects} objects, {files} files"
    );
    assert_eq!(harness.offsets().await, sequence(0..commits * 20));
    harness.assert_no_orphans().await;
    let before = harness.store.counters.stats();
    tokio::time::advance(HOUR).await;
    table.commit(&up_to(commits * 20)).await.unwrap();
    maintain(&mut table).await.unwrap();
    assert_eq!(harness.store.counters.stats(), before, "an idle table");
}

/// The orphan shows each listing of the table, whose pages the counters do not see.
#[tokio::test(start_paused = true)]
async fn own_files_go_by_name_and_orphans_daily() {
    let harness = Harness::new(1);
    let mut former = harness.open().await.unwrap();
    let mut table = harness.open().await.unwrap();
    maintain(&mut table).await.unwrap();
    stage(&mut former, &rows(0..1, 0)).await.unwrap();
    let seen = Arc::default();
    for round in 0..12 {
        // No snapshot will name the second data file or the first delete file.
        let first = round * 10;
        for offsets in [first..first + 9, first + 9..first + 10] {
            stage(&mut table, &rows(offsets, 0)).await.unwrap();
        }
        for last_digit in [0, 1, 9] {
            let goes = pick(&seen, move |offset| offset % 10 == last_digit);
            table.delete_rows(&["_offset"], goes).await.unwrap();
        }
        table.commit(&up_to(first + 10)).await.unwrap();
        tokio::time::advance(HOUR).await;
        maintain(&mut table).await.unwrap();
    }
    let before = harness.objects("").await.len();
    tokio::time::advance(12 * HOUR).await;
    maintain(&mut table).await.unwrap();
    assert_eq!(harness.objects("").await.len(), before - 1);
    harness.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_leaves_full_manifests_alone() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    for offset in 0..130 {
        stage(&mut table, &rows(offset..offset + 1, 0))
            .await
            .unwrap();
    }
    table.commit(&up_to(130)).await.unwrap();
    assert_eq!(harness.objects("/manifests/").await.len(), 3);
    append(&mut table, 1, 0).await.unwrap();
    assert_eq!(harness.objects("/manifests/").await.len(), 5);
    table.rewind(&[(P0, Offset(127))].into()).await.unwrap();
    assert_eq!(harness.snapshot().await.rows(), 127);
}

#[tokio::test(start_paused = true)]
async fn replaced_files_stay_for_queries_and_for_a_pin() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    for _ in 0..8 {
        append(&mut table, 1, 0).await.unwrap();
    }
    let pinned = table.loaded().location.clone();
    let mut retention = Retention {
        snapshots: HOUR,
        ..Retention::default()
    };
    // A new writer knows the old snapshots only from their manifests.
    table.maintain(&retention).await.unwrap();
    let mut table = harness.open().await.unwrap();
    table.maintain(&retention).await.unwrap();
    assert_eq!(harness.objects("/data/").await.len(), 9);
    tokio::time::advance(2 * HOUR).await;
    for next in 9..20 {
        table.commit(&up_to(next)).await.unwrap();
    }
    retention.pinned = Some(pinned);
    table.maintain(&retention).await.unwrap();
    assert_eq!(harness.objects("/data/").await.len(), 9);
    assert_eq!(harness.objects("v10.metadata.json").await.len(), 1);
    retention.pinned = None;
    table.maintain(&retention).await.unwrap();
    assert_eq!(harness.objects("/data/").await.len(), 1);
    harness.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn retention_removes_only_old_rows_that_the_log_lacks() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    let now = harness.runtime.clock.now().0;
    let old = now - 2 * 3_600_000;
    for time in [old, now, old, old] {
        append(&mut table, 10, time).await.unwrap();
    }
    let retention = Retention {
        rows: Some(HOUR),
        log_starts: [(P0, Offset(25))].into(),
        ..Retention::default()
    };
    table.maintain(&retention).await.unwrap();
    let expected = [sequence(10..20), sequence(25..40)].concat();
    assert_eq!(harness.offsets().await, expected);
    assert_eq!(position(&table).exact_from, Offset(25));
    harness.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn a_table_ahead_of_the_log_is_rewound() {
    let harness = Harness::new(1);
    let mut table = harness.open().await.unwrap();
    for _ in 0..3 {
        append(&mut table, 10, 0).await.unwrap();
    }
    table.rewind(&[(P0, Offset(15))].into()).await.unwrap();
    append(&mut table, 2, 0).await.unwrap();
    assert_eq!(harness.offsets().await, sequence(0..17));
}

/// Picks the offsets that `picks` accepts, and notes all that it sees.
fn pick(seen: &Arc<Mutex<Vec<i64>>>, picks: impl Fn(i64) -> bool + Send + Sync + 'static) -> Pick {
    seen.lock().clear();
    let seen = seen.clone();
    Arc::new(move |batch: &RecordBatch| {
        let offsets = batch.column(0).as_primitive::<Int64Type>().values();
        seen.lock().extend_from_slice(offsets);
        offsets.iter().map(|offset| picks(*offset)).collect()
    })
}

#[tokio::test(start_paused = true)]
async fn deleted_rows_stay_deleted_through_merges() {
    let harness = Harness::new(1);
    let seen = Arc::default();
    let mut live: Vec<i64> = Vec::new();
    let mut most_deletes = 0;
    for round in 0..12 {
        let mut table = harness.open().await.unwrap();
        let offsets = round * 20..(round + 1) * 20;
        stage(&mut table, &rows(offsets.clone(), 0)).await.unwrap();
        live.extend(offsets.clone());
        let goes = move |offset: i64| offset % 17 == round;
        let count = table.delete_rows(&["_offset"], pick(&seen, goes)).await;
        assert_eq!(*seen.lock(), live);
        let before = live.len();
        live.retain(|offset| !goes(*offset));
        assert_eq!(count.unwrap(), (before - live.len()) as u64);
        table.commit(&up_to(offsets.end)).await.unwrap();
        maintain(&mut table).await.unwrap();
        assert_eq!(harness.snapshot().await.rows(), live.len() as u64);
        most_deletes = most_deletes.max(harness.objects("/deletes/").await.len());
    }
    assert!(most_deletes > 1);
    assert!(harness.offsets().await.len() < live.len() * 3 / 2);
    harness.assert_no_orphans().await;
}

#[tokio::test(start_paused = true)]
async fn deletes_span_row_groups_of_a_file_in_several_parts() {
    let count: i64 = 140_000;
    let mut rng = millstream_testing::Rng(1);
    let noise = rng.bytes(9 << 20);
    let noise = BinaryArray::from_iter_values(noise.chunks(64).take(count as usize));
    let offsets: ArrayRef = Arc::new(Int64Array::from_iter_values(0..count));
    let noise: ArrayRef = Arc::new(noise);
    let batch = RecordBatch::try_from_iter([("_offset", offsets), ("noise", noise)]).unwrap();
    let harness = Harness::new(1);
    let mut table = harness.open_with(batch.schema()).await.unwrap();
    stage(&mut table, &batch).await.unwrap();
    let seen = Arc::default();
    for remainder in [0, 1] {
        let goes = pick(&seen, move |offset| offset % 3 == remainder);
        table.delete_rows(&["_offset"], goes).await.unwrap();
        table.commit(&up_to(count)).await.unwrap();
    }
    assert!(harness.snapshot().await.bytes() > millstream_store::PART_BYTES as u64);
    maintain(&mut table).await.unwrap();
    let left: BooleanArray = (0..count).map(|offset| Some(offset % 3 == 2)).collect();
    let expected = filter_record_batch(&batch, &left).unwrap();
    assert!(harness.read(&batch.schema()).await.unwrap() == expected);
}
