//! Stored records: golden texts, and errors for newer and contradictory records.

use super::{commit, create, one_broker};
use crate::record::{EligibleLeaders, PartitionRecord, SchemaRecord, TopicRecord};
use crate::{Error, Image, Record, SchemaType, decode, encode, topics};
use millstream_types::{
    BrokerEpoch, BrokerId, DirectoryId, ErrorKind, LeaderEpoch, PartitionIndex, ProducerId, TopicId,
};
use uuid::Uuid;

#[test]
fn stored_texts_are_golden() {
    let id = TopicId(Uuid::from_u128(1));
    let table = [
        (
            Record::Topic(TopicRecord {
                id,
                name: "t".into(),
            }),
            r#"[{"topic.1":{"id":"00000000-0000-0000-0000-000000000001","name":"t"}}]"#,
        ),
        (
            Record::Partition(PartitionRecord {
                topic: id,
                partition: PartitionIndex(0),
                leader: BrokerId(1),
                leader_epoch: LeaderEpoch(2),
                partition_epoch: 3,
                replicas: vec![BrokerId(1)],
                isr: vec![BrokerId(1)],
            }),
            r#"[{"partition.1":{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"leader":1,"leader_epoch":2,"partition_epoch":3,"replicas":[1],"isr":[1]}}]"#,
        ),
        (
            Record::FenceBroker {
                broker: BrokerId(1),
                epoch: BrokerEpoch(7),
            },
            r#"[{"fence-broker.1":{"broker":1,"epoch":7}}]"#,
        ),
        (
            Record::ProducerIdBlock {
                broker: BrokerId(1),
                next: ProducerId(1000),
            },
            r#"[{"producer-id-block.1":{"broker":1,"next":1000}}]"#,
        ),
        (
            Record::Schema(SchemaRecord {
                subject: "s".into(),
                version: 1,
                id: 2,
                schema_type: SchemaType::Avro,
                text: "\"int\"".into(),
                references: vec![],
            }),
            r#"[{"schema.1":{"subject":"s","version":1,"id":2,"schema_type":"AVRO","text":"\"int\""}}]"#,
        ),
    ];
    check_golden(table);
}

fn check_golden<const N: usize>(table: [(Record, &str); N]) {
    for (record, text) in table {
        assert_eq!(
            String::from_utf8(encode(std::slice::from_ref(&record))).unwrap(),
            text
        );
        assert_eq!(decode(text.as_bytes()), Ok(vec![record]));
    }
}

#[test]
fn stored_texts_of_the_balancer_are_golden() {
    let topic = TopicId(Uuid::from_u128(1));
    check_golden([
        (
            Record::DrainBroker {
                broker: BrokerId(2),
                epoch: millstream_types::BrokerEpoch(7),
            },
            r#"[{"drain-broker.1":{"broker":2,"epoch":7}}]"#,
        ),
        (
            Record::InitialUsers {
                broker: BrokerId(2),
                users: ["ann".to_owned()].into(),
            },
            r#"[{"initial-users.1":{"broker":2,"users":["ann"]}}]"#,
        ),
        (
            Record::ManualAssignment { topic },
            r#"[{"manual-assignment.1":{"topic":"00000000-0000-0000-0000-000000000001"}}]"#,
        ),
    ]);
}

