//! Nodes that join a cluster or are removed from it.

use super::cluster::{Cluster, disks, three_nodes, until};
use super::network::{Net, address, kill, settings, start_node};
use super::{create, run_process, topic, topic_names};
use crate::Config;
use millstream_metadata::{Join, brokers};
use millstream_runtime::SimDisk;
use millstream_types::{BrokerId, DirectoryId};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn two_nodes_join_one_with_data() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let net = Arc::new(Net::default());
        // The node has no cluster listener at first.
        let mut old = settings(&net, 1);
        old.listeners.truncate(1);
        let first = start_node(&runtime, &net, old, &disks[0]).await;
        create(&first, "old", 1).await.unwrap();
        let disk = kill(&net, first, &disks[0]).await;
        let mut nodes = vec![start_node(&runtime, &net, settings(&net, 1), &disk).await];
        for node in [2, 3] {
            let joined = start_node(
                &runtime,
                &net,
                settings(&net, node),
                &disks[usize::try_from(node).unwrap() - 1],
            )
            .await;
            let image = joined.image();
            assert_eq!(
                topic_names(&image),
                ["old"],
                "the image is complete when the node has entered"
            );
            assert!(image.broker(BrokerId(node)).is_some());
            nodes.push(joined);
        }
        Cluster { net, nodes }
            .until_voters(&runtime, &[1, 2, 3])
            .await;
    });
}

#[test]
fn a_new_node_gets_its_id_from_any_member() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let peers = settings(&cluster.net, 4).peers;
        let directory = DirectoryId(uuid::Uuid::from_u128(9));
        let request = Join {
            directory,
            cluster_address: address(4),
            node: None,
        };
        let mut joined = Vec::new();
        for seeds in [vec![address(9), address(3)], vec![address(1)]] {
            joined.push(
                crate::join(&*runtime.clock, &*peers, &seeds, request.clone())
                    .await
                    .unwrap()
                    .unwrap(),
            );
        }
        assert_eq!(joined[0], joined[1], "the same folder gets the same id");
        assert_eq!(joined[0].node, BrokerId(4));
        let own = Config {
            directory: Some(directory),
            ..settings(&cluster.net, 4)
        };
        let node = start_node(&runtime, &cluster.net, own, &Arc::new(SimDisk::new())).await;
        assert_eq!(node.directory_id(), directory);
        assert_eq!(cluster.nodes[0].state().voters.len(), 3);
    });
}

#[test]
fn a_new_node_gets_the_address_of_another_only_after_that_one_is_fenced() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let peers = settings(&cluster.net, 4).peers;
        let seeds = [address(1)];
        let request = Join {
            directory: DirectoryId(uuid::Uuid::from_u128(9)),
            cluster_address: address(3),
            node: None,
        };
        let refused = crate::join(&*runtime.clock, &*peers, &seeds, request.clone())
            .await
            .unwrap_err();
        assert!(
            refused
                .to_string()
                .contains("node 3 runs with the cluster address"),
            "{refused}"
        );
        kill(&cluster.net, cluster.nodes.remove(2), &disks[2]).await;
        let joined = crate::join(&*runtime.clock, &*peers, &seeds, request)
            .await
            .unwrap();
        assert_eq!(joined.unwrap().node, BrokerId(3), "it replaces that node");
    });
}

#[test]
fn a_node_that_joins_while_the_cluster_forms_waits_for_an_id_of_its_own() {
    let disk = Arc::new(SimDisk::new());
    run_process(1, &disk, async |runtime| {
        let net = Arc::new(Net::default());
        let first = crate::Service::open(&runtime, settings(&net, 1))
            .await
            .unwrap();
        net.connect(1, &first);
        let members = std::collections::BTreeMap::from([(
            first.replica_id(),
            crate::raft_types::Peer::default(),
        )]);
        first.shared().raft.initialize(members).await.unwrap();
        let peers = settings(&net, 2).peers;
        let seeds = [address(1)];
        let request = Join {
            directory: DirectoryId(uuid::Uuid::from_u128(9)),
            cluster_address: address(2),
            node: None,
        };
        let (joined, ()) = tokio::join!(
            crate::join(&*runtime.clock, &*peers, &seeds, request),
            async {
                runtime.clock.sleep(Duration::from_secs(2)).await;
                first
                    .ask(brokers::FormCluster {
                        cluster_id: first.cluster_id(),
                    })
                    .await
                    .unwrap();
                runtime.clock.sleep(Duration::from_secs(2)).await;
                first.register().await.unwrap();
            }
        );
        assert_eq!(joined.unwrap().unwrap().node, BrokerId(2));
    });
}

#[test]
fn a_removed_node_leaves_the_quorum() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let gone = cluster.nodes.pop().unwrap();
        kill(&cluster.net, gone, &disks[2]).await;
        until(&runtime, &cluster.nodes[1], |image| {
            !image.is_alive(BrokerId(3))
        })
        .await;
        cluster.nodes[1]
            .ask(brokers::Unregister {
                broker: BrokerId(3),
            })
            .await
            .unwrap();
        cluster.until_voters(&runtime, &[1, 2]).await;
        cluster.nodes[1].ask(topic("after", 1)).await.unwrap();
    });
}

#[test]
fn a_removed_controller_joins_again_without_delay() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let mut cluster = three_nodes(&runtime, &disks).await;
        let disk = kill(&cluster.net, cluster.nodes.remove(0), &disks[0]).await;
        until(&runtime, &cluster.nodes[0], |image| {
            !image.is_alive(BrokerId(1))
        })
        .await;
        cluster.nodes[0]
            .ask(brokers::Unregister {
                broker: BrokerId(1),
            })
            .await
            .unwrap();
        cluster.until_voters(&runtime, &[2, 3]).await;
        let begun = runtime.clock.elapsed();
        start_node(&runtime, &cluster.net, settings(&cluster.net, 1), &disk).await;
        let took = runtime.clock.elapsed() - begun;
        assert!(took < Duration::from_secs(3), "{took:?}");
    });
}
