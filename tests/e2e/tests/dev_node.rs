//! `serve --dev`: its addresses, its end, and a mapped port. `tour.rs` runs the guide's fixture.

use crate::tour::markdown;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Family, binary, eventually, run_program};
use millstream_testing::own_address;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub const GUIDE: &str = "docs/guides/dev-node.md";
const TIMEOUT: Duration = Duration::from_secs(30);
/// Script of a shell that becomes the node. The tests themselves may run under `nohup`.
const NODE: &str = r#"exec env --default-signal=HUP "$0" serve --dev"#;
/// Script of a shell that is the node's parent.
const PARENT: &str = r#""$0" serve --dev & wait"#;

struct DevNode {
    shell: Child,
    printed: Value,
}

fn shell(script: &str, temporary: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", script]).arg(binary());
    command.env("TMPDIR", temporary).current_dir(temporary);
    command
}

impl DevNode {
    fn start(script: &str, temporary: &Path) -> Self {
        let mut command = shell(script, temporary);
        let mut shell = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        let mut output = BufReader::new(shell.stdout.as_mut().unwrap());
        output.read_line(&mut line).unwrap();
        let printed = serde_json::from_str(&line).expect("the node prints a line of JSON");
        Self { shell, printed }
    }

    fn text(&self, name: &str) -> &str {
        self.printed[name].as_str().unwrap()
    }

    fn run(&self, arguments: &str) {
        let mut command = Command::new(binary());
        command.env("MILLSTREAM_HTTP", self.text("http_url"));
        run_program(command.args(arguments.split(' ')), "");
    }

    fn signal(&self, name: &str) {
        let pid = self.printed["pid"].to_string();
        run_program(Command::new("kill").args(["-s", name, &pid]), "");
    }

    fn has_folder(&self) -> bool {
        Path::new(self.text("data_dir")).parent().unwrap().exists()
    }

    fn assert_runs(&self) {
        let url = format!("{}/readyz", self.text("http_url"));
        run_program(Command::new("curl").args(["-sSf", &url]), "");
        assert!(self.has_folder());
    }

    fn kill_shell(&mut self) {
        self.shell.kill().unwrap();
        self.shell.wait().unwrap();
    }

    fn close_output(&mut self) {
        drop(self.shell.stdout.take());
    }
}

impl Drop for DevNode {
    /// A node whose parent was the shell then ends by itself.
    fn drop(&mut self) {
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

fn entries(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap();
    let name = |entry: std::fs::DirEntry| entry.file_name().display().to_string();
    entries.map(Result::unwrap).map(name).collect()
}

/// Sends a request with a body. Returns the response's body, followed by its status.
fn send(method: &str, url: &str, headers: &[&str], body: &Value) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-w", "%{http_code}", "-X", method, url]);
    curl.args(headers.iter().flat_map(|header| ["-H", *header]));
    run_program(curl.args(["-d", &body.to_string()]), "")
}

fn advertise(http_url: &str, address: &Value) -> String {
    let url = format!("{http_url}/v1/dev/advertised");
    send("PUT", &url, &["content-type: application/json"], address)
}

#[test]
fn a_node_leaves_no_replication_slot() {
    let database = Database::start(Engine::Postgres);
    database.create_database("shop");
    database.sql("shop", "CREATE TABLE orders (id int PRIMARY KEY)");
    let temporary = tempfile::tempdir().unwrap();
    let mut node = DevNode::start(NODE, temporary.path());
    let url = database.url("shop");
    node.run(&format!(
        "connector create shop --type postgres-cdc --set tables=orders --set url={url}"
    ));
    let slots = || database.sql("shop", "SELECT count(*) FROM pg_replication_slots");
    assert_ne!(slots().trim(), "0");
    node.signal("TERM");
    assert!(node.shell.wait().unwrap().success());
    assert_eq!(slots().trim(), "0");
}

#[test]
fn data_and_its_backup_are_closed_to_other_users() {
    let temporary = tempfile::tempdir().unwrap();
    let script = format!("umask 022; mkdir backup; {NODE} --set tier.url=$PWD/backup");
    let node = DevNode::start(&script, temporary.path());
    node.run("topic create orders");
    let produce = [
        "topic",
        "produce",
        "orders",
        "--http",
        node.text("http_url"),
    ];
    run_program(Command::new(binary()).args(produce), "1\n");
    node.run("tier backup --start");
    node.run("tier backup");
    let backup = temporary.path().join("backup");
    for folder in ["millstream=cluster", "orders", node.text("data_dir")] {
        let mode = backup.join(folder).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{folder}");
    }
}

/// A forwarded port, with the bytes that went to the node and those that came back.
struct MappedPort {
    port: u16,
    passed: [Arc<Mutex<Vec<u8>>>; 2],
}

impl MappedPort {
    fn to(address: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mapped = Self {
            port: listener.local_addr().unwrap().port(),
            passed: Default::default(),
        };
        let address = address.to_owned();
        let passed = mapped.passed.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let node = TcpStream::connect(&address).unwrap();
                Self::forward(&client, &node, passed[0].clone());
                Self::forward(&node, &client, passed[1].clone());
            }
        });
        mapped
    }

    fn forward(from: &TcpStream, to: &TcpStream, passed: Arc<Mutex<Vec<u8>>>) {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                passed.lock().unwrap().extend(&buffer[..count]);
                if to.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Write);
        });
    }

    /// Returns for each direction whether `text` has passed since the last call.
    fn has_passed(&self, text: &str) -> [bool; 2] {
        self.passed.each_ref().map(|passed| {
            let bytes = std::mem::take(&mut *passed.lock().unwrap());
            String::from_utf8_lossy(&bytes).contains(text)
        })
    }
}

