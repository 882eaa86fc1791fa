//! `cargo xtask test`: runs all named checks of the project in order and stops at the first
//! failure.

use crate::command::plain;
use crate::{clients, guests};
use std::path::Path;

/// A check: its name, and its command line as a shell would get it, with environment variables in
/// front. Words are separated by spaces; there are no quotes. The names in [`SERVERS`] stand for
/// the folders of these servers, and `{debezium}` for that of Debezium's engine.
struct Check(&'static str, &'static str);

/// Servers and tools from conda-forge, which are installed for the checks that name them, as in
/// `MILLSTREAM_TEST_MYSQL={mysql}`.
const SERVERS: [(&str, &[&str]); 4] = [
    ("containers", &["kubernetes-helm=4", "docker-compose=5"]),
    ("minio", &["minio-server=2025.01.20.14.49.07"]),
    ("mysql", &["mysql-server=8.4", "mysql-client=8.4"]),
    ("postgres", &["postgresql=18"]),
];

const CHECKS: &[Check] = &[
    Check("format", "cargo fmt --all --check"),
    Check("tidy", "cargo xtask tidy"),
    // The end-to-end tests start the binary. One call builds it with the tests, so that both use
    // the same libraries.
    Check("build", "cargo build --workspace --bins --tests"),
    Check("dependencies", "cargo xtask deny"),
    // Property tests use a fixed seed, so that a failure is caused by the change under test.
    // `all-properties` uses random seeds.
    Check("test", "PROPTEST_RNG_SEED=1 cargo xtask programs"),
    // This is also the check of the build without SQL and functions. `all-clippy` adds the crates
    // that depend on DataFusion or Wasmtime, which takes four more minutes on 2 cores the first
    // time.
    Check(
        "clippy",
        "cargo clippy --workspace --no-default-features --all-targets --exclude millstream-sql \
         --exclude millstream-sql-dialect --exclude millstream-statements --exclude millstream-postgres \
         --exclude millstream-function --exclude millstream-wasm -- -D warnings",
    ),
];

