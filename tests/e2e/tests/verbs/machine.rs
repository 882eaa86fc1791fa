//! Commands that need no running node, or that start one: serve, demo, doctor, config, completions,
//! version, help.

use crate::verbs::command_line::CommandLine;
use crate::verbs::shell::{Running, Shell};
use serde_json::Value;
use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

/// Copies the demo's data with only the flights of the first weeks of the year, and returns the
/// number of departed flights. The whole data set would take as long as all other commands
/// together, and the test of the demo covers it.
fn first_flights(folder: &Path) -> usize {
    const FLIGHTS: &str = "flights.csv.zst";
    let carried = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/flights/data");
    std::fs::create_dir(folder).unwrap();
    for name in ["airlines.csv.zst", "airports.csv.zst", "weather.csv.zst"] {
        std::fs::copy(carried.join(name), folder.join(name)).unwrap();
    }
    let year = zstd::decode_all(File::open(carried.join(FLIGHTS)).unwrap()).unwrap();
    let lines: Vec<&str> = str::from_utf8(&year)
        .unwrap()
        .lines()
        .take(40_001)
        .collect();
    std::fs::write(
        folder.join(FLIGHTS),
        zstd::encode_all(lines.join("\n").as_bytes(), 1).unwrap(),
    )
    .unwrap();
    let took_off = |flight: &&&str| flight.split(',').nth(3) != Some("NA");
    lines.iter().skip(1).filter(took_off).count()
}

/// Runs the demo with `--keep`: it answers queries, exits successfully when stopped, and leaves the
/// given folder in place.
pub fn demo(line: &CommandLine, folder: &Path) {
    let data = folder.join("demo");
    let flights = folder.join("flights");
    let took_off = first_flights(&flights);
    let args = [
        "demo",
        "--keep",
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--data-dir",
        data.to_str().unwrap(),
        "--flights",
        flights.to_str().unwrap(),
    ];
    let demo = Running::start(
        line,
        &args,
        &[],
        &folder.join("demo.log"),
        "    kafka-console-consumer",
    );
    let shell = Shell::new(line, folder, &demo.after("export MILLSTREAM_HTTP="));
    let rows = shell.rows(&["sql", "-c", "SELECT count(*) AS n FROM flights"]);
    assert_eq!(rows[0]["n"], took_off);
    assert_eq!(
        demo.after("Open the web console at http://"),
        demo.after("export MILLSTREAM_HTTP=")
    );
    let psql = format!("psql -XAt {}", demo.after("psql"));
    let count = Command::new("sh").args(["-c", &psql]).output().unwrap();
    assert_eq!(
        count.stdout,
        format!("{took_off}\n").as_bytes(),
        "{count:?}"
    );
    assert_eq!(
        shell.rows(&["topic", "consume", "alerts", "-n", "3"]).len(),
        3
    );
    drop(shell);
    demo.stop();
    assert!(
        data.join("data/meta.properties").exists(),
        "a folder that was named is kept"
    );
    let output = line.run(
        &[
            "demo",
            "--nodes",
            "3",
            "--flights",
            flights.to_str().unwrap(),
        ],
        "",
        &[],
    );
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && text.contains("is killed") && !text.contains("was read 0 times"),
        "{text}"
    );
}

/// Lets a node join another one, and removes it again.
pub fn cluster(line: &CommandLine, folder: &Path) {
    let data = |name: &str| folder.join(name).display().to_string();
    let member = data("member");
    let newcomer = data("newcomer");
    let ports = [
        "serve",
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--data-dir",
    ];
    assert!(
        line.run(&["cluster", "init", &member], "", &[])
            .status
            .success()
    );
    let first = Running::start(
        line,
        &[&ports[..], &[&member]].concat(),
        &[],
        &folder.join("member.log"),
        "http",
    );
    let shell = Shell::new(line, folder, &first.after("http"));
    let token = shell.ok(&["cluster", "join-token"]);
    assert_eq!(
        shell.ok(&["cluster", "join-token", "--data-dir", &member]),
        token
    );
    let new = shell.ok(&["cluster", "join-token", "--new"]);
    assert!(new != token && new.len() == token.len());
    let join = [
        "--join",
        &first.after("cluster"),
        "--join-token",
        token.trim(),
    ];
    let args = [&ports[..], &[&newcomer], &join].concat();
    let second = Running::start(line, &args, &[], &folder.join("newcomer.log"), "http");
    let wait = ["cluster", "status", "--wait", "2", "--timeout", "300"];
    assert_eq!(shell.rows(&wait).len(), 2);
    second.stop();
    shell.ok(&["cluster", "remove", "2"]);
    assert_eq!(shell.rows(&["cluster", "status"]).len(), 1);
    assert_eq!(
        shell.rows(&["cluster", "accept-loss"]).len(),
        0,
        "every partition has a leader"
    );
    assert!(
        !shell
            .run_with_input(&["cluster", "mark-restored", &member], "")
            .status
            .success(),
        "its node runs"
    );
    first.stop();
    assert!(
        shell
            .ok(&["cluster", "mark-restored", &newcomer])
            .contains("marked as a copy")
    );
    assert!(
        shell
            .ok(&["cluster", "accept-copy", &newcomer])
            .contains("accepted")
    );
    assert!(
        shell
            .ok(&["cluster", "recover-quorum", &member])
            .contains("the only one now")
    );
}

