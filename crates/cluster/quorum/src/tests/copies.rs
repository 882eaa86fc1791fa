//! Nodes that start on copies of their data folders.

use super::cluster::{Cluster, disks, three_nodes, until_topics};
use super::network::{Net, address, kill, settings, start_node};
use super::{DATA, run_process, topic, topic_names};
use crate::{Config, Error, Service, accept_copy, mark_restored};
use millstream_peer::Api;
use millstream_runtime::{Runtime, SimDisk, Tasks};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
/// Simulated time after which a node counts as waiting. It covers two rounds of questions that
/// nobody answers.
const WAITING: Duration = Duration::from_secs(15);

/// Starts the quorum without its broker. Returns `None` if it keeps waiting.
async fn try_open(
    runtime: &Runtime,
    config: Config,
    disk: &Arc<SimDisk>,
) -> Option<Result<(), Error>> {
    let own = Runtime {
        disk: disk.clone(),
        tasks: Tasks::new(),
        ..runtime.clone()
    };
    let opened = tokio::time::timeout(WAITING, Service::open(&own, config)).await;
    own.tasks.stop();
    opened.ok().map(|opened| opened.map(drop))
}

/// Returns the disk after the end of a process that has only waited.
fn after_kill(disk: &SimDisk) -> Arc<SimDisk> {
    Arc::new(disk.after_power_cut(|len| len))
}

/// Returns a cluster whose first node was killed, and that node's disk from before the others
/// joined.
async fn grown_after_a_snapshot(runtime: &Runtime) -> (Cluster, Arc<SimDisk>) {
    let net = Arc::new(Net::default());
    let disks = disks();
    let mut nodes = vec![start_node(runtime, &net, settings(&net, 1), &disks[0]).await];
    let snapshot = after_kill(&disks[0]);
    for (node, disk) in (2..).zip(&disks[1..]) {
        nodes.push(start_node(runtime, &net, settings(&net, node), disk).await);
    }
    let mut cluster = Cluster { net, nodes };
    cluster.until_voters(runtime, &[1, 2, 3]).await;
    kill(&cluster.net, cluster.nodes.remove(0), &disks[0]).await;
    cluster.net.reboot(1);
    cluster.nodes[0].ask(topic("since", 1)).await.unwrap();
    (cluster, snapshot)
}

#[test]
fn a_copy_that_reaches_nobody_has_no_vote() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let copy = Arc::new(disks[2].copied());
        // Only the nodes 1 and 3 have this entry. With the vote of the copy, node 2 would lead
        // without it.
        cluster.net.isolate(2);
        cluster.nodes[0].ask(topic("since", 1)).await.unwrap();
        let gone = cluster.nodes.pop().unwrap();
        let old = gone.replica_id();
        kill(&cluster.net, gone, &disks[2]).await;
        cluster.net.heal();
        cluster.net.isolate(1);
        assert!(
            try_open(&runtime, settings(&cluster.net, 3), &copy)
                .await
                .is_none()
        );

        // The first start has rewritten the state file. The folder is still a copy.
        let copy = after_kill(&copy);
        assert!(
            try_open(&runtime, settings(&cluster.net, 3), &copy)
                .await
                .is_none()
        );
        cluster.net.heal();
        let returned = start_node(
            &runtime,
            &cluster.net,
            settings(&cluster.net, 3),
            &after_kill(&copy),
        )
        .await;
        assert_ne!(returned.replica_id(), old);
        assert_eq!(topic_names(&returned.image()), ["since"]);
        cluster.nodes.push(returned);
        cluster.until_voters(&runtime, &[1, 2, 3]).await;
    });
}

#[test]
fn all_nodes_start_from_backups_once_a_majority_is_accepted() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let Cluster { net, nodes } = three_nodes(&runtime, &disks).await;
        nodes[0].ask(topic("kept", 1)).await.unwrap();
        for node in &nodes {
            until_topics(&runtime, node, &["kept"]).await;
        }
        let copies: Vec<Arc<SimDisk>> = disks.iter().map(|disk| Arc::new(disk.copied())).collect();
        let old: Vec<_> = nodes.iter().map(crate::Handle::replica_id).collect();
        for (node, disk) in nodes.into_iter().zip(&disks) {
            kill(&net, node, disk).await;
        }
        let starts = (1..)
            .zip(&copies)
            .map(|(node, disk)| start_node(&runtime, &net, settings(&net, node), disk));
        let mut starts = std::pin::pin!(futures::future::join_all(starts));
        assert!(tokio::time::timeout(WAITING, &mut starts).await.is_err());
        for copy in &copies[..2] {
            accept_copy(&**copy, Path::new(DATA)).await.unwrap();
        }
        let nodes = tokio::time::timeout(MINUTE, starts).await.unwrap();
        let kept: Vec<bool> = nodes
            .iter()
            .zip(old)
            .map(|(node, old)| node.replica_id() == old)
            .collect();
        assert_eq!(kept, [true, true, false]);
        assert!(
            nodes
                .iter()
                .all(|node| topic_names(&node.image()) == ["kept"])
        );
        Cluster {
            net: net.clone(),
            nodes,
        }
        .until_voters(&runtime, &[1, 2, 3])
        .await;
    });
}

