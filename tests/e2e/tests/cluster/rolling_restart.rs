//! All nodes restart in turn, paced only by `/readyz`, while clients, a sink and the workers of a
//! queue work.

use crate::cluster::PATIENCE;
use crate::cluster::faults::{FAMILIES, PAUSE_MS};
use crate::cluster::history::History;
use crate::cluster::leaders::{finish_producer, until_even, until_numbers};
use crate::cluster::pipeline::Receiver;
use crate::cluster::recovery::probe;
use crate::cluster::workload::{Workload, check_histories, until_progress};
use millstream_e2e::{Cluster, Interactive, eventually};
use serde_json::json;
use std::process::Command;

#[test]
fn clients_and_a_sink_notice_no_rolling_restart() {
    let rounds = millstream_testing::scale() as usize;
    let mut cluster = Cluster::start(3, &[]);
    let bootstrap = cluster.bootstrap();
    let create = |topic| cluster.nodes[0].ok(&["topic", "create", topic, "--partitions", "3"]);
    create("numbers");
    let receiver = Receiver::start(Command::new("env"), "127.0.0.1");
    cluster.nodes[0].ok(&Vec::from_iter(receiver.sink_command("numbers").split(' ')));
    let mut workloads = Vec::new();
    for &(family, topic) in &FAMILIES[..3] {
        create(topic);
        workloads.push(Workload {
            topic,
            program: family.history(Command::new("env"), &[&bootstrap, topic, PAUSE_MS]),
            history: History::default(),
        });
    }
    until_progress(&mut workloads);
    let producer = Interactive::script("acks_one.py", &[&bootstrap, "numbers", "3"]);
    eventually("the sink works", PATIENCE, || receiver.values().pop());

    for index in (0..3).cycle().take(3 * rounds) {
        restart(&mut cluster, index);
    }
    until_even(&cluster.nodes[0], "numbers");
    until_progress(&mut workloads);

    let stored = until_numbers(&cluster.nodes[0], "numbers", finish_producer(producer));
    check_histories(&mut workloads, Command::new("env"), &bootstrap);
    let mut delivered = eventually("the sink has sent everything", PATIENCE, || {
        Some(receiver.values()).filter(|values| values.len() >= stored.len())
    });
    delivered.sort_by_key(serde_json::Value::as_u64);
    assert_eq!(delivered.len(), stored.len(), "the sink repeated records");
    assert_eq!(delivered, stored);
}

#[test]
#[ignore = "a second rolling restart; `cargo xtask test --all` runs it"]
fn queue_loses_and_repeats_no_job() {
    let rounds = millstream_testing::scale() as usize;
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[0].ok(&["queue", "create", "jobs"]);
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.http.as_str())).join(",");
    let mut workers = Interactive::script("queue_jobs.py", &[&addresses, "jobs"]);
    let until_more_jobs_end = || {
        let before = workers.seen().len();
        eventually("20 more jobs end", PATIENCE, || {
            (workers.seen().len() >= before + 20).then_some(())
        });
    };
    until_more_jobs_end();
    for index in (0..3).cycle().take(3 * rounds) {
        restart(&mut cluster, index);
        until_more_jobs_end();
    }
    workers.end_input();
    let outcome = eventually("the workers end", PATIENCE, || {
        let mut lines = workers.seen().into_iter();
        lines.find(|line| line.get("lost").is_some())
    });
    assert_eq!(
        outcome,
        json!({"lost": [], "repeated": [], "is_empty": true})
    );
}

fn restart(cluster: &mut Cluster, index: usize) {
    let node = &mut cluster.nodes[index];
    assert!(node.stop(), "{}", node.log());
    node.restart();
    eventually("the node is ready", PATIENCE, || {
        probe(&node.http, "/readyz")
            .contains(" 200 OK")
            .then_some(())
    });
    assert_eq!(cluster.status(index)[index]["out_of_sync"], 0);
}
