//! Kills the node with SIGKILL under load: a client produces, a function and a stream process its
//! records, and a connector reads a growing file. In turn, the kill interrupts creating topics,
//! deploying functions, offloading segments, joining groups and starting up. No acknowledged record
//! may be lost, duplicated or reordered. Read-committed consumers must see the output of the
//! function and the stream for each input, and each line of the file, exactly once and in order.
//!
//! By default there is one kill per phase. `--nocapture` shows each round.

mod commands;
pub mod driver;
mod evidence;
mod file_source;
mod phases;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use driver::{Driver, Sent};
use evidence::Kill;
use millstream_e2e::{Family, Node, Record, Tap, eventually, run_script};
use millstream_testing::Rng;
use phases::{Acknowledged, GROUPED, GROUPED_RECORDS, PHASES, Phase};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::time::Duration;

const PARTITIONS: u64 = 3;
const TIMEOUT: Duration = Duration::from_secs(240);
/// Minimum number of kills, out of 50, that must interrupt an append.
const IN_FLIGHT_OF_50: usize = 30;

/// A growing file that a connector follows. A write may end within a line.
struct Lines {
    file: File,
    count: u64,
    rest: String,
}

impl Lines {
    fn grow(&mut self, lines: u64, cut: u64) {
        let mut text = std::mem::take(&mut self.rest);
        (self.count..self.count + lines)
            .for_each(|n| text.push_str(&format!("{{\"line\":{n}}}\n")));
        self.count += lines;
        self.rest = text.split_off(text.len() - usize::try_from(cut).unwrap().min(text.len()));
        self.file.write_all(text.as_bytes()).unwrap();
    }
}

/// Starts the node with all deployments.
fn prepare(tap: &Tap) -> (Node, Lines) {
    let node = Node::start(&[&format!("advertised.listeners=PLAINTEXT://{}", tap.address)]);
    tap.forward_to(&node.kafka);
    let partitions = PARTITIONS.to_string();
    for (topic, more) in [
        ("input", "remote.storage.enable=true"),
        ("lines", "retention.bytes=-1"),
        (GROUPED, "retention.bytes=-1"),
    ] {
        node.ok(&[
            "topic",
            "create",
            topic,
            "--partitions",
            &partitions,
            "--config",
            "retention.ms=-1",
            "--config",
            more,
        ]);
    }
    let schema = node.folder().join("schema.json");
    std::fs::write(
        &schema,
        r#"{"type":"object","properties":{"id":{"type":"integer"}},"required":["id"]}"#,
    )
    .unwrap();
    node.ok(&[
        "schema",
        "register",
        "input-value",
        schema.to_str().unwrap(),
    ]);
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM followed AS SELECT id FROM input",
    ]);
    let component = phases::component().display().to_string();
    node.ok(&[
        "function", "deploy", "filtered", &component, "--input", "input", "--to", "filtered",
    ]);
    let path = node.folder().join("lines.jsonl");
    let lines = Lines {
        file: File::create(&path).unwrap(),
        count: 0,
        rest: String::new(),
    };
    let settings = [
        "format=json-lines",
        "follow=true",
        &format!("path={}", path.display()),
    ];
    let settings: Vec<&str> = settings
        .iter()
        .flat_map(|setting| ["--set", *setting])
        .collect();
    node.ok(&[
        &[
            "connector",
            "create",
            "lines",
            "--type",
            "file",
            "--topic",
            "lines",
        ],
        settings.as_slice(),
    ]
    .concat());
    let one = |n: u64| json!({"partition": n % PARTITIONS, "key": null, "value": STANDARD.encode(n.to_string()), "headers": [], "timestamp": 1_700_000_000_000_u64});
    let grouped: Vec<Record> = (0..GROUPED_RECORDS).map(one).collect();
    Family::FranzGo.produce(&tap.address, GROUPED, "none", &grouped);
    (node, lines)
}

/// Enables or disables syncing each batch of `input` before its acknowledgement.
fn set_sync_per_append(node: &Node, is_wanted: bool) {
    let messages = if is_wanted { 1 } else { i64::MAX };
    node.ok(&[
        "topic",
        "alter",
        "input",
        "--config",
        &format!("flush.messages={messages}"),
    ]);
}

/// Runs one phase and kills the node in it. The node is running again when this returns.
fn kill(
    node: &mut Node,
    tap: &Tap,
    (round, phase): (u64, Phase),
    rng: &mut Rng,
    acknowledged: &mut Acknowledged,
) -> Kill {
    std::thread::sleep(rng.millis(150));
    let in_flight = phases::begin(phase, round, node, &tap.address);
    // Compiling a function and joining a group take a while, so a longer delay is needed to reach
    // the later steps.
    std::thread::sleep(rng.millis(if phase == Phase::Load { 100 } else { 600 }));
    node.kill();
    let kill = evidence::of(&tap.unanswered(), &node.data(), "input");
    if phase == Phase::Start {
        node.start_and_kill(rng.millis(700));
    }
    node.restart();
    acknowledged.settle(phase, in_flight);
    kill
}

