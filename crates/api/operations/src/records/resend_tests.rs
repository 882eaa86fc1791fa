//! Tests of resending, with dead letters in the forms that tasks, sources and share groups write.

use super::content::Content;
use super::*;
use millstream_runtime::{Runtime, SimDisk};
use millstream_schema::{MemorySchemas, SchemaType};
use millstream_task::Topics;
use millstream_task_memory::{MemoryTopics, Operation};
use serde_json::{Value, json};
use std::sync::Arc;

const KEY_SCHEMA: &str = r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#;
const OLD_SCHEMA: &str = r#"{"type":"record","name":"V","fields":[{"name":"n","type":"int"}]}"#;
const NEW_SCHEMA: &str = r#"{"type":"record","name":"V","fields":[{"name":"n","type":"long"}]}"#;

/// A user who lacks the listed rights, such as `write orders`.
struct User(&'static [&'static str]);

impl Sender for User {
    fn name(&self) -> &str {
        "ann"
    }

    fn may_read(&self, topic: &str) -> bool {
        !self.0.contains(&format!("read {topic}").as_str())
    }

    fn may_write(&self, topic: &str) -> bool {
        !self.0.contains(&format!("write {topic}").as_str())
    }

    fn require_write(&self, topic: &str) -> Result<(), Error> {
        let denied = || Error::new(ErrorKind::Unauthorized, "denied");
        self.may_write(topic).then_some(()).ok_or_else(denied)
    }

    fn audit(&self, _: &str, _: &str, _: usize) {}
}

/// The topics `orders`, `refunds`, `dead` and `dead2`, each with two partitions. Tests use partition 1.
struct World {
    topics: Arc<MemoryTopics>,
    log: Records,
    history: ResendHistory,
}

impl World {
    async fn new() -> Self {
        let topics = Arc::new(MemoryTopics::new());
        for name in ["orders", "refunds", "dead", "dead2"] {
            topics.create(name, 2, &BTreeMap::new()).await.unwrap();
        }
        let schemas = MemorySchemas::new();
        for (subject, text) in [
            ("refunds-key", KEY_SCHEMA),
            ("refunds-value", OLD_SCHEMA),
            ("refunds-value", NEW_SCHEMA),
        ] {
            schemas
                .register(subject, SchemaType::Avro, text, &[])
                .unwrap();
        }
        let log = Records {
            runtime: Runtime::simulated(1, Arc::new(SimDisk::new())),
            topics: topics.clone(),
            lookup: Arc::new(schemas),
        };
        Self {
            topics,
            log,
            history: ResendHistory::default(),
        }
    }

    async fn append(&self, topic: &str, content: &Content) -> i64 {
        let mut records = Columns::default();
        content.push_to(&mut records, 1);
        let to = partition(&self.log.topic(topic).unwrap(), 1).unwrap();
        self.topics.append(to, &records).await.unwrap().0
    }

    /// Appends a record to `topic`, and its dead letter to `dead`.
    async fn fail(&self, topic: &str, content: &Content) {
        let offset = self.append(topic, content).await;
        self.append("dead", &letter(content, topic, offset)).await;
    }

    /// Returns the committed records of partition 1.
    async fn read(&self, topic: &str) -> Vec<Content> {
        let (records, partitions) = self.log.newest(topic, 100, usize::MAX).await.unwrap();
        let own = (0..records.len()).filter(|at| partitions[*at] == 1);
        own.map(|at| Content::of(&records, at)).collect()
    }

    async fn send_as(&self, user: &User, topic: &str, request: Value) -> Result<Value, Error> {
        let request: Resend = serde_json::from_str(&request.to_string()).unwrap();
        let outcome = self
            .log
            .resend(topic, &request, &self.history, user)
            .await?;
        Ok(json!(outcome))
    }

    /// Returns the numbers of records that were sent, were sent before, and failed.
    async fn send(&self, topic: &str, request: Value) -> [u64; 3] {
        let outcome = self.send_as(&User(&[]), topic, request).await.unwrap();
        ["sent", "already_sent", "failed"].map(|count| outcome[count].as_u64().unwrap())
    }
}

fn record(key: &[u8], value: &[u8]) -> Content {
    Content {
        key: Some(key.to_vec()),
        value: Some(value.to_vec()),
        headers: Vec::new(),
    }
}

fn with(content: &Content, headers: &[(&str, &str)]) -> Content {
    let mut content = content.clone();
    let owned =
        |(name, value): &(&str, &str)| ((*name).to_owned(), Some(value.as_bytes().to_vec()));
    content.headers.extend(headers.iter().map(owned));
    content
}

