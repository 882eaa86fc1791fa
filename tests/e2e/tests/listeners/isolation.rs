//! One user cannot harm the others: shares of queries and connections, byte quotas, and the join
//! token.

use crate::listeners::TIMEOUT;
use crate::listeners::addresses::{HEALTH, ask};
use crate::listeners::http::{Curl, USERS};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Node, binary, clients_folder, eventually, run_program};
use serde_json::json;
use std::io::Read;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

const ENDLESS: &str = "SELECT sum(value % 7) FROM generate_series(1, 1000000000000)";

fn sql(query: &str) -> String {
    format!("POST /v1/sql {}", json!({"query": query}))
}

/// Creates the topic `t`, and the users ann and bob, who may write.
fn populate(node: &Node) -> [Curl; 3] {
    let users = ["root", "ann", "bob"].map(|name| Curl::user(node, name));
    users[0].create_user("ann", "write");
    users[0].create_user("bob", "write");
    node.ok(&["topic", "create", "t", "--partitions", "1"]);
    users
}

fn spawn(mut command: Command) -> Child {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn output(child: Child) -> String {
    let output = child.wait_with_output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn psql(node: &Node, user: &str, query: &str) -> Child {
    let mut command = Command::new("psql");
    let url = format!("postgresql://{user}:{user}-password@{}/any", node.postgres);
    command.args(["-XAtw", &url, "-c", query]);
    spawn(command)
}

/// Runs Python code with `kafka`, the module of librdkafka, and the node's address in `servers`.
fn python(node: &Node, code: &str) {
    let start = format!(
        "import confluent_kafka as kafka\nservers = {{'bootstrap.servers': '{}'}}",
        node.kafka
    );
    run_program(
        Command::new(clients_folder().join("python/bin/python")).arg("-"),
        &format!("{start}\n{code}"),
    );
}

fn until_queries(root: &Curl, count: usize) {
    eventually(&format!("{count} endless queries run"), TIMEOUT, || {
        let listed = root.expect(200, &sql("SHOW QUERIES"));
        (listed.matches(ENDLESS).count() == count).then_some(())
    });
}

#[test]
fn queries_wait_for_their_share_and_end_with_their_user() {
    let node = Node::start(&[USERS, "sql.concurrency=2"]);
    let [root, ann, bob] = populate(&node);
    let start = |count: usize, child: Child| {
        until_queries(&root, count);
        child
    };
    let of_ann = || spawn(ann.command(&sql(ENDLESS)));
    let cancel = |position: usize| {
        let listed = ann.expect(200, &sql("SHOW QUERIES"));
        let mut endless = listed.lines().filter(|line| line.contains(ENDLESS));
        let row: serde_json::Value = serde_json::from_str(endless.nth(position).unwrap()).unwrap();
        ann.expect(200, &sql(&format!("CANCEL QUERY {}", row["id"])));
    };
    let running = start(1, of_ann());
    let waiting = start(2, of_ann());
    let panels = [(); 20].map(|()| spawn(ann.command(&sql("SELECT 42 AS answer"))));
    // The queries of ann wait for her share, and leave a slot for bob.
    bob.expect(200, &sql("SELECT 1"));
    eventually("the panels wait", TIMEOUT, || {
        let listed = root.expect(200, &sql("SHOW QUERIES"));
        (listed.matches("SELECT 42").count() == 20).then_some(())
    });
    cancel(1);
    assert!(output(waiting).contains("cancel"));
    cancel(0);
    assert!(output(running).contains("cancel"));
    for panel in panels.map(output) {
        assert!(panel.contains(r#"{"answer":42}"#), "{panel}");
    }
    let of_ann = start(1, of_ann());
    let of_bob = start(2, psql(&node, "bob", ENDLESS));
    node.ok(&["user", "delete", "ann"]);
    assert!(output(of_ann).contains("was deleted"));
    node.ok(&["user", "delete", "bob"]);
    assert!(output(of_bob).contains("log in again"));
    until_queries(&root, 0);
}

#[test]
fn postgres_sessions_have_shares() {
    let node = Node::start(&[USERS, "postgres.max.connections=2"]);
    let [root, ..] = populate(&node);
    let of_ann = psql(&node, "ann", ENDLESS);
    until_queries(&root, 1);
    assert!(output(psql(&node, "ann", "SELECT 1")).contains("its share"));
    let of_bob = psql(&node, "bob", ENDLESS);
    until_queries(&root, 2);
    // Connections that never log in fill the rest of the listener.
    let _silent = [(); 130].map(|()| TcpStream::connect(&node.postgres).unwrap());
    assert_eq!(output(psql(&node, "root", "SELECT 1")), "1\n");
    drop(node);
    drop([of_ann, of_bob].map(output));
}

/// Repeats a request on new connections, which stay open, until it gets status 429.
fn fill(node: &Node, user: &str, request: &str, body: &str) -> Vec<TcpStream> {
    let login = STANDARD.encode(format!("{user}:{user}-password"));
    let request = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Basic {login}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let open = || {
        let (stream, response) = ask(&node.http, request.as_bytes(), "\r\n\r\n");
        let status = response.split(' ').nth(1);
        assert!(matches!(status, Some("200" | "429")), "{response:?}");
        (status == Some("200")).then_some(stream)
    };
    std::iter::from_fn(open).collect()
}

#[test]
fn http_connections_have_shares_and_health_checks_pass() {
    // HTTP may use a sixteenth of the files, and users three quarters of that.
    let limited = ["sh", "-c", "ulimit -n 1024 && exec \"$@\"", "sh"];
    let node = Node::start_with_runner(|_| limited.map(str::to_owned).to_vec(), &[USERS]);
    let [root, _, bob] = populate(&node);
    let tails = fill(&node, "ann", "GET /v1/topics/t/records?follow=true", "");
    assert_eq!(tails.len(), 24);
    let mut silent = [(); 45].map(|()| TcpStream::connect(&node.http).unwrap());
    assert!(ask(&node.http, HEALTH, "ok\n").1.contains("ok\n"));
    // The health check has not waited for the timeout of all silent connections.
    silent[44].set_nonblocking(true).unwrap();
    silent[44].read(&mut [0]).unwrap_err();
    bob.expect(200, "GET /v1/topics");
    root.expect(204, "DELETE /v1/users/ann");
    for mut tail in tails {
        let mut rest = String::new();
        tail.read_to_string(&mut rest).unwrap();
        assert!(rest.contains("was deleted"), "{rest}");
    }
}

#[test]
fn a_user_gets_half_of_the_free_follow_queries() {
    let node = Node::start(&[USERS]);
    populate(&node);
    let query = r#"{"query": "SELECT _value FROM t"}"#;
    let held = ["ann", "bob"].map(|user| fill(&node, user, "POST /v1/sql/follow", query));
    assert_eq!(held.each_ref().map(Vec::len), [32, 16]);
}

/// Checks that the requests wait for a quota that is used up, and finish once it is deleted.
/// `meanwhile` runs while they wait.
fn wait_for_quota(node: &Node, quota: &str, mut requests: Vec<Child>, meanwhile: impl Fn()) {
    for _ in 0..10 {
        meanwhile();
    }
    for (index, request) in requests.iter_mut().enumerate() {
        assert_eq!(
            request.try_wait().unwrap(),
            None,
            "request {index} has passed {quota}"
        );
    }
    node.ok(&["quota", "delete", quota, "--user", "ann"]);
    for request in requests {
        let output = output(request);
        assert!(!output.to_lowercase().contains("error"), "{output}");
    }
}

#[test]
fn byte_quotas_apply_to_http_and_sql() {
    let node = Node::start(&[
        USERS,
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
    ]);
    let [root, ann, bob] = populate(&node);
    root.expect(201, r#"POST /v1/buses {"name": "b"}"#);
    let value = "x".repeat(20_000);
    let produce = format!(
        "POST /v1/topics/t/records {}",
        json!({"records": [{"value": value}]})
    );
    let insert = "INSERT INTO t (_value) SELECT repeat('x', 20000)";
    let event = json!({"specversion": "1.0", "id": "1", "source": "/", "type": "t", "data": value});
    let mut put = ann.command("POST /v1/buses/b/events");
    put.args([
        "-H",
        "content-type: application/cloudevents+json",
        "-d",
        &event.to_string(),
    ]);
    let of_bob = || drop(bob.expect(200, &sql(insert)));
    of_bob();
    let resend = r#"POST /v1/topics/t/resend {"records": [{"partition": 0, "offset": 0}]}"#;

    node.ok(&["quota", "set", "producer_byte_rate", "100", "--user", "ann"]);
    let writes = vec![
        spawn(ann.command(&produce)),
        spawn(put),
        spawn(ann.command(resend)),
        spawn(ann.command(&sql(insert))),
        psql(&node, "ann", insert),
    ];
    wait_for_quota(&node, "producer_byte_rate", writes, of_bob);

    node.ok(&["quota", "set", "consumer_byte_rate", "100", "--user", "ann"]);
    let select = "SELECT _value FROM t LIMIT 1";
    let reads = vec![
        spawn(ann.command("GET /v1/topics/t/records?limit=1")),
        spawn(ann.command(&sql(select))),
        psql(&node, "ann", select),
    ];
    wait_for_quota(&node, "consumer_byte_rate", reads, of_bob);

    // A Kafka client uses up the quota, of which the small request alone would need little.
    node.ok(&[
        "quota",
        "set",
        "producer_byte_rate",
        "1000",
        "--user",
        "ann",
    ]);
    python(&node, "producer = kafka.Producer(servers | {'security.protocol': 'SASL_PLAINTEXT', 'sasl.mechanisms': 'SCRAM-SHA-256', 'sasl.username': 'ann', 'sasl.password': 'ann-password'})
producer.produce('t', b'x' * 100000)
assert producer.flush(60) == 0");
    let small = spawn(ann.command(r#"POST /v1/topics/t/records {"records": [{"value": "x"}]}"#));
    wait_for_quota(&node, "producer_byte_rate", vec![small], of_bob);
}

#[test]
fn stored_users_make_the_join_token_necessary() {
    let mut node = Node::start(&[]);
    python(&node, "from confluent_kafka import admin
client = admin.AdminClient(servers)
scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_256, 4096)
client.alter_user_scram_credentials([admin.UserScramCredentialUpsertion('ann', scram, b'ann-password')])['ann'].result()");
    let ann = Curl::user(&node, "ann");
    let until_audited = |outcome: &str, count: usize| {
        eventually("the join is audited", TIMEOUT, || {
            let log = ann.send("GET /v1/topics/__millstream_audit/records").1;
            let joins = log
                .lines()
                .filter(|line| line.contains("join") && line.contains(outcome));
            (joins.count() >= count).then_some(())
        });
    };
    for attempt in 1..=2 {
        let mut command = Command::new("timeout");
        command.arg("60").arg(binary()).args([
            "serve",
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
            "--join",
            &node.cluster,
        ]);
        command
            .arg("--data-dir")
            .arg(node.folder().join("intruder"));
        let refusal = output(spawn(command));
        assert!(refusal.contains("needs a token"), "{refusal}");
        until_audited("denied", attempt);
        node.kill_and_restart();
    }
    let token = node.ok(&[
        "cluster",
        "join-token",
        "--data-dir",
        &node.data().display().to_string(),
    ]);
    let _member = Node::start(&[
        &format!("cluster.join={}", node.cluster),
        &format!("cluster.join.token={}", token.trim()),
    ]);
    until_audited("changed", 1);
}
