//! `cargo xtask test`: runs all named checks of the project in order and stops at the first failure.

use crate::command::plain;
use crate::{clients, guests};
use std::path::Path;

/// A check: its name, command and environment variables.
struct Check {
    name: &'static str,
    variables: &'static [(&'static str, &'static str)],
    command: &'static [&'static str],
}

const CHECKS: &[Check] = &[
    check("format", &["cargo", "fmt", "--all", "--check"]),
    check("tidy", &["cargo", "xtask", "tidy"]),
    // The binary is built first because the end-to-end tests start it. `--all-targets` lets the tests reuse the build.
    check("build", &["cargo", "build", "--workspace", "--all-targets"]),
    check("dependencies", &["cargo", "xtask", "deny"]),
    // Property tests use a fixed seed, so that a failure is caused by the change under test. `all-properties` uses
    // random seeds.
    Check { name: "test", variables: &[("PROPTEST_RNG_SEED", "1")], command: &["cargo", "xtask", "programs"] },
    // Crates that depend on DataFusion or Wasmtime are excluded: linting means checking both again, which takes longer
    // than everything else.
    check(
        "clippy",
        &[
            "cargo",
            "clippy",
            "--workspace",
            "--exclude",
            "millstream-sql",
            "--exclude",
            "millstream-postgres",
            "--exclude",
            "millstream-function",
            "--exclude",
            "millstream-wasm",
            "--no-default-features",
            "--all-targets",
            "--",
            "-D",
            "warnings",
        ],
    ),
];

/// Long checks: the same tests with more seeds, rounds and frames.
const LONG: &[Check] = &[
    long("all-properties", &[("PROPTEST_CASES", "10000")], &["cargo", "test", "--workspace", "--lib"]),
    long(
        "all-properties-of-bytes",
        &[("PROPTEST_CASES", "10000")],
        &[
            "cargo",
            "test",
            "--workspace",
            "--test",
            "answers",
            "--test",
            "round_trip",
            "--test",
            "layout",
            "--test",
            "share_assignor",
            "--test",
            "packed",
            "--test",
            "avro_columns",
            "--test",
            "json_columns",
        ],
    ),
    long("all-simulation", &[("SIMULATION_SEEDS", "10000")], &["cargo", "test", "--workspace", "--test", "simulation"]),
    long(
        "all-replication",
        &[("REPLICATION_HISTORIES", "1000000"), ("REPLICATION_CRASHES", "2")],
        &[
            "cargo",
            "test",
            "--package=millstream-metadata",
            "--test=simulation",
            "--config=profile.dev.package.millstream-metadata.opt-level=2",
            "--config=profile.dev.package.millstream-replica.opt-level=2",
        ],
    ),
    long(
        "all-clusters",
        &[("MILLSTREAM_CLUSTERS", "2000")],
        &["cargo", "test", "--workspace", "--test", "cluster_simulation"],
    ),
    long(
        "all-consumer",
        &[("MILLSTREAM_SEEDS", "3000")],
        &["cargo", "test", "--workspace", "--test", "consumer_simulation"],
    ),
    long(
        "all-share",
        &[("MILLSTREAM_SEEDS", "10000")],
        &["cargo", "test", "--workspace", "--test", "share_simulation", "--test", "share_group_simulation"],
    ),
    long(
        "all-dataflow",
        &[("MILLSTREAM_SEEDS", "2000")],
        &["cargo", "test", "--workspace", "--lib", "view_equals_query"],
    ),
    long(
        "all-snapshots",
        &[("MILLSTREAM_SEEDS", "300")],
        &["cargo", "test", "--workspace", "--lib", "random_restores"],
    ),
    long("all-log", &[("MODEL_SEEDS", "10000")], &["cargo", "test", "--workspace", "--test", "model"]),
    long("all-compaction", &[("MODEL_SEEDS", "10000")], &["cargo", "test", "--workspace", "--test", "compaction"]),
    long("all-busy", &[("MILLSTREAM_BUSY_SECONDS", "30")], &["cargo", "test", "--workspace", "--test", "failover"]),
    long(
        "all-node",
        &[("MILLSTREAM_SEEDS", "250")],
        &["cargo", "test", "--workspace", "--test", "handlers", "simulation"],
    ),
    long("all-view-kills", &[("MILLSTREAM_VIEW_KILLS", "50")], &["cargo", "test", "--workspace", "--test", "views"]),
    long("all-crash", &[("MILLSTREAM_CRASH_ROUNDS", "50")], &["cargo", "test", "--workspace", "--test", "crash"]),
    long(
        "all-faults",
        &[("MILLSTREAM_FAULT_ROUNDS", "30")],
        &["cargo", "test", "--workspace", "--test", "cluster", "faults"],
    ),
    long(
        "all-streams",
        &[("MILLSTREAM_STREAMS_KILLS", "20")],
        &["cargo", "test", "--workspace", "--test", "transactions"],
    ),
    long(
        "all-hostile",
        &[("MILLSTREAM_HOSTILE_FRAMES", "1000000")],
        &["cargo", "test", "--workspace", "--test", "bad_input", "hostile"],
    ),
    long(
        "all-differential",
        &[("MILLSTREAM_DIFFERENTIAL_SEED", "2"), ("MILLSTREAM_DIFFERENTIAL", "6")],
        &["cargo", "test", "--workspace", "--test", "differential"],
    ),
    long("all-suites", &[("MILLSTREAM_SUITES", "all")], &["cargo", "test", "--workspace", "--test", "suites"]),
    long("all-fuzz", &[], &["cargo", "xtask", "fuzz", "--seconds", "600"]),
    long("all-mutants", &[], &["cargo", "xtask", "mutants"]),
];

const fn check(name: &'static str, command: &'static [&'static str]) -> Check {
    Check { name, variables: &[], command }
}

const fn long(name: &'static str, variables: &'static [(&str, &str)], command: &'static [&'static str]) -> Check {
    Check { name, variables, command }
}

/// Installs the clients and the guest toolchain, then runs the checks whose name contains `only`. `all` includes the
/// long checks.
pub fn run(root: &Path, only: &str, all: bool) -> Result<(), String> {
    let clients = clients::install(root)?;
    guests::install(root)?;
    for check in CHECKS.iter().filter(|check| check.name.contains(only)) {
        check.run(root, &clients)?;
    }
    if "guests".contains(only) {
        eprintln!("== guests: the tests of the guest SDK and of the functions' own sources");
        guests::test(root)?;
    }
    if all {
        for check in LONG.iter().filter(|check| check.name.contains(only)) {
            check.run(root, &clients)?;
        }
    }
    Ok(())
}

impl Check {
    fn run(&self, root: &Path, clients: &Path) -> Result<(), String> {
        let variables = self.variables.iter().map(|(name, value)| format!("{name}={value} ")).collect::<String>();
        let said = variables + &self.command.join(" ");
        eprintln!("== {}: {said}", self.name);
        let status = plain(self.command[0])
            .args(&self.command[1..])
            .env(clients::VARIABLE, clients)
            .envs(self.variables.iter().copied())
            .current_dir(root)
            .status()
            .map_err(|error| format!("{}: {error}", self.command[0]))?;
        if status.success() { Ok(()) } else { Err(format!("the check `{}` failed ({status}): {said}", self.name)) }
    }
}
