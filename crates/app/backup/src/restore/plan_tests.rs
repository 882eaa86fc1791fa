//! Table tests of the decisions of a restore.

use super::*;
use millstream_types::{BucketOwner, TopicId};
use serde_json::{Value, json};
use uuid::Uuid;

const WHOLE: Restore = Restore {
    checkpoint: Some(7),
    is_whole: true,
    is_rehearsal: false,
};
const REHEARSAL: Restore = Restore {
    is_rehearsal: true,
    ..WHOLE
};

fn request(fields: &Value) -> RestoreRequest {
    RestoreRequest::deserialize(fields).unwrap()
}

/// Returns the metadata of a cluster without topics, whose last restore was `restore`.
fn image_after(restore: Option<Restore>) -> Image {
    let records: Vec<Record> = restore.into_iter().map(Record::Restore).collect();
    let mut image = Image::default();
    image.replay_all(&records).unwrap();
    image
}

/// Returns a whole checkpoint of another cluster.
fn foreign() -> Source {
    Source {
        checkpoint: Some(Checkpoint {
            format: FORMAT,
            number: 7,
            owner: BucketOwner(Uuid::from_u128(1)),
            time: TimestampMs(0),
            is_whole: true,
            records: json!([]),
            partitions: Vec::new(),
            old: Vec::new(),
        }),
        records: Vec::new(),
        image: Image::default(),
        takeover: Some(8),
        epochs: BTreeMap::new(),
        warnings: Vec::new(),
    }
}

fn topic(name: &str) -> TopicDescription {
    TopicDescription {
        name: name.to_owned(),
        id: TopicId(Uuid::from_u128(2)),
        partitions: 1,
        configs: BTreeMap::new(),
    }
}

#[test]
fn a_rehearsal_stays_one() {
    let image = image_after(Some(REHEARSAL));
    assert!(check_mode(&image, None, &request(&json!({}))).is_err());
    assert!(check_mode(&image, None, &request(&json!({"rehearsal": true}))).is_ok());
}

#[test]
fn an_interrupted_restore_continues_only_with_its_options() {
    for (fields, is_accepted) in [
        (json!({}), true),
        (json!({"checkpoint": 7}), true),
        (json!({"checkpoint": 6}), false),
        (json!({"rehearsal": true}), false),
    ] {
        let checked = check_mode(&image_after(Some(WHOLE)), Some(WHOLE), &request(&fields));
        assert_eq!(checked.is_ok(), is_accepted, "{fields}");
    }
}

#[test]
fn an_interrupted_restore_ignores_no_name() {
    for (pending, fields, is_accepted) in [
        (vec!["a"], json!({}), true),
        (vec!["a"], json!({"without": ["b"]}), true),
        (vec!["a"], json!({"without": ["a"]}), false),
        (vec!["a"], json!({"topics": ["b"]}), false),
        (vec![], json!({"topics": ["b"]}), true),
    ] {
        let pending: Vec<String> = pending.into_iter().map(str::to_owned).collect();
        let checked = check_pending(&Image::default(), &pending, &request(&fields));
        assert_eq!(checked.is_ok(), is_accepted, "{fields}");
    }
}

#[test]
fn request_and_history_choose_the_topics() {
    let own = || Source {
        takeover: None,
        ..foreign()
    };
    let partial = Restore {
        is_whole: false,
        ..WHOLE
    };
    for (source, last, fields, expected) in [
        (foreign(), None, json!({}), Ok("a b")),
        (foreign(), Some(partial), json!({}), Ok("a b")),
        (foreign(), None, json!({"without": ["a"]}), Ok("b")),
        (foreign(), None, json!({"without": ["c"]}), Err("left out")),
        (foreign(), Some(WHOLE), json!({}), Err("nothing is left")),
        (own(), None, json!({}), Err("nothing is left")),
        (own(), None, json!({"topics": ["a", "b"]}), Ok("a b")),
    ] {
        let mut topics = vec![topic("a"), topic("b")];
        let chosen = source.choose("s3://b", &image_after(last), &request(&fields), &mut topics);
        let names: Vec<String> = topics.into_iter().map(|topic| topic.name).collect();
        match (chosen, expected) {
            (Ok(()), Ok(expected)) => assert_eq!(names.join(" "), expected, "{fields}"),
            (Err(error), Err(part)) => assert!(error.message.contains(part), "{error}"),
            (chosen, _) => panic!("{fields} after {last:?}: {chosen:?}"),
        }
    }
}

#[test]
fn an_empty_prefix_is_refused() {
    let source = Source {
        checkpoint: None,
        takeover: None,
        ..foreign()
    };
    let all = request(&json!({}));
    let chosen = source.choose("s3://b", &Image::default(), &all, &mut Vec::new());
    assert!(chosen.unwrap_err().message.contains("no backup in s3://b"));
}

#[test]
fn a_topic_that_only_the_bucket_knows_stays_there() {
    let (configs, stays_remote) = options(&Image::default(), &topic("a"));
    assert!(stays_remote);
    assert_eq!(configs["remote.storage.enable"], "true");
}
