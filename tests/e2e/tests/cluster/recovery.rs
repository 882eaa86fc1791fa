//! Nodes that return with a restored or incomplete data folder, and what an operator sees while
//! nodes are missing.

use crate::cluster::{PATIENCE, json_lines, start_error};
use millstream_e2e::{Cluster, Family, Node, binary, eventually, kafka_tool, run_program};
use millstream_testing::own_address;
use serde_json::json;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Keeps the leaders on the first node.
pub const NO_BALANCER: &str = "auto.leader.rebalance.enable=false";

fn produce(node: &Node, lines: &str) {
    run_program(
        Command::new(binary())
            .args(["topic", "produce", "numbers"])
            .env("MILLSTREAM_HTTP", &node.http),
        lines,
    );
}

fn until_records(node: &Node, count: usize) {
    eventually(&format!("the topic has {count} records"), PATIENCE, || {
        (node
            .run_if_alive(&["topic", "consume", "numbers"])?
            .lines()
            .count()
            == count)
            .then_some(())
    });
}

/// Returns the whole response to a request for `path`.
pub fn probe(http: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(http).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn node_with_a_record(settings: &[&str]) -> Cluster {
    let listener = format!("cluster.listener={}", own_address());
    let node = Node::start(&[settings, &[listener.as_str()]].concat());
    node.ok(&["topic", "create", "numbers", "--partitions", "1"]);
    produce(&node, "1\n");
    Cluster { nodes: vec![node] }
}

/// Returns three killed nodes that were in sync.
fn killed_at_once() -> Cluster {
    let mut cluster = node_with_a_record(&[]);
    let join = format!("cluster.join={}", cluster.nodes[0].cluster);
    for _ in 0..2 {
        cluster.nodes.push(Node::start(&[
            &join,
            &format!("cluster.listener={}", own_address()),
        ]));
    }
    cluster.until_in_sync(3);
    // All nodes stop in one step, so that none of them notices the end of another.
    run_program(
        Command::new("kill")
            .arg("-STOP")
            .args(cluster.nodes.iter().map(|node| node.pid().to_string())),
        "",
    );
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster
}

/// Restarts the nodes side by side, because each start waits for a majority.
fn restart_all(nodes: &mut [Node]) {
    std::thread::scope(|scope| {
        for node in nodes {
            scope.spawn(|| node.restart());
        }
    });
}

fn back_up(node: &mut Node) {
    assert!(node.stop());
    run_program(
        Command::new("cp")
            .arg("-a")
            .arg(node.data())
            .arg(node.folder().join("backup")),
        "",
    );
    node.restart();
}

fn restore(node: &mut Node) {
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    run_program(
        Command::new("cp")
            .arg("-a")
            .arg(node.folder().join("backup"))
            .arg(node.data()),
        "",
    );
}

fn take_snapshot(node: &Node) {
    node.signal("STOP");
    // Like a snapshot of the disk, a hard link keeps the birth time that reveals copies. The node
    // never writes into that file.
    let script =
        r#"cp -a "$0" "$1" && ln -f "$0/metadata/quorum-state" "$1/metadata/quorum-state""#;
    run_program(
        Command::new("sh")
            .args(["-c", script])
            .arg(node.data())
            .arg(node.folder().join("snapshot")),
        "",
    );
    node.signal("CONT");
}

fn restore_snapshot(node: &mut Node) {
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(node.folder().join("snapshot"), node.data()).unwrap();
}

fn until_logged(log: &Path, text: &str) {
    eventually(&format!("the log has `{text}`"), PATIENCE, || {
        std::fs::read_to_string(log)
            .ok()?
            .contains(text)
            .then_some(())
    });
}

/// Waits until the first node is in sync and has the same records on its disk as the second one.
fn until_copied(cluster: &Cluster) {
    cluster.until_in_sync(3);
    let segment =
        |node: &Node| std::fs::read(node.data().join(format!("numbers-0/{:020}.log", 0))).unwrap();
    assert_eq!(segment(&cluster.nodes[0]), segment(&cluster.nodes[1]));
}

#[test]
fn a_node_catches_up_from_an_old_backup_and_without_its_metadata() {
    let mut cluster = node_with_a_record(&[]);
    cluster.grow(3, &[]);
    back_up(&mut cluster.nodes[0]);
    cluster.until_in_sync(3);
    produce(&cluster.nodes[1], "2\n");
    restore(&mut cluster.nodes[0]);
    cluster.nodes[0].restart();
    until_copied(&cluster);
    until_records(&cluster.nodes[0], 2);

    let data = cluster.nodes[0].data();
    let join = format!("cluster.join={}", cluster.nodes[1].cluster);
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(data.join("metadata")).unwrap();
    // The first refusal must not make the folder look new.
    for _ in 0..2 {
        let error = start_error(&["--data-dir", data.to_str().unwrap()]);
        assert!(
            error.contains("`metadata` are missing") && error.contains("--join"),
            "{error}"
        );
    }
    cluster.nodes[0].restart_with(&join);
    until_copied(&cluster);
    until_records(&cluster.nodes[0], 2);
}

#[test]
fn a_wiped_first_node_forms_no_second_cluster() {
    let mut cluster = node_with_a_record(&[]);
    cluster.grow(3, &[]);
    let data = cluster.nodes[0].data();
    let listener = format!("cluster.listener={}", cluster.nodes[0].cluster);
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&data).unwrap();
    cluster.until_fenced(0);
    let is_refused = || {
        let error = start_error(&["--data-dir", data.to_str().unwrap(), "--set", &listener]);
        assert!(
            error.contains("has expected a member at") && error.contains("--join"),
            "{error}"
        );
    };
    is_refused();
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.signal("STOP"));
    is_refused();
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.signal("CONT"));
    let status = || json_lines(&cluster.nodes[1].status("json"));
    let join = format!(
        "cluster.join={}",
        status()[2]["cluster_address"].as_str().unwrap()
    );
    cluster.nodes[0].restart_with(&join);
    let rows = json_lines(&cluster.nodes[1].status("json"));
    assert_eq!(
        (rows.len(), &rows[0]["answers"]),
        (3, &json!(true)),
        "the node has its former id"
    );
    until_copied(&cluster);
}

