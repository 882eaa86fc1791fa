//! Authentication and authorization on the HTTP listener, with curl as the client.

use crate::listeners::Keys;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Cluster, Node, eventually, run_program};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

pub const USERS: &str = "sasl.users=root:root-password";
const TIMEOUT: Duration = Duration::from_secs(60);

/// curl with a node's URL and fixed options.
pub struct Curl(String, Vec<String>);

impl Curl {
    pub fn new(node: &Node, options: &[&str]) -> Self {
        Self(
            format!("http://{}", node.http),
            options.iter().map(|word| (*word).to_owned()).collect(),
        )
    }

    pub fn user(node: &Node, name: &str) -> Self {
        Self::new(node, &["-u", &format!("{name}:{name}-password")])
    }

    /// `request` is the method, the path and optionally a JSON body, separated by spaces.
    pub fn command(&self, request: &str) -> Command {
        let words: Vec<&str> = request.splitn(3, ' ').collect();
        let mut command = Command::new("curl");
        command.args([
            "-sSN",
            "-m",
            "120",
            "--noproxy",
            "*",
            "-w",
            "\n%{http_code}\n",
            "-X",
            words[0],
        ]);
        command.args(&self.1).arg(format!("{}{}", self.0, words[1]));
        command.args(
            words
                .get(2)
                .into_iter()
                .flat_map(|body| ["-H", "content-type: application/json", "-d", body]),
        );
        command
    }

    pub fn send(&self, request: &str) -> (u16, String) {
        let output = run_program(&mut self.command(request), "");
        let (body, status) = output.trim_end().rsplit_once('\n').unwrap();
        (status.parse().unwrap(), body.to_owned())
    }

    #[track_caller]
    pub fn expect(&self, expected: u16, request: &str) -> String {
        let (status, body) = self.send(request);
        assert_eq!(status, expected, "{request}: {body}");
        body
    }

    #[track_caller]
    pub fn json(&self, expected: u16, request: &str) -> Value {
        serde_json::from_str(&self.expect(expected, request)).unwrap()
    }

    pub fn create_user(&self, name: &str, role: &str) {
        self.expect(
            201,
            &format!(
                "POST /v1/users/{name} {}",
                json!({"password": format!("{name}-password"), "role": role})
            ),
        );
    }
}

