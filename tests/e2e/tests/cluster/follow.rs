//! The command line with the addresses of several nodes, of which one dies.

use crate::cluster::PATIENCE;
use millstream_e2e::{Cluster, binary, run_program};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc;

#[test]
fn sql_follow_resumes_on_another_node() {
    let mut cluster = Cluster::start(3, &[]);
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.http.clone())).join(",");
    let command = |args: &[&str]| {
        let mut command = Command::new(binary());
        command.args(args).args(["--http", &addresses]);
        command
    };
    run_program(&mut command(&["topic", "create", "words"]), "");
    let mut follower = command(&["sql", "--follow", "-c", "SELECT _value FROM words"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    let (sender, printed) = mpsc::channel();
    std::thread::spawn(move || lines.try_for_each(|line| sender.send(line.unwrap())));
    let assert_next = |word| {
        run_program(&mut command(&["topic", "produce", "words"]), word);
        let line = printed.recv_timeout(PATIENCE).unwrap();
        assert!(line.contains(word), "{line}");
    };
    assert_next("before");
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    assert_next("after");
    follower.kill().unwrap();
    follower.wait().unwrap();
}