#[test]
fn the_others_restart_after_a_wiped_node_has_formed_another_cluster() {
    let mut cluster = killed_at_once();
    std::fs::remove_dir_all(cluster.nodes[0].data()).unwrap();
    // No member runs that could call the wiped node.
    cluster.nodes[0].restart();
    restart_all(&mut cluster.nodes[1..]);
    until_records(&cluster.nodes[1], 1);
    assert!(
        cluster.nodes[1]
            .log()
            .contains("a node of cluster.join refuses this one")
    );
}

#[test]
fn a_node_beyond_localhost_forms_a_cluster_only_once_and_on_request() {
    let (sender, folders) = std::sync::mpsc::channel();
    let mut node = std::thread::scope(|scope| {
        let announce =
            move |folder: &Path| sender.send(folder.to_owned()).map(|()| Vec::new()).unwrap();
        let start = scope.spawn(|| {
            Node::start_with_runner(
                announce,
                &["cluster.advertised.listener=first.invalid:9093"],
            )
        });
        init_when_asked(&folders.recv().unwrap());
        start.join().unwrap()
    });
    assert!(
        node.fails(&["cluster", "init", node.data().to_str().unwrap()])
            .contains("belongs to a cluster already")
    );
    node.kill_and_restart();

    node.kill();
    let folder = node.folder().to_owned();
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::remove_file(folder.join("node.log")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| node.restart());
        init_when_asked(&folder);
    });
}

/// Waits until the node in `folder` has asked for `cluster init`, and runs that command.
fn init_when_asked(folder: &Path) {
    until_logged(&folder.join("node.log"), "millstream cluster init");
    // A node that does not wait has formed its cluster after this time, and the command fails.
    std::thread::sleep(Duration::from_secs(2));
    run_program(
        Command::new(binary())
            .args(["cluster", "init"])
            .arg(folder.join("data")),
        "",
    );
}

#[test]
fn a_disk_snapshot_of_the_last_in_sync_replica_loses_no_records() {
    let mut cluster = node_with_a_record(&[]);
    cluster.nodes[0].ok(&[
        "topic",
        "alter",
        "numbers",
        "--config",
        "min.insync.replicas=1",
    ]);
    cluster.grow(3, &[]);
    take_snapshot(&cluster.nodes[0]);
    cluster.until_in_sync(3);
    produce(&cluster.nodes[0], "2\n");
    cluster.nodes[1..]
        .iter_mut()
        .for_each(|node| assert!(node.stop()));
    restore_snapshot(&mut cluster.nodes[0]);
    restart_all(&mut cluster.nodes[1..]);
    cluster.nodes[0].restart();
    until_copied(&cluster);
    assert_eq!(
        cluster.nodes[0]
            .ok(&["topic", "consume", "numbers"])
            .lines()
            .count(),
        2
    );
}

