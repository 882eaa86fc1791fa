//! Tests of DescribeConfigs, IncrementalAlterConfigs and AlterConfigs.

use crate::node::Node;
use kafka_protocol::messages::alter_configs_request as replace;
use kafka_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;
use millstream_protocol::ResponseError as E;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGERS: i8 = 8;
pub const GROUP: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

async fn describe(node: &Node, kind: i8, name: &str) -> DescribeConfigsResult {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    node.ask(4, &request).await.results.remove(0)
}

fn config<'a>(result: &'a DescribeConfigsResult, name: &str) -> &'a DescribeConfigsResourceResult {
    result
        .configs
        .iter()
        .find(|config| config.name.as_str() == name)
        .unwrap()
}

fn resource(kind: i8, name: &str, changes: &[(&str, i8, Option<&str>)]) -> AlterConfigsResource {
    let configs = changes.iter().map(|(name, operation, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_config_operation(*operation)
            .with_value(value.map(text))
    });
    AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(configs.collect())
}

async fn alter_all(node: &Node, resources: Vec<AlterConfigsResource>) -> Vec<i16> {
    let response = node
        .ask(
            1,
            &IncrementalAlterConfigsRequest::default().with_resources(resources),
        )
        .await;
    response
        .responses
        .iter()
        .map(|response| response.error_code)
        .collect()
}

async fn alter(node: &Node, kind: i8, name: &str, changes: &[(&str, i8, Option<&str>)]) -> i16 {
    alter_all(node, vec![resource(kind, name, changes)]).await[0]
}

/// Sets one option, and returns the error code.
pub async fn set(node: &Node, kind: i8, name: &str, option: &str, value: &str) -> i16 {
    alter(node, kind, name, &[(option, SET, Some(value))]).await
}

#[tokio::test(start_paused = true)]
async fn topic_options_report_their_source() {
    let node = Node::start().await;
    node.topic("t", 1, &[("retention.ms", "5000")]).await;
    let described = describe(&node, TOPIC, "t").await;
    let retention = config(&described, "retention.ms");
    assert_eq!(
        (
            retention.value.clone(),
            retention.config_source,
            retention.config_type
        ),
        (Some(text("5000")), 1, 5)
    );
    assert_eq!(
        retention
            .synonyms
            .iter()
            .map(|one| one.source)
            .collect::<Vec<_>>(),
        [1],
        "log.retention.ms is not set"
    );
    assert!(retention.documentation.is_some());
    assert_eq!(config(&described, "cleanup.policy").config_source, 5);
    assert_eq!(
        describe(&node, TOPIC, "nope").await.error_code,
        E::UnknownTopicOrPartition.code()
    );
    assert_eq!(
        describe(&node, TOPIC, "no name").await.error_code,
        E::InvalidTopicException.code()
    );
    assert_eq!(
        describe(&node, 99, "t").await.error_code,
        E::InvalidRequest.code()
    );
}

#[tokio::test(start_paused = true)]
async fn broker_options_include_topic_defaults() {
    let node = Node::with(&[("num.partitions", "2")]).await;
    let described = describe(&node, BROKER, "1").await;
    assert_eq!(
        (
            config(&described, "num.partitions").config_source,
            config(&described, "num.partitions").read_only
        ),
        (4, true)
    );
    assert_eq!(config(&described, "log.retention.ms").config_source, 5);
    assert_eq!(
        describe(&node, BROKER, "2").await.error_code,
        E::InvalidRequest.code()
    );
    assert_eq!(
        describe(&node, BROKER, "x").await.error_code,
        E::InvalidRequest.code()
    );
    assert_eq!(describe(&node, BROKER, "").await.configs.len(), 0);
    assert_eq!(set(&node, BROKER, "", "log.retention.ms", "7000").await, 0);
    assert_eq!(describe(&node, BROKER, "").await.configs.len(), 1);
    node.topic("t", 1, &[]).await;
    let inherited = describe(&node, TOPIC, "t").await;
    assert_eq!(
        (
            config(&inherited, "retention.ms").value.clone(),
            config(&inherited, "retention.ms").config_source
        ),
        (Some(text("7000")), 3)
    );
    for fixed in ["num.partitions", "node.id"] {
        assert_eq!(
            set(&node, BROKER, "", fixed, "7").await,
            E::InvalidRequest.code(),
            "{fixed}"
        );
        assert_eq!(
            alter(&node, BROKER, "", &[(fixed, DELETE, None)]).await,
            0,
            "{fixed}: it is not set"
        );
    }
    assert_eq!(
        set(&node, BROKER, "", "num.partition", "7").await,
        E::InvalidConfig.code()
    );
    assert_eq!(
        alter(&node, BROKER, "", &[("num.partitions", APPEND, Some("7"))]).await,
        E::InvalidConfig.code()
    );
    assert_eq!(
        set(&node, BROKER, "2", "log.retention.ms", "7").await,
        E::InvalidRequest.code()
    );
    assert_eq!(
        set(&node, BROKER, "", "log.retention.ms", "soon").await,
        E::InvalidRequest.code()
    );
}

