//! Each refusal and each administrative change has one event in the audit log.

use crate::function_uses::GUEST;
use crate::listeners::TIMEOUT;
use crate::listeners::http::{Curl, USERS, all_requests, populate};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const CHANGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/listeners/audit.txt");
/// A change that separates the events of two requests.
const MARK: &str =
    r#"PATCH /v1/quotas {"entity": {"user": "mark"}, "limits": {"producer_byte_rate": 1}}"#;
/// Keeps a user below the 20 refusals per second that the log takes.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(55);

/// A client with an API token of the name `ci`.
struct Program {
    address: String,
    token: String,
}

impl Program {
    fn new(node: &Node, user: &str) -> Self {
        let token = node.ok(&["token", "create", "ci", "--user", user]);
        Self {
            address: node.http.clone(),
            token: token.trim().to_owned(),
        }
    }

    fn start(&self, request: &str) -> TcpStream {
        let words: Vec<&str> = request.splitn(3, ' ').collect();
        let body = words.get(2).copied().unwrap_or_default();
        let text = format!(
            "{} {} HTTP/1.0\r\nhost: localhost\r\nauthorization: Bearer {}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            words[0],
            words[1],
            self.token,
            body.len()
        );
        let mut stream = TcpStream::connect(&self.address).unwrap();
        // The first script waits for the engine, which compiles at a low priority.
        stream.set_read_timeout(Some(TIMEOUT * 10)).unwrap();
        stream.write_all(text.as_bytes()).unwrap();
        stream
    }