#[test]
fn clients_work_through_mapped_ports() {
    let temporary = tempfile::tempdir().unwrap();
    let node = DevNode::start(NODE, temporary.path());
    let kafka = MappedPort::to(node.text("bootstrap_servers"));
    let http = MappedPort::to(node.text("aws_endpoint_url").trim_start_matches("http://"));
    let http_url = format!("http://localhost:{}", http.port);
    for (host, port) in [("localhost", 0), ("", 1), ("0.0.0.0", 1), ("a:1", 1)] {
        let refusal = advertise(&http_url, &json!({"host": host, "port": port}));
        assert!(refusal.contains("expected a host name"), "{refusal}");
    }
    for port in [1, kafka.port] {
        let address = json!({"host": "127.0.0.1", "port": port});
        assert_eq!(advertise(&http_url, &address), "204");
    }
    let bootstrap = format!("127.0.0.1:{}", kafka.port);
    for (family, topic) in [(Family::Librdkafka, "c"), (Family::FranzGo, "go")] {
        let create = ["topic", "create", topic, "--http", &http_url];
        run_program(Command::new(binary()).args(create), "");
        let record = json!({"partition": 0, "key": null, "value": "b25lIHBlbg==", "headers": [], "timestamp": 1_700_000_000_000_i64});
        family.produce(&bootstrap, topic, "none", std::slice::from_ref(&record));
        let read = family.consume(&bootstrap, topic, 1);
        assert_eq!(read[0]["value"], record["value"]);
        assert_eq!(kafka.has_passed("one pen"), [true; 2], "{family:?}");
    }
    let headers = [
        "content-type: application/x-amz-json-1.0",
        "x-amz-target: AmazonSQS.CreateQueue",
        &format!("origin: {http_url}"),
    ];
    let created = send("POST", &http_url, &headers, &json!({"QueueName": "jobs"}));
    assert!(created.contains(&format!("\"{http_url}/")), "{created}");
    let query = [
        node.text("postgres_url"),
        "-XAtc",
        "SELECT count(*) FROM go",
    ];
    assert_eq!(run_program(Command::new("psql").args(query), ""), "1\n");
    let blocks = markdown::blocks(&markdown::read(GUIDE));
    let shown = blocks.iter().find(|block| block.language == "json");
    let shown: Value = serde_json::from_str(&shown.unwrap().text).unwrap();
    let names = |line: &Value| BTreeSet::from_iter(line.as_object().unwrap().keys().cloned());
    assert_eq!(names(&shown), names(&node.printed));
}

#[test]
fn another_node_keeps_its_advertised_address() {
    let node = millstream_e2e::Node::start(&[]);
    let address = json!({"host": "localhost", "port": 1});
    let refusal = advertise(&format!("http://{}", node.http), &address);
    assert!(
        refusal.contains("only a node of `serve --dev`"),
        "{refusal}"
    );
}

