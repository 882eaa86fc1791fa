//! Queries read the replica on their node, and consumers the one in their rack.

use super::{PATIENCE, json_lines};
use millstream_e2e::{Cluster, Node, eventually, run_script};
use serde_json::json;

const READS: &str = "kafka_server_brokertopicmetrics_totalfetchrequests_total{topic=\"t\"}";
const BYTES_OUT: &str = "kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"}";

#[test]
fn followers_serve_their_node_and_their_rack() {
    let mut cluster = Cluster {
        nodes: vec![Node::start(&["broker.rack=0"])],
    };
    cluster.grow(3, &["broker.rack=1"]);
    let topic = json!({"topic": "t", "nodes": [[1, 2]]});
    assert!(run_script("placed.py", &[&cluster.bootstrap()], &[topic]).is_empty());
    cluster.until_in_sync(3);
    let leader = &cluster.nodes[0];
    let follower = &cluster.nodes[1];
    let file = leader.folder().join("record");
    for count in 1..=3 {
        std::fs::write(&file, count.to_string()).unwrap();
        leader.ok(&["topic", "produce", "t", file.to_str().unwrap()]);
        let reads = follower.metric(READS);
        let query = "SELECT count(_value) AS n FROM t";
        let rows = json_lines(&follower.ok(&["sql", "-o", "json", "-c", query]));
        assert_eq!(rows, [json!({"n": count})]);
        assert!(follower.metric(READS) > reads);
    }

    let consume = |rack| run_script("in_rack.py", &[&leader.kafka, rack, "t", "3"], &[]);
    assert_eq!(consume("1"), [1, 2, 3]);
    assert!(follower.metric(BYTES_OUT) > 0);
    assert_eq!(leader.metric(BYTES_OUT), 0);

    follower.signal("KILL");
    eventually("the follower is fenced", PATIENCE, || {
        (cluster.status(0)[1]["fenced"] == true).then_some(())
    });
    assert_eq!(consume("1"), [1, 2, 3]);
}
