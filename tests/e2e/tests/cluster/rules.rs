//! Rules and a schedule while their nodes are killed.

use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Interactive, Node, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const GUEST: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../guests/conformance/conformance.wasm"
);
const SECRET: &str = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
/// Number of subjects in `rule_load.py`.
const SUBJECTS: u64 = 10;

fn list(node: &Node, kind: &str) -> Vec<Value> {
    json_lines(&node.ok(&[kind, "list", "-o", "json"]))
}

fn owner(node: &Node, kind: &str) -> usize {
    usize::try_from(list(node, kind)[0]["node"].as_u64().unwrap()).unwrap() - 1
}

fn deploy(node: &Node, url: &Value) {
    node.ok(&["bus", "create", "shop", "--partitions", "3"]);
    node.ok(&[
        "function",
        "deploy",
        "odd",
        GUEST,
        "--settings",
        r#"{"faults": true}"#,
    ]);
    node.ok(&[
        "schedule",
        "create",
        "tick",
        "rate(1 second)",
        "--bus",
        "shop",
    ]);
    let all = json!([
        {"id": "copy", "topic": "out"},
        {"id": "odd", "topic": "odd", "function": "odd"},
        {"id": "hook", "http": {"url": url, "signing_secret": SECRET}},
    ]);
    // Both rules write to `out`, and so share transactions.
    for (name, source, targets) in [
        (
            "ticks",
            "/schedules/tick",
            json!([{"id": "copy", "topic": "out"}]),
        ),
        ("all", "/shop", all),
    ] {
        let spec =
            json!({"input": {"bus": "shop"}, "pattern": {"source": [source]}, "targets": targets});
        let file = node.folder().join("rule.json");
        std::fs::write(&file, spec.to_string()).unwrap();
        node.ok(&["rule", "create", name, "--file", file.to_str().unwrap()]);
    }
}

/// Reads a topic once it shows `count` numbered events. The last transaction of a killed node hides
/// later commits until it times out.
fn read(node: &Node, topic: &str, count: u64) -> Vec<Value> {
    eventually(&format!("{topic} has {count} events"), PATIENCE, || {
        let events = json_lines(&node.ok(&["topic", "consume", topic]));
        let numbered = events.iter().filter(|one| one["data"]["n"].is_u64());
        (numbered.count() as u64 >= count).then_some(events)
    })
}

/// Checks that the events have exactly these numbers, in order for each subject.
fn assert_ordered(events: &[Value], expected: impl Iterator<Item = u64>) {
    let mut found: Vec<u64> = events
        .iter()
        .filter_map(|one| one["data"]["n"].as_u64())
        .collect();
    let mut expected: Vec<u64> = expected.collect();
    found.sort_by_key(|n| n % SUBJECTS);
    expected.sort_by_key(|n| n % SUBJECTS);
    assert_eq!(found, expected);
}

/// Checks that each second has one firing, except that an outage has one for all its seconds.
fn assert_fired_once(events: &[Value]) {
    let second = |time: &Value| {
        let parts = time.as_str().unwrap()[11..19].split(':');
        parts.fold(0, |sum, part| sum * 60 + part.parse::<u32>().unwrap())
    };
    let mut ticks: Vec<_> = events
        .iter()
        .filter(|one| one["source"] == "/schedules/tick")
        .collect();
    ticks.sort_by_key(|tick| tick["time"].as_str());
    assert!(ticks.len() > 2, "{ticks:?}");
    for pair in ticks.windows(2) {
        let last = pair[0].get("misseduntil").unwrap_or(&pair[0]["time"]);
        assert_eq!(
            (second(last) + 1) % 86_400,
            second(&pair[1]["time"]),
            "{pair:?}"
        );
    }
}

#[test]
fn events_reach_topics_once_and_signed_endpoints_in_order() {
    let kills = millstream_testing::scale() as usize;
    let mut cluster = Cluster::start(3, &[]);
    let mut args = vec![SECRET];
    args.extend(cluster.nodes.iter().map(|node| node.http.as_str()));
    let mut load = Interactive::script("rule_load.py", &args);
    let said = |load: &Interactive, name: &str| {
        eventually(name, PATIENCE, || {
            load.seen().iter().find_map(|line| line.get(name).cloned())
        })
    };
    deploy(&cluster.nodes[0], &said(&load, "url"));
    let until_progress = || {
        let wanted = load.seen().len() + 40;
        eventually("more deliveries", PATIENCE, || {
            (load.seen().len() >= wanted).then_some(())
        });
    };
    for kind in ["schedule", "rule", "rule"].into_iter().cycle().take(kills) {
        until_progress();
        let victim = owner(&cluster.nodes[0], kind);
        cluster.nodes[victim].kill_and_restart();
        cluster.until_in_sync(3);
    }
    until_progress();
    let victim = owner(&cluster.nodes[0], "rule");
    cluster.nodes[victim].kill();
    cluster.until_fenced(victim);
    until_progress();
    load.end_input();
    let sent = said(&load, "sent").as_u64().unwrap();
    let node = &cluster.nodes[(victim + 1) % 3];
    let rules = eventually("the rules have no lag", PATIENCE, || {
        Some(list(node, "rule")).filter(|all| {
            all.iter()
                .all(|rule| rule["lag"] == 0 && rule["state"] == "running")
        })
    });
    assert_eq!(rules[0]["node"], rules[1]["node"]);

    // The sender repeats failed requests, so the bus must have dropped their duplicates.
    assert_ordered(&read(node, "bus.shop", sent), 0..sent);
    let out = read(node, "out", sent);
    assert_ordered(&out, 0..sent);
    assert_fired_once(&out);
    assert_ordered(&read(node, "odd", sent / 2), (1..sent).step_by(2));
    let mut ids = BTreeSet::new();
    let mut first_arrivals = Vec::new();
    for line in load.seen() {
        assert_eq!(line.get("unverified"), None);
        if ids.insert(line["id"].to_string()) {
            first_arrivals.push(line["event"].clone());
        }
    }
    assert_ordered(&first_arrivals, 0..sent);
    load.kill();
}
