//! Linked topics and subjects, from their creation to the deletion of their link.

use super::{create, one_broker};
use crate::links::{self, Follow, LOCAL_SCHEMA_IDS, Promote, SourceTopic};
use crate::partitions::Grow;
use crate::restore::{Begin, Restore, saved_records};
use crate::schemas::{DeleteSubject, Import, Register};
use crate::topics::{Recover, TopicRef};
use crate::{Command, DeploymentRecord, Error, Image, Schema, SchemaType, deployments};
use millstream_types::{ErrorKind, Offset, TopicId};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const COPY: TopicId = TopicId(Uuid::from_u128(1));

/// Commits a command, and checks that a snapshot has its effects.
fn run<C: Command>(image: &mut Image, command: &C) -> Result<C::Answer, Error> {
    let decision = command.decide(image)?;
    image.replay_all(&decision.records).unwrap();
    let mut loaded = Image::default();
    loaded.replay_all(&Vec::from_iter(image.records())).unwrap();
    assert_eq!(loaded, *image);
    Ok(decision.answer)
}

fn set_state(image: &mut Image, state: &str) {
    let link = DeploymentRecord {
        kind: links::KIND.into(),
        name: "old".into(),
        generation: 1,
        value: json!({"state": state}).into(),
    };
    run(image, &deployments::Put(link)).unwrap();
}

fn follow(name: &str, source: u128, partitions: i32) -> Follow {
    Follow {
        link: "old".into(),
        source: SourceTopic {
            name: name.into(),
            id: TopicId(Uuid::from_u128(source)),
            partitions,
            configs: BTreeMap::from([("retention.ms".into(), partitions.to_string())]),
        },
        id: COPY,
        draw: 0,
    }
}

fn promote(end: i64) -> Promote {
    Promote {
        link: "old".into(),
        topics: vec![(COPY, vec![Offset(end)])],
    }
}

fn linked() -> Image {
    let mut image = one_broker();
    set_state(&mut image, "running");
    assert_eq!(run(&mut image, &follow("t", 9, 1)), Ok(COPY));
    image
}

fn schema(text: &str) -> Schema {
    Schema {
        schema_type: SchemaType::Json,
        text: text.into(),
        references: Vec::new(),
    }
}

#[test]
fn only_its_link_changes_a_copy_until_the_promotion() {
    let image = &mut linked();
    assert!(follow("t", 9, 1).decide(image).unwrap().records.is_empty());
    run(image, &follow("t", 9, 2)).unwrap();
    let topic = image.topic(COPY).unwrap();
    assert_eq!((topic.partitions.len(), topic.config.retention_ms), (2, 2));
    assert!(links::refusal(topic).unwrap().contains("promote old t"));
    run(image, &create("own", 2)).unwrap();
    let grow = Grow {
        topic: TopicRef::Id(COPY),
        count: 5,
        assignments: None,
        draw: 0,
        validate_only: false,
    };
    let delete = deployments::Delete {
        kind: links::KIND.into(),
        name: "old".into(),
    };
    for refused in [
        run(image, &follow("own", 9, 1)).map(drop),
        run(image, &follow("t", 8, 2)).map(drop),
        run(image, &grow).map(drop),
        run(image, &delete),
    ] {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Conflict);
    }
    for end in [7, 8] {
        let ends = run(image, &promote(end)).unwrap();
        assert_eq!(ends, [[Offset(7), Offset(0)]]);
    }
    assert_eq!(links::refusal(image.topic(COPY).unwrap()), None);
    assert!(run(image, &follow("t", 9, 2)).is_err());
    assert_eq!(run(image, &grow), Ok(5));
    run(image, &delete).unwrap();
    assert_eq!(links::topics(image, "old").count(), 0);
    assert!(image.topic(COPY).unwrap().link.is_some());
}

#[test]
fn imported_subjects_are_read_only_and_local_ids_avoid_the_source() {
    let image = &mut linked();
    let register = |subject: &str, text| Register {
        subject: subject.into(),
        schema: schema(text),
        checked_against: None,
    };
    let import = |id, text| Import {
        subject: "s".into(),
        schema: schema(text),
        id,
        version: None,
        deleted: false,
        force: true,
        link: Some("old".into()),
    };
    let local = run(image, &register("view", "v")).unwrap();
    assert_eq!(local.id, LOCAL_SCHEMA_IDS);
    run(image, &import(5, "a")).unwrap();
    assert_eq!(run(image, &register("s", "a")).unwrap().id, 5);
    assert!(run(image, &register("s", "b")).is_err());
    run(image, &import(LOCAL_SCHEMA_IDS + 7, "c")).unwrap();
    let local = run(image, &register("view", "w")).unwrap();
    assert_eq!(local.id, 1_100_000_000);
    let delete = DeleteSubject {
        subject: "s".into(),
        permanent: false,
    };
    assert!(run(image, &delete).is_err());
    set_state(image, "paused");
    run(image, &delete).unwrap();
    assert!(run(image, &register("s", "b")).is_err());
    run(image, &promote(0)).unwrap();
    run(image, &register("s", "b")).unwrap();
}

#[test]
fn a_topic_stays_linked_only_if_its_link_is_restored() {
    for is_whole in [true, false] {
        let begin = Begin {
            restore: Restore {
                checkpoint: Some(1),
                is_whole,
                is_rehearsal: false,
            },
            records: saved_records(&linked(), true),
            topics: vec![Recover {
                create: create("t", 1),
                leader_epochs: Vec::new(),
            }],
            known: BTreeSet::new(),
        };
        let image = &mut one_broker();
        run(image, &begin).unwrap();
        assert_eq!(image.topic(COPY).unwrap().link.is_some(), is_whole);
        assert_eq!(image.deployment(links::KIND, "old").is_some(), is_whole);
    }
}
