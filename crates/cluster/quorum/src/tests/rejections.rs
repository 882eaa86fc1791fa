//! A controller that loses its majority for a moment, and continues in the same term.

use super::cluster::{disks, three_nodes, until_topics};
use super::{create, run_process};
use crate::Error;
use futures::FutureExt;
use std::time::Duration;

#[test]
fn later_decisions_see_the_accepted_proposals_and_no_rejected_one() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let controller = &cluster.nodes[0];
        let term = cluster.nodes[0].state().term;
        [2, 3]
            .into_iter()
            .for_each(|node| cluster.net.isolate(node));
        assert!(create(controller, "accepted", 1).now_or_never().is_none());
        runtime.clock.sleep(Duration::from_millis(1_500)).await;

        // The leader's lease has expired. The second caller is gone before its proposal is
        // rejected.
        assert!(matches!(
            create(controller, "rejected", 2).await,
            Err(Error::Superseded)
        ));
        assert!(matches!(
            create(controller, "accepted", 3).await,
            Err(Error::Refused(_))
        ));
        assert!(create(controller, "cancelled", 4).now_or_never().is_none());
        assert!(
            matches!(
                controller.decide(super::read_topics).await,
                Err(Error::Superseded)
            ),
            "it has seen a void decision"
        );

        for node in &cluster.nodes[1..] {
            node.shared().raft.runtime_config().elect(false);
        }
        cluster.net.heal();
        until_topics(&runtime, controller, &["accepted"]).await;
        create(controller, "cancelled", 5).await.unwrap();
        assert_eq!(controller.state().term, term);
        until_topics(&runtime, &cluster.nodes[1], &["accepted", "cancelled"]).await;
    });
}
