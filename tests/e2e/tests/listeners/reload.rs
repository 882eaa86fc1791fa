//! Certificates and users from a Kubernetes secret, which changes while the nodes run.

use super::http::Curl;
use super::{Keys, TIMEOUT};
use crate::pod::mount;
use millstream_e2e::{Cluster, Node, binary, eventually};
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

const OFTEN: &str = "ssl.reload.interval.ms=50";
const ROOT: &str = "root:root-password\n";

fn succeeds(command: &mut Command) -> bool {
    command.output().unwrap().status.success()
}

/// Returns whether the listeners for Kafka, HTTP and PostgreSQL accept a login.
fn logins(node: &Node, user: &str, password: &str) -> [bool; 3] {
    let list = |more: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["topic", "list"]).args(more);
        command.env("MILLSTREAM_USER", user);
        succeeds(command.env("MILLSTREAM_PASSWORD", password))
    };
    let url = format!("postgresql://{user}:{password}@{}/any", node.postgres);
    [
        list(&["--brokers", &node.kafka]),
        list(&["--http", &node.http]),
        succeeds(Command::new("psql").args([&url, "-Xwc", "SELECT 1"])),
    ]
}

/// Replaces the file of users, and waits until the node has loaded it.
fn replace_users(node: &Node, secret: &Path, users: &str) {
    let reloads = || node.log().matches("the users were reloaded").count();
    let before = reloads();
    mount(secret, &[("users", users)]);
    eventually("the file is loaded", TIMEOUT, || {
        (reloads() > before).then_some(())
    });
}

fn users_option(secret: &Path) -> String {
    mount(secret, &[("users", ROOT)]);
    format!("sasl.users.file={}/users", secret.display())
}

#[test]
fn last_good_file_of_users_applies_on_all_listeners() {
    let secret = tempfile::tempdir().unwrap();
    let secret = secret.path();
    let listener = "listeners=SASL_PLAINTEXT://127.0.0.1:0";
    let node = Node::start(&[listener, OFTEN, &users_option(secret)]);
    replace_users(&node, secret, &format!("{ROOT}ann:old"));
    assert_eq!(logins(&node, "ann", "old"), [true; 3]);
    replace_users(&node, secret, &format!("{ROOT}ann:new"));
    assert_eq!(logins(&node, "ann", "old"), [false; 3]);

    let problems = || Curl::user(&node, "root").expect(200, "GET /v1/cluster/problems");
    for (file, expected) in [
        (("other", ROOT), "a readable file"),
        (("users", "ann:newer\nhunter2"), "line 2 is malformed"),
        (("users", "# nobody\n"), "at least one user"),
    ] {
        mount(secret, &[file]);
        let found = eventually(expected, TIMEOUT, || {
            Some(problems()).filter(|found| found.contains(expected))
        });
        assert!(found.contains("users_file") && !found.contains("hunter2"));
        assert_eq!(logins(&node, "ann", "new"), [true; 3], "{expected}");
    }
    replace_users(&node, secret, ROOT);
    assert_eq!(logins(&node, "ann", "new"), [false; 3]);
    assert!(!problems().contains("users_file"));
}

#[test]
fn a_node_with_users_requires_them_on_its_local_listener() {
    let node = Node::start(&["sasl.users=root:root-password"]);
    node.ok(&["topic", "create", "t"]);
    for command in ["topic consume t", "topic create u", "topic delete t"] {
        let mut anonymous = Command::new(binary());
        anonymous.args(command.split(' '));
        let output = anonymous.args(["--brokers", &node.kafka]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("lacks the permission"), "{command}: {error}");
    }
    node.ok(&["topic", "delete", "t", "--brokers", &node.kafka]);
}

