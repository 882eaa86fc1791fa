//! Commands as data: a forwarded command must give the same decision as the original, and its
//! answer must survive serialization.

use super::{create, one_broker};
use crate::quotas::{AlterQuotas, REQUEST_PERCENTAGE};
use crate::restore::{Begin, Restore};
use crate::schemas::{self, Registered};
use crate::scram::{AlterCredentials, Deletion, Upsertion};
use crate::topics::{Delete, Ensure, Recover, TopicRef};
use crate::{Answer, Command, Error, Image, Record, Request, Schema, SchemaType};
use millstream_types::{LeaderEpoch, PartitionIndex};

/// Sends a value as the quorum does.
fn forwarded<T: serde::Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
    serde_json::from_slice(&serde_json::to_vec(value).unwrap()).unwrap()
}

/// Runs a command directly and as a forwarded request. Both must decide the same.
fn run<C: Command>(image: &mut Image, command: C) -> Result<C::Answer, Error>
where
    C::Answer: std::fmt::Debug,
{
    let direct = command.decide(image);
    let remote = forwarded(&command.into_request()).decide(image);
    match (direct, remote) {
        (Ok(direct), Ok(remote)) => {
            assert_eq!(direct.records, remote.records);
            image.replay_all(&direct.records).unwrap();
            let answer = C::from_answer(forwarded(&remote.answer)).unwrap();
            assert_eq!(format!("{:?}", direct.answer), format!("{answer:?}"));
            Ok(answer)
        }
        (Err(direct), Err(remote)) => {
            assert_eq!(direct, forwarded(&remote));
            Err(direct)
        }
        (direct, remote) => panic!("{:?} differs from {:?}", direct.err(), remote.err()),
    }
}

#[test]
fn forwarded_commands_decide_like_local_ones() {
    let image = &mut one_broker();
    let created = run(image, create("t", 1)).unwrap();
    assert_eq!(run(image, Ensure(create("t", 2))).unwrap(), created);
    assert_eq!(
        run(image, create("t", 3)),
        Err(Error::TopicExists { name: "t".into() })
    );
    let topic = TopicRef::Name("t".into());
    assert_eq!(
        run(
            image,
            Delete {
                topic: topic.clone()
            }
        )
        .unwrap()
        .id,
        created.id
    );
    assert_eq!(
        run(image, Delete { topic }),
        Err(Error::UnknownTopic { name: "t".into() })
    );
    let deletion = Deletion {
        user: "u".into(),
        mechanism: 1,
    };
    let upsertion = Upsertion {
        user: "v".into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1, 2, 255],
        salted_password: vec![3; 32],
    };
    let outcomes = run(
        image,
        AlterCredentials {
            deletions: vec![deletion],
            upsertions: vec![upsertion],
        },
    )
    .unwrap();
    assert!(
        matches!(
            &*outcomes,
            [(_, Err(Error::UnknownCredential { .. })), (_, Ok(()))]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn values_that_json_lacks_are_forwarded_unchanged() {
    let image = &mut one_broker();
    let quota = |limit| AlterQuotas {
        parts: [("user".to_owned(), None)].into(),
        changes: vec![(REQUEST_PERCENTAGE.to_owned(), limit)],
        validate_only: false,
    };
    run(image, quota(Some(5.0))).unwrap();
    assert!(matches!(
        run(image, quota(Some(f64::NAN))),
        Err(Error::InvalidRequest { .. })
    ));
    assert!(matches!(
        run(image, quota(Some(f64::INFINITY))),
        Err(Error::InvalidRequest { .. })
    ));
    assert_eq!(image.client_quotas().len(), 1, "the limit is still set");
    let schema = |text: &str, checked_against| schemas::Register {
        subject: "s".into(),
        schema: Schema {
            schema_type: SchemaType::Json,
            text: text.into(),
            references: Vec::new(),
        },
        checked_against,
    };
    assert_eq!(
        run(image, schema("1", Some(None))).unwrap(),
        Registered { id: 1, version: 1 }
    );
    assert!(matches!(
        run(image, schema("2", Some(None))),
        Err(Error::SubjectChanged { .. })
    ));
    assert_eq!(run(image, schema("2", None)).unwrap().version, 2);
}

#[test]
fn a_recovered_topic_starts_above_the_epochs_of_its_copy() {
    let image = &mut one_broker();
    let leader_epochs = vec![(PartitionIndex(1), LeaderEpoch(7))];
    let create = create("t", 1);
    let id = create.id;
    let begin = Begin {
        restore: Restore {
            checkpoint: None,
            is_whole: false,
            is_rehearsal: true,
        },
        records: Vec::new(),
        topics: vec![Recover {
            create,
            leader_epochs,
        }],
        known: [id].into(),
    };
    run(image, begin).unwrap();
    let mut snapshot = Image::default();
    snapshot
        .replay_all(&Vec::from_iter(image.records()))
        .unwrap();
    assert!(snapshot.is_rehearsal() && snapshot.topic(id).unwrap().is_restoring);
    let epochs = image
        .topic(id)
        .unwrap()
        .partitions
        .iter()
        .map(|partition| partition.leader_epoch.0);
    assert_eq!(epochs.collect::<Vec<_>>(), [0, 7, 0]);
}

#[test]
fn an_answer_fits_only_its_own_command() {
    assert_eq!(
        crate::partitions::Grow::from_answer(Answer::DeleteSchemaVersion(1)),
        None
    );
    let request: Request = Ensure(create("secret", 1)).into_request();
    assert_eq!(format!("{request:?}"), "Request(\"EnsureTopic\")");
    assert!(matches!(
        request.decide(&one_broker()).unwrap().records[0],
        Record::Topic(_)
    ));
}
