//! The folders `node` and `worker` run in different processes.

use std::process::Command;

#[test]
fn node_and_worker_do_not_name_each_other() {
    for (folder, other) in [("src/node", "crate::worker"), ("src/worker", "crate::node")] {
        let mut grep = Command::new("grep");
        grep.args(["-rn", other, folder]);
        let found = grep
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .output()
            .unwrap();
        let lines = String::from_utf8_lossy(&found.stdout);
        assert_eq!(found.status.code(), Some(1), "move to `both`:\n{lines}");
    }
}