/// The tests of the broker's handlers have the connections of Kafka.
#[test]
fn no_session_or_token_outlives_its_password() {
    let secret = tempfile::tempdir().unwrap();
    let secret = secret.path();
    let mut node = Node::start(&[OFTEN, &users_option(secret)]);
    let root = Curl::user(&node, "root");
    replace_users(&node, secret, &format!("{ROOT}ann:in-the-file"));
    for (password, change) in [
        ("in-the-file", None),
        (
            "newer",
            Some((200, r#"PATCH /v1/users/ann {"password": "the-stored"}"#)),
        ),
        (
            "the-stored",
            Some((200, r#"PATCH /v1/users/ann {"password": "the-last"}"#)),
        ),
        ("the-last", Some((204, "DELETE /v1/users/ann"))),
    ] {
        let login = json!({"user": "ann", "password": password, "bearer": true});
        let session = Curl::new(&node, &[]).json(200, &format!("POST /v1/session {login}"));
        let token = root.json(201, r#"POST /v1/tokens {"name": "ci", "user": "ann"}"#);
        let bearers = [session, token]
            .map(|one| Curl::new(&node, &["--oauth2-bearer", one["token"].as_str().unwrap()]));
        if change.is_none() {
            node.kill_and_restart();
        }
        for bearer in &bearers {
            bearer.expect(200, "GET /v1/topics");
        }
        let mut psql = Command::new("psql")
            .args([
                "-XAtw",
                &format!("postgresql://ann:{password}@{}/any", node.postgres),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = psql.stdin.take().unwrap();
        let mut rows = BufReader::new(psql.stdout.take().unwrap()).lines();
        writeln!(input, "SELECT 1;").unwrap();
        assert_eq!(rows.next().unwrap().unwrap(), "1");

        match change {
            None => replace_users(&node, secret, &format!("{ROOT}ann:newer")),
            Some((status, request)) => drop(root.expect(status, request)),
        }
        for bearer in &bearers {
            bearer.expect(401, "GET /v1/topics");
        }
        writeln!(input, "SELECT 2;").unwrap();
        drop(input);
        assert!(rows.next().is_none(), "{password}");
        psql.wait().unwrap();
        if password == "newer" {
            // A user of the file can't be deleted.
            replace_users(&node, secret, ROOT);
        }
    }
}

#[test]
fn author_counts_as_deleted_when_no_node_has_it() {
    let secrets = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = secrets.each_ref().map(tempfile::TempDir::path);
    let nodes = vec![Node::start(&[OFTEN, &users_option(first)])];
    let mut cluster = Cluster { nodes };
    let data = cluster.nodes[0].data().display().to_string();
    let token = cluster.nodes[0].ok(&["cluster", "join-token", "--data-dir", &data]);
    cluster.nodes.push(Node::start(&[
        OFTEN,
        &users_option(second),
        &format!("cluster.join={}", cluster.nodes[0].cluster),
        &format!("cluster.join.token={}", token.trim()),
    ]));
    let node = &cluster.nodes[0];
    let [root, ann] = ["root", "ann"].map(|name| Curl::user(node, name));
    // With a role, permissions are enforced, so ann also needs the rights of an initial user.
    root.create_user("bob", "read-only");
    replace_users(node, first, &format!("{ROOT}ann:ann-password"));
    node.ok(&["topic", "create", "numbers"]);
    let mut names = (0..50).map(|number| format!("copy{number}"));
    let row = |name: &str| root.json(200, &format!("GET /v1/streams/{name}"));
    let on_second_node = names.find(|name| {
        let sql = format!("CREATE STREAM {name} AS SELECT _value FROM numbers");
        ann.expect(201, &format!("POST /v1/streams {}", json!({"sql": sql})));
        let running = eventually("the stream runs", TIMEOUT, || {
            Some(row(name)).filter(|row| row["state"] == "running")
        });
        running["node"] == 2
    });
    let name = on_second_node.unwrap();
    replace_users(node, first, ROOT);
    eventually("the stream is paused", TIMEOUT, || {
        (row(&name)["state"] == "paused").then_some(())
    });
}

#[test]
fn certificate_of_a_secret_is_replaced() {
    let keys = Keys::make();
    let secret = keys.path("secret");
    let issue = |name: &str| {
        let pem = std::fs::read_to_string(keys.path(name)).unwrap();
        let (key, chain) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
        mount(
            secret.as_ref(),
            &[("tls.key", key.trim()), ("tls.crt", chain)],
        );
    };
    issue("server.pem");
    let keystore = format!("ssl.keystore.location={secret}");
    let node = Node::start(&["listeners=SSL://127.0.0.1:0", OFTEN, &keystore]);
    let is_trusted = |authority: &str| {
        let mut command = Command::new(binary());
        command.args(["topic", "list", "--brokers", &node.kafka, "--ca-file"]);
        succeeds(command.arg(keys.path(authority)))
    };
    assert!(is_trusted("ca.pem"));
    issue("other-server.pem");
    eventually("the new certificate is used", TIMEOUT, || {
        is_trusted("other-ca.pem").then_some(())
    });
    assert!(!is_trusted("ca.pem"));
}
