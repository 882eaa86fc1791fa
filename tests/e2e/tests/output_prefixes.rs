//! Outputs of functions by a prefix. `output_prefixes.py` has the cases.

use crate::listeners::http::USERS;
use millstream_e2e::{Cluster, Node};

const SCRIPT: &str = "output_prefixes.py";

#[test]
fn deploys_need_the_whole_prefix() {
    Node::start(&[USERS]).check_with(SCRIPT, &["deploys"]);
}

#[test]
fn each_matching_topic_is_an_output() {
    Node::start(&[]).check_with(SCRIPT, &["outputs"]);
}

/// Each kill comes while two shards create topics.
#[test]
fn limit_and_exactly_once_hold_through_kills() {
    let mut cluster = Cluster::start(3, &[]);
    for round in ["0", "1"] {
        cluster.nodes[0].check_with(SCRIPT, &["load", round]);
        let busiest = cluster.busiest();
        cluster.nodes[busiest].kill_and_restart();
    }
    cluster.nodes[0].check_with(SCRIPT, &["count"]);
}
