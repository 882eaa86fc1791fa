//! Runs the object-store sink with a folder through the task host: each record is in exactly one
//! object, even after crashes; completion of objects; Parquet columns; records that do not fit.

#![cfg(test)]

#[path = "object_store/conformance.rs"]
mod conformance;
#[path = "object_store/listing.rs"]
mod listing;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::{Int64Type, SchemaRef};
use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, merged, until, until_state};
use millstream_connector_object_store::ObjectStoreSink;
use millstream_schema::SchemaType;
use millstream_task::{Host, State, Topics};
use millstream_task_memory::Operation;
use millstream_types::ErrorKind;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

const NEW_YEAR: i64 = 1_357_034_400_000;
const DAY: i64 = 86_400_000;

struct Node {
    node: TestNode,
    folder: TempDir,
}

impl Deref for Node {
    type Target = TestNode;

    fn deref(&self) -> &TestNode {
        &self.node
    }
}

impl Node {
    async fn new() -> Self {
        let mut node = TestNode::new(ConnectorTypes::default().with_sink(ObjectStoreSink));
        node.config.retry_max = Duration::from_millis(100);
        node.topics.create("t", 1, &BTreeMap::new()).await.unwrap();
        Self {
            node,
            folder: TempDir::new().unwrap(),
        }
    }

    /// Returns the committed offset, which is 0 before the first commit.
    fn committed(&self) -> i64 {
        self.node.committed().unwrap_or(0)
    }

    /// Appends the numbers from `from` to `to`, ten per batch.
    async fn numbers(&self, from: usize, to: usize) {
        let values: Vec<String> = (from..to).map(|n| format!("{{\"n\":{n}}}")).collect();
        for batch in values.chunks(10) {
            let records: Vec<(i64, &[u8])> = batch
                .iter()
                .map(|value| (NEW_YEAR, value.as_bytes()))
                .collect();
            self.produce(&records).await;
        }
    }

    /// Lists all objects in the folder by path.
    fn objects(&self) -> Vec<String> {
        fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    walk(&path, found)
                } else {
                    found.push(path)
                }
            }
        }
        let mut found = Vec::new();
        walk(self.folder.path(), &mut found);
        // Incomplete files have a temporary name with `#`.
        found.retain(|path| !path.to_str().unwrap().contains('#'));
        found.sort();
        found
            .iter()
            .map(|path| {
                path.strip_prefix(self.folder.path())
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .to_owned()
            })
            .collect()
    }

    fn read(&self, object: &str) -> RecordBatch {
        let file = File::open(self.folder.path().join(object)).unwrap();
        let reader = ParquetRecordBatchReaderBuilder::try_new(file)
            .unwrap()
            .build()
            .unwrap();
        let batches: Vec<RecordBatch> = reader.map(Result::unwrap).collect();
        let schema: SchemaRef = batches[0].schema();
        concat_batches(&schema, &batches).unwrap()
    }

    /// Offsets in all objects, in the order of the objects.
    fn offsets(&self) -> Vec<i64> {
        let offsets = |object: &String| {
            self.read(object)["_offset"]
                .as_primitive::<Int64Type>()
                .values()
                .to_vec()
        };
        self.objects().iter().flat_map(offsets).collect()
    }

    fn spec(&self, settings: Value, errors: &str) -> Value {
        let defaults =
            json!({"url": format!("file://{}", self.folder.path().display()), "roll_ms": 100});
        json!({"type": "object-store", "topics": ["t"], "on_error": errors, "settings": merged(defaults, settings)})
    }
}

async fn error_in_state(host: &Host, state: State) -> String {
    until_state(host, state)
        .await
        .error
        .map(|error| error.message)
        .unwrap_or_default()
}

fn name(first: i64, last: i64) -> String {
    format!("t/dt=2013-01-01/0-{first:020}-{last:020}.parquet")
}

