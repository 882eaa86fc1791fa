//! Runs every command in the README's `sh` blocks in order, in an empty folder, and compares the output with the `text`
//! block that follows.
//!
//! The commands use the default ports (9092, 9080, 5432, 9000). To avoid conflicts with other programs, they run in their own
//! network namespace, since other ports would change the printed output. Commands that install or build (`function
//! build`) run outside the namespace, because they may need to download. `kafka-console-consumer` is replaced by the
//! Java class that Apache's script starts, and `moto_server` is the copy that the other tests use.
//!
//! Each command runs once, immediately after the previous one has returned, as if the whole block was pasted.

pub mod network;
pub mod readme;

use millstream_e2e::{binary, clients_folder};
use network::Network;
use readme::{Block, blocks, commands};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// Reason for skipping the commands that use the background jobs of a single shell.
const THREE_NODES: &str = "tests/cluster.rs runs the whole block in one shell";

/// README commands that this test does not run, with the reason. A command that is no longer in the README fails the
/// test.
const NOT_RUN: [(&str, &str); 15] = [
    ("millstream serve --data-dir a &", THREE_NODES),
    ("millstream serve --data-dir b --kafka 127.0.0.1:9192 --http 127.0.0.1:9180 --join 127.0.0.1:9093 &", THREE_NODES),
    ("millstream serve --data-dir c --kafka 127.0.0.1:9292 --http 127.0.0.1:9280 --join 127.0.0.1:9093 &", THREE_NODES),
    ("export MILLSTREAM_HTTP=127.0.0.1:9280", THREE_NODES),
    ("millstream topic create numbers && seq 1000 | millstream topic produce numbers", THREE_NODES),
    ("millstream cluster status --wait", THREE_NODES),
    ("kill -9 %1", THREE_NODES),
    ("millstream topic consume numbers | wc -l", THREE_NODES),
    (
        "cargo run -- demo        # every part of the platform on real data: all departures from New York in 2013",
        "tests/demo.rs runs it and judges what it prints",
    ),
    (
        "cargo xtask test         # every test, against real clients, which it installs first (it needs Python, Node, Go, Java and Maven)",
        "it runs this test; .ci/run calls it on a fresh clone",
    ),
    ("cargo build", "cargo has built the binary before it runs this test"),
    ("export PATH=\"$PWD/target/debug:$PATH\"", "PATH leads to the binary under test"),
    ("mkdir ~/millstream-tour && cd ~/millstream-tour", "the folder is a temporary one"),
    ("pip install 'moto[server]'", "`cargo xtask test` has installed it; the README's other command starts it"),
    (
        "connect-mirror-maker.sh examples/from-kafka/mirror.properties",
        "tests/migration.rs runs it, with a Kafka beside it",
    ),
];

/// Commands that run until they are stopped.
const FOREGROUND: [&str; 2] = ["millstream serve", "moto_server"];

/// Placeholder in the README for output that differs between runs.
const ANYTHING: &str = "...";

struct Tour {
    network: Network,
    folder: tempfile::TempDir,
    path: String,
    node: Option<Child>,
    others: Vec<Child>,
}