#[test]
fn a_single_node_grows_with_the_template_of_three() {
    let mut first = node_with_a_record(&[]).nodes.remove(0);
    assert!(first.stop());
    let new = [own_address(), own_address()];
    let join = format!("cluster.join={},{},{}", first.cluster, new[0], new[1]);
    first.restart_with(&join);
    let [second, third] = std::thread::scope(|scope| {
        let join = join.as_str();
        let starts = new.map(|own| {
            scope.spawn(move || Node::start(&[join, &format!("cluster.listener={own}")]))
        });
        starts.map(|start| start.join().unwrap())
    });
    until_copied(&Cluster {
        nodes: vec![first, second, third],
    });
}

#[test]
fn an_old_backup_of_the_last_in_sync_replica_needs_an_accepted_loss() {
    let mut cluster = node_with_a_record(&[]);
    cluster.nodes[0].ok(&[
        "topic",
        "alter",
        "numbers",
        "--config",
        "min.insync.replicas=1",
    ]);
    back_up(&mut cluster.nodes[0]);
    cluster.grow(3, &[]);
    assert!(cluster.nodes[1].stop());
    produce(&cluster.nodes[0], "2\n");
    assert!(cluster.nodes[2].stop());
    restore(&mut cluster.nodes[0]);
    let join = format!("cluster.join={}", cluster.nodes[1].cluster);
    restart_all(&mut cluster.nodes[1..]);
    cluster.nodes[0].restart_with(&join);
    let copy = &cluster.nodes[0];
    assert!(
        copy.log().contains("cluster accept-loss")
            && copy.status("table").contains("cluster accept-loss")
    );
    let elected = json_lines(&copy.ok(&["cluster", "accept-loss", "-o", "json"]));
    assert!(
        elected.contains(&json!({"topic": "numbers", "partition": 0, "leader": 3})),
        "{elected:?}"
    );
    until_copied(&cluster);
    until_records(&cluster.nodes[0], 2);
}

#[test]
fn a_paused_stream_reads_the_records_that_got_the_offsets_of_lost_ones() {
    let mut node = node_with_a_record(&[]).nodes.remove(0);
    let segment = node.data().join(format!("numbers-0/{:020}.log", 0));
    let surviving = std::fs::read(&segment).unwrap();
    produce(&node, "2\n3\n");
    node.ok(&[
        "stream",
        "create",
        "CREATE STREAM copied AS SELECT _value FROM numbers",
    ]);
    let copy_up_to = |node: &Node, last: char| {
        eventually("the stream has copied the topic", PATIENCE, || {
            let copied = node.run_if_alive(&["topic", "consume", "copied"])?;
            let digits: String = copied.chars().filter(char::is_ascii_digit).collect();
            digits.ends_with(last).then_some(digits)
        })
    };
    assert_eq!(copy_up_to(&node, '3'), "123");
    node.ok(&["stream", "pause", "copied"]);
    node.kill();
    std::fs::write(&segment, surviving).unwrap();
    node.restart();
    produce(&node, "4\n5\n6\n");
    node.ok(&["stream", "resume", "copied"]);
    assert_eq!(copy_up_to(&node, '6'), "123456");
}

#[test]
fn the_others_take_over_while_a_data_folder_is_offline() {
    let disk = tempfile::tempdir().unwrap();
    let second = disk.path().join("second");
    let away = disk.path().join("away");
    let mut cluster = node_with_a_record(&[&format!("log.dirs={}", second.display()), NO_BALANCER]);
    cluster.nodes[0].ok(&["topic", "create", "in-second-folder", "--partitions", "1"]);
    cluster.grow(3, &[]);
    let first = &cluster.nodes[0];
    let create = [
        "--bootstrap-server",
        &first.kafka,
        "--create",
        "--topic",
        "single",
        "--replica-assignment",
        "1",
    ];
    assert!(kafka_tool("org.apache.kafka.tools.TopicCommand", &create).contains("Created topic"));
    run_program(
        Command::new(binary()).args(["topic", "produce", "single", "--http", &first.http]),
        "1\n",
    );
    std::fs::rename(&second, &away).unwrap();
    eventually("another node takes over", PATIENCE, || {
        (cluster.status(1)[0]["leaders"] == 2).then_some(())
    });
    produce(first, "2\n");
    for topic in ["single", "in-second-folder"] {
        first.ok(&["topic", "consume", topic]);
    }
    eventually("the status names the folder", PATIENCE, || {
        cluster.nodes[1]
            .status("table")
            .contains("second takes no writes")
            .then_some(())
    });
    assert_eq!(
        Family::Librdkafka
            .consume(&cluster.bootstrap(), "single", 1)
            .len(),
        1
    );
    std::fs::rename(&away, &second).unwrap();
    eventually("the replica is in sync again", PATIENCE, || {
        (cluster.status(1)[0]["out_of_sync"] == 0).then_some(())
    });
    assert_eq!(cluster.nodes[1].ok(&["topic", "consume", "single"]), "1\n");
    until_records(first, 2);
}