fn letter(content: &Content, topic: &str, offset: i64) -> Content {
    with(
        content,
        &[
            ("millstream.error", "bad"),
            ("millstream.deployment", "stream/s"),
            ("millstream.generation", "1"),
            ("millstream.source.topic", topic),
            ("millstream.source.partition", "1"),
            ("millstream.source.offset", &offset.to_string()),
        ],
    )
}

fn all() -> Value {
    json!({"all": true})
}

fn one(offset: i64, edit: Value) -> Value {
    json!({"records": [{"partition": 1, "offset": offset}], "edit": edit})
}

#[tokio::test(start_paused = true)]
async fn a_record_returns_with_its_own_bytes_and_headers() {
    let world = World::new().await;
    let mut original = letter(&record(b"\xff", b"{ \"a\" : 1.10 }"), "refunds", 0);
    original.headers.push(("null".to_owned(), None));
    world.fail("orders", &original).await;
    world
        .append(
            "dead",
            &with(
                &record(b"k", b"v"),
                &[("millstream.source.topic", "refunds")],
            ),
        )
        .await;
    assert_eq!(world.send("dead", all()).await, [1, 0, 0]);
    assert_eq!(world.read("orders").await, [original.clone(), original]);
    assert_eq!(world.read("refunds").await, []);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_of_a_dead_letter_goes_back_one_step() {
    let world = World::new().await;
    world.fail("orders", &record(b"k", b"v")).await;
    let first = world.read("dead").await.remove(0);
    world.append("dead2", &letter(&first, "dead", 0)).await;
    assert_eq!(world.send("dead2", all()).await, [1, 0, 0]);
    assert_eq!(world.read("dead").await, [first.clone(), first]);
    assert_eq!(world.read("orders").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_forged_dead_letter_needs_a_named_target() {
    let world = World::new().await;
    world.append("orders", &record(b"k", b"v")).await;
    let forged = record(b"k", b"pay mallory");
    for (topic, offset) in [("orders", 0), ("orders", 7), ("orders", -1), ("absent", 0)] {
        world.append("dead", &letter(&forged, topic, offset)).await;
    }
    let outcome = world.send_as(&User(&[]), "dead", all()).await.unwrap();
    let failures = outcome["failures"].as_array().unwrap();
    assert_eq!(
        failures
            .iter()
            .filter(|one| one["needs_to"] == true)
            .count(),
        4
    );
    assert_eq!(world.read("orders").await.len(), 1);
    assert_eq!(
        world
            .send("dead", json!({"all": true, "to": "orders"}))
            .await,
        [4, 0, 0]
    );
    assert_eq!(world.read("orders").await[1], forged);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_sent_once_across_restarts_and_failed_commits() {
    let mut world = World::new().await;
    for value in [b"a", b"b", b"c"] {
        world.fail("orders", &record(b"k", value)).await;
    }
    assert_eq!(
        world
            .send("dead", json!({"all": true, "dry_run": true}))
            .await,
        [3, 0, 0]
    );
    assert_eq!(world.send("dead", one(1, Value::Null)).await, [1, 0, 0]);
    world
        .topics
        .fail_next(Operation::End, 1, ErrorKind::Unavailable);
    world.send_as(&User(&[]), "dead", all()).await.unwrap_err();
    assert_eq!(world.topics.open_transactions(), 0);
    world.history = ResendHistory::default();
    let (first, second) = tokio::join!(world.send("dead", all()), world.send("dead", all()));
    assert_eq!([first[0] + second[0], first[1] + second[1]], [2, 4]);
    assert_eq!(world.read("orders").await.len(), 6);
    assert_eq!(
        world
            .send("dead", json!({"all": true, "again": true}))
            .await,
        [3, 0, 0]
    );
    assert_eq!(world.send("dead", all()).await, [0, 3, 0]);
    assert_eq!(world.send("dead", one(9, Value::Null)).await, [0, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_record_does_not_hold_back_the_others() {
    let world = World::new().await;
    for value in [&b"a"[..], &[0; 5_000], b"c"] {
        world.fail("orders", &record(b"k", value)).await;
    }
    world.topics.set_append_bytes_max(2_000);
    assert_eq!(world.send("dead", all()).await, [2, 0, 1]);
    assert_eq!(world.send("dead", all()).await, [0, 2, 1]);
    assert_eq!(
        world.read("orders").await[3..],
        [record(b"k", b"a"), record(b"k", b"c")]
    );
}

#[tokio::test(start_paused = true)]
async fn dead_letters_without_their_record_are_restored_for_readers_of_the_origin() {
    let world = World::new().await;
    let original = record(b"k", b"large");
    world.append("orders", &original).await;
    let shortened = with(
        &letter(&record(b"k", b""), "orders", 0),
        &[("millstream.omitted", "value")],
    );
    let share = [
        ("__dlq.errors.topic", "orders"),
        ("__dlq.errors.partition", "1"),
        ("__dlq.errors.offset", "0"),
        ("__dlq.errors.group", "workers"),
        ("__dlq.errors.message", "Offset rejected by client."),
    ];
    let nothing = Content {
        key: None,
        value: None,
        headers: Vec::new(),
    };
    for content in [shortened, with(&nothing, &share), with(&original, &share)] {
        world.append("dead", &content).await;
    }
    assert_eq!(world.send("dead", all()).await, [1, 0, 2]);
    let named = json!({"all": true, "to": "orders"});
    let blind = world
        .send_as(&User(&["read orders"]), "dead", named.clone())
        .await;
    assert_eq!(blind.unwrap()["failed"], 2);
    assert_eq!(world.send("dead", named).await, [2, 1, 0]);
    assert_eq!(world.read("orders").await, vec![original; 4]);
}

#[tokio::test(start_paused = true)]
async fn a_key_that_the_node_added_is_removed() {
    let world = World::new().await;
    let keyless = Content {
        key: None,
        ..record(b"", b"v")
    };
    world.append("orders", &keyless).await;
    world
        .append("dead", &letter(&record(b"orders-1@0", b"v"), "orders", 0))
        .await;
    let of_source = [
        ("millstream.error", "bad"),
        ("millstream.deployment", "connector/c"),
        ("millstream.source.place", "line 7"),
    ];
    world
        .append("dead", &with(&record(b"line 7", b"v"), &of_source))
        .await;
    assert_eq!(world.send("dead", all()).await, [1, 0, 1]);
    assert_eq!(
        world
            .send("dead", json!({"all": true, "to": "orders"}))
            .await,
        [1, 1, 0]
    );
    assert_eq!(world.read("orders").await, vec![keyless; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_sender_needs_the_right_to_write_to_each_target() {
    let world = World::new().await;
    world.fail("orders", &record(b"k", b"v")).await;
    let user = User(&["write orders"]);
    for request in [all(), json!({"all": true, "to": "orders"})] {
        let error = world.send_as(&user, "dead", request).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Unauthorized);
    }
    let internal = json!({"all": true, "to": "__consumer_offsets"});
    assert_eq!(
        world
            .send_as(&user, "dead", internal)
            .await
            .unwrap_err()
            .kind,
        ErrorKind::Invalid
    );
    let guessing = world.send_as(&User(&["read orders"]), "dead", all()).await;
    assert_eq!(guessing.unwrap()["failures"][0]["needs_to"], true);
    world.fail("refunds", &record(b"k", b"v")).await;
    assert_eq!(
        world.send_as(&user, "dead", all()).await.unwrap()["sent"],
        1
    );
    assert_eq!(world.read("orders").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_edit_keeps_the_other_parts_and_the_schema_id() {
    let world = World::new().await;
    let key = b"\0\0\0\0\x01\x0e";
    let avro = |value: &[u8]| with(&record(key, value), &[("millstream.trace", "t")]);
    world.append("refunds", &avro(b"\0\0\0\0\x02\x02")).await;
    world.append("refunds", &avro(b"garbage")).await;
    let tombstone = Content {
        value: None,
        ..avro(b"")
    };
    for (offset, edit, expected) in [
        (0, json!({"value": "{\"n\": 2}"}), avro(b"\0\0\0\0\x02\x04")),
        (0, json!({"key": "{ \"id\": 7 }", "value": null}), tombstone),
        (0, json!({"headers": []}), record(key, b"\0\0\0\0\x02\x02")),
        (1, json!({"value": {"n": 2}}), avro(b"\0\0\0\0\x03\x04")),
    ] {
        assert_eq!(world.send("refunds", one(offset, edit)).await, [1, 0, 0]);
        assert_eq!(world.read("refunds").await.pop(), Some(expected));
    }
    for value in [json!({"n": "two"}), json!({"n": 2, "unknown": 3})] {
        assert_eq!(
            world.send("refunds", one(0, json!({"value": value}))).await,
            [0, 0, 1]
        );
    }
    world
        .send("refunds", one(0, json!({"key": {"id": 8}})))
        .await;
    let (records, _) = world.log.newest("refunds", 100, usize::MAX).await.unwrap();
    assert!(
        records
            .keys
            .iter()
            .any(|key| key == Some(b"\0\0\0\0\x01\x10"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_record_that_failed_in_several_readers_returns_once() {
    let world = World::new().await;
    let event = record(b"k", b"v");
    for offset in 0..2 {
        world.fail("orders", &event).await;
        world
            .append("dead", &letter(&event, "orders", offset))
            .await;
    }
    assert_eq!(world.send("dead", one(1, Value::Null)).await, [1, 0, 0]);
    for dry_run in [true, false] {
        let request = json!({"all": true, "dry_run": dry_run});
        let outcome = world.send_as(&User(&[]), "dead", request).await.unwrap();
        assert_eq!([&outcome["sent"], &outcome["duplicates"]], [1, 2]);
    }
    assert_eq!(world.read("orders").await.len(), 4);
    assert_eq!(world.send("dead", all()).await, [0, 4, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_does_not_replace_a_newer_value() {
    let world = World::new().await;
    let configs = [("cleanup.policy".to_owned(), "compact".to_owned())];
    world
        .topics
        .create("rows", 2, &configs.into())
        .await
        .unwrap();
    world.fail("rows", &record(b"a", b"wrong")).await;
    world.fail("rows", &record(b"b", b"last")).await;
    world.append("rows", &record(b"a", b"corrected")).await;
    assert_eq!(world.send("dead", all()).await, [1, 0, 1]);
    assert_eq!(world.read("rows").await[3..], [record(b"b", b"last")]);
    let named = json!({"all": true, "to": "rows"});
    assert_eq!(world.send("dead", named).await, [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_record_follows_its_key_to_another_partition() {
    let world = World::new().await;
    let key = (0..=u8::MAX).find(|key| millstream_task::partition_of(&[*key], 2) == 0);
    let content = record(&[key.unwrap()], b"v");
    world.append("orders", &content).await;
    let first = partition(&world.log.topic("orders").unwrap(), 0).unwrap();
    let mut moved = Columns::default();
    content.push_to(&mut moved, 1);
    for expected in [1, 0] {
        let outcome = world
            .send_as(&User(&[]), "orders", one(0, Value::Null))
            .await;
        assert_eq!(outcome.unwrap()["targets"][0]["partition"], expected);
        world.topics.append(first, &moved).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_copied_once_although_a_crash_prevented_its_deletion() {
    let world = World::new().await;
    let dead = world.topics.topic("dead").unwrap();
    let orders = world.topics.topic("orders").unwrap();
    let from = partition(&dead, 1).unwrap();
    let mut content = record(b"k", b"job");
    let source = crate::MESSAGE_SOURCE_HEADER.to_owned();
    content.headers.push((source, Some(b"orders".to_vec())));
    let mut received = crate::Received::default();
    let mut ends = Vec::new();
    let log = || Records {
        runtime: world.log.runtime.clone(),
        topics: world.topics.clone(),
        lookup: world.log.lookup.clone(),
    };
    // Before the third task, the copy fails too and becomes a second dead letter.
    for has_failed in [true, false, true] {
        if has_failed {
            let offset = Offset(world.append("dead", &content).await);
            content.push_to(&mut received.records, 0);
            received.deliveries.push(crate::Delivery {
                id: uuid::Uuid::nil(),
                sent_at: millstream_types::TimestampMs(0),
                first_received_at: millstream_types::TimestampMs(0),
                receipt: crate::Receipt {
                    queue: 1,
                    partition: from,
                    offset,
                    count: 1,
                },
            });
        }
        let history = ResendHistory::default();
        let mut copier = MessageCopier::new(log(), &history, "ann");
        let refused = copier
            .copy(from, &received, |_| async { Ok(orders.clone()) })
            .await;
        assert!(refused.unwrap().is_empty());
        let to = partition(&orders, 0).unwrap();
        ends.push(world.topics.log_end(to).await.unwrap());
    }
    assert!(ends[0] > Offset::ZERO && ends[1] == ends[0], "{ends:?}");
    assert_eq!(ends[2].0, 2 * ends[0].0);

    // The copies in `orders` do not count for another target.
    let other = partition(&dead, 0).unwrap();
    let before = world.topics.log_end(other).await.unwrap();
    let history = ResendHistory::default();
    let mut copier = MessageCopier::new(log(), &history, "ann");
    let refused = copier
        .copy(from, &received, |_| async { Ok(dead.clone()) })
        .await;
    assert!(refused.unwrap().is_empty());
    assert!(world.topics.log_end(other).await.unwrap() > before);
}
