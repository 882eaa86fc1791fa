//! All nodes restart in turn, paced only by `/readyz`, while clients and a sink work.

use crate::cluster::PATIENCE;
use crate::cluster::faults::{FAMILIES, PAUSE_MS};
use crate::cluster::history::History;
use crate::cluster::leaders::{finish_producer, until_even, until_numbers};
use crate::cluster::pipeline::Receiver;
use crate::cluster::recovery::probe;
use crate::cluster::workload::{Workload, check_histories, until_progress};
use millstream_e2e::{Cluster, Interactive, eventually};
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
