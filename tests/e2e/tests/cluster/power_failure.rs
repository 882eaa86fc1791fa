//! All machines lose power, and one of them does not return.

use crate::cluster::PATIENCE;
use crate::cluster::reboot::{BOOT_ID, start_machine};
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use std::process::Command;

#[test]
fn a_synced_topic_continues_when_two_of_three_machines_return() {
    let mut cluster = Cluster {
        nodes: vec![start_machine(&[])],
    };
    let join = format!("cluster.join={}", cluster.nodes[0].cluster);
    cluster
        .nodes
        .extend([start_machine(&[&join]), start_machine(&[&join])]);
    cluster.nodes[0].ok(&["topic", "create", "numbers", "--partitions", "1"]);
    cluster.until_in_sync(3);
    produce(&cluster.nodes[0], "1\n");
    cluster.nodes[0].ok(&["topic", "alter", "numbers", "--config", "flush.messages=1"]);
    eventually("all nodes have synced the topic", PATIENCE, || {
        cluster.nodes.iter().all(has_synced_topics).then_some(())
    });
    produce(&cluster.nodes[0], "2\n");

    // All nodes stop in one step, so that none of them notices the end of another.
    run_program(
        Command::new("kill")
            .arg("-STOP")
            .args(cluster.nodes.iter().map(|node| node.pid().to_string())),
        "",
    );
    cluster.nodes.iter_mut().for_each(Node::kill);
    std::thread::scope(|scope| {
        for node in &mut cluster.nodes[1..] {
            std::fs::write(node.folder().join(BOOT_ID), "second").unwrap();
            scope.spawn(|| node.restart());
        }
    });

    let survivor = &cluster.nodes[1];
    let consume = ["topic", "consume", "numbers"];
    eventually("the records are readable", PATIENCE, || {
        survivor
            .run_if_alive(&consume)
            .filter(|all| all == "1\n2\n")
    });
    produce(survivor, "3\n");
    assert_eq!(survivor.ok(&consume), "1\n2\n3\n");
}

fn produce(node: &Node, lines: &str) {
    run_program(
        Command::new(binary()).args(["topic", "produce", "numbers", "--http", &node.http]),
        lines,
    );
}

fn has_synced_topics(node: &Node) -> bool {
    std::fs::read_to_string(node.data().join("metadata/quorum-state"))
        .unwrap()
        .contains("synced_topics")
}
