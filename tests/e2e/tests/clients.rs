//! Seven families of real clients: each produces, reads the records of every other, joins groups
//! and manages topics.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Family, Interactive, Node, Record, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const PARTITIONS: i64 = 3;
/// Size of the largest value, and the matching topic limit.
const LARGE: usize = 1 << 20;
const LARGE_MESSAGES_CONFIG: &str = "max.message.bytes=2000000";

fn base64(content: &[u8]) -> Value {
    json!(STANDARD.encode(content))
}

/// Returns 1 MiB that every codec can compress, but none to almost nothing.
fn large() -> Vec<u8> {
    let noise = |n: u32| u8::try_from(n.wrapping_mul(2_654_435_761) >> 24).unwrap();
    (0..u32::try_from(LARGE).unwrap())
        .map(|n| if n / 64 % 2 == 0 { noise(n) } else { b'=' })
        .collect()
}

/// Returns records with null and empty keys and values, repeated header names, empty and null
/// headers, a value of 1 MiB, and old timestamps.
fn records(writer: Family, topic: &str) -> Vec<Record> {
    let headers = json!([
        ["a", base64(b"1")],
        ["b", base64(&[0, 255])],
        ["a", base64(b"2")],
        ["", base64(b"no name")]
    ]);
    let nothing = if writer.sends_records_without_key_and_value() {
        json!(null)
    } else {
        base64(b"")
    };
    let absent = if writer.sends_null_headers() {
        json!(null)
    } else {
        base64(b"null")
    };
    let mut made = vec![
        json!({"key": null, "value": base64(b"null key"), "headers": []}),
        json!({"key": base64(b"tombstone"), "value": null, "headers": []}),
        json!({"key": null, "value": nothing, "headers": [["empty", base64(b"")], ["null", absent]]}),
        json!({"key": base64(b""), "value": base64(b""), "headers": []}),
        json!({"key": base64(b"h"), "value": base64(b"headers"), "headers": headers}),
        json!({"key": base64("caf\u{e9}".as_bytes()), "value": base64(topic.as_bytes()), "headers": [["\u{e9}", base64(b"x")]]}),
        json!({"key": base64(b"large"), "value": base64(&large()), "headers": []}),
    ];
    for n in 0..40 {
        made.push(json!({"key": base64(format!("k{n}").as_bytes()), "value": base64("text ".repeat(n).as_bytes()), "headers": []}));
    }
    for (n, record) in made.iter_mut().enumerate() {
        record["topic"] = json!(topic);
        record["partition"] = json!(n as i64 % PARTITIONS);
        record["timestamp"] = json!(1_700_000_000_000_i64 + n as i64);
    }
    made
}

/// Returns the records as a reader must see them: by topic and partition, in the order of writing.
fn as_read(written: &[Record]) -> Vec<Record> {
    let mut sorted = written.to_vec();
    sorted.sort_by_cached_key(|record| {
        (
            record["topic"].as_str().map(str::to_owned),
            record["partition"].as_i64(),
        )
    });
    sorted
}

/// Groups headers by name, in the order in which each name first occurs.
fn grouped(record: &mut Record) {
    let Some(headers) = record["headers"].as_array_mut() else {
        return;
    };
    let names: Vec<Value> = headers.iter().map(|header| header[0].clone()).collect();
    headers.sort_by_key(|header| names.iter().position(|name| *name == header[0]));
}

fn create(node: &Node, topic: &str) {
    node.ok(&[
        "topic",
        "create",
        topic,
        "--partitions",
        "3",
        "--config",
        "retention.ms=-1",
        "--config",
        LARGE_MESSAGES_CONFIG,
    ]);
}

/// Returns the codecs of a topic's batches in the node's log, as Kafka's codec ids.
fn codecs_in_log(node: &Node, topic: &str) -> BTreeSet<u8> {
    let mut found = BTreeSet::new();
    for partition in 0..PARTITIONS {
        let log = std::fs::read(
            node.data()
                .join(format!("{topic}-{partition}/00000000000000000000.log")),
        )
        .unwrap();
        let mut rest = log.as_slice();
        // Batch header: base offset (8 bytes), length (4), leader epoch (4), magic (1), CRC (4),
        // and attributes, whose low three bits are the codec.
        while rest.len() > 23 {
            let length = u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize;
            found.insert(rest[22] & 7);
            rest = &rest[12 + length..];
        }
    }
    found
}