    fn send(&self, request: &str) -> (u16, String) {
        let mut text = String::new();
        self.start(request)
            .read_to_string(&mut text)
            .expect(request);
        let (head, body) = text.split_once("\r\n\r\n").expect(request);
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    /// Returns each event as `OUTCOME USER/TOKEN ACTION RESOURCE`.
    fn events(&self) -> Vec<String> {
        let (_, lines) = self.send("GET /v1/topics/__millstream_audit/records?decode=json");
        let event = |line: &str| {
            let record: Value = serde_json::from_str(line).unwrap();
            let [outcome, user, token, action, resource] =
                ["outcome", "user", "token", "action", "resource"]
                    .map(|name| record["value"][name].as_str().unwrap_or_default());
            format!("{outcome} {user}/{token} {action} {resource}")
        };
        lines.lines().map(event).collect()
    }

    /// Sends the requests in order, and returns the status and the events of each.
    fn observe(&self, requests: &[(&Self, String)]) -> Vec<(u16, Vec<String>)> {
        let mut statuses = Vec::new();
        assert_eq!(self.send(MARK).0, 204);
        for (program, request) in requests {
            let (status, _) = program.send(request);
            if status >= 400 {
                std::thread::sleep(REFUSAL_INTERVAL);
            }
            statuses.push(status);
            assert_eq!(self.send(MARK).0, 204);
        }
        let parts = eventually("the log has all marks", TIMEOUT, || {
            let events = self.events();
            let parts = events.split(|event| event.contains("\"mark\""));
            let parts = Vec::from_iter(parts.skip(1).map(<[String]>::to_vec));
            (parts.len() > requests.len()).then_some(parts)
        });
        statuses.into_iter().zip(parts).collect()
    }
}

/// Returns the requests of [`CHANGES`] for a name, each with its event.
fn changes(name: &str) -> Vec<(String, Option<String>)> {
    let text = std::fs::read_to_string(CHANGES).unwrap().replace('@', name);
    let change = |line: &str| {
        let (request, event) = line.split_once(" =>").unwrap();
        let request = if request.contains(" /") {
            request.to_owned()
        } else {
            format!("POST /v1/sql {}", json!({"query": request}))
        };
        (
            request,
            (!event.is_empty()).then(|| format!("changed root/ci{event}")),
        )
    };
    text.lines().skip(1).map(change).collect()
}

#[test]
fn changes_have_one_event_when_allowed_refused_or_abandoned() {
    let node = Node::start(&[USERS]);
    node.ok(&[
        "function",
        "deploy",
        "guest",
        GUEST,
        "--settings",
        r#"{"mode": "upper"}"#,
    ]);
    Curl::user(&node, "root").create_user("writer", "write");
    Curl::user(&node, "root").create_user("one", "none");
    let [root, one] = ["root", "one"].map(|user| Program::new(&node, user));
    let all = changes("x");
    let requests = all
        .iter()
        .flat_map(|(request, _)| [(&one, request.clone()), (&root, request.clone())]);
    let seen = root.observe(&Vec::from_iter(requests));
    let mut wrong = Vec::new();
    for ((request, event), pair) in all.iter().zip(seen.chunks(2)) {
        let is_refused = pair[0].0 >= 400
            && matches!(&pair[0].1[..], [event] if event.starts_with("denied one/ci"));
        if !is_refused || pair[1].0 >= 300 || pair[1].1 != event.as_slice() {
            wrong.push(format!("{request}: {pair:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // Either the abandoned request or its repetition makes the change.
    for (request, event) in changes("y") {
        let abandoned = root.start(&request);
        root.send("GET /healthz");
        drop(abandoned);
        let answer = root.send(&request);
        if let Some(event) = event {
            eventually(&format!("{event} after {answer:?}"), TIMEOUT, || {
                root.events().contains(&event).then_some(())
            });
        }
    }
}

#[test]
fn a_deletion_is_audited_although_its_client_hangs_up() {
    let node = Node::start(&[USERS]);
    let root = Program::new(&node, "root");
    for index in 0..16 {
        assert_eq!(
            root.send(&format!(r#"POST /v1/topics {{"name": "t{index}"}}"#))
                .0,
            201
        );
        let deletion = format!("DELETE /v1/topics/t{index}");
        let abandoned = root.start(&deletion);
        root.send("GET /healthz");
        drop(abandoned);
        root.send(&deletion);
    }
    eventually("each deletion has one event", TIMEOUT, || {
        let events = root.events();
        (events.iter().filter(|one| one.contains("DELETE")).count() == 16).then_some(())
    });
}

#[test]
fn every_route_audits_its_refusal_and_its_change() {
    // The example of a connector reads this folder.
    let node = Node::start(&[USERS, "connector.folders=/data"]);
    let curl = Curl::user(&node, "root");
    populate(&node, &curl);
    let [root, one] = ["root", "one"].map(|user| Program::new(&node, user));
    let all = all_requests(&curl);
    let mut requests = Vec::from_iter(all.iter().map(|request| (&one, request.clone())));
    // These change at most records, or the session that a token does not have.
    let reading = [
        "GET ",
        "/v1/session",
        "/v1/sql",
        "/v1/wait",
        "/test ",
        "/validate ",
        "/discover ",
        "/form ",
        "/dry-run ",
        "/compatibility",
        "/records {",
        "/resend {",
        "/events {",
        "POST /subjects/secret ",
        "\"dry_run\":true",
    ];
    let changing = all
        .iter()
        .filter(|request| !reading.iter().any(|part| request.contains(part)));
    let (deletions, others): (Vec<&String>, Vec<&String>) =
        changing.partition(|request| request.starts_with("DELETE"));
    requests.extend(
        others
            .into_iter()
            .chain(deletions)
            .map(|request| (&root, request.clone())),
    );
    let seen = root.observe(&requests);
    let mut wrong = Vec::new();
    for (index, ((_, request), (status, events))) in requests.iter().zip(&seen).enumerate() {
        let count = |outcome: &str| events.iter().filter(|one| one.starts_with(outcome)).count();
        let is_change = index >= all.len() && *status < 300;
        let is_right = match status {
            401 | 403 => events.len() == 1 && count("changed") == 0,
            // A request can change two things, such as the role and the password of a user.
            _ if is_change => {
                count("changed root/ci") > 0 && events.windows(2).all(|pair| pair[0] != pair[1])
            }
            _ => count("changed") == 0,
        };
        wrong.extend((!is_right).then(|| format!("{request}: {status} {events:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_use_of_a_revoked_token_names_the_token_of_the_revocation() {
    let node = Node::start(&[USERS]);
    Curl::user(&node, "root").create_user("ann", "write");
    let [root, ann] = ["root", "ann"].map(|user| Program::new(&node, user));
    let seen = root.observe(&[
        (&root, "DELETE /v1/tokens/ci".to_owned()),
        (&root, "DELETE /v1/tokens/ci?user=ann".to_owned()),
        (&ann, "GET /v1/topics".to_owned()),
    ]);
    assert_eq!(seen[0], (400, Vec::new()));
    let fingerprint = seen[1].1[0].split(['(', ')']).nth(1).unwrap();
    assert_eq!(
        seen[2],
        (
            401,
            vec![format!("login-failed ANONYMOUS/ login {fingerprint}")]
        )
    );
}

#[test]
fn every_way_to_destroy_data_has_an_event() {
    // The script creates a user, and sends Kafka's requests without a login.
    let node = Node::start(&["allow.anonymous.clients=true"]);
    node.check_with("destructions.py", &[&node.postgres]);
}