#[test]
fn an_old_copy_of_a_second_data_folder_is_not_in_sync() {
    let disk = tempfile::tempdir().unwrap();
    let second = disk.path().join("second");
    let backup = disk.path().join("backup");
    let mut cluster = node_with_a_record(&[&format!("log.dirs={}", second.display())]);
    cluster.grow(3, &[]);
    assert!(cluster.nodes[0].stop());
    run_program(Command::new("cp").arg("-a").arg(&second).arg(&backup), "");
    cluster.nodes[0].restart();
    cluster.until_in_sync(3);
    produce(&cluster.nodes[1], "2\n");
    assert!(!cluster.nodes[0].log().contains("is a copy"));

    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&second).unwrap();
    std::fs::rename(&backup, &second).unwrap();
    cluster.nodes[0].restart();
    assert!(
        cluster.nodes[0].log().contains("returns as a new member"),
        "{}",
        cluster.nodes[0].log()
    );
    cluster.until_in_sync(3);
    until_records(&cluster.nodes[0], 2);
}

#[test]
fn a_backup_from_before_the_other_nodes_overwrites_nothing() {
    let mut cluster = node_with_a_record(&[]);
    back_up(&mut cluster.nodes[0]);
    cluster.grow(3, &[]);
    produce(&cluster.nodes[0], "2\n");
    restore(&mut cluster.nodes[0]);
    cluster.until_fenced(0);

    // The node does not serve on the copy until an operator says so, here by mistake.
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.signal("STOP"));
    let first = &mut cluster.nodes[0];
    let http = first.http.clone();
    let log = first.folder().join("node.log");
    let data = first.data();
    std::thread::scope(|scope| {
        scope.spawn(|| first.restart());
        until_logged(&log, "may have joined its cluster");
        let probes = [probe(&http, "/healthz"), probe(&http, "/readyz")];
        let status = Command::new(binary())
            .args(["cluster", "--http", &http, "status"])
            .output()
            .unwrap();
        run_program(
            Command::new(binary())
                .args(["cluster", "accept-copy"])
                .arg(&data),
            "",
        );
        assert!(
            String::from_utf8_lossy(&status.stderr).contains("the node is starting"),
            "{status:?}"
        );
        assert!(
            probes[0].contains(" 200 ") && probes[1].contains(" 503 "),
            "{probes:?}"
        );
    });
    cluster.nodes[1..]
        .iter()
        .for_each(|node| node.signal("CONT"));
    let first = &mut cluster.nodes[0];
    until_logged(&log, "is an old copy from before");
    assert!(!first.wait_for_success());
    let error = start_error(&["--data-dir", first.data().to_str().unwrap()]);
    assert!(error.contains("start node 1 with an empty"), "{error}");

    restore(first);
    let join = format!("cluster.join={}", cluster.nodes[1].cluster);
    cluster.nodes[0].restart_with(&join);
    until_copied(&cluster);
    until_records(&cluster.nodes[0], 2);
}

#[test]
fn lag_eligible_leaders_and_a_missing_majority_are_shown() {
    let settings = ["broker.session.timeout.ms=4000", NO_BALANCER];
    let mut cluster = node_with_a_record(&settings);
    cluster.grow(3, &settings);
    let first = &cluster.nodes[0];
    first.ok(&[
        "topic",
        "create",
        "strict",
        "--partitions",
        "1",
        "--config",
        "min.insync.replicas=3",
    ]);
    assert!(
        probe(&cluster.nodes[1].http, "/metrics")
            .contains("kafka_server_replicamanager_isrshrinks_total 0")
    );
    let paused = Instant::now();
    cluster.nodes[2].signal("STOP");
    // The acknowledgement waits until the node is fenced.
    produce(first, "2\n3\n");
    assert!(
        paused.elapsed() > Duration::from_millis(2_500),
        "the default session timeout was used"
    );

    let query = "SELECT node, lag_records, lag_bytes > 0 AS bytes, lag_seconds > 1 AS seconds FROM system.replicas \
        WHERE topic = 'numbers' AND NOT is_leader ORDER BY node";
    let expected = [
        json!({"node": 2, "lag_records": 0, "bytes": false, "seconds": false}),
        json!({"node": 3, "lag_records": 2, "bytes": true, "seconds": true}),
    ];
    assert_eq!(
        json_lines(&first.ok(&["sql", "-o", "json", "-c", query])),
        expected
    );
    let described = json_lines(&first.ok(&["topic", "describe", "strict", "-o", "json"]));
    assert_eq!(described[0]["partition_details"][0]["elr"], json!([3]));
    for (series, expected) in [
        ("kafka_server_replicamanager_underreplicatedpartitions", 2),
        ("kafka_server_replicamanager_underminisrpartitioncount", 1),
        ("kafka_controller_kafkacontroller_fencedbrokercount", 1),
    ] {
        let sum = || {
            cluster.nodes[..2]
                .iter()
                .map(|node| node.metric(series))
                .sum::<u64>()
        };
        eventually(&format!("{series} is {expected}"), PATIENCE, || {
            (sum() == expected).then_some(())
        });
    }
    check_missing_majority_is_shown(&mut cluster);
}