#[test]
fn the_backup_of_a_single_node_needs_acceptance_only_if_it_expects_members() {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let net = Arc::new(Net::default());
        let first = start_node(&runtime, &net, settings(&net, 1), &disk).await;
        first.ask(topic("kept", 1)).await.unwrap();
        let backup = kill(&net, first, &disk).await;
        let plain = start_node(
            &runtime,
            &net,
            settings(&net, 1),
            &Arc::new(backup.copied()),
        )
        .await;
        assert_eq!(topic_names(&plain.image()), ["kept"]);

        let expecting = || Config {
            may_have_members: true,
            ..settings(&net, 1)
        };
        let copy = Arc::new(backup.copied());
        assert!(try_open(&runtime, expecting(), &copy).await.is_none());
        let copy = after_kill(&copy);
        accept_copy(&*copy, Path::new(DATA)).await.unwrap();
        let accepted = start_node(&runtime, &net, expecting(), &copy).await;
        assert_eq!(topic_names(&accepted.image()), ["kept"]);
        let later = kill(&net, accepted, &copy).await;
        assert!(
            try_open(&runtime, expecting(), &Arc::new(later.copied()))
                .await
                .is_none(),
            "acceptance counts once"
        );
        assert!(matches!(
            try_open(&runtime, expecting(), &later).await,
            Some(Ok(()))
        ));
    });
}

#[test]
fn a_backup_from_before_the_cluster_does_not_serve_after_a_member_has_called() {
    run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
        let (cluster, snapshot) = grown_after_a_snapshot(&runtime).await;
        let copy = Arc::new(snapshot.copied());
        let called = settings(&cluster.net, 1);
        called.early_calls.note(Api::RaftAppend);
        assert!(try_open(&runtime, called, &copy).await.is_none());
        let copy = after_kill(&copy);
        assert!(
            try_open(&runtime, settings(&cluster.net, 1), &copy)
                .await
                .is_none(),
            "it remembers the call"
        );
        let joining = Config {
            seeds: vec![address(3)],
            ..settings(&cluster.net, 1)
        };
        let returned = start_node(&runtime, &cluster.net, joining, &after_kill(&copy)).await;
        assert_eq!(topic_names(&returned.image()), ["since"]);
    });
}

#[test]
fn a_folder_that_has_served_alone_is_kept_out_of_its_old_cluster() {
    for is_file_copy in [true, false] {
        run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
            let (cluster, snapshot) = grown_after_a_snapshot(&runtime).await;
            let disk = if is_file_copy {
                Arc::new(snapshot.copied())
            } else {
                snapshot
            };
            let apart = Arc::new(Net::default());
            let alone = start_node(&runtime, &apart, settings(&apart, 1), &disk).await;
            alone.ask(topic("alone", 2)).await.unwrap();
            let disk = kill(&apart, alone, &disk).await;
            let joining = || Config {
                seeds: vec![address(2)],
                ..settings(&cluster.net, 1)
            };
            let refused = try_open(&runtime, joining(), &disk).await;
            assert!(
                matches!(refused, Some(Err(Error::OldCopy { .. }))),
                "{refused:?}"
            );
            let disk = after_kill(&disk);
            let refused = try_open(&runtime, settings(&apart, 1), &disk).await;
            assert!(
                matches!(refused, Some(Err(Error::OldCopy { .. }))),
                "{refused:?}"
            );

            let disk = after_kill(&disk);
            accept_copy(&*disk, Path::new(DATA)).await.unwrap();
            let read = start_node(&runtime, &apart, settings(&apart, 1), &disk).await;
            assert_eq!(topic_names(&read.image()), ["alone"]);
        });
    }
}

#[test]
fn a_snapshot_that_serves_alone_stops_at_a_call_for_its_successor() {
    run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
        let (mut cluster, snapshot) = grown_after_a_snapshot(&runtime).await;
        let empty = Arc::new(SimDisk::new());
        let own = Config {
            form: false,
            seeds: vec![address(2)],
            ..settings(&cluster.net, 1)
        };
        cluster
            .nodes
            .push(start_node(&runtime, &cluster.net, own, &empty).await);
        cluster.until_voters(&runtime, &[1, 2, 3]).await;
        kill(&cluster.net, cluster.nodes.pop().unwrap(), &empty).await;
        let apart = Arc::new(Net::default());
        let alone = start_node(&runtime, &apart, settings(&apart, 1), &snapshot).await;
        cluster.net.connect(1, &alone);
        runtime.clock.sleep(Duration::from_secs(10)).await;
        assert!(matches!(alone.health(), Err(Error::OldCopy { .. })));
    });
}