/// Long checks: the same tests with more seeds, rounds and frames.
const LONG: &[Check] = &[
    Check(
        "all-clippy",
        "cargo clippy --workspace --all-targets -- -D warnings",
    ),
    Check(
        "all-properties",
        "PROPTEST_CASES=10000 cargo test --workspace --lib",
    ),
    Check(
        "all-properties-of-bytes",
        "PROPTEST_CASES=10000 cargo test --workspace --test protocol --test record --test group --test wasm \
         --test schema -- answers:: round_trip:: layout:: share_assignor:: packed:: avro_columns:: json_columns::",
    ),
    Check(
        "all-simulation",
        "SIMULATION_SEEDS=10000 cargo test --workspace --test group --test txn simulation::",
    ),
    Check(
        "all-replication",
        "REPLICATION_HISTORIES=1000000 REPLICATION_CRASHES=2 \
         cargo test --package=millstream-metadata --test=simulation \
         --config=profile.dev.package.millstream-metadata.opt-level=2 \
         --config=profile.dev.package.millstream-replica.opt-level=2",
    ),
    Check(
        "all-moves",
        "cargo test --workspace --test e2e cluster::moves:: -- --ignored",
    ),
    Check(
        "all-clusters",
        "MILLSTREAM_CLUSTERS=2000 cargo test --workspace --test coordinator cluster_simulation::",
    ),
    Check(
        "all-consumer",
        "MILLSTREAM_SEEDS=3000 cargo test --workspace --test group consumer_simulation::",
    ),
    Check(
        "all-share",
        "MILLSTREAM_SEEDS=10000 cargo test --workspace --test group -- share_simulation:: share_group_simulation::",
    ),
    Check(
        "all-postgres-cdc",
        "MILLSTREAM_CDC_ROUNDS=100 MILLSTREAM_TEST_POSTGRES={postgres} MILLSTREAM_TEST_DEBEZIUM={debezium} \
         cargo test --workspace --test postgres source:: -- --include-ignored",
    ),
    Check(
        "all-backup",
        "MILLSTREAM_BACKUP_ROUNDS=30 MILLSTREAM_TEST_MINIO={minio} \
         cargo test --workspace --test e2e backup:: -- --include-ignored --nocapture",
    ),
    Check(
        "all-sql-tools",
        "MILLSTREAM_TEST_SQL_TOOLS={sql-tools} cargo test --workspace --test e2e pandas_polars_and_dbt -- --ignored",
    ),
    Check(
        "all-dataflow",
        "MILLSTREAM_SEEDS=2000 cargo test --workspace --lib view_equals_query",
    ),
    Check(
        "all-tpch",
        "cargo test --workspace --lib dataflow::tests::tpch -- --ignored",
    ),
    Check(
        "all-snapshots",
        "MILLSTREAM_SEEDS=300 cargo test --workspace --lib random_restores",
    ),
    Check(
        "all-log",
        "MODEL_SEEDS=10000 cargo test --workspace --test storage model::",
    ),
    Check(
        "all-compaction",
        "MODEL_SEEDS=10000 cargo test --workspace --test storage compaction::",
    ),
    Check(
        "all-busy",
        "MILLSTREAM_BUSY_SECONDS=30 cargo test --workspace --test failover",
    ),
    Check(
        "all-node",
        "MILLSTREAM_SEEDS=250 cargo test --workspace --test handlers simulation",
    ),
    Check(
        "all-function-kills",
        "MILLSTREAM_FUNCTION_KILLS=50 MILLSTREAM_FUNCTION_LANGUAGES=rust,js,python,go \
         cargo test --workspace --test e2e function_state::",
    ),
    Check(
        "all-view-kills",
        "MILLSTREAM_VIEW_KILLS=50 cargo test --workspace --test e2e views::",
    ),
    Check(
        "all-mariadb-source",
        "MILLSTREAM_CDC_SCALE=50 cargo test --workspace --test mysql source::",
    ),
    Check(
        "all-mysql-source",
        "MILLSTREAM_CDC_SCALE=50 MILLSTREAM_TEST_MYSQL={mysql} MILLSTREAM_TEST_DEBEZIUM={debezium} \
         cargo test --workspace --test mysql source:: -- --include-ignored",
    ),
    Check(
        "all-mysql-source-without-gtids",
        "MILLSTREAM_TEST_GTID_MODE=OFF MILLSTREAM_TEST_MYSQL={mysql} \
         cargo test --workspace --test mysql source::",
    ),
    Check(
        "all-crash",
        "MILLSTREAM_CRASH_ROUNDS=50 MILLSTREAM_SOURCE_KILLS=30 cargo test --workspace --test e2e crash::",
    ),
    Check(
        "all-mariadb-sink",
        "MILLSTREAM_SINK=mysql cargo test --workspace --test sinks",
    ),
    Check(
        "all-mysql-sink",
        "MILLSTREAM_SINK=mysql MILLSTREAM_TEST_MYSQL={mysql} cargo test --workspace --test sinks",
    ),
    Check(
        "all-databases",
        "MILLSTREAM_DATABASE_KILLS=30 MILLSTREAM_DATABASE_ROWS=1000000 \
         cargo test --workspace --test e2e databases::",
    ),
    Check(
        "all-databases-mysql",
        "MILLSTREAM_DATABASE_KILLS=30 MILLSTREAM_DATABASE_ROWS=1000000 MILLSTREAM_TEST_MYSQL={mysql} \
         cargo test --workspace --test e2e databases::mysql",
    ),
    Check(
        "all-faults",
        "MILLSTREAM_FAULT_ROUNDS=30 cargo test --workspace --test e2e cluster::faults::",
    ),
    Check(
        "all-rules",
        "MILLSTREAM_RULE_KILLS=30 cargo test --workspace --test e2e cluster::rules::",
    ),
    Check(
        "all-paused-owners",
        "MILLSTREAM_OWNER_PAUSE_S=30 cargo test --workspace --test e2e cluster::owners::",
    ),
    Check(
        "all-rolling-restarts",
        "MILLSTREAM_ROLLING_RESTARTS=10 cargo test --workspace --test e2e cluster::rolling_restart::",
    ),
    Check(
        "all-planner",
        "MILLSTREAM_CLUSTERS=10000 cargo test --package=millstream-metadata --lib \
         --config=profile.dev.package.millstream-metadata.opt-level=2 planner:: -- --include-ignored --nocapture",
    ),
    Check(
        "all-shards-and-distributed-queries",
        "cargo test --workspace --test e2e -- cluster::shards:: cluster::distributed:: --ignored --nocapture --test-threads=1",
    ),
    Check(
        "all-balance",
        "cargo test --workspace --test e2e cluster::balance:: -- --ignored --nocapture --test-threads=1",
    ),
    Check(
        "all-containers",
        "MILLSTREAM_TEST_CONTAINER_TOOLS={containers} \
         cargo test --workspace --test e2e cluster::containers:: -- --ignored",
    ),
    Check(
        "all-streams",
        "MILLSTREAM_STREAMS_KILLS=20 cargo test --workspace --test e2e transactions::",
    ),
    Check(
        "all-hostile",
        "MILLSTREAM_HOSTILE_FRAMES=1000000 cargo test --workspace --test e2e bad_input::hostile::",
    ),
    Check(
        "all-hostile-sql",
        "MILLSTREAM_HOSTILE_SQL=all cargo test --workspace --test e2e views::hostile::",
    ),
    Check(
        "all-differential",
        "MILLSTREAM_DIFFERENTIAL_SEED=2 MILLSTREAM_DIFFERENTIAL=6 cargo test --workspace --test e2e differential::",
    ),
    Check(
        "all-suites",
        "MILLSTREAM_SUITES=all cargo test --workspace --test e2e suites::",
    ),
    Check(
        "all-sdks",
        "cargo test --workspace --test e2e -- --ignored sdks:: tour::",
    ),
    Check("all-fuzz", "cargo xtask fuzz --seconds 600"),
    Check("all-mutants", "cargo xtask mutants"),
];

