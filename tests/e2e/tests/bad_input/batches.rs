//! Malicious batches: wrong CRCs, impossible counts, deltas and lengths, unknown codecs, and
//! decompression bombs.

use crate::bad_input::harness::{
    Connection, api, assert_contains, assert_refused, fails_with, produce, produced,
    resident_bytes, rows,
};
use millstream_e2e::{Bystander, Node};
use millstream_record::{BatchBuilder, Codec, crc32c};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};
use std::ops::Range;

// Kafka error codes.
const UNKNOWN_SERVER_ERROR: i16 = -1;
const CORRUPT_MESSAGE: i16 = 2;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const MESSAGE_TOO_LARGE: i16 = 10;
const INVALID_RECORD: i16 = 87;

// Positions of fields in a batch.
const LENGTH: usize = 8;
const MAGIC: usize = 16;
const CRC: usize = 17;
const ATTRIBUTES: usize = 21;
const LAST_OFFSET_DELTA: usize = 23;
const RECORD_COUNT: usize = 57;
const RECORDS: usize = 61;

fn batch(codec: Codec, values: &[&[u8]]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(codec);
    for value in values {
        builder.push(
            TimestampMs(1_700_000_000_000),
            Some(b"key"),
            Some(value),
            [],
        );
    }
    builder
        .build(Offset(0), LeaderEpoch(0))
        .unwrap()
        .into_bytes()
        .to_vec()
}

/// Returns a batch of three small records with some bytes overwritten and a valid CRC.
fn tampered(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut made = batch(Codec::None, &[b"one", b"two", b"three"]);
    made[at..at + bytes.len()].copy_from_slice(bytes);
    with_valid_crc(made)
}

fn with_valid_crc(mut batch: Vec<u8>) -> Vec<u8> {
    let crc = crc32c(&[&batch[ATTRIBUTES..]]);
    batch[CRC..ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
    batch
}

fn with_stale_crc(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut made = batch(Codec::None, &[b"one", b"two", b"three"]);
    made[at..at + bytes.len()].copy_from_slice(bytes);
    made
}

fn cut(range: Range<usize>) -> Vec<u8> {
    batch(Codec::None, &[b"one", b"two", b"three"])[range].to_vec()
}

#[test]
fn malformed_batch_is_refused_with_kafkas_code() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    node.ok(&["topic", "create", "target"]);
    let good = batch(Codec::None, &[b"one", b"two", b"three"]);
    let cases = malformed_batches(&good);
    let mut connection = Connection::open(&node);
    for (records, code, words) in cases {
        let (found, _, message) =
            produced(&mut connection.ask(api::PRODUCE, 8, &produce("target", 0, &records)));
        assert_eq!(found, code, "{words:?}: {message}");
        assert_contains(&message, words);
        bystander.wait_for_progress();
    }
    let (code, _, message) =
        produced(&mut connection.ask(api::PRODUCE, 8, &produce("target", 9, &good)));
    assert_eq!(code, UNKNOWN_TOPIC_OR_PARTITION, "{message}");
    assert_eq!(node.ok(&["topic", "consume", "target"]), "");
    // The connection and the partition still work.
    assert_eq!(
        produced(&mut connection.ask(api::PRODUCE, 8, &produce("target", 0, &good))).1,
        0
    );
    assert_eq!(
        node.ok(&["topic", "consume", "target"]),
        "one\ntwo\nthree\n"
    );
    bystander.assert_unaffected(&node);
}

/// Malformed batches with the expected error code and parts of the message. `good` is a valid
/// batch.
fn malformed_batches(good: &[u8]) -> Vec<(Vec<u8>, i16, &'static [&'static str])> {
    let twice = good.repeat(2);
    let count = |count: i32| tampered(RECORD_COUNT, &count.to_be_bytes());
    let delta = |delta: i32| tampered(LAST_OFFSET_DELTA, &delta.to_be_bytes());
    // The record count matches the offset delta, but not the actual number of records.
    let both = |count: i32| {
        let mut made = tampered(RECORD_COUNT, &count.to_be_bytes());
        made[LAST_OFFSET_DELTA..LAST_OFFSET_DELTA + 4].copy_from_slice(&(count - 1).to_be_bytes());
        with_valid_crc(made)
    };
    vec![
        (with_stale_crc(RECORDS + 8, b"x"), CORRUPT_MESSAGE, &["CRC"]),
        (
            with_stale_crc(CRC, &[0; 4]),
            CORRUPT_MESSAGE,
            &["CRC", "00000000"],
        ),
        (count(2), INVALID_RECORD, &["2 records", "delta"]),
        (count(i32::MAX), INVALID_RECORD, &["2147483647"]),
        (count(-1), INVALID_RECORD, &["-1"]),
        (count(0), INVALID_RECORD, &["0 records"]),
        (delta(7), INVALID_RECORD, &["7", "3 records"]),
        (
            delta(i32::MAX),
            INVALID_RECORD,
            &["2147483647", "3 records"],
        ),
        (delta(-1), INVALID_RECORD, &["-1", "3 records"]),
        (both(2), INVALID_RECORD, &["2 records", "bytes"]),
        (both(4), INVALID_RECORD, &["Record 3"]),
        (both(1 << 20), INVALID_RECORD, &["Record 3"]),
        (both(i32::MAX), INVALID_RECORD, &["2147483647", "1048576"]),
        (tampered(RECORDS, &[0x7f]), INVALID_RECORD, &["Record 0"]),
        (
            tampered(ATTRIBUTES, &[0, 5]),
            UNKNOWN_SERVER_ERROR,
            &["codec is number 5", "0 none, 1 gzip"],
        ),
        (
            tampered(ATTRIBUTES, &[0, 7]),
            UNKNOWN_SERVER_ERROR,
            &["codec is number 7"],
        ),
        (tampered(MAGIC, &[1]), INVALID_RECORD, &["1", "2"]),
        (tampered(MAGIC, &[9]), CORRUPT_MESSAGE, &["9", "2"]),
        (
            tampered(LENGTH, &i32::MAX.to_be_bytes()),
            INVALID_RECORD,
            &["needs 2147483659 bytes", "send whole batches"],
        ),
        (
            tampered(LENGTH, &(-5_i32).to_be_bytes()),
            CORRUPT_MESSAGE,
            &["-5"],
        ),
        (cut(0..40), INVALID_RECORD, &["40"]),
        (cut(0..good.len() - 1), INVALID_RECORD, &[]),
        (Vec::new(), INVALID_RECORD, &["0 batches"]),
        (
            twice,
            INVALID_RECORD,
            &["2 batches for one partition", "exactly one"],
        ),
        (
            batch(Codec::None, &[&vec![7; 2 << 20]]),
            MESSAGE_TOO_LARGE,
            &["2097", "1048588", "max.message.bytes"],
        ),
    ]
}