#[test]
fn stored_texts_of_clusters_are_golden() {
    let id = TopicId(Uuid::from_u128(1));
    check_golden([
        (Record::Spread {}, r#"[{"spread.1":{}}]"#),
        (
            Record::Node {
                node: BrokerId(2),
                directory: DirectoryId(Uuid::from_u128(3)),
            },
            r#"[{"node.1":{"node":2,"directory":"00000000-0000-0000-0000-000000000003"}}]"#,
        ),
        (
            Record::LogReports {
                topic: id,
                partition: PartitionIndex(0),
                reports: vec![crate::LogReport {
                    broker: BrokerId(3),
                    last_epoch: LeaderEpoch(1),
                    log_end: millstream_types::Offset(7),
                    high_watermark: millstream_types::Offset(6),
                    has_lost_records: true,
                    epochs: Vec::new(),
                }],
            },
            r#"[{"log-reports.1":{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"reports":[{"broker":3,"last_epoch":1,"log_end":7,"high_watermark":6,"has_lost_records":true}]}}]"#,
        ),
        (
            Record::OfflineReplicas {
                topic: id,
                partition: PartitionIndex(0),
                replicas: vec![BrokerId(2)],
            },
            r#"[{"offline-replicas.1":{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"replicas":[2]}}]"#,
        ),
        (
            Record::AddingReplicas {
                topic: id,
                partition: PartitionIndex(0),
                replicas: vec![BrokerId(2)],
            },
            r#"[{"adding-replicas.1":{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"replicas":[2]}}]"#,
        ),
        (
            Record::FixedReplication { topic: id },
            r#"[{"fixed-replication.1":{"topic":"00000000-0000-0000-0000-000000000001"}}]"#,
        ),
        (
            Record::EligibleLeaders(EligibleLeaders {
                topic: id,
                partition: PartitionIndex(0),
                replicas: vec![BrokerId(3)],
            }),
            r#"[{"eligible-leaders.1":{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"replicas":[3]}}]"#,
        ),
    ]);
}

#[test]
fn records_of_a_newer_version_are_refused() {
    let known = r#"{"fence-broker.1":{"broker":1,"epoch":7}}"#;
    for (unknown, tag) in [
        (r#"{"topic.2":{"id":"x","shards":9}}"#, "topic.2"),
        (
            r#"{"fence-broker.1":{"broker":1,"epoch":7,"why":"quiet"}}"#,
            "fence-broker.1",
        ),
        (
            r#"{"remove-topic.1":{"topic":"00000000-0000-0000-0000-000000000001","by":1}}"#,
            "remove-topic.1",
        ),
    ] {
        let error = decode(format!("[{known},{unknown}]").as_bytes()).unwrap_err();
        assert!(
            matches!(&error, Error::NewerRecord { tag: named, .. } if named == tag),
            "{error}"
        );
        assert!(error.to_string().contains("start that version"));
    }
    for garbage in [&b"[{"[..], b"", b"7", &[0xff, 0xfe]] {
        assert!(matches!(decode(garbage), Err(Error::CorruptRecord { .. })));
    }
}

#[test]
fn a_contradictory_record_is_refused() {
    let mut image = one_broker();
    let made = topics::create(&image, &create("t", 1));
    commit(&mut image, made);
    let id = TopicId(Uuid::from_u128(1));
    let elsewhere = TopicId(Uuid::from_u128(9));
    let partition = |topic, number| {
        Record::Partition(PartitionRecord {
            topic,
            partition: PartitionIndex(number),
            leader: BrokerId(1),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas: vec![],
            isr: vec![],
        })
    };
    let before = image.clone();
    for record in [
        Record::Topic(TopicRecord {
            id: elsewhere,
            name: "t".into(),
        }),
        Record::Topic(TopicRecord {
            id,
            name: "u".into(),
        }),
        partition(id, 7),
        partition(elsewhere, 0),
        Record::RemoveTopic { topic: elsewhere },
        Record::FenceBroker {
            broker: BrokerId(1),
            epoch: BrokerEpoch(99),
        },
        Record::UnregisterBroker {
            broker: BrokerId(9),
            epoch: BrokerEpoch(1),
        },
        Record::RemoveDeployment {
            kind: "function".into(),
            name: "none".into(),
        },
        Record::SchemaDeleted {
            subject: "none".into(),
            version: 1,
            permanent: true,
        },
    ] {
        let error = image.replay(&record).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Corrupt, "{record:?}: {error}");
        assert_eq!(image, before, "{record:?}");
    }
}

#[test]
fn an_empty_image_is_empty() {
    let image = Image::default();
    assert_eq!(
        (
            image.topic_count(),
            image.brokers().count(),
            image.cluster_id()
        ),
        (0, 0, None)
    );
}
