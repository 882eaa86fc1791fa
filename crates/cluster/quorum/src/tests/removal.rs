//! A node that is removed while its process lives.

use super::cluster::{disks, three_nodes, until};
use super::run_process;
use crate::Error;
use millstream_metadata::brokers;
use millstream_types::BrokerId;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(15);

#[test]
fn a_node_that_was_cut_off_stops_only_if_it_was_removed() {
    // Node 1 is the controller.
    for (node, place, is_removed) in [(1, 0, true), (3, 2, true), (3, 2, false)] {
        let disks = disks();
        run_process(1, &disks[0], async |runtime| {
            let cluster = three_nodes(&runtime, &disks).await;
            cluster.net.isolate(node);
            until(&runtime, &cluster.nodes[1], |image| {
                !image.is_alive(BrokerId(node))
            })
            .await;
            if is_removed {
                cluster.nodes[1]
                    .ask(brokers::Unregister {
                        broker: BrokerId(node),
                    })
                    .await
                    .unwrap();
            }
            assert!(
                timeout(TIMEOUT, cluster.nodes[place].until_excluded())
                    .await
                    .is_err()
            );
            cluster.net.heal();
            let excluded = timeout(TIMEOUT, cluster.nodes[place].until_excluded()).await;
            assert_eq!(
                matches!(excluded, Ok(Error::Removed { .. })),
                is_removed,
                "node {node}"
            );
        });
    }
}