/// Maximum memory growth of the node by decompression bombs: the 64 MiB limit of a reader,
/// multiplied by the number of readers.
const GROWTH_BYTES_MAX: u64 = 600 << 20;

#[test]
fn decompression_bomb_is_reported_not_inflated() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let mut connection = Connection::open(&node);
    let before = resident_bytes(&node);
    let plain = vec![0; 256 << 20];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let topic = format!("bomb-{codec}");
        node.ok(&[
            "topic",
            "create",
            &topic,
            "--config",
            "max.message.bytes=20000000",
        ]);
        let bomb = batch(codec, &[&plain]);
        assert!(
            bomb.len() < 16 << 20,
            "{codec} compresses the bomb to {} bytes",
            bomb.len()
        );
        // The log does not decompress records and takes offsets from the batch header.
        let (code, _, message) =
            produced(&mut connection.ask(api::PRODUCE, 8, &produce(&topic, 0, &bomb)));
        assert_eq!(code, 0, "{message}");
        let words: [&str; 3] = [codec.name(), "67108864 bytes", &topic];
        assert_refused(&node, &["topic", "consume", &topic], 1, &words);
        let query = format!("SELECT _value FROM \"{topic}\"");
        assert_refused(
            &node,
            &["sql", "-c", &query],
            1,
            &[codec.name(), "67108864 bytes"],
        );
        let stream = format!("CREATE STREAM \"of-{codec}\" AS SELECT _value FROM \"{topic}\"");
        node.ok(&["stream", "create", &stream, "--no-wait"]);
        fails_with(
            &node,
            "stream",
            &format!("of-{codec}"),
            &[codec.name(), "67108864 bytes"],
        );
        bystander.wait_for_progress();
    }
    let grown = resident_bytes(&node).saturating_sub(before);
    assert!(
        grown < GROWTH_BYTES_MAX,
        "four bombs of 256 MiB make the node hold {grown} bytes more"
    );
    bystander.assert_unaffected(&node);
}

#[test]
fn a_malformed_compressed_batch_is_reported_by_its_readers() {
    let node = Node::start(&[]);
    let mut bystander = Bystander::start(&node);
    let mut connection = Connection::open(&node);
    let lies = |count: i32| {
        let mut made = batch(Codec::Zstd, &[b"one", b"two", b"three"]);
        made[RECORD_COUNT..RECORDS].copy_from_slice(&count.to_be_bytes());
        made[LAST_OFFSET_DELTA..LAST_OFFSET_DELTA + 4].copy_from_slice(&(count - 1).to_be_bytes());
        with_valid_crc(made)
    };
    let broken = {
        let mut made = batch(Codec::Zstd, &[b"one", b"two", b"three"]);
        made.truncate(RECORDS);
        made.extend(b"this is no zstd frame at all");
        let length = i32::try_from(made.len() - 12).unwrap();
        made[LENGTH..MAGIC - 4].copy_from_slice(&length.to_be_bytes());
        with_valid_crc(made)
    };
    for (name, records) in [("more", lies(5)), ("fewer", lies(2)), ("broken", broken)] {
        node.ok(&["topic", "create", name]);
        let (code, _, message) =
            produced(&mut connection.ask(api::PRODUCE, 8, &produce(name, 0, &records)));
        assert_eq!(code, 0, "{message}");
        let location = format!("partition 0 of {name:?}");
        assert_refused(
            &node,
            &["topic", "consume", name],
            1,
            &[&location, "offset 0"],
        );
        assert_refused(
            &node,
            &["sql", "-c", &format!("SELECT _value FROM {name}")],
            1,
            &["the batch"],
        );
        // Consumers can still read the records that follow.
        let good = batch(Codec::None, &[b"fine"]);
        let (_, offset, _) =
            produced(&mut connection.ask(api::PRODUCE, 8, &produce(name, 0, &good)));
        let from = [
            "topic",
            "consume",
            name,
            "-o",
            "json",
            "--from",
            &offset.to_string(),
        ];
        assert_eq!(rows(&node.ok(&from))[0]["value"], "fine");
        bystander.wait_for_progress();
    }
    bystander.assert_unaffected(&node);
}