/// Describes the differences between written and read records, one line per reader, writer and
/// codec.
fn differences(
    reader: Family,
    topics: &[(Family, String)],
    written: &[Record],
    read: &[Record],
) -> Vec<String> {
    let of = |records: &[Record], topic: &str, group: bool| -> Vec<Record> {
        let mut found: Vec<Record> = records
            .iter()
            .filter(|record| record["topic"] == topic)
            .cloned()
            .collect();
        for record in &mut found {
            record.as_object_mut().unwrap().remove("offset");
            if group {
                grouped(record);
            }
        }
        found
    };
    let mut lines = Vec::new();
    for (writer, topic) in topics {
        let group = !(reader.keeps_header_order() && writer.keeps_header_order());
        let expected = of(written, topic, group);
        let seen = of(read, topic, group);
        let first = expected
            .iter()
            .zip(&seen)
            .find(|(expected, seen)| expected != seen);
        if let Some((expected, seen)) = first {
            let cut = |record: &Record| record.to_string().chars().take(300).collect::<String>();
            lines.push(format!(
                "{reader:?} read in {topic} {} where {} was written",
                cut(seen),
                cut(expected)
            ));
        } else if expected.len() != seen.len() {
            lines.push(format!(
                "{reader:?} read {} records of {topic}; {} were written",
                seen.len(),
                expected.len()
            ));
        }
    }
    lines
}

/// Runs `work` for every family, two at a time. Each family is a separate process with a slow
/// startup.
fn for_every_family<T: Send>(work: impl Fn(Family) -> T + Sync) -> Vec<T> {
    let next = std::sync::atomic::AtomicUsize::new(0);
    let run = || {
        let mut done = Vec::new();
        while let Some(family) =
            Family::ALL.get(next.fetch_add(1, std::sync::atomic::Ordering::Relaxed))
        {
            done.push(work(*family));
        }
        done
    };
    std::thread::scope(|scope| {
        let threads = [scope.spawn(run), scope.spawn(run)];
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    })
}

#[test]
fn all_clients_interoperate_with_every_codec() {
    let node = Node::start(&[]);
    let topic_of = |writer: Family, codec: &str| format!("{writer:?}-{codec}");
    let topics: Vec<(Family, String)> = Family::ALL
        .iter()
        .flat_map(|writer| CODECS.map(|codec| (*writer, topic_of(*writer, codec))))
        .collect();
    for (_, topic) in &topics {
        create(&node, topic);
    }
    for_every_family(|writer| {
        let names = CODECS.map(|codec| topic_of(writer, codec));
        let coded: Vec<(&str, &str)> = names.iter().map(String::as_str).zip(CODECS).collect();
        let written: Vec<Record> = names
            .iter()
            .flat_map(|topic| records(writer, topic))
            .collect();
        writer.produce_each(&node.kafka, &coded, &written);
    });
    for writer in Family::ALL {
        for (number, codec) in (0..).zip(CODECS) {
            // A client may send a batch uncompressed if compression does not shrink it, but the
            // large one always shrinks.
            let found = codecs_in_log(&node, &topic_of(writer, codec));
            assert!(
                found.contains(&number) && found.iter().all(|one| [0, number].contains(one)),
                "{writer:?} was to write {codec} ({number}) and wrote {found:?}"
            );
        }
    }
    let written: Vec<Record> = as_read(
        &topics
            .iter()
            .flat_map(|(writer, topic)| records(*writer, topic))
            .collect::<Vec<_>>(),
    );
    let each = written.len() / topics.len();
    let listed = node.ok(&["topic", "list", "-o", "json"]);
    let sizes: Vec<u64> = listed
        .lines()
        .map(|line| {
            serde_json::from_str::<Value>(line).unwrap()["records"]
                .as_u64()
                .unwrap()
        })
        .collect();
    assert_eq!(
        sizes,
        vec![each as u64; topics.len()],
        "no record is there twice"
    );
    let requested: Vec<(&str, usize)> = topics
        .iter()
        .map(|(_, topic)| (topic.as_str(), each))
        .collect();
    let wrong = for_every_family(|reader| {
        differences(
            reader,
            &topics,
            &written,
            &reader.consume_each(&node.kafka, &requested),
        )
    });
    let wrong: Vec<String> = wrong.into_iter().flatten().collect();
    assert!(
        wrong.is_empty(),
        "{} of {} differ:\n{}",
        wrong.len(),
        topics.len() * Family::ALL.len(),
        wrong.join("\n")
    );
}

