//! Retention waits for a topic's table, whatever the timestamps, options, outages and elections.

use super::harness::{Lake, Reader, TIMEOUT};
use millstream_connect::testing::Relay;
use millstream_e2e::{Cluster, Moto, Node, binary, eventually, run_program};
use millstream_testing::{Rng, replay_hint, scale, seeds};
use serde_json::json;
use std::process::Command;

const OPTIONS: [&str; 6] = [
    "retention.ms=1",
    "retention.ms=3600000",
    "segment.ms=1",
    "lake.commit.interval.ms=100",
    "lake.commit.interval.ms=3600000",
    "message.timestamp.type=LogAppendTime",
];

#[test]
fn a_table_has_each_expired_record_once() {
    let lake = Lake::in_folder(&[]);
    for seed in seeds(1).iter() {
        println!("{}", replay_hint(seed));
        check(&lake, seed);
    }
}

fn check(lake: &Lake, seed: u64) {
    let mut rng = Rng(seed);
    let moto = Moto::start();
    let relay = Relay::to(moto.address.rsplit_once(':').unwrap().1.parse().unwrap());
    let store = Moto::settings(&format!("127.0.0.1:{}", relay.port()));
    let mut settings = vec![
        "log.retention.check.interval.ms=100",
        "log.retention.from.arrival=false",
        "tier.interval.ms=100",
    ];
    settings.extend(store.iter().map(String::as_str));
    let mut cluster = Cluster::start(3, &settings);
    let is_cold = seed % 2 == 1;
    until_ok(
        &cluster.nodes[0],
        &format!("topic create events -p 3 -c lake.enable=true -c remote.storage.enable={is_cold}"),
    );
    until_ok(&cluster.nodes[0], "topic create probe -p 3");
    let mut count = 0;
    for round in 0..2 * scale() {
        relay.set_open(round % 2 == 0);
        for age in ["900d", "2h", "1s"] {
            let node = &cluster.nodes[rng.index(3)];
            let end = count + 1 + rng.below(50);
            let lines = String::from_iter((count..end).map(|n| format!("{n}:{n}\n")));
            produce(node, &format!("events -K : --timestamp {age}"), &lines);
            count = end;
            until_ok(
                node,
                &format!(
                    "topic alter events -c {}",
                    OPTIONS[rng.index(OPTIONS.len())]
                ),
            );
        }
        let victim = rng.index(3);
        cluster.nodes[victim].kill_and_restart();
        cluster.until_in_sync(3);
        // Retention has run on the new leaders once it has emptied a topic without a table.
        for partition in 0..3 {
            produce(
                &cluster.nodes[0],
                &format!("probe --partition {partition} --timestamp 900d"),
                "old\n",
            );
        }
        until_empty(&cluster.nodes[0], "probe");
    }
    relay.set_open(true);
    let node = &cluster.nodes[0];
    until_ok(node, "topic alter events -c retention.ms=1");
    until_ok(node, "lake commit events");
    until_empty(node, "events");
    let catalog = json!({"uri": format!("http://{}/iceberg", node.http), "s3": format!("http://{}", moto.address)});
    for reader in Reader::QUICK {
        let rows = lake
            .read_from(reader, &catalog, ["public", "events"])
            .unwrap();
        let values = rows.iter().map(|row| row["_value"].as_str().unwrap());
        let mut found = Vec::from_iter(values.map(|it| it.parse::<u64>().unwrap()));
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter(0..count), "{reader:?}");
    }
}

fn produce(node: &Node, arguments: &str, lines: &str) {
    let line = format!("topic produce {arguments} --http {}", node.http);
    run_program(Command::new(binary()).args(line.split(' ')), lines);
}

fn until_ok(node: &Node, line: &str) -> String {
    eventually(line, TIMEOUT * 2, || {
        node.run_if_alive(&Vec::from_iter(line.split(' ')))
    })
}

fn until_empty(node: &Node, topic: &str) {
    eventually(&format!("{topic} is empty"), TIMEOUT * 2, || {
        until_ok(node, &format!("topic consume {topic}"))
            .is_empty()
            .then_some(())
    });
}
