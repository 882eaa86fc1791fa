//! Runs the `.slt` files of `tests/sql` against a node and against PostgreSQL. That folder's README
//! describes their format, and `cargo xtask slt` sets the variables below.

#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "all of this crate is tests: a panic is how one fails"
)]

mod also;
mod column;
mod connection;
mod layout;
mod script;

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::Node;
use script::{Script, Server};
use std::path::{Path, PathBuf};

/// Paths of the files or folders to run, separated as in `PATH`. Without it, all files run.
const FILES_VARIABLE: &str = "MILLSTREAM_SLT_FILES";
/// If set, the tests write the rows that they find into the files.
const BLESS_VARIABLE: &str = "MILLSTREAM_BLESS";
const FOLDER: &str = "tests/sql";
/// Name of the folder whose files PostgreSQL does not run.
const ONLY_MILLSTREAM: &str = "only_millstream";

#[test]
fn files_pass_on_a_node() {
    run_on_nodes(1);
}

/// A worker keeps the plan of a statement at its second run.
#[test]
#[ignore = "runs each query three times; `cargo xtask test --all` runs it"]
fn files_pass_with_kept_plans() {
    run_on_nodes(3);
}

fn run_on_nodes(runs: usize) {
    run_each(&files(), |mut script| {
        script.runs = runs;
        let node = Node::start(&[]);
        let mut failures = script.run(Server::Node(&node));
        let log = node.log();
        if log.contains("panicked") {
            failures.push(format!("the node has panicked:\n{log}"));
        }
        failures
    });
}

#[test]
fn files_pass_on_postgres() {
    let mut files = files();
    for path in files.extract_if(.., |path| is_only_for_millstream(path)) {
        println!("not for PostgreSQL: {}", from_root(&path).display());
    }
    let options = [("jit", "off"), ("timezone", "UTC")];
    let postgres = Database::start_with(Engine::Postgres, &options);
    run_each(&files, |script| {
        postgres.sql("postgres", "DROP DATABASE IF EXISTS slt WITH (FORCE)");
        postgres.create_database("slt");
        script.run(Server::Postgres(&postgres, "slt"))
    });
}

#[test]
fn each_wrong_case_fails_with_its_file_and_line() {
    let node = Node::start(&[]);
    let path = node.folder().join("wrong.slt");
    let cases = [
        "query I\nSELECT 1\n----\n2",
        "query T\nSELECT 1\n----\n1",
        "query T\nSELECT 'a  b'\n----\na b",
        "query T\nSELECT 'NULL'\n----\nNULL",
        "query error (42P01)\nSELECT 1 / 0",
        // The query is right, but a view needs a topic.
        "# also: view\nquery I\nSELECT 1\n----\n1",
        "# also: stream\nquery I\nSELECT 1\n----\n1",
    ];
    for case in cases {
        std::fs::write(&path, format!("statement ok\nSELECT 1\n\n{case}\n")).unwrap();
        let failures = Script::read(&path, false).unwrap().run(Server::Node(&node));
        let line = if case.starts_with('#') { 5 } else { 4 };
        assert_eq!(failures.len(), 1, "{case}: {failures:?}");
        assert!(failures[0].contains(&format!("wrong.slt:{line}\n")));
    }
}

#[test]
fn blessing_changes_no_file_with_a_failure() {
    let node = Node::start(&[]);
    let folder = node.folder().join(ONLY_MILLSTREAM);
    std::fs::create_dir(&folder).unwrap();
    let path = folder.join("blessed.slt");
    let query = "query I\nSELECT 1\n----\n2\n";
    for (before, row) in [
        ("statement ok\nSELECT 1\n\n", "1"),
        ("statement ok\nSELEKT 1\n\n", "2"),
        ("# also: view\n", "2"),
    ] {
        std::fs::write(&path, format!("{before}{query}")).unwrap();
        let failures = Script::read(&path, true).unwrap().run(Server::Node(&node));
        assert_eq!(failures.is_empty(), row == "1", "{before}: {failures:?}");
        let written = std::fs::read_to_string(&path).unwrap();
        assert_eq!(written, format!("{before}{}", query.replace('2', row)));
    }
}

/// Runs all files, also after one has failed, and prints their failures.
fn run_each(files: &[PathBuf], run: impl Fn(Script) -> Vec<String>) {
    let bless = std::env::var_os(BLESS_VARIABLE).is_some();
    let mut failed = 0;
    for path in files {
        let failures = Script::read(path, bless).map_or_else(|fault| vec![fault], &run);
        for failure in &failures {
            println!("\n{failure}");
        }
        let verdict = if failures.is_empty() { "ok" } else { "FAILED" };
        println!("{verdict} {}", from_root(path).display());
        failed += failures.len();
    }
    assert!(failed == 0, "{failed} of the cases failed, see above");
}

fn files() -> Vec<PathBuf> {
    let paths = std::env::var_os(FILES_VARIABLE).unwrap_or_else(|| root().join(FOLDER).into());
    std::env::split_paths(&paths).flat_map(files_in).collect()
}

fn files_in(path: PathBuf) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path];
    }
    let folder = glob::Pattern::escape(path.to_str().unwrap());
    let paths = glob::glob(&format!("{folder}/**/*.slt")).unwrap();
    let paths: Vec<_> = paths.map(Result::unwrap).collect();
    assert!(!paths.is_empty(), "{folder} has no .slt file");
    paths
}

fn is_only_for_millstream(path: &Path) -> bool {
    from_root(path).iter().any(|name| name == ONLY_MILLSTREAM)
}

/// Returns the path without the root of the repository.
fn from_root(path: &Path) -> &Path {
    path.strip_prefix(root()).unwrap_or(path)
}

fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).unwrap()
}