/// Returns the disks of three killed nodes. Only the first has the topic `since`: node 2 was killed
/// before its creation, and the third disk is a snapshot from before it.
async fn killed_with_a_snapshot(runtime: &Runtime) -> (Arc<Net>, [Arc<SimDisk>; 3]) {
    let disks = disks();
    let Cluster { net, mut nodes } = three_nodes(runtime, &disks).await;
    let snapshot = after_kill(&disks[2]);
    let second = kill(&net, nodes.remove(1), &disks[1]).await;
    nodes[0].ask(topic("since", 1)).await.unwrap();
    kill(&net, nodes.remove(1), &disks[2]).await;
    let first = kill(&net, nodes.remove(0), &disks[0]).await;
    net.reboot(3);
    (net, [first, second, snapshot])
}

#[test]
fn a_marked_snapshot_waits_for_the_node_with_the_newest_log() {
    run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
        let (net, disks) = killed_with_a_snapshot(&runtime).await;
        mark_restored(disks[2].clone(), Path::new(DATA))
            .await
            .unwrap();
        let starts = (1..)
            .zip(&disks)
            .zip([MINUTE, Duration::ZERO, Duration::ZERO])
            .map(async |((node, disk), delay)| {
                runtime.clock.sleep(delay).await;
                start_node(&runtime, &net, settings(&net, node), disk).await
            });
        let nodes = tokio::time::timeout(MINUTE * 3, futures::future::join_all(starts))
            .await
            .unwrap();
        assert!(
            nodes
                .iter()
                .all(|node| topic_names(&node.image()) == ["since"])
        );
    });
}

#[test]
fn a_snapshot_from_before_the_cluster_listens_for_members_before_it_serves() {
    run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
        let (cluster, snapshot) = grown_after_a_snapshot(&runtime).await;
        let own = Config {
            may_have_members: true,
            ..settings(&cluster.net, 1)
        };
        let calls = own.early_calls.clone();
        let (opened, ()) = tokio::join!(try_open(&runtime, own, &snapshot), async {
            runtime.clock.sleep(Duration::from_secs(1)).await;
            calls.note(Api::MemberCheck);
        });
        assert!(opened.is_none());
    });
}

#[test]
fn a_restarted_member_votes_for_a_candidate_at_an_unknown_address() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let net = cluster.net.clone();
        let second = kill(&cluster.net, cluster.nodes.remove(1), &disks[1]).await;
        let mut moved = settings(&net, 4);
        // Node 3 moves to an address that node 2 has never seen.
        moved.node_id = millstream_types::BrokerId(3);
        let third = kill(&net, cluster.nodes.remove(1), &disks[2]).await;
        let own = Runtime {
            disk: third,
            tasks: Tasks::new(),
            ..runtime.clone()
        };
        let third = Service::open(&own, moved).await.unwrap();
        net.connect(4, &third);
        kill(&net, cluster.nodes.remove(0), &disks[0]).await;
        let starts = async {
            tokio::join!(
                start_node(&runtime, &net, settings(&net, 2), &second),
                third.register()
            )
        };
        tokio::time::timeout(MINUTE, starts)
            .await
            .unwrap()
            .1
            .unwrap();
    });
}

#[test]
fn a_node_whose_committed_entries_a_snapshot_has_overwritten_stays_out() {
    for seed in 0..4 {
        run_process(seed, &Arc::new(SimDisk::new()), async |runtime| {
            let disks = disks();
            let Cluster { net, mut nodes } = three_nodes(&runtime, &disks).await;
            let snapshot = after_kill(&disks[2]);
            let second = kill(&net, nodes.remove(1), &disks[1]).await;
            nodes[0].ask(topic("since", 1)).await.unwrap();
            until_topics(&runtime, &nodes[0], &["since"]).await;
            kill(&net, nodes.remove(1), &disks[2]).await;
            net.isolate(1);
            net.reboot(3);
            let start = |(node, disk)| start_node(&runtime, &net, settings(&net, node), disk);
            let others = futures::future::join_all([(2, &second), (3, &snapshot)].map(start)).await;
            assert!(
                others[0].state().term > nodes[0].state().term,
                "no term has two leaders"
            );
            net.heal();
            runtime.clock.sleep(Duration::from_secs(10)).await;
            assert!(matches!(nodes[0].health(), Err(Error::Forked { .. })));
            others[0].ask(topic("later", 2)).await.unwrap();
            assert_eq!(topic_names(&nodes[0].image()), ["since"]);
            let first = kill(&net, nodes.remove(0), &disks[0]).await;
            assert!(matches!(
                try_open(&runtime, settings(&net, 1), &first).await,
                Some(Err(Error::Forked { .. }))
            ));
        });
    }
}
