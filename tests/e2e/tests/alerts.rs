//! The packaged alert rules in a real Prometheus: each becomes pending in its fault, and a rolling
//! restart leaves none.

use crate::bad_input::folders::SmallDisk;
use crate::cluster::recovery::probe;
use millstream_connect::testing::Server;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, binary, eventually, run_program};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(40);
const CRITICAL: &str = "MillstreamCriticalProblem";
const WARNING: &str = "MillstreamProblem";

#[test]
#[ignore = "needs Prometheus; `cargo xtask test --all` runs it"]
fn each_rule_becomes_pending_in_its_fault_and_none_fires_in_a_rolling_restart() {
    let store = tempfile::tempdir().unwrap();
    let bucket = store.path().join("bucket");
    let url = format!("tier.url=file://{}", bucket.display());
    let backup = ["tier.backup.enable=true", "tier.backup.interval.ms=2000"];
    let mut cluster = Cluster::start(3, &[&url, backup[0], backup[1], "tier.interval.ms=500"]);
    let mut disk = None;
    let mount = |folder: &Path| {
        let mounted = SmallDisk::mount(&folder.join("data"), "1000m");
        disk.insert(mounted).runner()
    };
    let small = Node::start_with_runner(mount, &[]);
    let mut prometheus = Prometheus::start(cluster.nodes.iter().chain([&small]));
    cli(&cluster.nodes[0], "topic create orders --partitions 1");
    create_stream(&cluster.nodes[0], "strict", "fail");
    create_stream(&cluster.nodes[0], "lenient", "skip");

    for index in 0..3 {
        let node = &mut cluster.nodes[index];
        assert!(node.stop());
        node.restart();
        cluster.until_in_sync(3);
    }
    prometheus.until_quiet();
    assert_eq!(
        prometheus.query(r#"count_over_time(ALERTS{alertstate="firing"}[1h])"#),
        json!([])
    );

    fail_deployments(&cluster.nodes[0], &mut prometheus);
    let lag = "group reset billing --topic orders --to earliest --create --yes";
    cli(&cluster.nodes[0], lag);
    prometheus.until_pending("MillstreamGroupLagGrows", "", || {
        produce(&cluster.nodes[0], "orders", &"{\"n\":1}\n".repeat(3_000));
    });
    retain_log(&cluster.nodes[0], &mut prometheus);
    fail_bucket(&cluster.nodes[0], &bucket, &mut prometheus);
    fill_disk(&small, &disk.unwrap(), &mut prometheus);
    fail_nodes(&mut cluster, &mut prometheus);

    let rules = std::fs::read_to_string(rules_file()).unwrap();
    let names = rules
        .lines()
        .filter_map(|line| line.split_once("- alert: "));
    let names: BTreeSet<String> = names.map(|(_, name)| name.to_owned()).collect();
    assert_eq!(prometheus.seen, names);
}

fn fail_deployments(node: &Node, prometheus: &mut Prometheus) {
    prometheus.until_pending("MillstreamRecordsFail", "", || {
        produce(node, "orders", "{\"n\":\"text\"}\n");
    });
    prometheus.until_pending(WARNING, "deployment_blocked", || {});
    cli(node, "stream pause strict");
    cli(node, "stream pause lenient");
    eventually("a pause on purpose is no problem", PATIENCE, || {
        (!prometheus.has(WARNING, "deployment_blocked")).then_some(())
    });
}

fn retain_log(node: &Node, prometheus: &mut Prometheus) {
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.sql("shop", "CREATE TABLE items (id serial PRIMARY KEY)");
    let url = database.url("shop");
    cli(
        node,
        &format!("connector create shop --type postgres-cdc --set url={url} --set tables=items"),
    );
    cli(node, "connector pause shop");
    let mut switches = 0..12;
    prometheus.until_pending("MillstreamSourceRetainsLog", "", || {
        database.sql("shop", "INSERT INTO items DEFAULT VALUES");
        if switches.next().is_some() {
            database.sql("shop", "SELECT pg_switch_wal()");
        }
    });
}

fn fail_bucket(node: &Node, bucket: &Path, prometheus: &mut Prometheus) {
    cli(
        node,
        "topic create cold --partitions 1 --config remote.storage.enable=true --config segment.bytes=1048576",
    );
    produce(node, "cold", "1\n");
    cli(node, "tier offload cold");
    std::fs::rename(bucket, bucket.with_extension("away")).unwrap();
    // A checkpoint can create the folder again in between.
    eventually("a file takes the place of the bucket", PATIENCE, || {
        let _ = std::fs::remove_dir_all(bucket);
        std::fs::write(bucket, "").ok()
    });
    let large = format!("{}\n", "x".repeat(300_000));
    prometheus.until_pending("MillstreamColdStorageBehind", "", || {
        produce(node, "cold", &large)
    });
    prometheus.until_pending(WARNING, "bucket_failing", || {});
    assert!(node.status("table").contains("millstream tier status"));
}

fn fill_disk(node: &Node, disk: &SmallDisk, prometheus: &mut Prometheus) {
    cli(node, "topic create orders --partitions 1");
    let mut allocate = Command::new("fallocate");
    run_program(allocate.args(["-l", "930m"]).arg(disk.path("large")), "");
    prometheus.until_pending(WARNING, "disk_almost_full", || {});
    disk.fill();
    prometheus.until_pending(CRITICAL, "folder_failed", || {
        let _ = node.run(&["topic", "create", "more"]);
    });
}

fn fail_nodes(cluster: &mut Cluster, prometheus: &mut Prometheus) {
    cli(
        &cluster.nodes[0],
        "topic create single --partitions 3 --replicas 1",
    );
    cli(
        &cluster.nodes[0],
        "topic create all --config min.insync.replicas=3",
    );
    cluster.nodes[2].kill();
    prometheus.until_pending("MillstreamDown", "", || {});
    prometheus.until_pending(WARNING, "node_down", || {});
    prometheus.until_pending(CRITICAL, "partitions_offline", || {});
    prometheus.until_pending(CRITICAL, "too_few_in_sync", || {});
    cluster.nodes[1].signal("STOP");
    prometheus.until_pending(CRITICAL, "no_majority", || {});
}

fn cli(node: &Node, line: &str) {
    node.ok(&Vec::from_iter(line.split(' ')));
}

fn produce(node: &Node, topic: &str, lines: &str) {
    let mut command = Command::new(binary());
    run_program(
        command.args(["topic", "produce", topic, "--http", &node.http]),
        lines,
    );
}

fn create_stream(node: &Node, name: &str, policy: &str) {
    let statement = format!(
        "CREATE STREAM {name} WITH (on_error = '{policy}') AS SELECT (_value->>'n')::bigint AS n FROM orders"
    );
    node.ok(&["stream", "create", &statement]);
}

fn rules_file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/operating/monitoring/alerts.yml")
}

