//! Rebuilds under faults, and the records that rows give back.

use super::{Node, TOPIC, assert_has};
use crate::harness::Pause;
use millstream_lake::{convert_batch, raw};
use millstream_record::Columns;
use millstream_task::{DeploymentSpec, Topics};
use millstream_types::Offset;
use object_store::ObjectStoreExt;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Returns a node whose table has the keys a, b and c, and whose log has only c.
async fn with_history() -> Node {
    let node = Node::new(1, false).await;
    for key in ["a", "b", "c"] {
        node.produce(0, &[(key, r#"{"n":1}"#)]).await;
        node.commit().await;
    }
    node.topics.delete_before(TOPIC, 0, Offset(2));
    node
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_any_write_leaves_the_old_table_or_the_new_one() {
    for write in 0..10 {
        let node = with_history().await;
        *node.store.faults.failure.lock() = Some(write);
        node.register("integer");
        for _ in 0..500 {
            sleep(Duration::from_millis(10)).await;
            let snapshot = node.store.snapshot().await;
            let has = |name| snapshot.schema.field_by_name(name).is_some();
            assert_eq!((snapshot.rows(), has("n")), (3, !has("_value")), "{write}");
        }
        assert!(node.commit().await.content.has_schema);
        assert_eq!(node.keys().await, "abc");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_holds_the_log_and_ends_at_a_gap() {
    let node = with_history().await;
    let (reached, is_reached) = oneshot::channel();
    let (resumed, resume) = oneshot::channel();
    *node.store.faults.pause.lock() = Some(Pause {
        suffix: ".parquet",
        reached,
        resume,
    });
    node.register("integer");
    is_reached.await.unwrap();
    let key = millstream_task::LakeSpec::key(TOPIC);
    let held = node.host().position(&key, node.partition(0), false).await;
    assert_eq!(held.unwrap(), Offset(2));
    assert_has(&node.status().await.notices, &["being rebuilt"]);
    node.topics.delete_before(TOPIC, 0, Offset(3));
    resumed.send(()).unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(node.commit().await.warnings, [""; 0]);
    assert_eq!(node.keys().await, "abc");
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_gives_up_a_damaged_file_only_on_request() {
    let changes: [fn(&mut Vec<u8>); 3] = [
        |file| file[10] ^= 1,
        |file| *file.iter_mut().nth_back(20).unwrap() ^= 1,
        |file| file.truncate(10),
    ];
    for change in changes {
        let node = with_history().await;
        let name = node.store.snapshot().await.files[0].name.clone();
        let path = node.store.objects(&name).await.remove(0);
        let mut content = node.store.store.get(&path).await.unwrap().to_vec();
        change(&mut content);
        node.store.objects.put(&path, content.into()).await.unwrap();
        let error = node.try_rebuild(false).await.unwrap_err();
        assert_has(&[error.message], &[name.as_str(), "--accept-loss"]);
        assert_eq!(node.store.snapshot().await.rows(), 3);
        node.try_rebuild(true).await.unwrap();
        assert_eq!(node.keys().await, "bc");
    }
}

#[tokio::test(start_paused = true)]
async fn rows_give_their_records_back() {
    let node = Node::new(1, false).await;
    let stray = "a\u{10feff}".as_bytes();
    let samples: [&[u8]; 7] = [
        b"",
        b"{}",
        b"{\"n\":1}",
        b"\\xff",
        b"\xff\0",
        b"a\xff",
        stray,
    ];
    let mut records = Columns::default();
    for bytes in samples.into_iter().map(Some).chain([None]) {
        records.push(7, bytes, bytes, [("h", bytes)]);
    }
    records.push(i64::MAX / 2, None, None, []);
    node.topics
        .append(node.partition(0), &records)
        .await
        .unwrap();
    for has_schema in [false, true] {
        assert_eq!(node.commit().await.content.has_schema, has_schema);
        let snapshot = node.store.snapshot().await;
        let columns = raw::record_columns(&snapshot.stored_schema().unwrap());
        let rows = node.batches(&snapshot.files[0].name).await.remove(0);
        let runs = raw::records(&convert_batch(&rows, &columns).unwrap(), &snapshot.progress);
        let run = runs.unwrap().remove(0);
        assert_eq!((run.has_bytes, &run.records), (true, &records));
        node.topics.delete_before(TOPIC, 0, Offset(9));
        node.register("integer");
    }
}