#[tokio::test(start_paused = true)]
async fn a_listener_has_options_of_its_own() {
    let node = Node::with(&[("max.connections", "9")]).await;
    let own = "listener.name.plaintext.max.connections";
    assert_eq!(set(&node, BROKER, "", own, "7").await, 0);
    assert_eq!(set(&node, BROKER, "1", own, "5").await, 0);
    assert_eq!(set(&node, BROKER, "", "max.connections", "8").await, 0);
    let reported = |result: DescribeConfigsResult| {
        let reported = config(&result, own);
        let synonyms = reported.synonyms.iter().map(|one| {
            (
                one.name.to_string(),
                one.value.as_deref().unwrap().to_owned(),
                one.source,
            )
        });
        (
            reported.value.as_deref().unwrap().to_owned(),
            reported.read_only,
            synonyms.collect::<Vec<_>>(),
        )
    };
    let synonym = |name: &str, value: &str, source| (name.to_owned(), value.to_owned(), source);
    let of_all = [synonym(own, "7", 3), synonym("max.connections", "8", 3)];
    assert_eq!(
        reported(describe(&node, BROKER, "").await),
        ("7".to_owned(), true, of_all.to_vec())
    );
    let given = [
        synonym("max.connections", "9", 4),
        synonym("max.connections", "2147483647", 5),
    ];
    let synonyms = [&[synonym(own, "5", 2)], &of_all[..], &given].concat();
    assert_eq!(
        reported(describe(&node, BROKER, "1").await),
        ("5".to_owned(), true, synonyms)
    );
    let request = E::InvalidRequest;
    let option = E::InvalidConfig;
    for (name, value, code) in [
        (own, "many", request),
        ("listener.name.out.max.connections", "5", option),
        (
            "listener.name.plaintext.ssl.keystore.location",
            "a.pem",
            option,
        ),
        ("listener.name.plaintext.node.id", "5", request),
        (
            "listener.name.plaintext.max.connections.per.ip",
            "5",
            option,
        ),
        ("ssl.keystore.location", "a.pem", option),
    ] {
        assert_eq!(
            set(&node, BROKER, "1", name, value).await,
            code.code(),
            "{name}"
        );
    }
    assert_eq!(alter(&node, BROKER, "1", &[(own, DELETE, None)]).await, 0);
    assert_eq!(reported(describe(&node, BROKER, "1").await).0, "7");
}

#[tokio::test(start_paused = true)]
async fn per_broker_value_overrides_the_cluster_default() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    assert_eq!(set(&node, BROKER, "", "log.retention.ms", "7000").await, 0);
    assert_eq!(set(&node, BROKER, "1", "log.retention.ms", "8000").await, 0);
    let inherited = describe(&node, TOPIC, "t").await;
    let retention = config(&inherited, "retention.ms");
    assert_eq!(
        (retention.value.clone(), retention.config_source),
        (Some(text("8000")), 2)
    );
    assert_eq!(
        retention
            .synonyms
            .iter()
            .map(|one| one.source)
            .collect::<Vec<_>>(),
        [2, 3, 5]
    );
    assert_eq!(
        alter(&node, BROKER, "1", &[("log.retention.ms", DELETE, None)]).await,
        0
    );
    let in_sync = [("min.insync.replicas", SET, Some("2"))];
    assert_eq!(
        alter(&node, BROKER, "1", &in_sync).await,
        E::InvalidConfig.code(),
        "it is the same whoever leads"
    );
    let wrong = [("min.insync.replicas", SET, Some("1.5"))];
    assert_eq!(
        alter(&node, BROKER, "1", &wrong).await,
        E::InvalidRequest.code(),
        "its value is looked at first"
    );
    assert_eq!(alter(&node, BROKER, "", &in_sync).await, 0);
    assert_eq!(
        config(&describe(&node, TOPIC, "t").await, "retention.ms").value,
        Some(text("7000"))
    );
}

