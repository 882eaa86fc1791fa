//! The groups in which deployments store their progress.

use super::{Config, MemoryLog, Node, PARTITIONS, join, one_offset};
use millstream_coordinator::group::{ByTopic, CommitRequest, JoinRequest, OffsetDeleteRequest};
use millstream_types::Offset;
use std::time::Duration;

const FUNCTION_GROUP: &str = "millstream-function-f";

#[tokio::test(start_paused = true)]
async fn the_offsets_of_a_deployment_never_expire() {
    let mut config = Config::default();
    config.group.offsets_retention_ms = Some(7 * 86_400_000);
    let logs = (0..PARTITIONS).map(|_| MemoryLog::new()).collect();
    let node = Node::start_with(config, logs).await;
    node.commit(7).await.unwrap();
    node.handle
        .commit_as_admin(FUNCTION_GROUP, one_offset("t", 7))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(8 * 86_400)).await;
    assert_eq!(node.fetched("t"), -1);
    assert_eq!(
        node.handle
            .fetch_as_admin(FUNCTION_GROUP, None)
            .await
            .unwrap()[0]
            .partitions[0]
            .offset,
        Offset(7)
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_node_changes_the_group_of_a_deployment() {
    let node = Node::new().await;
    let handle = &node.handle;
    let group = || FUNCTION_GROUP.to_owned();
    handle
        .commit_as_admin(FUNCTION_GROUP, one_offset("t", 7))
        .await
        .unwrap();
    let topics = vec![ByTopic {
        topic: "t".into(),
        partitions: vec![0],
    }];
    for error in [
        handle
            .commit(CommitRequest::without_member(
                FUNCTION_GROUP,
                one_offset("t", 9),
            ))
            .await
            .unwrap_err(),
        handle
            .join(JoinRequest {
                group: group(),
                ..join("")
            })
            .await
            .unwrap_err()
            .error,
        handle
            .delete_offsets(OffsetDeleteRequest {
                group: group(),
                topics,
            })
            .await
            .unwrap_err(),
        handle.delete(&[group()]).await.remove(0).1.unwrap_err(),
        handle
            .init_transactional(FUNCTION_GROUP, 1_000, None)
            .await
            .unwrap_err(),
    ] {
        assert!(error.to_string().contains("is reserved for"), "{error}");
    }
    assert_eq!(
        handle.fetch_as_admin(FUNCTION_GROUP, None).await.unwrap()[0].partitions[0].offset,
        Offset(7)
    );
    handle.delete_as_admin(FUNCTION_GROUP).await.unwrap();
    assert!(
        handle
            .fetch_as_admin(FUNCTION_GROUP, None)
            .await
            .unwrap()
            .is_empty()
    );
}