#[test]
fn every_family_administers_topics() {
    let node = Node::start(&[]);
    for family in Family::ALL {
        let seen = family.admin(&node.kafka, &format!("admin-{family:?}"));
        let expected = [
            json!({"partitions": 3}),
            json!({"retention": "60000"}),
            json!({"partitions": 5}),
            json!({"gone": true}),
        ];
        assert_eq!(seen, expected, "{family:?}");
    }
}

/// Returns the partition and offset of each record that a member has read.
fn positions(member: &Interactive) -> Vec<(i64, i64)> {
    let position = |record: Record| {
        (
            record["partition"].as_i64().unwrap(),
            record["offset"].as_i64().unwrap(),
        )
    };
    member.records().into_iter().map(position).collect()
}

/// Two members share the partitions. One leaves, and the other takes over its partitions. A third
/// member joins later and resumes at the committed offsets.
fn assert_group_rebalances_and_resumes(family: Family) {
    let node = Node::start(&[]);
    let topic = "shared";
    let group = "workers";
    create(&node, topic);
    let timeout = Duration::from_secs(60);
    let first = family.group(&node.kafka, topic, group);
    eventually("the first member holds all partitions", timeout, || {
        (first.assigned() == [0, 1, 2]).then_some(())
    });
    let written = records(Family::FranzGo, topic);
    let (one_each, others) = written.split_at(usize::try_from(PARTITIONS).unwrap());
    // After this record the member has a position in each partition. A librdkafka consumer that
    // loses a partition while it still looks up the position would read it again from the start.
    Family::FranzGo.produce(&node.kafka, topic, "none", one_each);
    eventually(
        "the first member has read from all partitions",
        timeout,
        || (first.records().len() == one_each.len()).then_some(()),
    );
    let second = family.group(&node.kafka, topic, group);
    eventually("both members hold some partitions", timeout, || {
        let a = first.assigned();
        let b = second.assigned();
        let together: BTreeSet<i64> = a.iter().chain(&b).copied().collect();
        (!a.is_empty() && !b.is_empty() && together.len() == 3 && a.len() + b.len() == 3)
            .then_some(())
    });
    Family::FranzGo.produce(&node.kafka, topic, "none", others);
    eventually("both together have read everything", timeout, || {
        (first.records().len() + second.records().len() >= written.len()).then_some(())
    });
    let read_by_second = positions(&second);
    second.leave();
    eventually("the member that stays takes all", timeout, || {
        (first.assigned() == [0, 1, 2]).then_some(())
    });
    let read_by_first = positions(&first);
    first.leave();

    let more: Vec<Record> = records(Family::FranzGo, topic)
        .into_iter()
        .take(9)
        .collect();
    Family::FranzGo.produce(&node.kafka, topic, "none", &more);
    let third = family.group(&node.kafka, topic, group);
    let read = eventually("the third member has read what came after", timeout, || {
        let read = positions(&third);
        (read.len() >= more.len()).then_some(read)
    });
    assert_eq!(
        read.len(),
        more.len(),
        "{family:?} read {read:?}, where {read_by_first:?} and {read_by_second:?} had been read and committed"
    );
    third.leave();
}

#[test]
fn a_group_of_librdkafka_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::Librdkafka);
}

#[test]
#[ignore = "a second client; `cargo xtask test --all` runs it"]
fn a_group_of_kafka_python_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::KafkaPython);
}

#[test]
#[ignore = "a second client; `cargo xtask test --all` runs it"]
fn a_group_of_aiokafka_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::Aiokafka);
}

#[test]
fn a_group_of_kafkajs_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::Kafkajs);
}

#[test]
fn a_group_of_franz_go_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::FranzGo);
}

#[test]
#[ignore = "a second client; `cargo xtask test --all` runs it"]
fn a_group_of_sarama_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::Sarama);
}

#[test]
fn a_group_of_java_rebalances_and_resumes() {
    assert_group_rebalances_and_resumes(Family::Java);
}
