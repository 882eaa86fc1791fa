//! Folders and files that were deleted while the node was down: no offset is handed out twice.

use crate::node::{Node, T0, TOPIC, UNSYNCED, add_topic, batch, image, pairs, values};
use millstream_metadata::Record;
use millstream_partition::{Error, ReadRequest};
use millstream_runtime::{Disk, SimDisk};
use millstream_types::{Offset, TopicId};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

const FOLDER: &str = "data/t-0";

async fn append(node: &Node) -> i64 {
    node.append(batch(&["a"])).await.unwrap().base_offset.0
}

#[tokio::test]
async fn a_missing_folder_is_noticed_and_its_offsets_are_not_reused() {
    for is_killed in [false, true] {
        let disk = Arc::new(SimDisk::new());
        let node = Node::start(&disk, image(&[])).await;
        for _ in 0..7 {
            append(&node).await;
        }
        if is_killed {
            node.partitions.checkpoint_now().await;
            node.kill().await;
        } else {
            node.stop().await;
        }
        disk.remove_dir_all(Path::new(FOLDER)).await.unwrap();
        for round in 0..2 {
            let node = Node::start(&disk, image(&[])).await;
            let problem = node.partitions.problem(T0).unwrap();
            assert!(
                problem.contains("records 0 to 6 are missing") && problem.contains("log repair"),
                "{problem}"
            );
            let read = node.t0().read(ReadRequest::new(Offset(0), 1 << 20)).await;
            assert!(
                matches!(read, Err(Error::Replica { .. })),
                "out of range: {read:?}"
            );
            assert_eq!(append(&node).await, 7 + round);
            node.kill().await;
        }
    }
}

#[tokio::test]
async fn a_topic_that_was_created_again_starts_at_zero() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::start(&disk, image(&[])).await;
    append(&node).await;
    node.partitions.checkpoint_now().await;
    node.kill().await;
    disk.remove_dir_all(Path::new(FOLDER)).await.unwrap();
    let mut image = image(&[]);
    image.replay(&Record::RemoveTopic { topic: TOPIC }).unwrap();
    let again = TopicId(Uuid::from_u128(0x7002));
    add_topic(&mut image, again, "t", &[]);
    let node = Node::start(&disk, image).await;
    let partition = millstream_types::TopicPartition::new(again, T0.partition);
    assert_eq!(
        (
            node.partitions.problem(partition),
            node.partitions.get(partition).unwrap().bounds().log_end
        ),
        (None, Offset(0))
    );
    node.kill().await;
}

#[tokio::test]
async fn offsets_that_a_power_failure_removed_are_skipped() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::start(&disk, image(&[UNSYNCED])).await;
    append(&node).await;
    node.partitions.flush_now().await;
    node.partitions.checkpoint_now().await;
    append(&node).await;
    node.partitions.checkpoint_now().await;
    disk.crash(|_| 0);
    node.kill().await;
    disk.crash(|_| 0);
    let node = Node::after_power_cut(&disk, image(&[UNSYNCED])).await;
    assert_eq!(
        (append(&node).await, node.partitions.problem(T0)),
        (2, None)
    );
    assert_eq!(
        values(&node.t0(), 0).await,
        [(0, "a".to_owned()), (2, "a".to_owned())]
    );
    node.kill().await;
}

#[tokio::test]
async fn damaged_checkpoint_files_do_not_stop_the_node() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::start(&disk, image(&[])).await;
    append(&node).await;
    node.stop().await;
    for name in [
        "replication-offset-checkpoint",
        "millstream.high-watermarks",
        "recovery-point-offset-checkpoint",
        "cleaner-offset-checkpoint",
        "t-0/millstream.checkpoint",
        "t-0/leader-epoch-checkpoint",
    ] {
        disk.write_atomic(&Path::new("data").join(name), "\u{0}garbage".into())
            .await
            .unwrap();
    }
    let node = Node::start(&disk, image(&[])).await;
    assert_eq!(values(&node.t0(), 0).await, pairs(&["a"]));
    node.stop().await;
}
