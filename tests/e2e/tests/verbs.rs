//! Runs every command and every option of the command line. The commands are read from
//! `millstream --help`, and the test fails with the names of those that no scenario has run
//! successfully.

mod access;
mod brokers;
mod changes;
mod command_line;
mod consent;
mod databases;
mod delays;
mod deployments;
mod events;
mod function_state;
mod links;
mod machine;
mod operations;
mod produce_consume;
mod projects;
mod queues;
mod records;
mod repairs;
mod reprocess;
mod schemas;
mod shell;
mod wait;

use command_line::CommandLine;
use shell::{Running, Shell};
use std::path::Path;

/// Runs a node in `folder`, calls `work` with it, and stops it.
fn with_node(line: &CommandLine, folder: &Path, settings: &[&str], work: impl FnOnce(&Shell<'_>)) {
    let data = folder.join("data");
    let mut args = vec![
        "serve",
        "--kafka",
        "127.0.0.1:0",
        "--http",
        "127.0.0.1:0",
        "--data-dir",
        data.to_str().unwrap(),
    ];
    args.extend(settings.iter().flat_map(|setting| ["--set", *setting]));
    let node = Running::start(line, &args, &[], &folder.join("node.log"), "http");
    work(&Shell::new(line, folder, &node.after("http")));
    node.stop();
}

fn topics_and_records(shell: &Shell<'_>) {
    records::topics(shell);
    shell.ok(&["topic", "create", "moved"]);
    shell.ok(&["topic", "alter", "moved", "--replicas", "auto"]);
    shell.ok(&["topic", "delete", "moved"]);
    produce_consume::reading(shell);
    produce_consume::conditions(shell);
    produce_consume::writing(shell);
    produce_consume::schemas(shell);
    produce_consume::copies_are_exact(shell);
    records::groups(
        shell,
        shell.rows(&["cluster", "status"])[0]["address"]
            .as_str()
            .unwrap(),
    );
    records::group_options_are_set_and_unset(shell);
    records::schemas(shell);
    records::sql(shell);
}

#[test]
fn every_command_and_option_is_run() {
    let line = CommandLine::walk();
    let folder = tempfile::tempdir().unwrap();
    let of = |name: &str| {
        let folder = folder.path().join(name);
        std::fs::create_dir(&folder).unwrap();
        folder
    };
    let first = of("first");
    let second = of("second");
    let third = of("third");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            machine::demo(&line, &first);
            machine::checks(&line, &first);
            machine::project_test(&line, &of("tested"));
            machine::cluster(&line, &first);
            machine::dev_node(&line, &first);
            machine::help_command_matches_help_option(&line);
            with_node(&line, &of("projects"), &[], |shell| {
                projects::all(shell);
                projects::preview(shell);
            });
        });
        scope.spawn(|| {
            with_node(&line, &second, &[], |shell| {
                deployments::functions(shell);
                deployments::connectors(shell);
                deployments::streams(shell);
                deployments::events(shell);
                events::schedules(shell);
                events::webhooks_and_connections(shell);
                deployments::failures(shell);
            });
            machine::logs(&line, &second);
            machine::upgrade(&line, &of("upgraded"));
            let files = of("links");
            let readable = format!("connector.folders={}", files.display());
            let settings = ["super.users=User:ANONYMOUS", &readable];
            with_node(&line, &files, &settings, links::all);
        });
        scope.spawn(|| {
            repairs::all(&line);
            with_node(&line, &of("schemas"), &[], |shell| {
                schemas::all(shell);
                schemas::lake(shell);
                wait::all(shell);
                delays::all(shell);
                queues::all(shell);
                operations::all(shell);
            });
            with_node(&line, &of("databases"), &[], databases::source);
            with_node(&line, &of("functions"), &[], |shell| {
                function_state::state_and_tables(shell);
                function_state::uses(shell);
                reprocess::all(shell);
                events::alerts(shell);
            });
        });
        access::users(&line, &of("access"));
        brokers::logins(&line, &of("brokers"));
        changes::run(&line, &of("changes"), 1);
        records::cold(&line, &third);
        machine::serve_takes_its_options(&line, &third, topics_and_records);
    });
    let missing = line.missing();
    assert!(
        missing.is_empty(),
        "no test ran these successfully; add them to a scenario:\n{}",
        missing.join("\n")
    );
}

#[test]
fn untested_commands_are_reported() {
    let line = CommandLine::walk();
    assert!(line.run(&["version"], "", &[]).status.success());
    assert!(
        line.run(&["config", "topic", "-o", "json"], "", &[])
            .status
            .success()
    );
    assert!(
        line.run(&["topic", "list", "--help"], "", &[])
            .status
            .success()
    );
    assert!(
        !line
            .run(&["topic", "list", "--http", "127.0.0.1:1"], "", &[])
            .status
            .success()
    );
    let missing = line.missing();
    let has = |name: &str| missing.iter().any(|one| one == name);
    assert!(has("Any Kafka cluster: --brokers"), "{missing:?}");
    assert!(
        !has("version") && !has("config") && !has("--output"),
        "{missing:?}"
    );
    assert!(
        has("config --name")
            && has("topic list")
            && has("function rollback")
            && has("sql")
            && has("--http"),
        "{missing:?}"
    );
}
