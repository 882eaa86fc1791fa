//! Cold storage in a folder and in a real S3 server (moto). Clients read the same bytes and SQL
//! returns the same results after the local segments are deleted, and from an empty data folder
//! that only has the store. Reading a single record transfers little data.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{
    Family, Meter, Moto, Node, Record, batches, binary, clients_folder, eventually, run_program,
    run_script,
};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Codecs, used in turn, so that the offloaded segments contain all of them.
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
const RECORDS_EACH: usize = 2_000;
const TRANSACTIONAL: &str = "transactional.py";

/// Time series in `/metrics`.
const GETS: &str = "millstream_tier_requests_total{operation=\"get\"}";
const FETCHED: &str = "kafka_server_brokertopicmetrics_remotefetchbytes_total";

/// SQL queries: counts and sums over all records, and selections by offset, partition and time.
const QUERIES: [&str; 4] = [
    "SELECT _partition, count(*) AS n, min(_offset) AS first, max(_offset) AS last, count(_key) AS keys, sum(length(_value)) AS size
     FROM history GROUP BY _partition ORDER BY _partition",
    "SELECT _offset, _key, _value, _timestamp FROM history WHERE _partition = 1 AND _offset BETWEEN 2100 AND 2103 ORDER BY _offset",
    "SELECT _partition, _offset FROM history WHERE _timestamp >= TIMESTAMP '2023-11-14T22:13:27.776Z' ORDER BY _partition, _offset LIMIT 3",
    "SELECT count(DISTINCT _value) AS n FROM history WHERE _key = 'key 3'",
];

fn records(round: usize) -> Vec<Record> {
    let value = |n: usize| json!(STANDARD.encode(format!("{n} {}", "cold ".repeat(n * 7 % 400))));
    let key = |n: usize| {
        if n.is_multiple_of(3) {
            Value::Null
        } else {
            json!(STANDARD.encode(format!("key {}", n % 11)))
        }
    };
    let one = |n: usize| {
        let timestamp = 1_700_000_000_000_u64 + n as u64;
        json!({"partition": n % 2, "key": key(n), "value": value(n), "headers": [["n", null]], "timestamp": timestamp})
    };
    (round * RECORDS_EACH..(round + 1) * RECORDS_EACH)
        .map(one)
        .collect()
}