/// Starts a temporary node, whose defaults give way to flags and variables.
pub fn dev_node(line: &CommandLine, folder: &Path) {
    let args = ["serve", "--dev", "--insecure", "--postgres", "off"];
    let variables = [
        ("MILLSTREAM_LISTENERS", "PLAINTEXT://127.0.0.1:0"),
        ("MILLSTREAM_HTTP_LISTENER", "127.0.0.2:0"),
    ];
    let node = Running::start(line, &args, &variables, &folder.join("dev.log"), "{");
    let printed: Value = serde_json::from_str(&node.startup_output[0]).unwrap();
    let http = printed["http_url"].as_str().unwrap();
    assert!(
        http.starts_with("http://127.0.0.2:") && printed["postgres_url"].is_null(),
        "{printed}"
    );
    node.stop();
}

/// Starts a node with every other option of `serve`, and checks the effect of each.
pub fn serve_takes_its_options(line: &CommandLine, folder: &Path, work: impl FnOnce(&Shell<'_>)) {
    let data = folder.join("served");
    let config = folder.join("node.toml");
    std::fs::write(
        &config,
        "\"num.partitions\" = 3\n\"group.initial.rebalance.delay.ms\" = 1\n",
    )
    .unwrap();
    let args = [
        "serve",
        "--data-dir",
        data.to_str().unwrap(),
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--postgres",
        "127.0.0.1:0",
        "--node-id",
        "7",
        "--config",
        config.to_str().unwrap(),
        "--set",
        "group.initial.rebalance.delay.ms=0",
        "--log-format",
        "json",
        "--log",
        "info",
    ];
    let log = folder.join("served.log");
    let node = Running::start(line, &args, &[], &log, r#"{"listener":"http""#);
    let printed = node.startup_output.iter();
    let listeners: Vec<Value> = printed
        .map(|one| serde_json::from_str(one).unwrap())
        .collect();
    let http = listeners.last().unwrap()["address"].as_str().unwrap();
    let shell = Shell::new(line, folder, http);
    let status = shell.rows(&["cluster", "status"]);
    assert_eq!(
        (&status[0]["node"], &status[0]["address"]),
        (&Value::from(7), &listeners[0]["address"])
    );
    assert_eq!(
        shell.ok(&["topic", "create", "three"]),
        "three: created with 3 partitions\n"
    );
    work(&shell);
    node.stop();
    let log = std::fs::read_to_string(log).unwrap();
    let startup_output: Vec<Value> = log
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert!(
        startup_output
            .iter()
            .any(|line| line.to_string().contains("serving")),
        "{log}"
    );
}

/// Tests doctor, config, completions and version.
pub fn checks(line: &CommandLine, folder: &Path) {
    let shell = Shell::new(line, folder, "127.0.0.1:1");
    assert_eq!(
        shell.ok(&["version"]).split_whitespace().next(),
        Some("millstream")
    );
    let options = shell.rows(&["config", "node", "--name", "num.partitions"]);
    let named = options.iter().find(|one| one["name"] == "num.partitions");
    assert_eq!(
        named.map(|one| &one["default"]),
        Some(&Value::from("1")),
        "{options:?}"
    );
    for (name, word) in [
        ("bash", "complete"),
        ("zsh", "#compdef millstream"),
        ("fish", "complete -c millstream"),
        ("elvish", "edit:completion"),
        ("powershell", "Register-ArgumentCompleter"),
    ] {
        let script = shell.ok(&["completions", name]);
        assert!(
            script.contains(word) && script.contains("rollback"),
            "{name}: {script:.200}"
        );
    }
    let script = shell.file("completions", &shell.ok(&["completions", "bash"]));
    let query = format!(
        "source {script} && COMP_WORDS=(millstream tier off) COMP_CWORD=2 && _millstream millstream off tier && echo ${{COMPREPLY[@]}}"
    );
    let completed = Command::new("bash").args(["-c", &query]).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&completed.stdout).trim(),
        "offload",
        "{}",
        String::from_utf8_lossy(&completed.stderr)
    );
    doctor(&shell, folder);
}

