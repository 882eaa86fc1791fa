//! The check on produce keeps the order of appends, and lets none pass unchecked.

use crate::node::{Node, TOPIC, batch, image, pairs, sequenced, set, values};
use async_trait::async_trait;
use millstream_partition::{
    AppendOptions, Appending, CheckError, CheckTarget, Origin, RecordCheck,
};
use millstream_record::{Batch, Columns};
use millstream_runtime::SimDisk;
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;
use std::time::Duration;

const OPTION: &str = "produce.schema.validation";

/// Takes a second for each record, and then gives the same verdict to every batch.
struct SlowCheck(Result<(), CheckError>);

#[async_trait]
impl RecordCheck for SlowCheck {
    async fn check(&self, _: CheckTarget, batch: Batch) -> Result<Batch, CheckError> {
        tokio::time::sleep(Duration::from_secs(1) * batch.record_count().unsigned_abs()).await;
        self.0.clone().map(|()| batch)
    }

    async fn refusals(
        &self,
        _: CheckTarget,
        _: &Columns,
    ) -> Result<Vec<(usize, String)>, CheckError> {
        Ok(Vec::new())
    }
}

async fn start() -> Node {
    Node::start(&Arc::new(SimDisk::new()), image(&[(OPTION, "value")])).await
}

fn connect(node: &Node, verdict: Result<(), CheckError>) {
    node.partitions
        .set_record_check(Arc::new(SlowCheck(verdict)));
}

fn begin(node: &Node, batch: Batch) -> Appending {
    let options = AppendOptions::new(Origin::Client);
    node.t0().begin_append(vec![batch], options).unwrap()
}

#[tokio::test(start_paused = true)]
async fn appends_wait_until_the_check_is_connected() {
    let node = start().await;
    let error = node.append(batch(&["early"])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let waiting = begin(&node, batch(&["a"]));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(node.t0().bounds().log_end, Offset::ZERO);
    connect(&node, Ok(()));
    assert_eq!(waiting.done().await.unwrap().base_offset, Offset::ZERO);
}

#[tokio::test(start_paused = true)]
async fn order_is_kept_while_the_check_is_turned_off() {
    let node = start().await;
    connect(&node, Ok(()));
    drop(begin(&node, batch(&["a", "b", "c"])));
    drop(begin(&node, batch(&["d"])));
    tokio::time::sleep(Duration::from_millis(1500)).await;
    node.decide(&[set(TOPIC, OPTION, "none")]).await;
    node.append(batch(&["e"])).await.unwrap();
    assert_eq!(
        values(&node.t0(), 0).await,
        pairs(&["a", "b", "c", "d", "e"])
    );
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_is_not_checked_again() {
    let node = start().await;
    connect(&node, Ok(()));
    node.append(sequenced(7, 0, 0, &["a"])).await.unwrap();
    connect(&node, Err(millstream_record::Error::Control.into()));
    assert!(
        node.append(sequenced(7, 0, 0, &["a"]))
            .await
            .unwrap()
            .duplicate
    );
    let error = node.append(sequenced(7, 0, 1, &["b"])).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a"]));
}

#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_the_retry_of_the_first() {
    let node = start().await;
    node.append(sequenced(7, 0, 0, &["a"])).await.unwrap_err();
    connect(&node, Ok(()));
    let error = node.append(sequenced(7, 0, 1, &["b"])).await.unwrap_err();
    assert!(error.kind().is_retriable());
    node.append(sequenced(7, 0, 0, &["a"])).await.unwrap();
    node.append(sequenced(7, 0, 1, &["b"])).await.unwrap();
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a", "b"]));
}
