//! Tests of consumer protocol groups (KIP-848), from the view of clients and administrators.

use crate::configs::{self, GROUP};
use crate::node::{Node, topic_name};
use bytes::Bytes;
use kafka_protocol::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use kafka_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kafka_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use kafka_protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId,
    ListGroupsRequest,
};
use kafka_protocol::protocol::StrBytes;
use millstream_protocol::ResponseError as E;

pub fn group() -> GroupId {
    GroupId("g".into())
}

fn join_heartbeat(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(StrBytes::from_string(member.to_owned()))
        .with_member_epoch(0)
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![topic_name("t")]))
        .with_topic_partitions(Some(Vec::new()))
}

/// Returns a node with topic "t" of two partitions and a loaded coordinator.
pub async fn node() -> Node {
    let node = Node::start().await;
    node.topic("t", 2, &[]).await;
    node.ask(3, &FindCoordinatorRequest::default().with_key("g".into()))
        .await;
    for _ in 0..1_000 {
        if node.ask(0, &ListGroupsRequest::default()).await.error_code == 0 {
            return node;
        }
        tokio::task::yield_now().await;
    }
    panic!("groups were not loaded");
}

#[tokio::test]
async fn a_member_joins_commits_and_is_described() {
    let node = node().await;
    let response = node.ask(1, &join_heartbeat("m")).await;
    assert_eq!(
        (
            response.error_code,
            response.member_epoch,
            response.heartbeat_interval_ms
        ),
        (0, 2, 5_000)
    );
    let assigned = response.assignment.unwrap().topic_partitions;
    assert_eq!(
        (assigned.len(), assigned[0].partitions.as_slice()),
        (1, [0, 1].as_slice())
    );
    let stale = join_heartbeat("m").with_member_epoch(7);
    let stale = node.ask(1, &stale).await;
    assert_eq!(stale.error_code, E::FencedMemberEpoch.code());
    assert!(stale.error_message.is_some());

    offsets_need_the_member_epoch(&node).await;

    group_is_described_and_listed(&node).await;
}

async fn offsets_need_the_member_epoch(node: &Node) {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(0)
        .with_committed_offset(5);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![partition]);
    let commit = |epoch| {
        OffsetCommitRequest::default()
            .with_group_id(group())
            .with_member_id("m".into())
            .with_generation_id_or_member_epoch(epoch)
            .with_topics(vec![topic.clone()])
    };
    for (version, epoch, code) in [
        (9, 2, 0),
        (9, 3, E::StaleMemberEpoch.code()),
        (8, 2, E::UnsupportedVersion.code()),
    ] {
        let answer = node.ask(version, &commit(epoch)).await;
        assert_eq!(
            answer.topics[0].partitions[0].error_code, code,
            "epoch {epoch} in version {version}"
        );
    }
    let fetch = |epoch| {
        let request = OffsetFetchRequestGroup::default()
            .with_group_id(group())
            .with_topics(None);
        let request = request
            .with_member_id(Some("m".into()))
            .with_member_epoch(epoch);
        OffsetFetchRequest::default().with_groups(vec![request])
    };
    let fetched = node.ask(9, &fetch(2)).await;
    assert_eq!(
        fetched.groups[0].topics[0].partitions[0].committed_offset,
        5
    );
    for other in [3, -1] {
        assert_eq!(
            node.ask(9, &fetch(other)).await.groups[0].error_code,
            E::StaleMemberEpoch.code()
        );
    }
}

async fn group_is_described_and_listed(node: &Node) {
    let request = vec![group(), GroupId("none".into()), GroupId("".into())];
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(request);
    let describe = describe.with_include_authorized_operations(true);
    let described = node.ask(1, &describe).await;
    let first = &described.groups[0];
    assert_eq!(
        (
            first.group_state.as_str(),
            first.group_epoch,
            first.assignor_name.as_str()
        ),
        ("Stable", 2, "uniform")
    );
    let member = &first.members[0];
    assert_eq!(
        (
            member.member_id.as_str(),
            member.member_epoch,
            member.member_type
        ),
        ("m", 2, 1)
    );
    assert_eq!(
        member.assignment.topic_partitions[0].topic_name,
        topic_name("t")
    );
    assert_ne!(first.authorized_operations, i32::MIN);
    for (unknown, code) in described.groups[1..]
        .iter()
        .zip([E::GroupIdNotFound, E::InvalidGroupId])
    {
        assert_eq!(
            (unknown.error_code, unknown.authorized_operations),
            (code.code(), i32::MIN)
        );
    }
    let classic = node
        .ask(
            6,
            &DescribeGroupsRequest::default().with_groups(vec![group()]),
        )
        .await;
    assert_eq!(classic.groups[0].error_code, E::GroupIdNotFound.code());
    let listed = node
        .ask(
            5,
            &ListGroupsRequest::default().with_types_filter(vec!["consumer".into()]),
        )
        .await;
    assert_eq!(
        (
            listed.groups[0].group_type.as_str(),
            listed.groups[0].group_state.as_str()
        ),
        ("consumer", "Stable")
    );
}