struct Prometheus {
    server: Server,
    address: String,
    /// Rules that were pending.
    seen: BTreeSet<String>,
}

impl Prometheus {
    /// Returns once it has scraped all nodes.
    fn start<'a>(nodes: impl Iterator<Item = &'a Node>) -> Self {
        let installed = std::env::var("MILLSTREAM_TEST_PROMETHEUS").unwrap();
        let targets: Vec<&str> = nodes.map(|node| node.http.as_str()).collect();
        let config = json!({
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": [rules_file()],
            "scrape_configs": [{"job_name": "millstream", "static_configs": [{"targets": targets}]}],
        });
        let server = Server::start(move |folder, port| {
            std::fs::write(folder.join("prometheus.yml"), config.to_string()).unwrap();
            let mut command = Command::new(Path::new(&installed).join("bin/prometheus"));
            command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
            command.arg("--log.level=warn");
            command
        });
        let prometheus = Self {
            address: format!("127.0.0.1:{}", server.port()),
            server,
            seen: BTreeSet::new(),
        };
        eventually("Prometheus scrapes all nodes", PATIENCE, || {
            let sum = prometheus.query("sum(up)");
            (sum[0]["value"][1].as_str()?.parse::<usize>() == Ok(targets.len())).then_some(())
        });
        prometheus
    }

    fn query(&self, query: &str) -> Value {
        let escaped: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let answer = probe(
            &self.address,
            &format!("/api/v1/query?query={}", escaped.concat()),
        );
        let body = answer.split_once("\r\n\r\n").unwrap_or_default().1;
        serde_json::from_str::<Value>(body).unwrap_or_default()["data"]["result"].take()
    }

    /// An empty `kind` matches any.
    fn has(&self, rule: &str, kind: &str) -> bool {
        let query =
            format!(r#"ALERTS{{alertname="{rule}",alertstate="pending",kind=~"{kind}.*"}}"#);
        !self.query(&query)[0].is_null()
    }

    /// Repeats `fault` until the rule is pending.
    fn until_pending(&mut self, rule: &str, kind: &str, mut fault: impl FnMut()) {
        eprintln!("waiting for {rule} {kind}");
        eventually(&format!("{rule} {kind} is pending"), PATIENCE, || {
            fault();
            self.has(rule, kind).then_some(())
        });
        self.seen.insert(rule.to_owned());
    }

    /// The disk of the test's machine may really be almost full.
    fn until_quiet(&self) {
        eventually("no alert is pending", PATIENCE, || {
            (self.query(r#"ALERTS{kind!="disk_almost_full"}"#) == json!([])).then_some(())
        });
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.server.log());
            if std::net::TcpStream::connect(&self.address).is_ok() {
                eprintln!("alerts: {}", self.query("ALERTS"));
            }
        }
    }
}
