//! The topic options `produce.function` and `produce.schema.validation`.

use super::{
    FAULTS, GUEST, PLAIN, append, deploy, expect_masked, file_source, files_below, refusal, run,
};
use crate::bad_input::harness::{Connection, api, assert_contains, fails_with, produce};
use crate::views::shop::Shop;
use millstream_e2e::{Cluster, Node, run_script};
use millstream_record::{BatchBuilder, Codec, Limits, check_stored};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};
use serde_json::json;

const INVALID_RECORD: i16 = 87;

#[test]
fn masked_field_is_in_no_segment_of_any_node() {
    let mut cluster = Cluster::start(3, &[]);
    let first = &cluster.nodes[0];
    deploy(first, "mask", &[]);
    run(first, "topic create people --config produce.function=mask");
    let _ = run_script("checked.py", &[&cluster.bootstrap(), "people", "200"], &[]);
    let in_order =
        "SELECT count(*), count(DISTINCT _key), bool_and(n = place - 1 AND headers = 1) FROM (
        SELECT _key, (_value ->> 'n')::bigint AS n, cardinality(_headers) AS headers,
            row_number() OVER (PARTITION BY _key ORDER BY _offset) AS place FROM people)";
    Shop(first).expect(in_order, &["1200,6,true"]);
    file_source(first, "source", &[PLAIN.to_owned()], "--topic people");
    run(first, "topic create raw");
    append(first, "raw", &[PLAIN]);
    run(
        first,
        &format!("function deploy copy {GUEST} --input raw --to people"),
    );
    let write = |node: &Node| {
        append(node, "people", &[PLAIN]);
        Shop(node).sql(&format!("INSERT INTO people (_value) VALUES ('{PLAIN}')"));
    };
    cluster.nodes.iter().for_each(write);

    let leader = Shop(first).rows("SELECT leader FROM system.partitions WHERE topic = 'people'");
    let leader = leader[0].parse::<usize>().unwrap() - 1;
    cluster.nodes[leader].kill();
    cluster.until_fenced(leader);
    let survivor = &cluster.nodes[(leader + 1) % 3];
    write(survivor);
    expect_masked(survivor, "people WHERE _value ->> 'n' IS NULL", 10);
    for node in &cluster.nodes {
        let stored = stored_values(node, "people-0");
        assert!(stored.matches("***").count() >= 1408);
        assert!(!stored.contains("secret"));
    }
}

#[test]
fn rejections_name_their_records_and_store_nothing() {
    let mut node = Node::start(&[]);
    let create = "topic create people --config produce.function=mask";
    assert_contains(&refusal(&node, create), &["\"mask\" is not deployed"]);
    deploy(&node, "mask", &[]);
    run(&node, create);
    node.kill_and_restart();
    assert_eq!(rejected(&node, "people", &[PLAIN]), []);
    for (marker, words) in FAULTS.into_iter().chain([("!drop", "returned 0 records")]) {
        let errors = rejected(&node, "people", &[PLAIN, &json!(marker).to_string(), PLAIN]);
        assert!(matches!(&errors[..], [(1, _)]), "{errors:?}");
        assert_contains(&errors[0].1, &["mask", words]);
    }
    expect_masked(&node, "people", 1);

    run(&node, "topic create raw");
    append(&node, "raw", &[PLAIN, "\"!trap\"", PLAIN]);
    run(
        &node,
        &format!("function deploy copy {GUEST} --input raw --to people --no-wait"),
    );
    fails_with(
        &node,
        "function",
        "copy",
        &["offset 1 of raw-0", "\"people\"", "mask"],
    );
    expect_masked(&node, "people", 2);
    let stateful = format!("function deploy mask {GUEST} --input raw --to other --state");
    assert_contains(&refusal(&node, &stateful), &["state", "in use"]);

    schemas_check_inputs_and_results(&node);
    deploy(&node, "row", &[]);
    run(&node, "topic alter people --config produce.function=row");
    assert_contains(
        &rejected(&node, "people", &[PLAIN])[0].1,
        &["changed its key"],
    );
    own_headers_survive(&node);
    run(&node, "topic alter people --config produce.function=");
    run(&node, "function delete row");
    assert_eq!(rejected(&node, "people", &["!trap"]), []);
}