#[test]
fn records_are_processed_exactly_once_across_kills() {
    let rounds = 6 * millstream_testing::scale();
    let seed = millstream_testing::seed(1);
    let mut rng = Rng(seed);
    let tap = Tap::new();
    let (mut node, mut lines) = prepare(&tap);
    let mut driver = Driver::start(&tap.address, "input", PARTITIONS);
    let mut acknowledged = Acknowledged::default();
    let mut kills = Vec::new();
    for round in 0..rounds {
        set_sync_per_append(&node, (round + round / PHASES.len() as u64) % 2 == 1);
        driver.wait_for_progress();
        lines.grow(200, rng.below(12));
        let phase = PHASES[usize::try_from(round).unwrap() % PHASES.len()];
        let kill = kill(&mut node, &tap, (round, phase), &mut rng, &mut acknowledged);
        println!("round {round}: {phase:?}, {kill:?}");
        kills.push(kill);
    }
    driver.wait_for_progress();
    let sent = driver.end();
    lines.grow(1, 0);
    acknowledged.check(&node, &tap.address, TIMEOUT);
    check_input(&node, &tap, &sent);
    assert_exactly_once(&node, "filtered", &sent, filtered);
    assert_exactly_once(&node, "followed", &sent, |number| {
        Some(json!({"id": number}))
    });
    file_source::assert_lines(&node, "lines", lines.count);
    let hit = |of: fn(&Kill) -> usize| kills.iter().filter(|kill| of(kill) > 0).count();
    let in_flight = hit(|kill| kill.unanswered);
    println!(
        "seed {seed}: {rounds} kills {:?}; {in_flight} with a produce request sent and not answered, {} of them with its batch in the log, {} with a torn log; \
         {} records acknowledged, each there once and in order, and what came of them too; {} lines, each once",
        acknowledged.kills,
        hit(|kill| kill.logged),
        hit(|kill| kill.torn),
        sent.count,
        lines.count
    );
    let wanted = usize::try_from(rounds).unwrap() * IN_FLIGHT_OF_50 / 50;
    assert!(
        in_flight >= wanted,
        "only {in_flight} of {rounds} kills came into an append; {wanted} are wanted"
    );
}

/// Returns the output of the function for the record that `crashing.py` sends as `number`.
fn filtered(number: u64) -> Option<Value> {
    let amount = f64::from(u32::try_from(480 + number % 100).unwrap());
    let user = format!("u{}", number % 17);
    let fee = amount * 0.029 + 0.30;
    (amount >= 500.0)
        .then(|| json!({"id": number, "user": user, "kind": "crash", "amount": amount, "fee": fee}))
}

/// Waits until a read-committed consumer sees the output `made` of each acknowledged record in
/// `topic`, in order and nothing else.
fn assert_exactly_once(node: &Node, topic: &str, sent: &Sent, made: impl Fn(u64) -> Option<Value>) {
    let mut expected: BTreeMap<u64, Vec<Value>> = (0..PARTITIONS)
        .map(|partition| (partition, Vec::new()))
        .collect();
    for number in 0..sent.count {
        expected
            .entry(number % PARTITIONS)
            .or_default()
            .extend(made(number));
    }
    let count: usize = expected.values().map(Vec::len).sum();
    eventually(
        &format!("{topic} has what came of {} records", sent.count),
        TIMEOUT,
        || {
            let words = [
                "read",
                &node.kafka,
                topic,
                "read_committed",
                &PARTITIONS.to_string(),
            ];
            let mut seen: BTreeMap<u64, Vec<Value>> = (0..PARTITIONS)
                .map(|partition| (partition, Vec::new()))
                .collect();
            let lines = run_script("transactional.py", &words, &[]);
            for line in &lines {
                let value = serde_json::from_str(line["value"].as_str().unwrap()).unwrap();
                seen.entry(line["partition"].as_u64().unwrap())
                    .or_default()
                    .push(value);
            }
            for (partition, values) in &seen {
                let wanted = &expected[partition];
                let differs = values
                    .iter()
                    .zip(wanted)
                    .position(|(found, wanted)| found != wanted);
                let at = differs.map(|at| (at, &values[at], &wanted[at]));
                assert!(
                    at.is_none() && values.len() <= wanted.len(),
                    "{topic}-{partition}: {at:?}, {} values",
                    values.len()
                );
            }
            (lines.len() == count).then_some(())
        },
    );
}

/// Checks that every record exists once, in order, and at its acknowledged offset.
fn check_input(node: &Node, tap: &Tap, sent: &Sent) {
    let count = usize::try_from(sent.count).unwrap();
    assert_eq!(
        records(node, "input"),
        sent.count,
        "no record more than were sent"
    );
    let number = |record: &Record| -> u64 {
        let value: Value =
            serde_json::from_slice(&STANDARD.decode(record["value"].as_str().unwrap()).unwrap())
                .unwrap();
        value["id"].as_u64().unwrap()
    };
    let mut by_partition: BTreeMap<i64, Vec<(i64, u64)>> = BTreeMap::new();
    for record in Family::FranzGo.consume(&tap.address, "input", count) {
        let position = (record["offset"].as_i64().unwrap(), number(&record));
        by_partition
            .entry(record["partition"].as_i64().unwrap())
            .or_default()
            .push(position);
    }
    let mut acked = sent.acked.clone();
    acked.sort_unstable();
    for (partition, read) in by_partition {
        let acked_offsets: Vec<(i64, u64)> = acked
            .iter()
            .filter(|(_, of, _)| *of == partition)
            .map(|(number, _, offset)| (*offset, *number))
            .collect();
        assert_eq!(
            read, acked_offsets,
            "partition {partition}: once each, in order, where the acknowledgements said"
        );
    }
}

fn records(node: &Node, topic: &str) -> u64 {
    let listed = node.ok(&["topic", "list", "-o", "json"]);
    let mut rows = listed
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    rows.find(|row| row["name"] == topic)
        .map_or(0, |row| row["records"].as_u64().unwrap())
}
