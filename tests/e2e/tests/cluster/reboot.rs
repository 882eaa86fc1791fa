//! A machine loses power and reboots while another one is dead. The topic does not sync each write.

use crate::cluster::{PARTITIONS, PATIENCE, json_lines, until_exactly_once};
use crate::crash::driver::Driver;
use millstream_e2e::{Cluster, Node, eventually};
use millstream_testing::own_address;
use std::path::Path;

/// File in the node's folder that the node reads as the boot id of its machine.
const BOOT_ID: &str = "boot_id";

#[test]
fn writes_resume_after_a_reboot_while_another_machine_is_dead() {
    let mut cluster = Cluster {
        nodes: vec![start_machine(&[])],
    };
    let join = format!("cluster.join={}", cluster.nodes[0].cluster);
    cluster
        .nodes
        .extend([start_machine(&[&join]), start_machine(&[&join])]);
    cluster.nodes[0].ok(&[
        "topic",
        "create",
        "input",
        "--partitions",
        &PARTITIONS.to_string(),
        "--config",
        &format!("flush.messages={}", i64::MAX),
    ]);
    cluster.until_in_sync(3);
    let mut driver = Driver::start(&cluster.bootstrap(), "input", PARTITIONS);
    driver.wait_for_progress();
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    driver.wait_for_progress();

    for victim in [1, 2] {
        fail_power(&mut cluster.nodes[victim]);
        cluster.nodes[victim].restart();
        until_survivors_are_in_sync(&cluster.nodes[victim]);
        driver.wait_for_progress();
    }
    until_exactly_once(&cluster.bootstrap(), "input", &driver.end(), |_| true);
}

/// Starts a node in a mount namespace, where the test controls the boot id.
fn start_machine(settings: &[&str]) -> Node {
    let runner = |folder: &Path| {
        let boot_id = folder.join(BOOT_ID);
        std::fs::write(&boot_id, "first").unwrap();
        let script = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;
        let words = [
            "unshare",
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-c",
            script,
            boot_id.to_str().unwrap(),
        ];
        words.map(str::to_owned).into()
    };
    let listener = format!("cluster.listener={}", own_address());
    Node::start_with_runner(runner, &[settings, &[listener.as_str()]].concat())
}

/// Kills the node, changes its boot id, and removes the newer half of its records, which were never
/// synced.
fn fail_power(node: &mut Node) {
    node.kill();
    std::fs::write(node.folder().join(BOOT_ID), format!("after-{}", node.pid())).unwrap();
    for partition in 0..PARTITIONS {
        let path = node.data().join(format!("input-{partition}/{:020}.log", 0));
        let segment = std::fs::File::options().write(true).open(path).unwrap();
        segment
            .set_len(segment.metadata().unwrap().len() / 2)
            .unwrap();
    }
}

fn until_survivors_are_in_sync(node: &Node) {
    eventually("the two running nodes are in sync", PATIENCE, || {
        let rows = json_lines(&node.status("json"));
        let in_sync = rows
            .iter()
            .filter(|row| row["fenced"] == false && row["out_of_sync"] == 0);
        (in_sync.count() == 2).then_some(())
    });
}