/// Installs the clients and the guest toolchain, then runs the checks whose name contains `only`.
/// `all` includes the long checks.
pub fn run(root: &Path, only: &str, all: bool) -> Result<(), String> {
    let clients = clients::install(root)?;
    guests::install(root)?;
    let run_checks = |checks: &[Check]| {
        checks
            .iter()
            .filter(|Check(name, _)| name.contains(only))
            .try_for_each(|check| check.run(root, &clients))
    };
    run_checks(CHECKS)?;
    if "guests".contains(only) {
        eprintln!("== guests: the tests of the guest SDK and of the functions' own sources");
        guests::test(root)?;
    }
    if all { run_checks(LONG) } else { Ok(()) }
}

impl Check {
    fn run(&self, root: &Path, clients: &Path) -> Result<(), String> {
        let Self(name, line) = self;
        eprintln!("== {name}: {line}");
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        for (server, packages) in SERVERS {
            let placeholder = format!("{{{server}}}");
            for word in words.iter_mut().filter(|word| word.contains(&placeholder)) {
                let folder = clients::install_conda(server, packages)?;
                *word = word.replace(&placeholder, &folder.to_string_lossy());
            }
        }
        for word in words.iter_mut().filter(|word| word.contains("{debezium}")) {
            let folder = clients::install_debezium(root)?;
            *word = word.replace("{debezium}", &folder.to_string_lossy());
        }
        for word in words.iter_mut().filter(|word| word.contains("{sql-tools}")) {
            let folder = clients::install_python(root, "sql-tools", "python/postgres")?;
            *word = word.replace("{sql-tools}", &folder.to_string_lossy());
        }
        let status = plain("env")
            .args(words)
            .env(clients::VARIABLE, clients)
            .current_dir(root)
            .status()
            .map_err(|error| format!("{line}: {error}"))?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("the check `{name}` failed ({status}): {line}"))
        }
    }
}