#[tokio::test]
async fn objects_hold_exactly_the_offsets_they_name() {
    let node = Node::new().await;
    node.numbers(0, 250).await;
    let host = node.start();
    host.deploy(key(), node.spec(json!({"roll_records": 100}), "fail"))
        .await
        .unwrap();
    until("all is committed", || node.committed() == 250).await;
    assert_eq!(
        node.objects(),
        [name(0, 99), name(100, 199), name(200, 249)]
    );
    assert_eq!(node.offsets(), (0..250).collect::<Vec<_>>());
    let batch = node.read(&name(200, 249));
    let names: Vec<_> = batch
        .schema()
        .fields()
        .iter()
        .map(|field| field.name().clone())
        .collect();
    assert_eq!(
        names,
        ["_partition", "_offset", "_timestamp", "_key", "_value"]
    );
    assert_eq!(
        (
            batch["_value"].as_string::<i32>().value(0),
            batch["_key"].as_string::<i32>().value(0)
        ),
        ("{\"n\":200}", "k")
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_path_with_encoded_characters_is_committed() {
    let node = Node::new().await;
    node.numbers(0, 10).await;
    let host = node.start();
    let settings = json!({"roll_records": 10, "path": "données/{topic}"});
    host.deploy(key(), node.spec(settings, "fail"))
        .await
        .unwrap();
    until("all is committed", || node.committed() == 10).await;
    assert!(host.stop().await);
}

#[tokio::test]
async fn bytes_time_and_path_end_an_object() {
    let node = Node::new().await;
    let host = node.start();
    host.deploy(
        key(),
        node.spec(json!({"roll_bytes": 30, "roll_ms": 86_400_000}), "fail"),
    )
    .await
    .unwrap();
    node.produce(&[
        (NEW_YEAR, b"0123456789"),
        (NEW_YEAR, b"0123456789"),
        (NEW_YEAR, b"0123456789"),
        (NEW_YEAR, b"x"),
    ])
    .await;
    until("the bytes are reached", || node.objects().len() == 1).await;
    assert_eq!(
        (node.objects(), node.committed() <= 3),
        (vec![name(0, 2)], true)
    );
    node.produce(&[(NEW_YEAR + DAY, b"y")]).await;
    until("the day is over", || node.objects().len() == 2).await;
    assert_eq!(node.objects()[1], name(3, 3));
    until("what is written is committed", || node.committed() == 4).await;
    host.deploy(key(), node.spec(json!({"roll_ms": 100}), "fail"))
        .await
        .unwrap();
    until("the time is over", || node.objects().len() == 3).await;
    assert_eq!(
        node.objects()[2],
        "t/dt=2013-01-02/0-00000000000000000004-00000000000000000004.parquet"
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_schema_defines_the_columns_and_mismatches_are_dead_letters() {
    let node = Node::new().await;
    let schema = r#"{"type": "object", "properties": {"n": {"type": "integer"}, "s": {"type": "string"}}, "required": ["n"]}"#;
    node.schemas
        .register("t-value", SchemaType::Json, schema, &[])
        .unwrap();
    node.produce(&[
        (NEW_YEAR, b"{\"n\": 1, \"s\": \"a\"}"),
        (NEW_YEAR, b"{\"n\": \"two\"}"),
        (NEW_YEAR, b"oops"),
        (NEW_YEAR, b"{\"n\": 4}"),
    ])
    .await;
    let host = node.start();
    host.deploy(key(), node.spec(json!({}), "dead-letter"))
        .await
        .unwrap();
    until("all is committed", || node.committed() == 4).await;
    let batch = node.read(&name(0, 3));
    assert_eq!(
        batch["_offset"].as_primitive::<Int64Type>().values(),
        &[0, 3]
    );
    assert_eq!(batch["n"].as_primitive::<Int64Type>().values(), &[1, 4]);
    assert!(batch["s"].is_null(1));
    let letters = node.topics.records("c-dead-letters", 0);
    assert_eq!(
        letters.values.iter().flatten().collect::<Vec<_>>(),
        [&b"{\"n\": \"two\"}"[..], b"oops"]
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn dead_letters_are_not_lost_with_a_crash_after_their_object() {
    let node = Node::new().await;
    node.produce(&[(NEW_YEAR, b"\xff"), (NEW_YEAR, b"a")]).await;
    // The object is written during processing, and the dead-letter records afterwards. Their write
    // fails, and then the node stops.
    node.topics
        .fail_next(Operation::Append, 1_000, ErrorKind::Unavailable);
    let host = node.start();
    host.deploy(key(), node.spec(json!({"roll_records": 2}), "dead-letter"))
        .await
        .unwrap();
    until("the object is there", || node.objects() == [name(0, 1)]).await;
    until_state(&host, State::Retrying).await;
    assert!(host.stop().await);
    assert_eq!(
        (
            node.committed(),
            node.topics.records("c-dead-letters", 0).len()
        ),
        (0, 0)
    );
    node.topics.clear_faults();
    let host = node.start();
    until("all is committed", || node.committed() == 2).await;
    assert_eq!(
        node.topics.records("c-dead-letters", 0).values.get(0),
        Some(&b"\xff"[..])
    );
    assert_eq!(node.offsets(), [1]);
    assert!(host.stop().await);
}

#[tokio::test]
async fn under_fail_a_record_that_does_not_fit_stops_the_sink_before_it() {
    let node = Node::new().await;
    node.produce(&[(NEW_YEAR, b"a"), (NEW_YEAR, b"\xff"), (NEW_YEAR, b"b")])
        .await;
    let host = node.start();
    host.deploy(key(), node.spec(json!({}), "fail"))
        .await
        .unwrap();
    let message = error_in_state(&host, State::Failed).await;
    assert!(
        message.contains("offset 1 of t-0 can't be processed: its value is not UTF-8"),
        "{message}"
    );
    assert_eq!((node.objects(), node.committed()), (vec![], 0));
    host.deploy(key(), node.spec(json!({"text": false}), "fail"))
        .await
        .unwrap();
    until("all is committed", || node.committed() == 3).await;
    let batch = node.read(&name(0, 2));
    assert_eq!(batch["_value"].as_binary::<i32>().value(1), b"\xff");
    assert!(host.stop().await);
}

#[tokio::test]
async fn json_lines_hold_one_value_a_line() {
    let node = Node::new().await;
    node.produce(&[
        (NEW_YEAR, b"{\"a\":\n1}"),
        (NEW_YEAR, b"oops"),
        (NEW_YEAR, b"2"),
    ])
    .await;
    let host = node.start();
    host.deploy(
        key(),
        node.spec(
            json!({"format": "json-lines", "path": "all/{topic}/p{partition}"}),
            "skip",
        ),
    )
    .await
    .unwrap();
    until("all is committed", || node.committed() == 3).await;
    let objects = node.objects();
    assert_eq!(
        objects,
        ["all/t/p0/0-00000000000000000000-00000000000000000002.jsonl"]
    );
    assert_eq!(
        std::fs::read_to_string(node.folder.path().join(&objects[0])).unwrap(),
        "{\"a\": 1}\n2\n"
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn invalid_settings_are_refused_by_name() {
    let node = Node::new().await;
    let host = node.start();
    let cases = [
        (
            json!({"url": "ftp://b"}),
            "settings.url is \"ftp://b\": expected a URL that begins with s3://, gs://, az:// or file://",
        ),
        (
            json!({"path": "{nope}"}),
            "settings.path is \"{nope}\": expected one of {topic}",
        ),
        (
            json!({"endpoint": "http://x"}),
            "settings.endpoint: expected nothing if the url begins with file://",
        ),
        (
            json!({"url": "s3://b", "access_key_id": "a"}),
            "settings.secret_access_key: expected both keys or none",
        ),
    ];
    for (settings, expected) in cases {
        let message = host
            .deploy(key(), node.spec(settings, "fail"))
            .await
            .unwrap_err()
            .message;
        assert!(message.starts_with(expected), "{message}");
    }
}

#[tokio::test]
async fn a_new_schema_ends_the_object_so_that_its_fields_are_kept() {
    let node = Node::new().await;
    let schema = |more: &str| {
        format!(r#"{{"type": "object", "properties": {{"n": {{"type": "integer"}}{more}}}}}"#)
    };
    node.schemas
        .register("t-value", SchemaType::Json, &schema(""), &[])
        .unwrap();
    node.numbers(0, 1).await;
    let host = node.start();
    host.deploy(
        key(),
        node.spec(json!({"roll_records": 2, "roll_ms": 86_400_000}), "fail"),
    )
    .await
    .unwrap();
    until("the object is open", || {
        host.deployment_status(&key()).unwrap().counts.records_in == 1
    })
    .await;
    node.schemas
        .register(
            "t-value",
            SchemaType::Json,
            &schema(r#", "s": {"type": "string"}"#),
            &[],
        )
        .unwrap();
    node.produce(&[
        (NEW_YEAR, br#"{"n": 1, "s": "a"}"#),
        (NEW_YEAR, br#"{"n": 2, "s": "b"}"#),
    ])
    .await;
    until("an object is committed", || node.committed() >= 2).await;
    assert_eq!(node.objects(), [name(0, 0), name(1, 2)]);
    assert_eq!(node.read(&name(1, 2))["s"].as_string::<i32>().value(0), "a");
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_reset_into_an_object_or_before_a_gap_writes_no_record_twice() {
    for format in ["parquet", "json-lines"] {
        let node = Node::new().await;
        node.numbers(0, 30).await;
        let host = node.start();
        host.deploy(
            key(),
            node.spec(json!({"format": format, "roll_records": 10}), "fail"),
        )
        .await
        .unwrap();
        until("all is committed", || node.committed() == 30).await;
        let objects = node.objects();
        std::fs::remove_file(node.folder.path().join(&objects[1])).unwrap();
        host.pause(&key()).await.unwrap();
        host.deploy(
            key(),
            node.spec(json!({"format": format, "roll_records": 100}), "fail"),
        )
        .await
        .unwrap();
        host.reset(
            &key(),
            millstream_task::ResetTo::Offset(millstream_types::Offset(5)),
        )
        .await
        .unwrap();
        assert_eq!(node.committed(), 5);
        host.resume(&key()).await.unwrap();
        until("all is committed again", || node.committed() == 30).await;
        assert_eq!(node.objects(), objects);
        assert!(host.stop().await);
    }
}