#[tokio::test]
async fn inconsistent_heartbeats_are_refused() {
    let node = node().await;
    let topics = vec![TopicPartitions::default().with_partitions(vec![1])];
    let table = [
        (
            join_heartbeat("m").with_rebalance_timeout_ms(-1),
            E::InvalidRequest,
        ),
        (
            join_heartbeat("m").with_topic_partitions(Some(topics)),
            E::InvalidRequest,
        ),
        (join_heartbeat(""), E::InvalidRequest),
        (join_heartbeat("m").with_member_epoch(-5), E::InvalidRequest),
        (
            join_heartbeat("m").with_server_assignor(Some("mine".into())),
            E::UnsupportedAssignor,
        ),
        (
            join_heartbeat("m").with_subscribed_topic_regex(Some("[".into())),
            E::InvalidRegularExpression,
        ),
        (join_heartbeat("m").with_member_epoch(4), E::GroupIdNotFound),
    ];
    for (request, code) in table {
        assert_eq!(
            node.ask(1, &request).await.error_code,
            code.code(),
            "{request:?}"
        );
    }
}

/// Members of the classic protocol do not refresh the group's view of the metadata, so their topic
/// may be newer than that view.
#[tokio::test]
async fn partitions_of_a_classic_member_are_not_reassigned_early() {
    let node = node().await;
    node.ask(
        1,
        &join_heartbeat("m").with_group_id(GroupId("other".into())),
    )
    .await;
    node.topic("new", 1, &[]).await;
    // Version, topics with their partitions, and user data.
    let subscription = b"\0\0\0\0\0\x01\0\x03new\xff\xff\xff\xff";
    let assignment = b"\0\0\0\0\0\x01\0\x03new\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
    let protocol = JoinGroupRequestProtocol::default()
        .with_name("range".into())
        .with_metadata(Bytes::from_static(subscription));
    let join = JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol]);
    let joined = node.ask(3, &join).await;
    let given = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(Bytes::from_static(assignment));
    let sync = SyncGroupRequest::default()
        .with_group_id(group())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id)
        .with_assignments(vec![given]);
    assert_eq!(node.ask(3, &sync).await.error_code, 0);
    let newer = join_heartbeat("m").with_subscribed_topic_names(Some(vec![topic_name("new")]));
    let response = node.ask(1, &newer).await;
    assert_eq!(
        (response.error_code, response.member_epoch),
        (0, joined.generation_id + 1)
    );
    assert!(response.assignment.unwrap().topic_partitions.is_empty());
}

#[tokio::test]
async fn a_group_has_options_of_its_own() {
    let node = node().await;
    let set = |value| configs::set(&node, GROUP, "g", "consumer.heartbeat.interval.ms", value);
    assert_eq!(set("9000").await, 0);
    assert_eq!(set("90000").await, E::InvalidConfig.code());
    let resource = DescribeConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name("g".into());
    let described = node
        .ask(
            4,
            &DescribeConfigsRequest::default().with_resources(vec![resource]),
        )
        .await;
    let of_consumers = described.results[0]
        .configs
        .iter()
        .filter(|one| one.name.starts_with("consumer."));
    let shown = of_consumers.map(|one| (one.value.as_deref(), one.config_source));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [(Some("0"), 5), (Some("9000"), 8), (Some("45000"), 5)]
    );
    assert_eq!(
        node.ask(1, &join_heartbeat("m"))
            .await
            .heartbeat_interval_ms,
        9_000
    );
}
