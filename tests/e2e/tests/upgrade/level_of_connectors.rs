//! The gates of `LEVEL_OF_CONNECTORS`. A cluster keeps its level while one of its nodes is down, so
//! three nodes get the level before it into their metadata, and only two start.

use super::refusals::{LOG, replace_in_frames};
use millstream_e2e::{Cluster, Node, eventually};
use std::fs;
use std::path::Path;
use std::time::Duration;

#[test]
fn nothing_new_is_stored_until_all_nodes_are_upgraded() {
    let clients = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients");
    let clients = clients.canonicalize().unwrap();
    let clients = clients.display();
    let programs = format!("connector.programs={clients}/replay.sh,{clients}/target.py");
    let Cluster { mut nodes } = Cluster::start(3, &[&programs]);
    nodes.iter_mut().for_each(Node::kill);
    for node in &nodes {
        let log = node.folder().join(LOG);
        let mut bytes = fs::read(&log).unwrap();
        replace_in_frames(&mut bytes, r#"feature_level":13"#, r#"feature_level": 8"#);
        fs::write(log, bytes).unwrap();
    }
    std::thread::scope(|scope| {
        for node in &mut nodes[..2] {
            scope.spawn(move || node.restart());
        }
    });
    let check = |node: &Node, step: &str| {
        let folder = node.folder().to_str().unwrap();
        node.check_with("level_of_connectors.py", &[step, folder]);
    };
    check(&nodes[0], "below");
    nodes[2].restart();
    eventually("the level rises", Duration::from_mins(1), || {
        let has_raised = |node: &Node| node.log().contains("all nodes are upgraded");
        nodes.iter().any(has_raised).then_some(())
    });
    check(&nodes[0], "reached");
}