pub fn rows(output: &str) -> Vec<Value> {
    output
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn query_results(node: &Node) -> Vec<Vec<Value>> {
    let answers = QUERIES.map(|query| rows(&node.ok(&["sql", "-o", "json", "-c", query])));
    assert!(
        answers.iter().all(|answer| !answer.is_empty()),
        "{answers:?}"
    );
    answers.into()
}

/// Returns the size of the log files in a partition's folder.
fn local_bytes(node: &Node, partition: &str) -> u64 {
    let files = std::fs::read_dir(node.data().join(partition))
        .unwrap()
        .map(|entry| entry.unwrap());
    let logs = files.filter(|file| {
        file.path()
            .extension()
            .is_some_and(|extension| extension == "log")
    });
    logs.map(|log| log.metadata().unwrap().len()).sum()
}

fn create(node: &Node, topic: &str, segment_bytes: &str) {
    let config = [
        "retention.ms=-1",
        "remote.storage.enable=true",
        segment_bytes,
    ];
    let config: Vec<&str> = config
        .iter()
        .flat_map(|setting| ["--config", setting])
        .collect();
    node.ok(&[
        &["topic", "create", topic, "--partitions", "2"],
        config.as_slice(),
    ]
    .concat());
}

/// Checks that `system.segments` and `tier status` agree, and returns the states of the segments.
fn states_of_segments(node: &Node) -> Vec<String> {
    let query = "SELECT partition, state, count(*) AS segments, sum(bytes) AS bytes, min(base_offset) AS first, max(next_offset) AS last,
                           count(object) AS objects
                    FROM system.segments WHERE topic = 'history' GROUP BY partition, state ORDER BY state, partition";
    let groups = rows(&node.ok(&["sql", "-o", "json", "-c", query]));
    for status in rows(&node.ok(&["tier", "status", "history", "-o", "json"])) {
        let of_it: Vec<&Value> = groups
            .iter()
            .filter(|group| group["partition"] == status["partition"])
            .collect();
        let sum = |field: &str, only: &str| -> u64 {
            let counted = of_it
                .iter()
                .filter(|group| group["state"] == only || group["state"] == "both");
            counted.map(|group| group[field].as_u64().unwrap()).sum()
        };
        assert_eq!(
            status["bytes_hot"],
            sum("bytes", "hot"),
            "{status} {groups:?}"
        );
        assert_eq!(
            status["bytes_cold"],
            sum("bytes", "cold"),
            "{status} {groups:?}"
        );
        assert_eq!(
            status["segments_cold"],
            sum("segments", "cold"),
            "{status} {groups:?}"
        );
        assert_eq!(
            status["segments_cold"],
            sum("objects", "cold"),
            "what is cold has an object: {groups:?}"
        );
        let last = of_it.iter().map(|group| group["last"].as_i64()).max();
        assert_eq!(
            status["high_watermark"].as_i64(),
            last.unwrap(),
            "{status} {groups:?}"
        );
    }
    let mut states: Vec<String> = groups
        .iter()
        .map(|group| group["state"].as_str().unwrap().to_owned())
        .collect();
    states.dedup();
    states
}

/// Checks that the client reads `before` from the store when no local segment is left.
fn assert_read_from_the_store(node: &Node, before: &[Record]) {
    assert_eq!(
        (
            local_bytes(node, "history-0"),
            local_bytes(node, "history-1")
        ),
        (0, 0)
    );
    let gets = node.metric(GETS);
    assert!(Family::Librdkafka.consume(&node.kafka, "history", before.len()) == before);
    assert!(node.metric(GETS) > gets, "the store was not read");
}

/// Appends more records, checks that they can be offloaded too, and returns all records and query
/// results.
fn append_and_offload(node: &Node, before: Vec<Record>) -> (Vec<Record>, Vec<Vec<Value>>) {
    let more = &records(CODECS.len())[..10];
    Family::FranzGo.produce(&node.kafka, "history", "none", more);
    node.ok(&["tier", "offload", "history", "--drop-local"]);
    let all = Family::Librdkafka.consume(&node.kafka, "history", before.len() + more.len());
    let last = |partition: &Value| {
        let of_it = before
            .iter()
            .filter(|record| record["partition"] == *partition);
        of_it
            .map(|record| record["offset"].as_u64())
            .max()
            .flatten()
    };
    let ends = [last(&json!(0)), last(&json!(1))];
    let is_earlier = |record: &&Record| {
        record["offset"].as_u64() <= ends[record["partition"].as_u64().unwrap() as usize]
    };
    let earlier = all.iter().filter(is_earlier);
    assert!(
        earlier.eq(&before),
        "what was there before is there as it was"
    );
    (all, query_results(node))
}

fn assert_offload_is_transparent(settings: &[String]) {
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let mut node = Node::start(&settings);
    create(&node, "history", "segment.bytes=1048588");
    create(&node, "unwanted", "segment.bytes=1048588");
    Family::FranzGo.produce(&node.kafka, "unwanted", "none", &records(0)[..10]);
    for (round, codec) in CODECS.into_iter().enumerate() {
        Family::FranzGo.produce(&node.kafka, "history", codec, &records(round));
    }
    let count = RECORDS_EACH * CODECS.len();
    let _ = run_script(
        TRANSACTIONAL,
        &["abort", &node.kafka, "history", "undone"],
        &[],
    );
    let before = Family::Librdkafka.consume(&node.kafka, "history", count);
    let answered = query_results(&node);

    offload_and_drop_local(&node);
    assert_read_from_the_store(&node, &before);
    assert_eq!(query_results(&node), answered);
    assert!(!node.log().contains("not-to-be-logged"));
    // The partition folders are deleted, like after a disk failure. Their offsets must not be
    // assigned again.
    assert!(node.stop(), "{}", node.log());
    for partition in 0..2 {
        std::fs::remove_dir_all(node.data().join(format!("history-{partition}"))).unwrap();
    }
    node.restart();
    assert_read_from_the_store(&node, &before);
    assert_eq!(query_results(&node), answered);
    let (before, answered) = append_and_offload(&node, before);
    drop(node);

    let fresh = Node::start(&settings);
    fresh.ok(&["tier", "restore", "history", "--yes"]);
    assert_read_from_the_store(&fresh, &before);
    assert_eq!(query_results(&fresh), answered);
    // The bucket contains the aborted transaction and its abort marker.
    let read = |isolation: &str| {
        run_script(
            TRANSACTIONAL,
            &["read", &fresh.kafka, "history", isolation, "2"],
            &[],
        )
        .len()
    };
    assert_eq!(
        (read("read_committed"), read("read_uncommitted")),
        (before.len(), before.len() + 10)
    );
    assert!(
        !fresh.ok(&["topic", "list"]).contains("unwanted"),
        "only what was asked for is recovered"
    );
    append_and_offload(&fresh, before);
}

fn offload_and_drop_local(node: &Node) {
    node.ok(&["tier", "offload", "unwanted"]);
    node.ok(&["tier", "offload", "history"]);
    // The active segment is empty and hot.
    assert_eq!(states_of_segments(node), ["both", "hot"]);
    node.ok(&["tier", "offload", "history", "--drop-local"]);
    assert_eq!(states_of_segments(node), ["cold", "hot"]);
    let status = rows(&node.ok(&["tier", "status", "history", "-o", "json"]));
    assert!(
        status
            .iter()
            .all(|row| row["local_start"] == row["high_watermark"]),
        "{status:?}"
    );
    assert!(
        status
            .iter()
            .all(|row| row["segments_cold"].as_u64() > Some(1) && row["bytes_hot"] == 0),
        "{status:?}"
    );
}

#[test]
#[ignore = "a second store; `cargo xtask test --all` runs it"]
fn topic_offloaded_to_a_folder_is_readable_and_recoverable() {
    let store = tempfile::tempdir().unwrap();
    assert_offload_is_transparent(&[format!("tier.url={}", store.path().display())]);
}

#[test]
fn topic_offloaded_to_s3_is_readable_and_recoverable() {
    let moto = Moto::start();
    assert_offload_is_transparent(&Moto::settings(&moto.address));
}

#[test]
#[ignore = "needs `with_azurite.py`; `cargo xtask test --all` runs it"]
fn topic_offloaded_to_azurite_is_readable_and_recoverable() {
    std::env::var("AZURITE_BLOB_STORAGE_URL").expect("the test runs inside with_azurite.py");
    assert_offload_is_transparent(&["tier.url=az://cold/e2e".to_owned()]);
}

/// Reads one record like a client that needs no others.
fn one_record(library: &str, node: &Node, offset: u64) -> Value {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/one.py");
    let output = Command::new(clients_folder().join("python/bin/python"))
        .arg(program)
        .args([library, &node.kafka, "archive", "0", &offset.to_string()])
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{library}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the bytes transferred by a read: by the node's metric for the topic, and on the
/// connection to the store.
fn bytes_fetched(node: &Node, store: &Meter, read: impl FnOnce()) -> (u64, u64) {
    let before = stable_counts(node, store);
    read();
    let after = stable_counts(node, store);
    (after.0 - before.0, after.1 - before.1)
}

/// Returns both counts once they stand still. A client's prefetch can outlast it, and the node
/// counts a response only at its end.
fn stable_counts(node: &Node, store: &Meter) -> (u64, u64) {
    let counts = || (node.metric(FETCHED), store.sent());
    eventually(
        "the node reads nothing from the store",
        Duration::from_secs(60),
        || {
            let first = counts();
            std::thread::sleep(Duration::from_millis(250));
            (counts() == first).then_some(first)
        },
    )
}

#[test]
#[ignore = "a second size, beside `cold_reads`; `cargo xtask test --all` runs it"]
fn reading_one_cold_record_fetches_at_most_8_mib() {
    const GIBIBYTE: u64 = 1 << 30;
    const FETCHED_BYTES_MAX: u64 = 8 << 20;
    let moto = Moto::start();
    let meter = Meter::in_front_of(&moto.address);
    let settings = Moto::settings(&meter.address);
    let mut node = Node::start(&settings.iter().map(String::as_str).collect::<Vec<_>>());
    let config = [
        "segment.bytes=134217728",
        "retention.ms=-1",
        "remote.storage.enable=true",
    ];
    batches(&[&["create", &node.kafka, "archive"], &config[..]].concat());
    let written = batches(&["fill", &node.kafka, "archive", "5", &GIBIBYTE.to_string()]);
    let records = written[0]["records"].as_u64().unwrap();
    // The records are in different segments, so every read starts without cached data.
    let [first, second, third, fourth] = [2, 4, 6, 7].map(|eighth| records * eighth / 8 + 1_234);
    let hot = [first, second, third].map(|offset| one_record("kafka-python", &node, offset));

    node.ok(&["tier", "offload", "archive", "--drop-local"]);
    let status = &rows(&node.ok(&["tier", "status", "archive", "-o", "json"]))[0];
    assert!(
        status["bytes_cold"].as_u64() >= Some(GIBIBYTE)
            && status["segments_cold"].as_u64() >= Some(8),
        "{status}"
    );
    assert_eq!(
        (
            status["bytes_hot"].as_u64(),
            local_bytes(&node, "archive-0")
        ),
        (Some(0), 0)
    );
    // After the restart, the node has no cached data of the cold segments.
    assert!(node.stop(), "{}", node.log());
    node.restart();

    let readers = [
        ("kafka-python", first),
        ("librdkafka", second),
        ("greedy", third),
    ];
    for ((library, offset), hot) in readers.into_iter().zip(hot) {
        let (topic, wire) = bytes_fetched(&node, &meter, || {
            assert_eq!(one_record(library, &node, offset), hot)
        });
        println!("{library}: one record moved {topic} bytes of the topic, {wire} on the wire");
        assert!(
            topic > 0 && topic <= wire && wire <= FETCHED_BYTES_MAX,
            "{library} moved {topic} bytes of the topic, {wire} on the wire"
        );
    }
    let query = format!("SELECT _key, length(_value) AS n FROM archive WHERE _offset = {fourth}");
    let (topic, wire) = bytes_fetched(&node, &meter, || {
        let answer = rows(&node.ok(&["sql", "-o", "json", "-c", &query]));
        assert_eq!(answer.len(), 1);
        assert_eq!(answer[0]["_key"], fourth.to_string());
    });
    println!("SQL: one record moved {topic} bytes of the topic, {wire} on the wire");
    assert!(
        topic > 0 && topic <= wire && wire <= FETCHED_BYTES_MAX,
        "SQL moved {topic} bytes of the topic, {wire} on the wire"
    );
}

#[test]
fn an_emptied_store_is_an_error_until_the_loss_is_accepted() {
    let mut node = Node::start(&[]);
    create(&node, "history", "segment.bytes=1048588");
    Family::FranzGo.produce(&node.kafka, "history", "none", &records(0)[..10]);
    node.ok(&["tier", "offload", "history", "--drop-local"]);
    Family::FranzGo.produce(&node.kafka, "history", "none", &records(1)[..4]);
    assert!(node.stop());
    std::fs::remove_dir_all(node.data().join("cold")).unwrap();
    node.restart();
    let count = [
        "sql",
        "-o",
        "json",
        "-c",
        "SELECT count(_value) AS n FROM history",
    ];
    for command in [
        &count[..],
        &["topic", "consume", "history"],
        &["tier", "offload", "history"],
    ] {
        let error = node.fails(command);
        assert!(
            error.contains("records 0 to 4 are neither") && error.contains("--accept-loss"),
            "{error}"
        );
    }
    assert!(
        node.ok(&["tier", "offload", "history", "--accept-loss"])
            .contains("10 offsets given up")
    );
    assert_eq!(rows(&node.ok(&count))[0]["n"], 4);
}

#[test]
fn retention_applies_to_a_quiet_topic() {
    let node = Node::start(&[
        "log.retention.check.interval.ms=100",
        "tier.interval.ms=100",
    ]);
    for (topic, limit) in [
        ("expires", "retention.ms=500"),
        ("moves", "local.retention.ms=500"),
    ] {
        node.ok(&[
            "topic",
            "create",
            topic,
            "-p",
            "1",
            "-c",
            "remote.storage.enable=true",
            "-c",
            limit,
        ]);
    }
    let count = |topic| node.ok(&["topic", "consume", topic]).lines().count();
    for round in 1..=2 {
        for topic in ["expires", "moves"] {
            run_program(
                Command::new(binary()).args(["topic", "produce", topic, "--http", &node.http]),
                "a\n",
            );
        }
        eventually(
            "both records leave the disk",
            Duration::from_secs(60),
            || {
                let status = rows(&node.ok(&["tier", "status", "moves", "-o", "json"]));
                (status[0]["local_start"] == round && count("expires") == 0).then_some(())
            },
        );
        assert_eq!(count("moves"), round);
    }
}

#[test]
fn aws_variables_and_profiles_reach_the_bucket() {
    let moto = Moto::start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    std::fs::write(
        &file,
        "[work]\naws_access_key_id = test\naws_secret_access_key = hush\n",
    )
    .unwrap();
    let variables = [
        format!("AWS_ENDPOINT_URL=http://{}", moto.address),
        format!("AWS_SHARED_CREDENTIALS_FILE={}", file.display()),
        "AWS_ALLOW_HTTP=true".to_owned(),
        "AWS_PROFILE=work".to_owned(),
    ];
    let start =
        |url| Node::start_with_runner(|_| [&["env".to_owned()], &variables[..]].concat(), &[url]);
    let wait_for_log = |node: &Node, text| {
        eventually(text, Duration::from_secs(60), || {
            node.log().contains(text).then_some(())
        });
    };
    let node = start("tier.url=s3://cold/a");
    wait_for_log(&node, "the bucket of cold storage can be used");
    node.ok(&[
        "topic",
        "create",
        "history",
        "-p",
        "2",
        "-c",
        "remote.storage.enable=true",
        "-c",
        "retention.ms=-1",
    ]);
    Family::Librdkafka.produce(&node.kafka, "history", "none", &records(0)[..4]);
    node.ok(&["tier", "offload", "history", "--drop-local"]);
    let sink = "connector create lake --type object-store --topic history --set url=s3://cold/lake --set roll_ms=100";
    node.ok(&Vec::from_iter(sink.split(' ')));
    let listing = format!("http://{}/cold", moto.address);
    eventually(
        "the connector writes an object",
        Duration::from_secs(60),
        || {
            let objects = run_program(
                Command::new("curl").args(["-s", "--noproxy", "*", &listing]),
                "",
            );
            objects.contains("<Key>lake/").then_some(())
        },
    );

    wait_for_log(&start("tier.url=s3://absent/a"), "NoSuchBucket");
    for (url, verdict) in [
        ("tier.url=s3://cold/a", "ok"),
        ("tier.url=s3://absent/a", "failure"),
    ] {
        let mut doctor = Command::new("env");
        doctor
            .args(&variables)
            .arg(binary())
            .args(["doctor", "-o", "json", "--set", url]);
        let output = doctor.current_dir(folder.path()).output().unwrap();
        let findings = rows(&String::from_utf8_lossy(&output.stdout));
        let bucket = findings
            .iter()
            .find(|one| one["check"] == "bucket")
            .unwrap();
        assert_eq!(bucket["verdict"], verdict, "{bucket}");
    }
}
