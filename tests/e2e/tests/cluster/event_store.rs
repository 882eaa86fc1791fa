//! Writers on all nodes race for the versions of a stream while nodes are killed and paused.
//! `event_store.py` has the writers, and compares their answers with the log.

use crate::cluster::recovery::NO_BALANCER;
use crate::cluster::{PATIENCE, json_lines};
use crate::postgres::psql;
use millstream_e2e::{Cluster, Interactive, Node, eventually};
use millstream_testing::scale;
use serde_json::{Value, json};
use std::path::Path;

const VERSIONS: u64 = 50;

#[derive(Clone, Copy)]
enum Fault {
    KillLeader,
    KillFollower,
    PauseLeader,
}

#[test]
fn each_version_has_one_event_through_kills() {
    let mut cluster = Cluster::start(3, &[]);
    let versions = VERSIONS * scale();
    let bootstrap = cluster.bootstrap();
    let mut args = vec![bootstrap.as_str()];
    args.extend(cluster.nodes.iter().map(|node| node.postgres.as_str()));
    let mut writers = Interactive::script("event_store.py", &args);

    let kinds = [Fault::KillLeader, Fault::KillFollower, Fault::PauseLeader];
    let faults = kinds.repeat(usize::try_from(scale().div_ceil(2)).unwrap());
    let step = versions / (2 * faults.len() as u64 + 1);
    let mut reached = until_version(&writers, step);
    for fault in &faults {
        let leader = first_leader(&cluster);
        let victim = match fault {
            Fault::KillLeader | Fault::PauseLeader => leader,
            Fault::KillFollower => (leader + 1) % 3,
        };
        match fault {
            Fault::KillLeader | Fault::KillFollower => cluster.nodes[victim].kill(),
            Fault::PauseLeader => cluster.nodes[victim].signal("STOP"),
        }
        until_version(&writers, until_version(&writers, reached) + step);
        match fault {
            Fault::KillLeader | Fault::KillFollower => cluster.nodes[victim].restart(),
            Fault::PauseLeader => cluster.nodes[victim].signal("CONT"),
        }
        cluster.until_in_sync(3);
        reached = until_version(&writers, reached + 2 * step);
    }
    while reached < versions {
        reached = until_version(&writers, reached + 1);
    }

    writers.end_input();
    let summary = eventually("the writers end", PATIENCE, || {
        writers.seen().pop().filter(|line| line["wrong"].is_array())
    });
    eprintln!("{} faults: {summary}", faults.len());
    assert_eq!(summary["wrong"], Value::Array(Vec::new()));
    assert!(summary["versions"].as_u64() >= Some(versions));
}

#[test]
#[ignore = "needs strace; `cargo xtask test --all` runs it"]
fn a_new_leader_knows_the_event_that_its_disk_still_writes() {
    let leader = Node::start(&[NO_BALANCER]);
    leader.ok(&[
        "sql",
        "-c",
        "CREATE TABLE events (version int PRIMARY KEY, writer text)",
    ]);
    let join = format!("cluster.join={}", leader.cluster);
    let follower = || Node::start_with_runner(with_slow_disk, &[NO_BALANCER, &join]);
    let mut cluster = Cluster {
        nodes: vec![leader, follower(), follower()],
    };
    cluster.until_in_sync(3);
    let insert = |node: &Node, writer: &str| {
        let sql = format!("INSERT INTO events VALUES (1, '{writer}') ON CONFLICT DO NOTHING");
        let mut command = psql(node, "");
        command.args(["-c", &sql]);
        command
    };

    let mut first = insert(&cluster.nodes[0], "first").spawn().unwrap();
    for follower in &cluster.nodes[1..] {
        eventually("the follower begins to write", PATIENCE, || {
            let trace = std::fs::read_to_string(follower.folder().join("trace")).ok()?;
            trace.contains("pwritev").then_some(())
        });
    }
    cluster.nodes[0].kill();
    first.wait().unwrap();
    eventually("the second writer gets an answer", PATIENCE, || {
        let status = insert(&cluster.nodes[1], "second").status().unwrap();
        status.success().then_some(())
    });
    let events = json_lines(&cluster.nodes[1].ok(&["topic", "consume", "events"]));
    assert_eq!(events, [json!({"version": 1, "writer": "first"})]);
}

/// Returns a runner that delays the first write of an event for longer than an election takes.
fn with_slow_disk(folder: &Path) -> Vec<String> {
    let installation = std::env::var("MILLSTREAM_TEST_STRACE").unwrap();
    let folder = folder.display();
    let command = format!(
        "{installation}/bin/strace -D -f --seccomp-bpf -o {folder}/trace \
         -P {folder}/data/events-0/00000000000000000000.log \
         -e trace=pwritev -e inject=pwritev:delay_enter=12s:when=1"
    );
    command.split(' ').map(str::to_owned).collect()
}

/// Waits until a writer knows an event with at least this version, and returns the highest one.
fn until_version(writers: &Interactive, version: u64) -> u64 {
    eventually(&format!("version {version} exists"), PATIENCE, || {
        let highest = writers.seen().pop()?["version"].as_u64();
        highest.filter(|highest| *highest >= version)
    })
}

/// Returns the index of the node that leads the first partition.
fn first_leader(cluster: &Cluster) -> usize {
    let leader = eventually("the partition has a leader", PATIENCE, || {
        let described =
            cluster.nodes[0].run_if_alive(&["topic", "describe", "events", "-o", "json"])?;
        json_lines(&described)[0]["partition_details"][0]["leader"].as_u64()
    });
    let rows = cluster.status(0);
    rows.iter().position(|row| row["node"] == leader).unwrap()
}