impl Tour {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let tools = folder.path().join("tools");
        std::fs::create_dir_all(folder.path().join("tour")).unwrap();
        std::fs::create_dir(&tools).unwrap();
        std::os::unix::fs::symlink(binary(), tools.join("millstream")).unwrap();
        std::os::unix::fs::symlink(clients_folder().join("python/bin/moto_server"), tools.join("moto_server")).unwrap();
        let java = clients_folder().join("java/libs");
        let consumer = format!(
            "#!/bin/sh\nexec java -Xmx256m -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel=error -cp '{}/*' \
             org.apache.kafka.tools.consumer.ConsoleConsumer \"$@\"\n",
            java.display()
        );
        let script = tools.join("kafka-console-consumer");
        std::fs::write(&script, consumer).unwrap();
        std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:{}", tools.display(), std::env::var("PATH").unwrap());
        Self { network: Network::with_free(&[9092, 9080, 5432, 9000]), folder, path, node: None, others: Vec::new() }
    }

    /// Returns the working directory.
    fn folder(&self) -> PathBuf {
        self.folder.path().join("tour")
    }

    /// Returns the command for a shell with the environment of a new user.
    fn shell(&self, typed: &str) -> Command {
        let builds = typed.starts_with("millstream function build");
        let mut command = if builds { Command::new("bash") } else { self.network.command("bash") };
        command.args(["-c", typed]).current_dir(self.folder()).env("PATH", &self.path).stdin(Stdio::null());
        for (name, _) in
            std::env::vars().filter(|(name, _)| name.starts_with("MILLSTREAM_") || name.starts_with("AWS_"))
        {
            command.env_remove(name);
        }
        // A profile of the developer would send the commands to another cluster.
        command.env("MILLSTREAM_PROFILES", self.folder().join("profiles.toml"));
        command
    }

    fn run(&self, typed: &str) -> Output {
        self.shell(typed).output().unwrap()
    }

    /// Starts a command that runs until it is stopped. A node must print the expected output. A node that is already
    /// running is stopped first, as with Ctrl-C.
    fn serve(&mut self, typed: &str, printed: Option<&str>) {
        self.stop_node_for(typed);
        let log = std::fs::File::options().create(true).append(true).open(self.folder.path().join("log")).unwrap();
        let mut process = self.shell(typed).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        if !typed.starts_with("millstream") {
            self.others.push(process);
            return;
        }
        self.node = Some(process);
        let said: Vec<String> = (0..4).map_while(|_| lines.next()?.ok()).collect();
        assert_eq!(said.len(), 4, "`{typed}` did not start:\n{}", self.log());
        if let Some(printed) = printed {
            assert_eq!(said.join("\n"), printed.trim_end(), "what `{typed}` prints is not what the README says");
        }
    }

    fn stop_node_for(&mut self, typed: &str) {
        if !typed.starts_with("millstream serve") {
            return;
        }
        if let Some(mut node) = self.node.take() {
            assert!(Command::new("kill").args(["-INT", &node.id().to_string()]).status().unwrap().success());
            assert!(node.wait().unwrap().success(), "the node did not stop cleanly:\n{}", self.log());
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// Runs the commands of a block and compares their output with `printed`.
    fn types(&mut self, block: &Block, printed: Option<&str>) {
        let typed: Vec<String> = commands(block).into_iter().filter(|typed| !not_run(typed)).collect();
        if let [typed] = typed.as_slice()
            && FOREGROUND.iter().any(|start| typed.starts_with(start))
        {
            return self.serve(typed, printed);
        }
        let mut left = printed;
        for (at, one) in typed.iter().enumerate() {
            left = self.answers(block, one, (left, at + 1 == typed.len()));
        }
    }

    /// Runs one command. Its output must match the start of `left`, or all of it if this is the `last` command. Returns
    /// the remaining text.
    fn answers<'a>(&self, block: &Block, typed: &str, (left, last): (Option<&'a str>, bool)) -> Option<&'a str> {
        let output = self.run(typed);
        let text = String::from_utf8_lossy(&output.stdout);
        let parted = left.map(|left| if last { Some((left, "")) } else { part(left, text.lines().count()) });
        let fits = parted.is_none_or(|parted| parted.is_some_and(|(expected, _)| same(typed, expected, &text)));
        if !output.status.success() || !fits {
            self.fail(block, typed, &output, left.unwrap_or("(anything)"));
        }
        parted.flatten().map(|(_, rest)| rest)
    }

    fn fail(&self, block: &Block, typed: &str, output: &Output, expected: &str) -> ! {
        let [printed, errors] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        panic!(
            "README.md, block at line {}: {typed}\nended with {}, printed:\n{printed}{errors}\nand should have printed:\n{expected}\nthe log:\n{}",
            block.line,
            output.status,
            self.log()
        )
    }
}

