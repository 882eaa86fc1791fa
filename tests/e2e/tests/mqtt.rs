//! The MQTT source keeps the origin of a message, and loses none that the broker has acknowledged
//! while its node is killed.
//!
//! `MILLSTREAM_SCALE` multiplies the kills.

use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_mqtt::testing::Mosquitto;
use millstream_e2e::{Node, eventually};
use millstream_testing::scale;
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);
const MESSAGES_PER_KILL: u64 = 5_000;

#[test]
fn a_reading_reaches_a_table_with_its_sensor_and_time() {
    let broker = Mosquitto::start("");
    let database = Database::start(Engine::Postgres);
    database.create_database("home");
    let node = Node::start(&[]);
    let ok = |command: &str| node.ok(&Vec::from_iter(command.split(' ')));
    let url = broker.url();
    ok(&format!(
        "connector create in --type mqtt --topic t --set url={url} --set filters=sensors/#"
    ));
    broker.publish("-q 1 -t sensors/hall -l", "{\"celsius\":21}\n");
    eventually("the reading arrives", TIMEOUT, || {
        ok("topic consume t").find("celsius")
    });
    let url = database.url("home");
    ok(&format!(
        "connector create out --type postgres --topic t --set url={url}"
    ));
    ok("wait out");
    let query = "SELECT _key FROM t WHERE celsius = 21 AND _timestamp > now() - interval '1 hour'";
    assert_eq!(database.sql("home", query).trim(), "sensors/hall");
}

#[test]
#[ignore = "kills a node; `cargo xtask test --all` runs it"]
fn no_acknowledged_message_is_lost_in_kills() {
    let broker = Mosquitto::start("");
    let mut node = Node::start(&[]);
    let url = broker.url();
    let create = format!(
        "connector create in --type mqtt --topic t --set url={url} --set filters=sensors/#"
    );
    node.ok(&Vec::from_iter(create.split(' ')));
    let numbers = |node: &Node| -> Vec<u64> {
        let values = node.ok(&["topic", "consume", "t", "-f", "%v\n"]);
        values.lines().map(|line| line.parse().unwrap()).collect()
    };
    let last = |node: &Node| {
        let value = node.run_if_alive(&["topic", "consume", "t", "-n", "1", "-f", "%v"])?;
        value.trim().parse::<u64>().ok()
    };
    let kills = 3 * scale();
    let mut kills_with_backlog = 0;
    for kill in 0..kills {
        // The broker collects the messages, so that the source has work when the kill comes.
        node.ok(&["connector", "pause", "in"]);
        let sent = kill * MESSAGES_PER_KILL..(kill + 1) * MESSAGES_PER_KILL;
        let lines: String = sent.clone().map(|n| format!("{n}\n")).collect();
        broker.publish("-q 1 -t sensors/a -l", &lines);
        let before = last(&node);
        node.ok(&["connector", "resume", "in"]);
        let reached = eventually("messages arrive", TIMEOUT, || {
            last(&node).filter(|now| Some(*now) != before)
        });
        node.kill_and_restart();
        kills_with_backlog += u64::from(reached + 1 < sent.end);
    }
    let count = kills * MESSAGES_PER_KILL;
    eventually("the last message arrives", TIMEOUT, || {
        last(&node).filter(|now| *now == count - 1)
    });
    let all = numbers(&node);
    let repeated = all.len() as u64 - count.min(all.len() as u64);
    println!("{kills_with_backlog} of {kills} kills hit a backlog; {repeated} messages repeated");
    assert!(kills_with_backlog > 0);
    assert!(BTreeSet::from_iter(all).into_iter().eq(0..count));
    let described = node.ok(&["connector", "describe", "in"]);
    assert!(!described.contains("the session"), "{described}");
}
