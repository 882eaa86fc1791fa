//! A delay while nodes are killed. `MILLSTREAM_SCALE` is the number of kills.

use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Interactive, Node, eventually};
use serde_json::{Value, json};

/// With 30 kills, at least 100,000 records arrive.
const RECORDS_PER_KILL: u64 = 3_400;
/// Longer than the longest delay of `delay_load.py`, unless the machine is busy.
const PAUSE_MS: u64 = 3_600;

fn row(node: &Node) -> Value {
    json_lines(&node.ok(&["delay", "list", "-o", "json"])).remove(0)
}

/// Waits until a figure that the load reports has grown by `amount`.
fn until_grown(load: &Interactive, figure: &str, amount: u64) {
    let last = || load.seen().last()?[figure].as_u64();
    let wanted = eventually("the load starts", PATIENCE, last) + amount;
    eventually(figure, PATIENCE, || last().filter(|now| *now >= wanted));
}

#[test]
fn committed_records_arrive_once_and_not_early_and_cancelled_ones_never() {
    let kills = millstream_testing::scale();
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[0].ok(&["topic", "create", "jobs", "--partitions", "3"]);
    cluster.nodes[0].ok(&["delay", "create", "jobs"]);
    let records = (kills * RECORDS_PER_KILL).to_string();
    let mut load = Interactive::script("delay_load.py", &[&cluster.bootstrap(), "jobs", &records]);
    for kill in 0..kills {
        until_grown(&load, "arrived", 300);
        let owner = row(&cluster.nodes[0])["node"].as_u64().unwrap() - 1;
        // Every third victim is another node, which leads topics or transactions.
        let victim = usize::try_from((owner + u64::from(kill % 3 == 2)) % 3).unwrap();
        cluster.nodes[victim].kill_and_restart();
        cluster.until_in_sync(3);
        if kill == kills / 2 {
            until_grown(&load, "arrived", 300);
            let node = &cluster.nodes[0];
            node.ok(&["delay", "pause", "jobs"]);
            node.ok(&[
                "delay",
                "create",
                "jobs",
                "--replace",
                "--state-bytes",
                "20000",
            ]);
            until_grown(&load, "now", PAUSE_MS);
            node.ok(&["delay", "resume", "jobs"]);
        }
    }
    until_grown(&load, "arrived", 300);
    load.end_input();
    let report = eventually("the verdict", PATIENCE * 3, || {
        load.seen().pop().filter(|line| line["verdict"].is_object())
    });
    let node = &cluster.nodes[0];
    let described = json_lines(&node.ok(&["delay", "describe", "jobs", "-o", "json"])).remove(0);
    println!("{report}");
    assert_eq!(report["verdict"], json!({}), "{described}");
    assert!(report["cancelled"].as_u64() > Some(100) && report["aborted"].as_u64() > Some(100));
    assert!(described["status"]["disk_bytes"].is_u64(), "{described}");
    assert_eq!(
        node.ok(&["topic", "consume", "jobs.delayed.dead-letters"]),
        ""
    );
    for node in &cluster.nodes {
        eventually("no record waits", PATIENCE, || {
            (row(node)["waiting"] == 0).then_some(())
        });
    }
    cluster.nodes[1].ok(&["delay", "purge", "jobs", "--yes"]);
    cluster.nodes[2].ok(&["delay", "delete", "jobs"]);
}