/// The function `row` replaces the headers by two named `h`.
fn own_headers_survive(node: &Node) {
    run(node, "topic create rows --config produce.function=row");
    let headers = [("millstream.snapshot", Some(&b"7"[..])), ("other", None)];
    let mut builder = BatchBuilder::new(Codec::Lz4);
    builder.push(TimestampMs::NONE, Some(b"k"), Some(b"1"), headers);
    let batch = builder.build(Offset::ZERO, LeaderEpoch::NONE).unwrap();
    let request = produce("rows", 0, &batch.into_bytes());
    Connection::open(node).ask(api::PRODUCE, 8, &request);
    let stored = run(node, "topic consume rows -f %h");
    assert_contains(&stored, &["h=1", "millstream.snapshot=7"]);
    assert!(!stored.contains("other"), "{stored}");
    run(node, "topic alter rows --config produce.function=");
}

fn schemas_check_inputs_and_results(node: &Node) {
    let shop = Shop(node);
    run(
        node,
        "topic create typed --config produce.schema.validation=value",
    );
    assert_contains(&rejected(node, "typed", &[PLAIN])[0].1, &["typed-value"]);
    let email = json!({"type": "string", "pattern": "@"});
    shop.register(
        "typed-value",
        &json!({"type": "object", "properties": {"email": email}}),
    );
    let errors = rejected(node, "typed", &["{", PLAIN, r#"{"email":"ada"}"#]);
    assert!(matches!(&errors[..], [(0, _), (2, _)]), "{errors:?}");
    assert_eq!(rejected(node, "typed", &[PLAIN]), []);
    shop.produce("typed", "tombstone|\n");
    run(node, "topic alter typed --config produce.function=mask");
    assert_contains(&rejected(node, "typed", &[PLAIN])[0].1, &["rewrote it"]);
    shop.refuses("INSERT INTO typed VALUES ('a@b')", "rewrote it");
    run(
        node,
        "topic alter typed --config produce.schema.validation=key-and-value",
    );
    shop.register("typed-key", &json!({"type": "integer"}));
    assert_contains(&rejected(node, "typed", &["{}"])[0].1, &["its key"]);
    assert_eq!(shop.rows("SELECT count(*) FROM typed"), ["2"]);
}

/// Produces one batch, and returns the record errors of the response (KIP-467).
fn rejected(node: &Node, topic: &str, values: &[&str]) -> Vec<(i32, String)> {
    let mut builder = BatchBuilder::new(Codec::Lz4);
    for value in values {
        builder.push(TimestampMs::NONE, Some(b"key"), Some(value.as_bytes()), []);
    }
    let batch = builder.build(Offset::ZERO, LeaderEpoch::NONE).unwrap();
    let request = produce(topic, 0, &batch.into_bytes());
    let mut answer = Connection::open(node).ask(api::PRODUCE, 8, &request);
    let _partition = (answer.i32(), answer.text(), answer.i32(), answer.i32());
    let code = answer.i16();
    let _offsets = (answer.i64(), answer.i64(), answer.i64());
    let errors = Vec::from_iter((0..answer.i32()).map(|_| (answer.i32(), answer.text())));
    let expected = if errors.is_empty() { 0 } else { INVALID_RECORD };
    assert_eq!(code, expected, "{}", answer.text());
    errors
}

/// Returns the decompressed values in the segments of a partition, including aborted ones.
fn stored_values(node: &Node, partition: &str) -> String {
    let mut values = String::new();
    for path in files_below(&node.data()) {
        if path.parent().unwrap().ends_with(partition)
            && path.extension().is_some_and(|suffix| suffix == "log")
        {
            for batch in check_stored(std::fs::read(path).unwrap().into()).0 {
                let records = batch.records(&Limits::default()).unwrap();
                values += &String::from_utf8_lossy(records.values.data());
            }
        }
    }
    values
}