#[tokio::test(start_paused = true)]
async fn options_are_changed_one_by_one() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    assert_eq!(
        alter(
            &node,
            TOPIC,
            "t",
            &[
                ("retention.ms", SET, Some("1")),
                ("cleanup.policy", APPEND, Some("compact"))
            ]
        )
        .await,
        0
    );
    let described = describe(&node, TOPIC, "t").await;
    assert_eq!(
        config(&described, "cleanup.policy").value,
        Some(text("delete,compact"))
    );
    assert_eq!(
        alter(&node, TOPIC, "t", &[("retention.ms", DELETE, None)]).await,
        0
    );
    assert_eq!(
        config(&describe(&node, TOPIC, "t").await, "retention.ms").config_source,
        5
    );
    for (changes, code) in [
        ([("retention", SET, Some("1"))], E::InvalidConfig),
        ([("retention.ms", SET, Some("soon"))], E::InvalidConfig),
        ([("retention.ms", SET, None)], E::InvalidRequest),
        ([("retention.ms", 9, Some("1"))], E::UnknownServerError),
    ] {
        assert_eq!(
            alter(&node, TOPIC, "t", &changes).await,
            code.code(),
            "{changes:?}"
        );
    }
    assert_eq!(
        set(&node, TOPIC, "no", "retention.ms", "1").await,
        E::UnknownTopicOrPartition.code()
    );
}

#[tokio::test(start_paused = true)]
async fn unknown_operation_fails_all_controller_resources() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    let retention = "log.retention.bytes";
    let none = 9;
    let well = || resource(TOPIC, "t", &[("retention.ms", SET, Some("1"))]);
    let refused = E::InvalidRequest.code();
    let unknown = E::UnknownServerError.code();
    // The broker itself refuses invalid options of its own, repeated options and missing values.
    for (name, changes) in [
        ("", vec![(retention, none, Some("1"))]),
        ("1", vec![(retention, none, None)]),
        ("", vec![(retention, SET, Some("many"))]),
        (
            "",
            vec![(retention, SET, Some("1")), (retention, SET, Some("1"))],
        ),
    ] {
        let of_broker = || resource(BROKER, name, &changes);
        assert_eq!(
            alter_all(&node, vec![of_broker(), well()]).await,
            [refused, 0],
            "{changes:?}"
        );
        let wrong = resource(GROUP, "g", &[("share.session.timeout.ms", none, Some("1"))]);
        assert_eq!(
            alter_all(&node, vec![of_broker(), wrong, well()]).await,
            [refused, unknown, unknown]
        );
    }
    let of_one = || resource(BROKER, "1", &[("min.insync.replicas", SET, Some("2"))]);
    let wrong = resource(GROUP, "g", &[("share.session.timeout.ms", none, Some("1"))]);
    assert_eq!(
        alter_all(&node, vec![of_one(), wrong]).await,
        [unknown, unknown],
        "the controller looks for whom it is"
    );
    assert_eq!(
        alter_all(&node, vec![of_one(), well()]).await,
        [E::InvalidConfig.code(), 0]
    );
    let of_loggers = |name| resource(LOGGERS, name, &[("root", none, Some("INFO"))]);
    assert_eq!(
        alter_all(&node, vec![of_loggers("1"), well()]).await,
        [unknown, 0]
    );
    assert_eq!(
        alter_all(&node, vec![of_loggers("2"), well()]).await,
        [refused, 0]
    );
    let valueless = resource(GROUP, "g", &[("share.session.timeout.ms", none, None)]);
    assert_eq!(
        alter_all(&node, vec![valueless, well()]).await,
        [refused, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn non_list_option_is_reported_before_a_missing_name() {
    let node = Node::start().await;
    for kind in [TOPIC, GROUP] {
        assert_eq!(
            set(&node, kind, "", "share.session.timeout.ms", "1").await,
            E::InvalidRequest.code()
        );
        assert_eq!(
            alter(
                &node,
                kind,
                "",
                &[("share.session.timeout.ms", APPEND, Some("1"))]
            )
            .await,
            E::InvalidConfig.code()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn replacing_options_unsets_those_not_named() {
    let node = Node::start().await;
    node.topic("t", 1, &[("retention.ms", "5")]).await;
    let option = replace::AlterableConfig::default()
        .with_name(text("segment.ms"))
        .with_value(Some(text("9")));
    let resource = replace::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![option]);
    let request = replace::AlterConfigsRequest::default().with_resources(vec![resource]);
    assert_eq!(node.ask(2, &request).await.responses[0].error_code, 0);
    let described = describe(&node, TOPIC, "t").await;
    assert_eq!(
        (
            config(&described, "retention.ms").config_source,
            config(&described, "segment.ms").config_source
        ),
        (5, 1)
    );
}
