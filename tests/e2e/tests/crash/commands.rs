//! Each command with several steps is interrupted after each step, and its node is killed.
//! `commands.txt` has the table.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(180);
const INTERRUPTED: &str = "a test interrupts it";
const COUNTER: &str = "export function process(record, out) {
    const count = (record.state.get() ?? 0) + 1;
    record.state.set(count);
    out.json({ n: count });
}";

#[test]
fn a_restarted_node_finishes_each_interrupted_command() {
    let mut node = Node::start_with_clock(&[]);
    restart(&mut node, true);
    let mut table = Table::new(&node);
    table.interrupt_all(&node);
    restart(&mut node, false);
    table.check_all(&[node]);
}

#[test]
#[ignore = "the same table on three nodes"]
fn other_nodes_finish_each_interrupted_command() {
    let mut cluster = Cluster::start(3, &["broker.session.timeout.ms=15000"]);
    for index in 0..3 {
        cluster.nodes[index].set_clock_ahead(Duration::ZERO);
        restart(&mut cluster.nodes[index], true);
        cluster.until_in_sync(3);
    }
    let mut table = Table::new(&cluster.nodes[0]);
    table.interrupt_all(&cluster.nodes[0]);
    for index in 1..3 {
        restart(&mut cluster.nodes[index], false);
        cluster.until_in_sync(3);
    }
    cluster.nodes[0].kill();
    cluster.until_fenced(0);
    table.check_all(&cluster.nodes[1..]);
}

fn restart(node: &mut Node, interrupts: bool) {
    node.kill();
    node.restart_with_variable(if interrupts {
        "MILLSTREAM_INTERRUPT=1"
    } else {
        "--unset=MILLSTREAM_INTERRUPT"
    });
}

fn post(node: &Node, request: &str) -> Result<String, String> {
    let (target, body) = request.split_once(' ').unwrap();
    let (path, format) = if target.starts_with('/') {
        (target, "json")
    } else {
        ("/", "x-amz-json-1.1")
    };
    let mut curl = Command::new("curl");
    curl.args(["-s", "--fail-with-body", "--noproxy", "*"]);
    curl.args(["-H", &format!("Content-Type: application/{format}")]);
    if path == "/" {
        curl.args(["-H", &format!("X-Amz-Target: AWSEvents.{target}")]);
    }
    curl.args(["-d", body, &format!("http://{}{path}", node.http)]);
    let output = curl.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then(|| text.clone()).ok_or(text)
}

struct Table {
    database: Database,
    text: String,
    /// The lines that run after the crash.
    checks: Vec<String>,
}

impl Table {
    fn new(node: &Node) -> Self {
        let database = Database::start(Engine::Postgres);
        database.create_database("shop");
        std::fs::write(node.folder().join("count.js"), COUNTER).unwrap();
        std::fs::write(node.folder().join("rows.csv"), "n\n1\n2\n").unwrap();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/crash/commands.txt");
        let text = std::fs::read_to_string(path).unwrap();
        Self {
            text: text.replace("$FOLDER", node.folder().to_str().unwrap()),
            database,
            checks: Vec::new(),
        }
    }

    fn interrupt_all(&mut self, node: &Node) {
        node.ok(&[
            "sql",
            "-c",
            "CREATE TABLE numbers (k text, n bigint) WITH (partitions = 1)",
        ]);
        node.ok(&[
            "sql",
            "-c",
            "INSERT INTO numbers VALUES ('a', 1), ('a', 2), ('a', 3)",
        ]);
        for case in self.text.clone().split("\n\n").skip(1) {
            let (head, lines) = case.split_once('\n').unwrap();
            let (name, first) = head.split_once(' ').unwrap_or((head, "0"));
            let cuts = first.parse::<u32>().unwrap()..;
            let variants = cuts.map(|cut| lines.replace('@', &format!("{name}_cut{cut}")));
            let count = variants
                .take_while(|lines| self.interrupt(node, lines))
                .count();
            println!("{name}: interrupted at {count} points");
            assert!(count > 0, "{name} was never interrupted");
        }
    }

    /// Runs a case up to its command, and returns whether that was interrupted.
    fn interrupt(&mut self, node: &Node, case: &str) -> bool {
        let mut lines = case.lines();
        let outcome = loop {
            let line = lines.next().unwrap();
            match line.strip_prefix("! ") {
                Some(command) => break self.run(node, command),
                None => self.check(node, line).unwrap(),
            }
        };
        if let Err(error) = &outcome {
            assert!(error.contains(INTERRUPTED), "{case}\n{error}");
        }
        for line in lines {
            match line.strip_prefix("? ") {
                Some(line) if outcome.is_err() => self.check(node, line).unwrap(),
                Some(_) => {}
                None => self.checks.push(line.to_owned()),
            }
        }
        outcome.is_err()
    }

    fn check_all(&self, nodes: &[Node]) {
        let node = &nodes[0];
        for kind in [
            "function",
            "stream",
            "connector",
            "rule",
            "delay",
            "schedule",
            "alert",
        ] {
            eventually("the commands finish", TIMEOUT, || {
                let listed = self.run(node, &format!("{kind} list")).ok()?;
                (!listed.contains("resetting") && !listed.contains("deleting")).then_some(())
            });
        }
        // The deletion of a queue counts as interrupted after a minute.
        for node in nodes {
            node.set_clock_ahead(Duration::from_secs(61));
        }
        eventually("the input is readable", TIMEOUT, || {
            self.run(node, "SELECT n FROM numbers").ok()
        });
        node.ok(&["sql", "-c", "INSERT INTO numbers VALUES ('a', 4)"]);
        let failures = self
            .checks
            .iter()
            .filter_map(|line| self.check(node, line).err());
        let failures = Vec::from_iter(failures);
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    fn check(&self, node: &Node, line: &str) -> Result<(), String> {
        if let Some(line) = line.strip_prefix("~ ") {
            eventually(line, TIMEOUT, || self.check(node, line).ok());
            return Ok(());
        }
        let (command, expected) = line.split_once(" -> ").unwrap_or((line, "has "));
        let outcome = self.run(node, command);
        let holds = match (expected.split_once(' '), &outcome) {
            (Some(("has", part)), Ok(text)) | (Some(("fails", part)), Err(text)) => {
                text.contains(part)
            }
            (_, Ok(text)) => expected.split(" or ").any(|one| one == text),
            (_, Err(_)) => false,
        };
        holds
            .then_some(())
            .ok_or_else(|| format!("{line}: {outcome:?}"))
    }

    /// Returns the output of a line. That of a query has its rows, with spaces between them.
    fn run(&self, node: &Node, line: &str) -> Result<String, String> {
        if let Some(sql) = line.strip_prefix("psql ") {
            return Ok(self.database.sql("shop", sql).trim().to_owned());
        }
        if let Some(request) = line.strip_prefix("post ") {
            return post(node, request);
        }
        let is_sql = line.starts_with(char::is_uppercase);
        let output = if line.starts_with("BEGIN") {
            let url = format!("postgresql://{}/any", node.postgres);
            Command::new("psql")
                .args(["-X", &url, "-c", line])
                .output()
                .unwrap()
        } else if is_sql {
            node.run(&["sql", "-c", line, "-o", "csv"])
        } else {
            let line = line.replace("$URL", &self.database.url("shop"));
            let words = Vec::from_iter(line.split(' ').map(|word| word.replace('+', " ")));
            node.run(&Vec::from_iter(words.iter().map(String::as_str)))
        };
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(Vec::from_iter(text.lines().skip(usize::from(is_sql))).join(" "))
    }
}