fn doctor(shell: &Shell<'_>, folder: &Path) {
    let config = shell.file("doctor.toml", "\"num.partitions\" = 2\n");
    let data = folder.join("doctored");
    let args = [
        "doctor",
        "--data-dir",
        data.to_str().unwrap(),
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--node-id",
        "2",
        "--config",
        &config,
        "--set",
        "num.partitions=4",
    ];
    let found = shell.rows(&args);
    let verdict = |check: &str| {
        found
            .iter()
            .find(|one| one["check"] == check)
            .map(|one| one["verdict"].clone())
    };
    assert_eq!(
        (verdict("kafka port"), verdict("clock")),
        (Some(Value::from("ok")), Some(Value::from("ok"))),
        "{found:?}"
    );
    assert!(shell.ok(&args).starts_with("CHECK"));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let error = shell.fails(&[
        "doctor",
        "--data-dir",
        data.to_str().unwrap(),
        "--kafka",
        &address,
        "--http",
        "127.0.0.1:0",
    ]);
    assert!(error.contains("stops a node from running"), "{error}");
}

/// Checks and repairs the logs of a stopped node, which have no damage.
pub fn logs(line: &CommandLine, folder: &Path) {
    let shell = Shell::new(line, folder, "127.0.0.1:1");
    let data = folder.join("data").display().to_string();
    shell.ok(&["log", "check", &data]);
    shell.ok(&["log", "repair", &data, "--yes"]);
}

/// Checks the folder and the backup of a stopped node for an upgrade.
pub fn upgrade(line: &CommandLine, folder: &Path) {
    let bucket = folder.join("bucket").display().to_string();
    let url = format!("tier.url={bucket}");
    let settings = ["tier.backup.enable=true", &url];
    super::with_node(line, folder, &settings, |shell| {
        shell.ok(&["topic", "create", "first"]);
        shell.ok(&["sql", "-c", "CREATE VIEW one AS SELECT 1 AS n"]);
        shell.ok(&["tier", "backup"]);
    });
    let shell = Shell::new(line, folder, "127.0.0.1:1");
    let data = folder.join("data").display().to_string();
    let config = shell.file("store.toml", "\"tier.store.region\" = \"eu-west-1\"\n");
    let set = "tier.store.region=eu-west-2";
    let of_bucket = ["--url", &bucket, "--config", &config, "--set", set];
    for source in [&[data.as_str()][..], &of_bucket] {
        let rows = shell.rows(&[&["upgrade", "check"], source].concat());
        assert_eq!(rows[1]["name"], "one", "{rows:?}");
    }
}

/// Checks that `help` prints the same text for every command as its `--help` option.
pub fn help_command_matches_help_option(line: &CommandLine) {
    for (verb, text) in line.helps() {
        let startup_output =
            |args: &[&str]| String::from_utf8(line.run(args, "", &[]).stdout).unwrap();
        let words: Vec<&str> = verb.iter().map(String::as_str).collect();
        assert_eq!(
            startup_output(&[&["help"], &words[..]].concat()),
            *text,
            "help {}",
            verb.join(" ")
        );
        if let [group, word] = words[..]
            && ["list", "status", "check"].contains(&word)
        {
            assert_eq!(
                startup_output(&[group, "help", word]),
                *text,
                "{group} help {word}"
            );
        }
    }
}

pub fn project_test(line: &CommandLine, folder: &Path) {
    let shell = Shell::new(line, folder, "127.0.0.1:1");
    std::fs::create_dir(folder.join("tests")).unwrap();
    let project = "name = 'p'\n[topic.t]\npartitions = '${var:partitions}'";
    shell.file("project.toml", project);
    shell.file("tests/other.toml", "not read");
    shell.file("tests/last.toml", "[[step]]\nsend.t = [{ partition = 2 }]");
    let vars = shell.file("vars.toml", "partitions = 3");
    let project = shell.path(".");
    let junit = shell.path("junit.xml");
    let options = ["--project", &project, "--vars", &vars, "--junit", &junit];
    let printed = shell.ok(&[&["test", "last"], &options[..]].concat());
    assert_eq!(printed, "ok      tests/last.toml\n1 passed\n");
    let report = std::fs::read_to_string(junit).unwrap();
    assert!(report.contains(r#"tests="1" failures="0""#), "{report}");
}