impl Drop for Tour {
    fn drop(&mut self) {
        for mut process in self.others.drain(..).chain(self.node.take()) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

fn not_run(typed: &str) -> bool {
    NOT_RUN.iter().any(|(command, _)| *command == typed)
}

/// Splits off the first `count` lines, or returns `None` if there are fewer.
fn part(text: &str, count: usize) -> Option<(&str, &str)> {
    let ends = std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1));
    ends.into_iter().nth(count).map(|end| text.split_at(end))
}

/// Returns whether the output of a command is as expected. Records of several partitions may be in any order.
fn same(typed: &str, expected: &str, printed: &str) -> bool {
    let lines = |text: &str| {
        let mut lines: Vec<String> = text.trim_end().lines().map(|line| line.trim_end().to_owned()).collect();
        if typed.contains("consume") {
            lines.sort();
        }
        lines
    };
    let (expected, printed) = (lines(expected), lines(printed));
    let fits = |(expected, printed): (&String, &String)| match expected.split_once(ANYTHING) {
        Some((start, end)) => printed.starts_with(start) && printed.ends_with(end),
        None => expected == printed,
    };
    expected.len() == printed.len() && expected.iter().zip(&printed).all(fits)
}

/// Held by the tests that use the default ports, which they share on a machine without network namespaces.
static PORTS: std::sync::Mutex<()> = std::sync::Mutex::new(());

fn readme() -> Vec<Block> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md");
    blocks(&std::fs::read_to_string(path).unwrap())
}

#[test]
fn every_command_of_the_readme_does_what_it_says() {
    let _ports = PORTS.lock();
    let mut tour = Tour::start();
    let blocks = readme();
    for (at, block) in blocks.iter().enumerate().filter(|(_, block)| block.language == "sh" && !opens_node(block)) {
        let printed = blocks.get(at + 1).filter(|next| next.language == "text").map(|next| next.text.as_str());
        tour.types(block, printed);
    }
    tour.stop_node_for("millstream serve");
}

fn opens_node(block: &Block) -> bool {
    block.text.contains("--http 0.0.0.0")
}

/// The block runs in one shell, followed by clients with and without credentials.
#[test]
fn the_readme_opens_a_node_with_tls_and_a_user() {
    const KAFKA: &str = "import sys, confluent_kafka.admin as a; print(list(a.AdminClient({'bootstrap.servers': 'localhost:9092', \
        'security.protocol': 'SASL_SSL', 'ssl.ca.location': 'node.crt', 'sasl.mechanism': 'SCRAM-SHA-256', 'sasl.username': 'admin', \
        'sasl.password': sys.argv[1]}).list_topics('private', timeout=60).topics))";
    let _ports = PORTS.lock();
    let (tour, block) = (Tour::start(), readme().into_iter().find(opens_node).unwrap());
    let script = format!(
        "set -e; trap 'kill %1; wait' EXIT\n{}millstream topic create private\n{} -c \"{KAFKA}\" $PASSWORD\n\
         for path in healthz '' metrics v1/topics subjects openapi.json unknown; do \
         curl -s --cacert node.crt -o /dev/null -w '%{{http_code}} ' https://localhost:9080/$path; done",
        block.text,
        clients_folder().join("python/bin/python").display()
    );
    let output = tour.run(&script);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        printed.ends_with("['private']\n200 200 401 401 401 401 401 "),
        "{printed}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn every_block_of_the_readme_is_a_command_or_what_one_prints() {
    let blocks = readme();
    for (at, block) in blocks.iter().enumerate() {
        let after_command = at > 0 && blocks[at - 1].language == "sh";
        let known = block.language == "sh" || (block.language == "text" && after_command);
        assert!(known, "the block at line {} is neither `sh` nor the `text` after one: nothing tests it", block.line);
    }
    let printed: Vec<String> = blocks.iter().filter(|block| block.language == "sh").flat_map(commands).collect();
    for (command, why) in NOT_RUN {
        assert!(
            printed.iter().any(|one| one == command),
            "{command:?} is no longer in the README; remove it from NOT_RUN ({why})"
        );
    }
    let installed = include_str!("../clients/python/requirements.txt");
    assert!(installed.contains("moto[server]"), "requirements.txt must list the package that the README installs");
}
