//! Tests `latest(topic)` with more keys than fit in memory.

use crate::harness::Harness;
use millstream_schema::{SchemaType, key_subject};
use millstream_sql::Limits;
use millstream_testing::Rng;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const SCHEMA: &str = r#"{"type":"object","millstream.primaryKey":["id"],"properties":{"id":{"type":"integer"},"pad":{"type":"string"}}}"#;
const RECORDS: u64 = 6000;

fn limited() -> Harness {
    Harness::limited(Limits {
        memory_bytes_max: 256 << 10,
        read_bytes_max: 16 << 10,
        ..Limits::default()
    })
}

/// Writes keys to random partitions with random times, and returns the current `id` of each. The
/// column does not follow from the key.
async fn fill(harness: &Harness) -> BTreeMap<String, u64> {
    harness.topic("t", 3, Some(SCHEMA)).await;
    let mut random = Rng(7);
    let mut last = BTreeMap::new();
    for _ in 0..RECORDS / 20 {
        let partition = random.below(3) as i32;
        let mut rows = Vec::new();
        for _ in 0..20 {
            let key = format!("k{}", random.below(3000));
            let time = random.below(5) as i64;
            let id = (random.below(8) > 0).then(|| random.below(200));
            last.insert((key.clone(), partition), (time, id));
            let value = id.map(|id| json!({"id": id, "pad": "x".repeat(400)}).to_string());
            rows.push((time, key, value));
        }
        let records = rows.iter().map(|(time, key, value)| {
            (
                *time,
                Some(key.as_str()),
                value.as_deref().map(str::as_bytes),
            )
        });
        harness
            .append("t", partition, &Vec::from_iter(records))
            .await;
    }
    let mut ordered = Vec::from_iter(last);
    ordered.sort_by_key(|((_, partition), (time, _))| (*time, *partition));
    let newest = ordered.into_iter().map(|((key, _), (_, id))| (key, id));
    let newest: BTreeMap<_, _> = newest.collect();
    let rows = newest.into_iter().filter_map(|(key, id)| Some((key, id?)));
    rows.collect()
}

/// Returns the rows that match a condition, and the number of passes over the topic.
async fn select(harness: &Harness, condition: &str) -> (BTreeMap<String, u64>, usize) {
    harness.topics.reads.lock().clear();
    let sql = format!("SELECT _key AS k, id, pad FROM latest(t) WHERE {condition}");
    let rows = harness.rows(&sql).await;
    let entry = |row: &Value| {
        (
            row["k"].as_str().unwrap().into(),
            row["id"].as_u64().unwrap(),
        )
    };
    let by_key: BTreeMap<String, u64> = rows.iter().map(entry).collect();
    assert_eq!(by_key.len(), rows.len(), "{sql} repeats a key");
    let reads = harness.topics.reads.lock();
    (by_key, reads.iter().filter(|read| **read == (0, 0)).count())
}

#[tokio::test]
async fn only_the_selected_keys_need_memory_and_others_need_more_passes() {
    let harness = limited();
    let all = fill(&harness).await;
    let (rows, passes) = select(&harness, "true").await;
    assert_eq!(rows, all);
    assert!((8..60).contains(&passes), "{passes} passes");
    let list = Vec::from_iter((0..40).map(|number| format!("'k{number}'")));
    let in_list = format!("_key IN (NULL, {})", list.join(", "));
    let cases: [(&str, fn(u64, u64) -> bool, usize); 5] = [
        ("_key = 'k7'", |key, _| key == 7, 1),
        ("_key IN ('k1', 'k2')", |key, _| key == 1 || key == 2, 1),
        (&in_list, |key, _| key < 40, 1),
        ("id = 5", |_, id| id == 5, 2),
        (
            "id IN (6, 7) AND _key <> 'k1'",
            |key, id| id / 2 == 3 && key != 1,
            2,
        ),
    ];
    for (condition, matches, passes) in cases {
        let mut expected = all.clone();
        expected.retain(|key, id| matches(key[1..].parse().unwrap(), *id));
        let found = select(&harness, condition).await;
        assert_eq!(found, (expected, passes), "{condition}");
    }
    let count = all
        .iter()
        .filter(|(key, id)| *key == "k7" || **id == 5)
        .count();
    let sql = "SELECT count(*) AS n FROM latest(t) WHERE _key = 'k7' OR id = 5";
    assert_eq!(harness.rows(sql).await, [json!({"n": count})]);
}

#[tokio::test]
async fn a_selected_key_is_superseded_by_its_form_in_a_newer_schema() {
    let harness = limited();
    harness.topic("t", 1, None).await;
    let mut keys = Vec::new();
    for doc in ["old", "new"] {
        let fields = json!([{"name": "id", "type": "int", "doc": doc}]);
        let text = json!({"type": "record", "name": "Key", "fields": fields}).to_string();
        let schemas = &harness.schemas;
        schemas
            .register(&key_subject("t"), SchemaType::Avro, &text, &[])
            .unwrap();
        let id = char::from(keys.len() as u8 + 1);
        keys.push(format!("\0\0\0\0{id}\u{e}"));
        let record = (0, keys.last().map(String::as_str), Some(doc.as_bytes()));
        harness.append("t", 0, &[record; 200]).await;
    }
    let new = vec![json!({"v": "new"})];
    for (condition, expected) in [
        (format!("_key = '{}'", keys[0]), Vec::new()),
        (format!("_key = '{}'", keys[1]), new.clone()),
        ("_typed_key['id'] = 7".to_owned(), new),
    ] {
        let sql = format!("SELECT _value AS v FROM latest(t) WHERE {condition}");
        assert_eq!(harness.rows(&sql).await, expected, "{condition:?}");
    }
}

#[tokio::test]
async fn compaction_beyond_the_end_of_a_long_query_is_an_error() {
    let harness = limited();
    fill(&harness).await;
    let sql = "SELECT _key, pad FROM latest(t)";
    let mut query = harness.engine.query(sql).await.unwrap();
    let end = harness.topics.inner.records("t", 0).len() as i64;
    harness.append("t", 0, &[(9, Some("k1"), None)]).await;
    harness.topics.inner.compact("t", 0, end..end + 1);
    let error = query.collect_all().await.unwrap_err().to_string();
    assert!(error.contains("was compacted beyond offset"), "{error}");
}