/// Creates a resource of every kind with the name `secret`, and the topic `open`, which the user
/// `one` may read.
pub fn populate(node: &Node, root: &Curl) {
    root.expect(
        400,
        r#"POST /v1/users/early {"password": "has all rights"}"#,
    );
    for (name, role) in [
        ("reader", "read-only"),
        ("writer", "write"),
        ("one", "none"),
    ] {
        root.create_user(name, role);
    }
    for topic in ["secret", "open"] {
        root.expect(
            201,
            &format!(r#"POST /v1/topics {{"name": "{topic}", "configs": {{"remote.storage.enable": "true"}}}}"#),
        );
        root.expect(
            200,
            &format!(r#"POST /v1/topics/{topic}/records {{"records": [{{"value": {{"a": 1}}}}]}}"#),
        );
        root.expect(
            200,
            &format!(r#"POST /v1/groups/{topic}/reset {{"topics": ["secret"], "to": "earliest", "create": true}}"#),
        );
    }
    root.expect(
        201,
        r#"POST /v1/streams {"sql": "CREATE STREAM secret WITH (topic = 'secret2') AS SELECT _value FROM secret"}"#,
    );
    root.expect(
        200,
        r#"POST /subjects/secret/versions {"schema": "\"string\""}"#,
    );
    root.expect(201, r#"POST /v1/buses {"name": "secret"}"#);
    root.expect(201, r#"POST /v1/tokens {"name": "secret"}"#);
    root.expect(201, &rule("secret", "secret", r#"{"topic": "secret3"}"#));
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "read",
        "--topic",
        "open",
        "--group",
        "open",
    ]);
}

fn rule(name: &str, input: &str, target: &str) -> String {
    let spec = format!(
        r#"{{"input": {{"topic": "{input}"}}, "pattern": {{"a": [1]}}, "target": {target}}}"#
    );
    format!(r#"POST /v1/rules {{"name": "{name}", "spec": {spec}}}"#)
}

/// Returns a request for every route of the OpenAPI document, with the route's example as its body.
pub fn all_requests(root: &Curl) -> Vec<String> {
    let mut requests = Vec::new();
    for (path, methods) in root.json(200, "GET /openapi.json")["paths"]
        .as_object()
        .unwrap()
    {
        let parts = path.split('/').map(|part| match part {
            "{verb}" => "pause",
            "rights" => "rights?name=open",
            "state" => "state?key=k",
            "{id}" | "{version}" | "{node}" => "1",
            _ if part.starts_with('{') => "secret",
            _ => part,
        });
        let path = parts.collect::<Vec<_>>().join("/");
        for (method, operation) in methods.as_object().unwrap() {
            let media = operation["requestBody"]["content"]
                .as_object()
                .and_then(|content| content.values().next());
            let body = media.map(|media| {
                format!(" {}", media["example"])
                    .replace("orders", "secret")
                    .replace("totals", "secret")
            });
            requests.push(format!(
                "{} {path}{}",
                method.to_uppercase(),
                body.unwrap_or_default()
            ));
        }
    }
    assert!(requests.len() > 90, "{requests:?}");
    requests
}

#[test]
fn every_route_needs_a_login_and_a_permission() {
    let node = Node::start(&[USERS]);
    let [root, reader, one] = ["root", "reader", "one"].map(|name| Curl::user(&node, name));
    populate(&node, &root);
    all_routes_refuse_unauthorized_users(&node);
    reader.expect(
        403,
        r#"POST /v1/streams {"sql": "CREATE STREAM copy AS SELECT _value FROM secret"}"#,
    );
    reader.expect(403, r#"POST /v1/sql {"query": "DROP STREAM secret"}"#);
    assert_eq!(one.json(200, "GET /v1/topics")[0]["name"], "open");
    assert_eq!(one.json(200, "GET /v1/groups/open")["offsets"], json!([]));
    one.expect(200, "GET /v1/topics/%6Fpen/records");
    assert_eq!(
        reader.json(200, "GET /v1/streams/secret")["may_change"],
        false
    );
    reader.expect(200, "GET /schemas/ids/1");
    reader.expect(200, "GET /metrics");
    deployments_need_their_topics(&node, &root);
    changes_and_refusals_are_audited(&root);
    for (topic, status) in [("*", 403), ("__millstream_audit", 200)] {
        node.ok(&[
            "acl",
            "create",
            "one",
            "--operation",
            "read",
            "--topic",
            topic,
        ]);
        one.expect(status, "GET /v1/topics/__millstream_audit/records");
    }
}

fn all_routes_refuse_unauthorized_users(node: &Node) {
    let [root, reader, one] = ["root", "reader", "one"].map(|name| Curl::user(node, name));
    let public = [
        "/",
        "/healthz",
        "/readyz",
        "/v1/session",
        "/v1/session/oidc",
        "/v1/session/oidc/callback",
    ];
    let harmless = [
        "POST /v1/session",
        "DELETE /v1/session",
        "POST /v1/rules/test",
        "GET /mode",
        "GET /openapi.json",
    ];
    let reading = [
        "GET ",
        "POST /v1/sql",
        "POST /compatibility",
        "POST /v1/dry-run",
        "POST /subjects/secret ",
    ];
    for request in all_requests(&root) {
        let is_in = |list: &[&str]| list.iter().any(|start| request.starts_with(start));
        if !public.iter().any(|path| request == format!("GET {path}")) {
            Curl::new(node, &[]).expect(401, &request);
        }
        if is_in(&harmless) {
            continue;
        }
        let (status, body) = one.send(&request);
        let is_list = request.starts_with("GET ")
            && !request.contains("secret")
            && !request.contains("/ids/");
        let is_filtered = is_list && status == 200 && !body.contains("secret");
        assert!(
            is_filtered || [403, 404].contains(&status),
            "{request}: {status} {body}"
        );
        if !is_in(&reading) {
            let (status, body) = reader.send(&request);
            // SQL may find a fault in the example before it knows the stream's topics.
            assert!(
                [403, 404].contains(&status)
                    || request.starts_with("POST /v1/streams {") && status == 400,
                "{request}: {status} {body}"
            );
        }
    }
}

fn deployments_need_their_topics(node: &Node, root: &Curl) {
    let [writer, one] = ["writer", "one"].map(|name| Curl::user(node, name));
    writer.expect(201, &rule("inside", "open", r#"{"topic": "new"}"#));
    let hook = rule(
        "outside",
        "open",
        r#"{"http": {"url": "http://127.0.0.1:9/"}}"#,
    );
    assert!(writer.expect(403, &hook).contains("needs an administrator"));
    writer.expect(
        403,
        &rule("leak", "__millstream_audit", r#"{"topic": "new"}"#),
    );
    writer.expect(
        403,
        r#"PATCH /v1/topics/open {"configs": {"remote.storage.enable": "false"}}"#,
    );
    for name in ["own", "mine", "rules.open.dead-letters"] {
        node.ok(&[
            "acl",
            "create",
            "one",
            "--operation",
            "all",
            "--topic",
            name,
        ]);
    }
    let own = |name, input| rule(name, input, r#"{"topic": "own"}"#);
    one.expect(403, &own("own", "secret"));
    one.expect(403, &own("secret", "open"));
    root.expect(201, &own("own", "secret"));
    root.expect(201, &own("own", "open"));
    one.expect(403, "POST /v1/rules/own/rollback {}");
    one.expect(403, "GET /v1/rules/own/logs");
    one.expect(403, &own("own", "open"));
    one.expect(201, &own("mine", "open"));
    one.expect(404, r#"POST /v1/wait {"names": ["rule/own"]}"#);
    let waited = one.json(200, r#"POST /v1/wait {"names": ["topic/own"]}"#);
    assert_eq!(waited["passed"], json!(["rule/mine"]));
    one.expect(201, &own("mine", "open"));
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "create",
        "--operation",
        "write",
        "--topic",
        "empty",
    ]);
    root.expect(201, r#"POST /v1/topics {"name": "empty"}"#);
    let view = r#"POST /v1/sql {"query": "CREATE MATERIALIZED VIEW empty AS SELECT count(*) AS n FROM open"}"#;
    assert!(
        one.expect(403, view)
            .to_lowercase()
            .contains("permission delete")
    );
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "all",
        "--topic",
        "secret2",
    ]);
    let conflict = one.expect(409, &view.replace("empty", "secret2"));
    assert!(
        conflict.contains("the stream of another user"),
        "{conflict}"
    );
}

fn changes_and_refusals_are_audited(root: &Curl) {
    root.expect(
        200,
        r#"PATCH /v1/topics/open {"configs": {"retention.ms": "987654321987"}}"#,
    );
    root.expect(204, "DELETE /v1/topics/open");
    let log = eventually("the deletion is audited", TIMEOUT, || {
        Some(root.send("GET /v1/topics/__millstream_audit/records").1)
            .filter(|log| log.contains("/v1/topics/open"))
    });
    for words in [
        ["writer", "changed", "rule:inside"],
        ["reader", "denied", "secret"],
        ["root", "set password", "user:one"],
    ] {
        assert!(
            log.lines()
                .any(|line| words.iter().all(|word| line.contains(word))),
            "{words:?}: {log}"
        );
    }
    assert!(
        log.contains("retention.ms") && !log.contains("987654321987"),
        "{log}"
    );
    assert!(!log.contains("-password") && !log.contains("mst_"), "{log}");
}

#[test]
fn sessions_survive_a_restart_and_end_with_their_credentials() {
    let mut node = Node::start(&[USERS]);
    let root = Curl::user(&node, "root");
    let jar = node.folder().join("cookies").display().to_string();
    root.create_user("ann", "write");
    let browser = Curl::new(&node, &["-b", &jar, "-c", &jar]);
    browser.expect(
        200,
        r#"POST /v1/session {"user": "ann", "password": "ann-password"}"#,
    );
    let token = browser.json(201, r#"POST /v1/tokens {"name": "ci"}"#);
    let program = Curl::new(
        &node,
        &["--oauth2-bearer", token["token"].as_str().unwrap()],
    );
    node.kill_and_restart();
    browser.expect(201, r#"POST /v1/topics {"name": "t"}"#);
    Curl::new(&node, &["-b", &jar, "-H", "origin: http://evil.example"])
        .expect(403, "DELETE /v1/topics/t {}");
    browser.expect(401, "POST /v1/streams/any/pause");
    program.expect(403, r#"POST /v1/tokens {"name": "longer"}"#);

    Curl::user(&node, "ann").expect(
        200,
        r#"POST /v1/topics/t/records {"records": [{"value": "before"}]}"#,
    );
    root.expect(200, r#"PATCH /v1/users/ann {"password": "another one"}"#);
    browser.expect(401, "GET /v1/topics");
    Curl::user(&node, "ann").expect(401, "GET /v1/topics");
    program.expect(401, "GET /v1/topics");

    let token = root.json(201, r#"POST /v1/tokens {"name": "ci", "user": "ann"}"#);
    let program = Curl::new(
        &node,
        &["--oauth2-bearer", token["token"].as_str().unwrap()],
    );
    let mut tail = program
        .command("GET /v1/topics/t/records?follow=true")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.next().unwrap().contains("before"));
    root.expect(204, "DELETE /v1/tokens/ci");
    root.expect(
        200,
        r#"POST /v1/topics/t/records {"records": [{"value": "after"}]}"#,
    );
    assert!(lines.next().unwrap().contains("log in again"));
    tail.wait().unwrap();
    program.expect(401, "GET /v1/topics");
}

#[test]
fn a_new_user_inherits_no_login_of_an_earlier_one() {
    let folder = tempfile::tempdir().unwrap();
    let users = folder.path().join("users");
    std::fs::write(&users, "ann:ann-password").unwrap();
    let mut node = Node::start(&[USERS, &format!("sasl.users.file={}", users.display())]);
    let [root, ann] = ["root", "ann"].map(|name| Curl::user(&node, name));
    let token = ann.json(201, r#"POST /v1/tokens {"name": "old"}"#);
    std::fs::write(&users, "other:password").unwrap();
    node.kill_and_restart();
    root.create_user("ann", "write");
    Curl::new(
        &node,
        &["--oauth2-bearer", token["token"].as_str().unwrap()],
    )
    .expect(401, "GET /v1/topics");

    root.expect(201, r#"POST /v1/topics {"name": "t"}"#);
    root.expect(
        200,
        r#"POST /v1/topics/t/records {"records": [{"value": "before"}]}"#,
    );
    let mut tail = ann
        .command("GET /v1/topics/t/records?follow=true")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.next().unwrap().contains("before"));
    root.expect(204, "DELETE /v1/users/ann");
    root.create_user("ann", "admin");
    root.expect(
        200,
        r#"POST /v1/topics/t/records {"records": [{"value": "after"}]}"#,
    );
    assert!(lines.next().unwrap().contains("log in again"));
    tail.wait().unwrap();
}

#[test]
fn a_thousand_wrong_passwords_are_throttled_and_lock_nobody_out() {
    let node = Node::start(&[USERS]);
    let (_, answers) =
        Curl::new(&node, &["-u", "root:guess"]).send("GET /v1/topics?attempt=[0-1000]");
    let count = |status| answers.lines().filter(|line| *line == status).count();
    assert!(
        (10..30).contains(&count("401")) && count("401") + count("429") == 1_000,
        "{answers}"
    );
    Curl::new(
        &node,
        &["-u", "root:root-password", "--interface", "127.0.0.2"],
    )
    .expect(200, "GET /v1/topics");
    assert!(!node.log().contains("guess"));
}

#[test]
fn a_forwarded_request_keeps_its_identity() {
    let cluster = Cluster::start(3, &[USERS]);
    let other = &cluster.nodes[1];
    Curl::user(other, "root").create_user("ann", "read-only");
    let forged =
        STANDARD.encode(r#"{"user": "root", "host": "127.0.0.1", "proof": "certificate"}"#);
    let forged = format!("millstream-identity: {forged}");
    Curl::new(other, &["-H", &forged]).expect(401, "GET /v1/topics");
    let ann = Curl::new(other, &["-H", &forged, "-u", "ann:ann-password"]);
    eventually("the other node knows ann", TIMEOUT, || {
        (ann.send("GET /v1/topics").0 == 200).then_some(())
    });
    // Two of the nodes pass events on to the leader of the bus.
    Curl::user(other, "root").expect(201, r#"POST /v1/buses {"name": "b"}"#);
    for node in &cluster.nodes {
        let ann = Curl::new(node, &["-H", &forged, "-u", "ann:ann-password"]);
        let refusal = ann.expect(403, "POST /v1/buses/b/events {}");
        assert!(refusal.contains(r#"user \"ann\""#), "{refusal}");
    }
}

#[test]
fn client_certificates_log_in_and_probes_need_none() {
    let keys = Keys::make();
    let node = Node::start(&[
        USERS,
        &format!(
            "listener.name.http.ssl.keystore.location={}",
            keys.path("server.pem")
        ),
        &format!("ssl.truststore.location={}", keys.path("ca.pem")),
        "listener.name.http.ssl.client.auth=requested",
        "http.probe.listener=127.0.0.1:0",
    ]);
    let secured = |option: &str, value: &str| {
        Curl(
            format!("https://{}", node.http),
            ["--cacert", &keys.path("ca.pem"), option, value]
                .map(str::to_owned)
                .into(),
        )
    };
    secured("-u", "root:root-password")
        .expect(201, r#"POST /v1/users/CN=client {"role": "read-only"}"#);
    let client = secured("--cert", &keys.path("client.pem"));
    client.expect(200, "GET /metrics");
    client.expect(403, "GET /v1/users");
    assert!(
        Curl::new(&node, &[])
            .expect(400, "GET /")
            .contains("https://")
    );
    let address = eventually("the probe listener is logged", TIMEOUT, || {
        Some(
            node.log()
                .split_once("the probe listener is at ")?
                .1
                .lines()
                .next()?
                .to_owned(),
        )
    });
    let probe = Curl(format!("http://{address}"), Vec::new());
    assert!(probe.expect(200, "GET /metrics").contains("# TYPE"));
    probe.expect(200, "GET /healthz");
    probe.expect(404, "GET /v1/topics");
}

#[test]
fn connectors_stay_below_their_folders() {
    let folder = tempfile::tempdir().unwrap();
    let allowed = folder.path().display();
    std::os::unix::fs::symlink("/etc", folder.path().join("link")).unwrap();
    std::os::unix::fs::symlink("/not/yet", folder.path().join("dangling")).unwrap();
    let node = Node::start(&[USERS, &format!("connector.folders={allowed}")]);
    let root = Curl::user(&node, "root");
    let create = |kind, settings| {
        format!(
            "POST /v1/connectors {}",
            json!({"name": "c", "type": kind, "topics": ["t"], "settings": settings})
        )
    };
    for end in ["/../a", "/link/passwd", "/dangling", "/new/../../a", "2/a"] {
        assert!(
            root.expect(
                403,
                &create("file", json!({"path": format!("{allowed}{end}")}))
            )
            .contains("connector.folders")
        );
    }
    root.expect(
        403,
        &create("object-store", json!({"url": format!("file://{allowed}2")})),
    );
    root.expect(
        201,
        &create("file", json!({"path": format!("{allowed}/new/a.csv")})),
    );
}

#[test]
fn only_administrators_import_schemas() {
    let node = Node::start(&[USERS]);
    node.ok(&["acl", "create", "one", "--operation", "all", "--topic", "t"]);
    Curl::user(&node, "root").create_user("one", "none");
    let one = Curl::user(&node, "one");
    for (status, id) in [(403, 9), (200, 0)] {
        let body = json!({"schema": "\"int\"", "id": id});
        one.expect(
            status,
            &format!("POST /subjects/t/versions?force=true {body}"),
        );
    }
    one.expect(403, r#"PUT /mode/t {"mode":"READONLY"}"#);
}

#[test]
fn a_reader_gets_the_versions_that_its_schemas_reference() {
    let node = Node::start(&[USERS]);
    let root = Curl::user(&node, "root");
    node.ok(&[
        "acl",
        "create",
        "one",
        "--operation",
        "read",
        "--topic",
        "open",
    ]);
    root.create_user("one", "none");
    let register = |subject: &str, schema: Value, references: Value| {
        let body =
            json!({"schemaType": "JSON", "schema": schema.to_string(), "references": references});
        root.json(200, &format!("POST /subjects/{subject}/versions {body}"))["id"].clone()
    };
    let to = |subject: &str| json!([{"name": subject, "subject": subject, "version": 1}]);
    let city = register("city", json!({"type": "string"}), json!([]));
    let later = register(
        "city",
        json!({"type": "string", "title": "later"}),
        json!([]),
    );
    register("address", json!({"$ref": "city"}), to("city"));
    register("open-value", json!({"$ref": "address"}), to("address"));
    let created = register("open-Created", json!({"title": "Created"}), json!([]));
    register("open-secrets", json!({"title": "Other"}), json!([]));
    let one = Curl::user(&node, "one");
    for (status, path) in [
        (200, "/subjects/address/versions/1?deleted=true"),
        (200, "/subjects/city/versions/1/schema"),
        (200, &format!("/schemas/ids/{city}")),
        (404, &format!("/schemas/ids/{later}")),
        (403, "/subjects/city/versions/2"),
        (200, &format!("/schemas/ids/{created}")),
        (200, "/subjects/open-Created/versions/latest"),
        (403, "/subjects/open-secrets/versions/1"),
        (403, "/subjects/city/versions/latest"),
        (403, "/subjects/absent/versions/1"),
    ] {
        one.expect(status, &format!("GET {path}"));
    }
    assert_eq!(one.json(200, "GET /schemas").as_array().unwrap().len(), 1);
    for (status, subject, schema) in [
        (200, "city", json!({"type": "string"})),
        (403, "city", json!({"type": "string", "title": "later"})),
        (403, "absent", json!({})),
    ] {
        let body = json!({"schemaType": "JSON", "schema": schema.to_string()});
        one.expect(status, &format!("POST /subjects/{subject} {body}"));
    }
}

#[test]
fn resending_and_emptying_need_rights_on_the_target() {
    let node = Node::start(&[USERS]);
    let root = Curl::user(&node, "root");
    root.create_user("reader", "read-only");
    node.ok(&["topic", "create", "orders", "-p", "1"]);
    root.expect(
        200,
        r#"POST /v1/topics/orders/records {"records": [{"value": "x"}]}"#,
    );
    let stream =
        "CREATE STREAM s WITH (on_error = 'dead-letter') AS SELECT _value::int AS n FROM orders";
    node.ok(&["stream", "create", stream]);
    node.ok(&["stream", "pause", "s"]);
    let reader = Curl::user(&node, "reader");
    let resend = r#"POST /v1/topics/s-dead-letters/resend {"all": true}"#;
    let listed = || {
        reader.json(
            200,
            "GET /v1/topics/s-dead-letters/records?dead_letters=true",
        )["dead_letter"]
            .clone()
    };
    reader.expect(403, resend);
    reader.expect(403, "DELETE /v1/topics/orders/records");
    let letter = listed();
    assert_eq!(
        (&letter["origin"]["topic"], &letter["sent"]),
        (&json!("orders"), &Value::Null)
    );
    assert_eq!(root.json(200, resend)["sent"], 1);
    assert_eq!(listed()["sent"]["user"], "root");
}
