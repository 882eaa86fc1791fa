//! Three busy nodes lose all their disks. The test runs the commands of the guide, while clients
//! keep running. Each restored cluster is the victim of the next round.
//!
//! `MILLSTREAM_TEST_MINIO` names a folder with `bin/minio`, which then replaces moto.

use super::{BACKUP, TIMEOUT, ok, script};
use millstream_e2e::{Cluster, Interactive, Moto, Node, eventually};

const GUIDE: &str = include_str!("../../../../docs/guides/disaster-recovery.md");

/// Runs the commands in the numbered steps of the guide, and returns their output. The script's
/// `verify` resumes the deployments.
fn follow_guide(node: &Node) -> String {
    let (_, section) = GUIDE.split_once("## Restore after a disaster\n\n").unwrap();
    let steps = section.split("\n\n").next().unwrap();
    let quoted = steps.split('`').skip(1).step_by(2);
    let commands = quoted.filter_map(|text| text.strip_prefix("millstream "));
    // Capitals stand for names, in steps for other kinds of deployments.
    let literal = commands.filter(|command| !command.contains(char::is_uppercase));
    let run = |command: &str| match command {
        "tier restore" => ok(node, "tier restore --yes"),
        command => ok(node, command),
    };
    literal.map(run).collect()
}

/// Waits until the consumer of the clients has received a record that its producer sends from now
/// on.
fn until_delivery(clients: &Interactive) {
    let last = |name: &str| {
        clients
            .seen()
            .iter()
            .filter_map(|line| line[name].as_u64())
            .max()
    };
    let sent = last("sent");
    eventually("the clients exchange a record", TIMEOUT, || {
        (last("received") > sent).then_some(())
    });
}

#[test]
fn one_command_brings_back_three_nodes() {
    let rounds = millstream_testing::scale();
    let objects = tempfile::tempdir().unwrap();
    let server = match std::env::var("MILLSTREAM_TEST_MINIO") {
        Ok(folder) => Moto::minio(folder.as_ref(), objects.path()),
        Err(_) => Moto::start(),
    };
    let data =
        std::fs::canonicalize(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples")).unwrap();
    let mut owned = Moto::settings(&server.address);
    owned.push(format!("connector.folders={}", data.display()));
    let mut settings = vec![
        BACKUP,
        "tier.backup.interval.ms=1000",
        "tier.interval.ms=500",
        "log.cleaner.backoff.ms=100",
        "offsets.topic.num.partitions=3",
        "transaction.state.log.num.partitions=3",
        "sasl.users=root:root-password",
        "super.users=User:root;User:ANONYMOUS",
    ];
    settings.extend(owned.iter().map(String::as_str));
    let run = |cluster: &Cluster, step: &str, more: &[String]| {
        let bootstrap = cluster.bootstrap();
        let mut args = vec![step, bootstrap.as_str(), cluster.nodes[2].http.as_str()];
        args.extend(more.iter().map(String::as_str));
        script(&args)
    };
    let mut cluster = Cluster::start(3, &settings);
    run(&cluster, "deploy", &[]);
    ok(
        &cluster.nodes[0],
        "acl create ann --operation read --group books",
    );
    let acls = ok(&cluster.nodes[0], "acl list");
    ok(&cluster.nodes[0], "topic create pulse -p 1");
    let clients = Interactive::script("backup.py", &["keep_running", &cluster.bootstrap()]);
    until_delivery(&clients);
    let mut first = 0;
    for round in 1..=rounds {
        let mut args = vec![first.to_string()];
        args.extend(cluster.nodes.iter().map(|node| node.pid().to_string()));
        let killed = run(&cluster, "write_and_kill", &args);
        // A checkpoint with an old topic keeps deployments paused, and the logs have its reason.
        for log in cluster.nodes.iter().map(Node::log) {
            let lines = log
                .lines()
                .filter(|line| line.contains("WARN millstream_backup"));
            lines.for_each(|line| println!("{line}"));
        }
        cluster.lose_disks();
        run(&cluster, "find_waiting", &[]);
        let printed = follow_guide(&cluster.nodes[1]);
        for words in ["waiting for a restore", "restored "] {
            assert!(printed.contains(words), "{printed}");
        }
        until_delivery(&clients);
        let restored = run(&cluster, "verify", &[]).as_u64().unwrap();
        assert!(
            Some(restored) >= killed["promised"].as_u64(),
            "{restored}: {killed}"
        );
        assert_eq!(ok(&cluster.nodes[0], "acl list"), acls);
        cluster.until_in_sync(3);
        let lost = killed["ages"][(restored - first) as usize].as_f64();
        println!(
            "round {round}: {restored} transactions; {:.1} s lost",
            lost.unwrap_or(0.0)
        );
        first = restored;
    }
}