#[test]
fn no_signal_leaves_a_folder_for_ever() {
    let temporary = tempfile::tempdir().unwrap();
    let start = || DevNode::start(NODE, temporary.path());
    let first = start();
    let mut killed = start();
    killed.kill_shell();
    let folder = Path::new(killed.text("data_dir")).parent().unwrap();
    assert_eq!(folder.metadata().unwrap().permissions().mode() & 0o77, 0);
    let copy = "millstream-temporary-copy";
    let mut cp = Command::new("cp");
    run_program(
        cp.arg("-r").arg(folder).arg(temporary.path().join(copy)),
        "",
    );
    let nodes = [(first, "TERM"), (start(), "INT"), (start(), "HUP")];
    assert!(!killed.has_folder());
    for (mut node, signal) in nodes {
        node.assert_runs();
        node.signal(signal);
        assert!(node.shell.wait().unwrap().success(), "{signal}");
    }
    assert_eq!(entries(temporary.path()), [copy]);
}

#[test]
fn node_ends_with_its_test_and_not_before() {
    let temporary = tempfile::tempdir().unwrap();
    let start = |script| DevNode::start(script, temporary.path());
    let mut unread = start(PARENT);
    unread.close_output();
    let mut detached = start(PARENT);
    detached.kill_shell();
    let nohup = start(r#"exec nohup "$0" serve --dev"#);
    nohup.signal("HUP");
    let mut orphan = start(PARENT);
    orphan.close_output();
    orphan.kill_shell();
    let until_gone = |node: &DevNode| {
        eventually("the folder is gone", TIMEOUT, || {
            (!node.has_folder()).then_some(())
        });
    };
    until_gone(&orphan);
    for node in [unread, detached, nohup] {
        node.assert_runs();
        node.signal("TERM");
        until_gone(&node);
    }
}

#[test]
fn failed_start_removes_only_its_own_folder() {
    let temporary = tempfile::tempdir().unwrap();
    let own = temporary.path().join("own");
    std::fs::create_dir(&own).unwrap();
    std::fs::write(own.join("node.toml"), "data.dir = 'own'").unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let in_use = format!("--http {}", taken.local_addr().unwrap());
    for (variable, args, expected) in [
        ("", "--data-dir own", "cannot be used with"),
        ("", "--join 127.0.0.1:1", "cannot be used with"),
        ("", "--config own/node.toml", "data.dir names own"),
        ("MILLSTREAM_DATA_DIR=own", "", "data.dir names own"),
        (
            r"OTHER=$(printf '\377')",
            "--set log.dirs=own",
            "log.dirs names",
        ),
        (r"MILLSTREAM_NODE_ID=$(printf '\377')", "", "not UTF-8"),
        ("MILLSTREAM_CLUSTER_JOIN=a:1", "", "cluster.join names a:1"),
        ("", "--kafka 0.0.0.0", "--set allow.unauthenticated.remote"),
        ("", in_use.as_str(), "in use"),
    ] {
        let script = format!(r#"{variable} timeout 60 "$0" serve --dev {args}"#);
        let output = shell(&script, temporary.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && output.stdout.is_empty() && error.contains(expected),
            "{script}: {output:?}"
        );
        assert_eq!(entries(temporary.path()), ["own"]);
        assert_eq!(entries(&own), ["node.toml"]);
    }
}

/// Many fixtures wait only for the port.
#[test]
fn the_first_connection_can_create_a_topic() {
    // CreateTopics v2 with a timeout of 30 s, for the topic `t` with one partition and one replica.
    const REQUEST: &[u8] = b"\0\0\0\x24\0\x13\0\x02\0\0\0\x07\0\0\0\0\0\x01\0\x01t\
        \0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\x75\x30\0";
    let temporary = tempfile::tempdir().unwrap();
    let address = own_address();
    let mut command = shell(&format!("{NODE} --kafka {address}"), temporary.path());
    let _node = DevNode {
        shell: command.stdout(Stdio::null()).spawn().unwrap(),
        printed: Value::Null,
    };
    // Many attempts between the pauses, so that the connection comes before the node is ready.
    let mut stream = eventually("the port opens", TIMEOUT, || {
        (0..2_000).find_map(|_| TcpStream::connect(address).ok())
    });
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(REQUEST).unwrap();
    let mut response = [0; 21];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response[18..], b"t\0\0", "the name and the error code");
}
