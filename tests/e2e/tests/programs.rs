//! The programs of connectors: who can start them, what they get, and what is left of them.

use crate::listeners::http::{Curl, USERS};
use millstream_e2e::{Node, eventually};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "hunter2-of-the-tap";

/// A folder with `tests/clients/tap.sh` as the program `tap`, and with its notes.
pub struct Installation(tempfile::TempDir);

/// The notes of the act `spawn`.
struct Run {
    folder: PathBuf,
    guard: String,
    program: String,
    /// A daemon without the run's environment, which only a living guard can find.
    disguised: String,
    /// A child, a child without the run's environment, and a daemon.
    children: Vec<String>,
}

impl Installation {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/tap.sh");
        std::os::unix::fs::symlink(script, folder.path().join("tap")).unwrap();
        Self(folder)
    }

    pub fn option(&self) -> String {
        format!("connector.programs={}", self.path("tap").display())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn notes(&self, name: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.path(name)).unwrap_or_default();
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// Creates the connector `c` with the act `spawn`, and waits for its processes.
    fn spawn(&self, node: &Node) -> Run {
        let _ = std::fs::remove_dir_all(self.path("first"));
        create(node, "c", "spawn");
        eventually("the program runs", TIMEOUT, || {
            self.path("first/run").exists().then_some(())
        });
        let mut notes = self.notes("first/run").into_iter();
        Run {
            folder: notes.next().unwrap().into(),
            guard: notes.next().unwrap(),
            program: notes.next().unwrap(),
            disguised: notes.next().unwrap(),
            children: notes.collect(),
        }
    }
}

fn settings(act: &str) -> Value {
    json!({"program": "tap", "tables": ["rows"], "config": {"act": act}, "secrets": {"key": SECRET}})
}

fn request(route: &str, kind: &str, settings: &Value) -> String {
    let body = match route {
        "/form" => json!({"type": kind, "program": settings["program"]}),
        _ => json!({"name": "c", "type": kind, "settings": settings}),
    };
    format!("POST /v1/connectors{route} {body}")
}

/// Returns every request that can start a program with these settings.
fn requests(settings: &Value) -> Vec<String> {
    let routes = ["", "/validate", "/discover", "/form"];
    let of_type = |kind| routes.map(|route| request(route, kind, settings));
    ["singer", "airbyte"].map(of_type).concat()
}

fn create(node: &Node, name: &str, act: &str) {
    let body = json!({"name": name, "type": "singer", "settings": settings(act)});
    Curl::user(node, "root").expect(201, &format!("POST /v1/connectors {body}"));
}

/// Waits until the status of a connector has this text, and returns it.
fn status_with(node: &Node, name: &str, text: &str) -> String {
    let root = Curl::user(node, "root");
    eventually(&format!("{name} shows {text:?}"), TIMEOUT, || {
        let (_, status) = root.send(&format!("GET /v1/connectors/{name}"));
        status.contains(text).then_some(status)
    })
}

