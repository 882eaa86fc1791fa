//! A rack whose loss would stop the cluster or a partition is a problem.

use super::PATIENCE;
use super::recovery::probe;
use millstream_e2e::{Cluster, Node, eventually};
use serde_json::Value;

/// Waits until a risk ends with the expected text, or until there is none.
fn until_risk(node: &Node, expected: Option<&str>) {
    eventually(&format!("the risk is {expected:?}"), PATIENCE, || {
        let answer = probe(&node.http, "/v1/cluster/problems");
        let problems: Vec<Value> = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        let risk = problems.iter().find(|one| one["kind"] == "rack_risk");
        let fits = match (risk, expected) {
            (Some(risk), Some(end)) => risk["message"].as_str()?.ends_with(end),
            (risk, expected) => risk.is_none() && expected.is_none(),
        };
        fits.then_some(())
    });
}

#[test]
fn third_rack_takes_a_vote_and_replicas() {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&["broker.rack=a"])],
    };
    until_risk(&cluster.nodes[0], None);
    cluster.grow(3, &["broker.rack=a"]);
    until_risk(
        &cluster.nodes[0],
        Some("rack a (node 1, 2, 3) would stop the cluster"),
    );
    let node = &mut cluster.nodes[1];
    assert!(node.stop());
    node.restart_with("broker.rack=b");
    until_risk(
        &cluster.nodes[0],
        Some("rack a (node 1, 3) would stop the cluster"),
    );

    cluster.nodes[0].ok(&["topic", "create", "before", "--partitions", "2"]);
    // This node has no rack.
    cluster.grow(4, &[]);
    let node = &cluster.nodes[0];
    node.ok(&["topic", "create", "after", "--partitions", "4"]);
    until_risk(node, None);
    node.ok(&[
        "topic",
        "create",
        "alone",
        "--partitions",
        "3",
        "--replicas",
        "1",
    ]);
    until_risk(node, Some("partitions (alone)"));
}