fn check_reads_warn(node: &Node) {
    for args in [
        ["topic", "consume", "numbers"],
        ["sql", "-c", "SELECT count(*) FROM numbers"],
    ] {
        let mut command = Command::new(binary());
        let output = command
            .env("MILLSTREAM_HTTP", &node.http)
            .args(args)
            .output()
            .unwrap();
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && !output.stdout.is_empty(),
            "{output:?}"
        );
        assert_eq!(
            warnings.matches("its records can be old").count(),
            1,
            "{output:?}"
        );
    }
}

/// Takes the majority from a cluster whose third node is paused.
fn check_missing_majority_is_shown(cluster: &mut Cluster) {
    let first = &cluster.nodes[0];
    cluster.nodes[1].signal("STOP");
    eventually("the status names the missing majority", PATIENCE, || {
        first
            .status("json")
            .contains("less than a majority of the voters")
            .then_some(())
    });
    eventually("the node is not ready", PATIENCE, || {
        probe(&first.http, "/readyz")
            .contains("not ready: this node has not reached a controller")
            .then_some(())
    });
    let error = first.fails(&["cluster", "status"]);
    assert!(error.contains("has not reached a controller"), "{error}");
    let metrics = probe(&first.http, "/metrics");
    assert!(metrics.contains("kind=\"no_majority\""), "{metrics}");
    for stale in [
        "\nkafka_brokers ",
        "offlinepartitionscount 0",
        "underreplicatedpartitions ",
    ] {
        assert!(!metrics.contains(stale), "{stale}");
    }
    assert!(
        first
            .fails(&["cluster", "remove", "2"])
            .contains("less than a majority")
    );
    assert!(
        first
            .fails(&["cluster", "remove", "9"])
            .contains("has no node 9")
    );
    assert!(probe(&first.http, "/healthz").contains(" 200 "));
    until_records(first, 3);
    check_reads_warn(first);
    assert!(!first.log().contains("openraft"), "{}", first.log());

    // The last node describes the cluster although the others are gone.
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster.nodes[2].signal("CONT");
    eventually("the last node names the missing majority", PATIENCE, || {
        let status = cluster.nodes[2].status("json");
        let answers: Vec<_> = json_lines(&status)
            .iter()
            .map(|row| row["answers"].clone())
            .collect();
        assert_eq!(answers, [false, false, true]);
        status
            .contains("less than a majority of the voters")
            .then_some(())
    });
}

#[test]
fn two_nodes_continue_after_all_three_were_killed() {
    let mut cluster = killed_at_once();
    restart_all(&mut cluster.nodes[1..]);
    until_records(&cluster.nodes[1], 1);
}

#[test]
fn offloaded_records_survive_a_failover_between_nodes_with_stores_of_their_own() {
    let settings = ["tier.interval.ms=100"];
    let mut cluster = node_with_a_record(&settings);
    cluster.grow(3, &settings);
    cluster.nodes[0].ok(&[
        "topic",
        "alter",
        "numbers",
        "--config",
        "remote.storage.enable=true",
    ]);
    let offload = ["tier", "offload", "numbers", "--drop-local"];
    eventually("the record is offloaded", PATIENCE, || {
        cluster.nodes[0].run_if_alive(&offload)
    });
    // Followers roll by themselves only when a segment is full or old.
    cluster.nodes[0].ok(&["topic", "alter", "numbers", "--config", "segment.ms=1"]);
    eventually(
        "the followers say that they keep their copies",
        PATIENCE,
        || {
            produce(&cluster.nodes[0], "2\n");
            cluster.nodes[0].ok(&offload);
            cluster.nodes[1..]
                .iter()
                .all(|node| node.log().contains("keeps its local copy"))
                .then_some(())
        },
    );
    let count = cluster.nodes[0]
        .ok(&["topic", "consume", "numbers"])
        .lines()
        .count();
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    until_records(&cluster.nodes[1], count);
}