fn is_alive(process: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

fn signal(name: &str, process: &str) {
    let status = Command::new("kill").args(["-s", name, process]).status();
    assert!(status.unwrap().success());
}

/// Returns the arguments or variables of a process.
fn words(file: &Path) -> Vec<String> {
    let text = std::fs::read(file).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.split_terminator('\0').map(str::to_owned).collect()
}

#[test]
fn only_an_administrator_starts_only_listed_programs() {
    let tap = Installation::new();
    let path = tap.path("tap").display().to_string();
    let refuses = |node: &Node, program: &str| {
        for request in requests(&json!({"program": program, "tables": ["rows"]})) {
            let answer = Curl::user(node, "root").expect(403, &request);
            assert!(answer.contains("connector.programs"), "{request}: {answer}");
        }
    };
    for node in [Node::start(&[]), Node::start(&[USERS])] {
        refuses(&node, "tap");
        refuses(&node, &path);
    }

    let mut node = Node::start(&[USERS, &tap.option()]);
    let others = [
        "sh",
        "/bin/sh",
        &path,
        "./tap",
        "tap/",
        "../tap",
        "tap --help",
        "tap;id",
        "TAP",
    ];
    for program in others {
        refuses(&node, program);
    }
    let root = Curl::user(&node, "root");
    for field in ["arguments", "args", "command", "env", "environment"] {
        let mut settings = settings("none");
        settings[field] = json!(["--help"]);
        root.expect(400, &request("", "singer", &settings));
    }
    root.create_user("ann", "write");
    for request in requests(&settings("none")) {
        Curl::user(&node, "ann").expect(403, &request);
    }
    assert_eq!(tap.notes("starts"), [""; 0]);

    for _ in 0..2 {
        let form = root.json(200, &request("/form", "singer", &settings("none")));
        assert_eq!(form["config"]["required"], json!(["account", "region"]));
    }
    assert_eq!(tap.notes("starts"), ["--about", "--format=json"]);

    // A stored connector does not allow its program either.
    create(&node, "c", "none");
    node.ok(&["wait", "c"]);
    assert!(node.stop());
    let starts = tap.notes("starts");
    node.restart_with("connector.programs=");
    status_with(&node, "c", "this node allows no programs");
    assert_eq!(tap.notes("starts"), starts);
}

#[test]
fn secrets_reach_a_program_only_in_its_private_file() {
    let tap = Installation::new();
    let variables =
        "env https_proxy=http://proxy MILLSTREAM_SECRET_OTHER=x AWS_SECRET_ACCESS_KEY=x";
    let runner = |_: &Path| variables.split(' ').map(str::to_owned).collect();
    let node = Node::start_with_runner(runner, &[USERS, &tap.option()]);
    let run = tap.spawn(&node);
    let process = Path::new("/proc").join(&run.program);
    let folder = run.folder.display();
    let mut given = words(&process.join("environ"));
    assert!(given.iter().any(|one| one == "https_proxy=http://proxy"));
    let passed = ["PATH=", "_PROXY=", "SSL_", "_CA_"];
    given.retain(|one| !passed.iter().any(|part| one.to_uppercase().contains(part)));
    given.sort();
    let expected = format!("HOME={folder} MILLSTREAM_RUN={folder} TMPDIR={folder}");
    assert_eq!(given.join(" "), expected);
    let arguments = words(&process.join("cmdline")).split_off(2);
    assert_eq!(
        arguments.join(" "),
        format!("--config {folder}/config.json --catalog {folder}/catalog.json")
    );
    assert!(
        std::fs::read_to_string(&arguments[1])
            .unwrap()
            .contains(SECRET)
    );
    assert_eq!(
        run.folder.metadata().unwrap().permissions().mode() & 0o777,
        0o700
    );
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        for file in ["cmdline", "environ"] {
            // The test's own requests have the secret in their arguments.
            let words = words(&entry.path().join(file));
            let is_test = words.first().is_some_and(|name| name == "curl");
            assert!(is_test || !words.concat().contains(SECRET), "{words:?}");
        }
    }

    create(&node, "teller", "tell");
    let status = status_with(&node, "teller", "exit code 3");
    let logs = node.ok(&["connector", "logs", "teller"]);
    for text in [&status, &logs] {
        assert!(text.contains("my settings are"), "{text}");
    }
    for text in [status, logs, node.log()] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
fn nothing_of_a_run_outlives_its_end() {
    let tap = Installation::new();
    let mut node = Node::start(&[USERS, &tap.option()]);
    let ends = [
        "exit",
        "kill the program",
        "pause",
        "delete",
        "kill the guard",
        "freeze the guard and pause",
        "stop the node",
        "kill the node",
        "kill the guard and the node",
    ];
    for end in ends {
        let run = tap.spawn(&node);
        let mut processes = [&run.guard, &run.program, &run.disguised].to_vec();
        processes.extend(&run.children);
        assert!(processes.iter().all(|id| is_alive(id)), "{end}");
        match end {
            "exit" => std::fs::write(tap.path("first/exit"), "").unwrap(),
            "kill the program" => signal("KILL", &run.program),
            "pause" | "delete" => drop(node.ok(&["connector", end, "c"])),
            "kill the guard" => signal("KILL", &run.guard),
            "freeze the guard and pause" => {
                signal("STOP", &run.guard);
                node.ok(&["connector", "pause", "c"]);
            }
            "stop the node" => assert!(node.stop()),
            "kill the node" => node.kill(),
            _ => {
                node.signal("STOP");
                signal("KILL", &run.guard);
                node.kill_and_restart();
            }
        }
        if end.contains("guard") {
            signal("KILL", &run.disguised);
        }
        eventually(&format!("nothing is left after: {end}"), TIMEOUT, || {
            (!run.folder.exists() && !processes.iter().any(|id| is_alive(id))).then_some(())
        });
        if ["stop the node", "kill the node"].contains(&end) {
            node.restart();
        }
        if end != "delete" {
            node.ok(&["connector", "delete", "c"]);
        }
    }
}

#[test]
fn a_program_beyond_its_limits_keeps_its_rows_and_stops_nothing_else() {
    let tap = Installation::new();
    let node = Node::start(&[USERS, &tap.option(), "node.memory.bytes=536870912"]);
    let cases = [
        ("long-line", "printed a line of more than 16777216 bytes"),
        ("half-line", "a signal"),
        ("flood-stderr", "the last words"),
        ("grow", "raise node.memory.bytes"),
    ];
    for (act, error) in cases {
        create(&node, act, act);
        status_with(&node, act, error);
        node.ok(&["connector", "delete", act]);
        let keys = node.ok(&["topic", "consume", &format!("{act}.rows"), "-f", "%k\n"]);
        assert!(keys.contains('1'), "{act}: {keys}");
    }
    create(&node, "good", "none");
    node.ok(&["wait", "good"]);
}

#[test]
fn four_long_runs_keep_a_fifth_waiting_but_no_discovery() {
    let tap = Installation::new();
    let node = Node::start(&[USERS, &tap.option()]);
    let has_started = |count| {
        eventually("the programs run", TIMEOUT, || {
            (tap.notes("hanging").len() >= count).then_some(())
        });
    };
    for name in ["a", "b", "d", "e"] {
        create(&node, name, "hang");
    }
    has_started(4);
    create(&node, "fifth", "hang");
    // A run registers the schema of its topic before it starts the program.
    status_with(&node, "fifth", "fifth.rows");
    for route in ["/form", "/discover", "/validate"] {
        Curl::user(&node, "root").expect(200, &request(route, "singer", &settings("none")));
    }
    assert_eq!(tap.notes("hanging").len(), 4);
    node.ok(&["connector", "pause", "a"]);
    has_started(5);
}
