//! `cargo xtask test`, `lint` and `lab`: their named steps, in order.

pub mod filters;
mod selection;
mod sets;

pub use selection::Selection;
pub use sets::{Programs, Set, Test};

use crate::command::{passes, plain, target_folder};
use crate::{clients, releases, times};
use std::path::Path;

/// A check: its name, and its command line as a shell would get it, with environment variables in
/// front. Words are separated by spaces; there are no quotes. The names in [`SERVERS`] and
/// [`JAVA_PROGRAMS`] stand for their folders, those in [`RELEASES`] for their binaries, and
/// `{commit}` for a number from the commit's hash.
struct Check(&'static str, &'static str);

/// Servers and tools from conda-forge, which are installed for the checks that name them, as in
/// `MILLSTREAM_TEST_MYSQL={mysql}`.
const SERVERS: [(&str, &[&str]); 14] = [
    ("actionlint", &["actionlint=1.7", "shellcheck"]),
    ("containers", &["kubernetes-helm=4", "docker-compose=5"]),
    // Exact versions, because other compilers give other bytes than the checked-in engine.
    (
        "engine",
        &[
            "rust=1.96.0",
            "rust-std-wasm32-unknown-unknown=1.96.0",
            "clang-19=19.1.7",
            "llvm-tools-19=19.1.7",
        ],
    ),
    // Spark 4.1 fails on Java 25.
    ("java-21", &["openjdk=21"]),
    ("minio", &["minio-server=2025.01.20.14.49.07"]),
    ("mongodb", &["mongodb=8.3"]),
    ("mysql", &["mysql-server=8.4", "mysql-client=8.4"]),
    ("mysql-9", &["mysql-server=9.6", "mysql-client=9.6"]),
    ("opensearch", &["opensearch=3.5"]),
    ("opentofu", &["opentofu", "terraform-provider-aws=6"]),
    ("postgres", &["postgresql=18"]),
    ("prometheus", &["prometheus"]),
    // For the Airbyte source of the guide.
    ("python-3.12", &["python=3.12"]),
    ("strace", &["strace"]),
];

/// Programs in `tests/clients/java` that are installed in the same way, with their classes.
const JAVA_PROGRAMS: [(&str, &str); 3] = [
    ("debezium", "Embedded"),
    ("flink", "Job"),
    ("spring", "Listener"),
];

/// Python environments that are installed in the same way, with the folders of their requirements.
const PYTHON_ENVIRONMENTS: [(&str, &str); 6] = [
    ("clickhouse", "python/clickhouse"),
    ("pymongo", "python/mongodb"),
    ("source-gitlab", "python/source-gitlab"),
    ("sql-apps", "python/postgres/apps"),
    ("sql-tools", "python/postgres"),
    ("tap-github", "python/tap-github"),
];

/// Earlier releases, with the commits from which their binaries are built.
const RELEASES: [(&str, &str); 1] = [("release-0.4", "af4c5f8bc")];

/// The checks of `cargo xtask lint`, with the fastest first.
const LINTS: &[Check] = &[
    Check("format", "cargo fmt --all --check"),
    Check("tidy", "cargo xtask tidy"),
    Check("figures", "python3 bench/report.py --check"),
    Check("shell", "cargo xtask language shell"),
    Check("python", "cargo xtask language python"),
    Check("javascript", "cargo xtask language javascript"),
    Check("go", "cargo xtask language go"),
    Check("rust-outside", "cargo xtask language rust"),
    Check("dependencies", "cargo xtask deny"),
    Check("console", "cargo xtask language console"),
    Check(
        "clippy",
        "cargo clippy --workspace --all-targets -- -D warnings",
    ),
];

/// The steps of `cargo xtask lab`.
const LAB: &[Check] = &[
    Check(
        "lab-build",
        "cargo build --workspace --bin=millstream --test=e2e",
    ),
    Check(
        "lab",
        "cargo test --workspace --test e2e lab:: -- --ignored --nocapture --test-threads=1",
    ),
];
const MEMORY_CGROUPS: &str = "/sys/fs/cgroup/memory";

/// Long checks: the same tests with more seeds, rounds and frames. A filter selects every test whose
/// name contains it, so `clients::` also selects `link_clients::`.
const LONG: &[Check] = &[
    Check(
        "all-workflows",
        "find .github/workflows -type f \
         -exec {actionlint}/bin/actionlint -shellcheck={actionlint}/bin/shellcheck {} +",
    ),
    Check(
        "all-without-sql-and-functions",
        "cargo clippy --workspace --no-default-features --all-targets --exclude millstream-sql \
         --exclude millstream-sql-dialect --exclude millstream-statements --exclude millstream-pgwire \
         --exclude millstream-dataflow --exclude millstream-live \
         --exclude millstream-function --exclude millstream-wasm -- -D warnings",
    ),
    Check("all-macos", "cargo xtask cross aarch64-apple-darwin"),
    Check("all-arm64", "cargo xtask cross aarch64-unknown-linux-gnu"),
    Check("all-portable-demo", "cargo xtask portable-demo"),
    // `cli` has none of these targets. With its features, the step shares the build of the demo.
    Check(
        "all-portable-tests",
        "cargo test --features=millstream-os/portable --package=millstream-os \
         --package=millstream-runtime --package=millstream-storage --package=millstream-net \
         --package=millstream-cli --lib --test storage --test sockets",
    ),
    Check("all-site", "cargo xtask docs"),
    Check("all-doc-examples", "cargo test --workspace --doc"),
    Check("all-dist", "cargo xtask dist --binary {binary}"),
    Check(
        "all-properties",
        "PROPTEST_CASES=10000 cargo test --workspace --lib",
    ),
    Check(
        "all-properties-of-bytes",
        "PROPTEST_CASES=10000 cargo test --workspace --test protocol --test record --test group --test wasm \
         --test schema -- responses:: round_trip:: mutation:: layout:: share_assignor:: packed:: avro_columns:: \
         json_columns:: inference:: protobuf::",
    ),
    Check(
        "all-simulation",
        "MILLSTREAM_SEEDS=10000 cargo test --workspace --test group --test txn -- simulation:: --skip _simulation::",
    ),
    Check(
        "all-replication",
        "MILLSTREAM_SEEDS=1000000 MILLSTREAM_SCALE=2 \
         cargo test --package=millstream-metadata --test=simulation \
         --config=profile.dev.package.millstream-metadata.opt-level=2 \
         --config=profile.dev.package.millstream-replica.opt-level=2",
    ),
    Check(
        "all-large-reads",
        "cargo test --workspace --test e2e views::large_reads:: -- --ignored",
    ),
    Check(
        "all-verify-views",
        "MILLSTREAM_SEEDS=200 cargo test --workspace --test e2e views::verify:: -- --include-ignored --nocapture",
    ),
    Check(
        "all-verify-sql-cases",
        "MILLSTREAM_SCALE=2 cargo test --workspace --test slt files_pass_on_a_node",
    ),
    Check(
        "all-kept-plans",
        "cargo test --workspace --test slt files_pass_with_kept_plans -- --ignored",
    ),
    Check(
        "all-projects",
        "cargo test --workspace --test e2e projects:: -- --ignored --nocapture",
    ),
    Check(
        "all-year",
        "MILLSTREAM_SEEDS=3 MILLSTREAM_SCALE=4 cargo test --workspace --test e2e time::year::",
    ),
    Check(
        "all-event-store",
        "MILLSTREAM_TEST_STRACE={strace} MILLSTREAM_SCALE=20 \
         cargo test --workspace --test e2e cluster::event_store:: -- --include-ignored --nocapture",
    ),
    Check(
        "all-moves",
        "cargo test --workspace --test e2e cluster::moves:: -- --ignored",
    ),
    Check(
        "all-clusters",
        "MILLSTREAM_SEEDS=300 MILLSTREAM_FIRST_SEED={commit} \
         cargo test --workspace --lib node::simulation::",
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
        "MILLSTREAM_SCALE=25 MILLSTREAM_TEST_POSTGRES={postgres} MILLSTREAM_TEST_DEBEZIUM={debezium} \
         cargo test --workspace --test postgres source:: -- --include-ignored",
    ),
    Check(
        "all-mongodb",
        "MILLSTREAM_TEST_MONGODB={mongodb} MILLSTREAM_TEST_PYMONGO={pymongo} \
         cargo test --workspace --test e2e mongodb -- --ignored --nocapture",
    ),
    Check(
        "all-replayed-taps",
        "cargo test --workspace --test e2e taps:: -- --ignored --skip published",
    ),
    Check(
        "all-published-taps",
        "MILLSTREAM_TEST_TAP_GITHUB={tap-github} MILLSTREAM_TEST_SOURCE_GITLAB={source-gitlab} \
         cargo test --workspace --test e2e taps::published -- --ignored",
    ),
    Check(
        "all-table-commits",
        "MILLSTREAM_SCALE=250 MILLSTREAM_SEEDS=20 cargo test --workspace --test table",
    ),
    Check(
        "all-backup",
        "MILLSTREAM_SCALE=30 MILLSTREAM_TEST_MINIO={minio} \
         cargo test --workspace --test e2e backup:: -- --include-ignored --nocapture",
    ),
    Check(
        "all-tier",
        "MILLSTREAM_SEEDS=500 cargo test --workspace --test cold simulation::",
    ),
    Check(
        "all-azure-tier",
        "python3 tests/clients/python/with_azurite.py {azurite} \
         cargo test --workspace --test cold -- --skip simulation:: --skip ten_years::",
    ),
    Check(
        "all-azure-node",
        "python3 tests/clients/python/with_azurite.py {azurite} \
         cargo test --workspace --test e2e azurite -- --ignored",
    ),
    Check(
        "all-link-kills",
        "MILLSTREAM_SCALE=30 cargo test --workspace --test e2e link::from_kafka -- --ignored",
    ),
    Check(
        "all-kafka-sink-kills",
        "MILLSTREAM_SCALE=5 cargo test --workspace --test e2e kafka_sink:: -- --ignored",
    ),
    Check(
        "all-live-rows",
        "MILLSTREAM_SEEDS=10 MILLSTREAM_SCALE=3 cargo test --workspace --test e2e live:: -- --nocapture",
    ),
    Check(
        "all-delays",
        "MILLSTREAM_SCALE=30 cargo test --workspace --test e2e cluster::delays:: -- --nocapture",
    ),
    Check(
        "all-alerts",
        "MILLSTREAM_TEST_PROMETHEUS={prometheus} cargo test --workspace --test e2e alerts:: -- --ignored",
    ),
    Check(
        "all-project-tests",
        "MILLSTREAM_SCALE=50 cargo test --workspace --test e2e project_tests::windows_timers",
    ),
    Check(
        "all-opentofu",
        "MILLSTREAM_TEST_OPENTOFU={opentofu} cargo test --workspace --test e2e opentofu -- --ignored",
    ),
    Check(
        "all-taps",
        "MILLSTREAM_TEST_OLD_PYTHON={python-3.12} cargo test --workspace --test e2e tour::taps_ -- --ignored",
    ),
    Check(
        "all-targets",
        "cargo test --workspace --test e2e -- targets::published_ tour::targets_ --ignored",
    ),
    Check(
        "all-flink",
        "MILLSTREAM_TEST_FLINK={flink} cargo test --workspace --test e2e tour::flink:: -- --ignored",
    ),
    Check(
        "all-sqs-workers",
        "MILLSTREAM_TEST_SPRING={spring} cargo test --workspace --test e2e sqs_workers:: -- --ignored",
    ),
    Check(
        "all-kafka-connect",
        "MILLSTREAM_SCALE=3 MILLSTREAM_TEST_CONNECT={connect} \
         cargo test --workspace --test e2e tour::connect:: -- --ignored",
    ),
    Check(
        "all-link-clients",
        "MILLSTREAM_SCALE=5 cargo test --workspace --test e2e link_clients:: -- --ignored --test-threads=1",
    ),
    Check(
        "all-sql-tools",
        "MILLSTREAM_TEST_SQL_TOOLS={sql-tools} cargo test --workspace --test e2e pandas_polars_and_dbt -- --ignored",
    ),
    Check(
        "all-sql-apps",
        "MILLSTREAM_TEST_SQL_APPS={sql-apps} cargo test --workspace --test e2e postgres::apps_ -- --ignored",
    ),
    Check(
        "all-lake-spark",
        "MILLSTREAM_TEST_SPARK={spark} JAVA_HOME={java-21}/lib/jvm \
         cargo test --workspace --test e2e lake:: -- --include-ignored",
    ),
    Check(
        "all-sql-answers",
        "MILLSTREAM_SEEDS=20000 cargo test --workspace --test e2e generated_queries_equal_postgres -- --nocapture",
    ),
    Check(
        "all-optimizer-rules",
        "MILLSTREAM_SEEDS=3000 cargo test --workspace --test e2e without_our_rules -- --nocapture",
    ),
    Check(
        "all-cast-answers",
        "cargo test --workspace --test e2e generated_casts_equal_postgres -- --ignored",
    ),
    Check(
        "all-signatures",
        "cargo test --workspace --test e2e all_signatures_equal_postgres -- --ignored --nocapture",
    ),
    Check(
        "all-view-answers",
        "cargo test --workspace --test e2e generated_views_equal_postgres -- --ignored --nocapture",
    ),
    Check(
        "all-dataflow",
        "MILLSTREAM_SEEDS=2000 cargo test --workspace --tests view_equals_query",
    ),
    Check(
        "all-million-partners",
        "cargo test --workspace --tests tests::on_disk -- --ignored",
    ),
    Check(
        "all-large-changes",
        "cargo test --workspace --test e2e views::on_disk -- --ignored",
    ),
    Check(
        "all-tpch",
        "cargo test --workspace --tests tests::tpch -- --ignored",
    ),
    Check(
        "all-snapshots",
        "MILLSTREAM_SEEDS=300 cargo test --workspace --tests random_reboots_and_restores",
    ),
    Check(
        "all-log",
        "MILLSTREAM_SEEDS=10000 cargo test --workspace --test storage model::",
    ),
    Check(
        "all-compaction",
        "MILLSTREAM_SEEDS=10000 cargo test --workspace --test storage compaction::",
    ),
    Check(
        "all-busy",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test failover",
    ),
    Check(
        "all-source-crashes",
        "MILLSTREAM_SEEDS=250 cargo test --workspace --test handlers source_crashes::",
    ),
    Check(
        "all-function-kills",
        "MILLSTREAM_SCALE=25 \
         cargo test --workspace --test e2e function_state::",
    ),
    Check(
        "all-view-kills",
        "MILLSTREAM_SCALE=17 cargo test --workspace --test e2e views::kills::",
    ),
    Check(
        "all-spill",
        "MILLSTREAM_SCALE=2 MILLSTREAM_SEEDS=500 cargo test --workspace --test e2e spill::",
    ),
    Check(
        "all-local-copy",
        "cargo test --workspace --test copy a_million -- --ignored",
    ),
    Check(
        "all-state-on-disk",
        "MILLSTREAM_SCALE=7 cargo test --workspace --test e2e views::lost_copies:: -- --include-ignored",
    ),
    Check(
        "all-mariadb-source",
        "MILLSTREAM_SCALE=50 cargo test --workspace --test mysql source::",
    ),
    Check(
        "all-mysql-source",
        "MILLSTREAM_SCALE=50 MILLSTREAM_TEST_MYSQL={mysql} MILLSTREAM_TEST_DEBEZIUM={debezium} \
         cargo test --workspace --test mysql source:: -- --include-ignored",
    ),
    Check(
        "all-mysql-source-without-gtids",
        "MILLSTREAM_TEST_GTID_MODE=OFF MILLSTREAM_TEST_MYSQL={mysql} \
         cargo test --workspace --test mysql source::",
    ),
    Check(
        "all-crash",
        "MILLSTREAM_SCALE=9 cargo test --workspace --test e2e crash::",
    ),
    Check(
        "all-interrupted",
        "cargo test --workspace --test e2e crash::commands -- --ignored",
    ),
    Check(
        "all-redis-kills",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test e2e sinks::redis -- --ignored",
    ),
    Check(
        "all-wrong-targets",
        "MILLSTREAM_SCALE=3 cargo test --workspace --test e2e sinks::wrong_targets:: -- \
         --include-ignored --skip with_",
    ),
    Check(
        "all-mqtt-kills",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test e2e -- --ignored --exact \
         mqtt::no_acknowledged_message_is_lost_in_kills",
    ),
    Check(
        "all-object-source-kills",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test e2e object_source:: -- --ignored",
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
        "all-types",
        "MILLSTREAM_SCALE=2 cargo test --workspace --test e2e types::targets_",
    ),
    Check(
        "chains",
        "MILLSTREAM_SEEDS=200 cargo test --workspace --test e2e views::chains::",
    ),
    Check(
        "all-reprocess",
        "MILLSTREAM_SEEDS=100 cargo test --workspace --test e2e views::reprocess::",
    ),
    Check(
        "all-changes",
        "MILLSTREAM_SEEDS=50 cargo test --workspace --test e2e projects::generated::",
    ),
    Check(
        "all-search-sink",
        "MILLSTREAM_SCALE=10 MILLSTREAM_TEST_OPENSEARCH={opensearch} \
         cargo test --workspace --tests -- --ignored with_opensearch",
    ),
    Check(
        "all-elasticsearch-sink",
        "MILLSTREAM_SCALE=10 MILLSTREAM_TEST_ELASTICSEARCH={elasticsearch} \
         cargo test --workspace --tests -- --ignored with_elasticsearch",
    ),
    Check(
        "all-clickhouse-sink",
        "MILLSTREAM_SCALE=10 MILLSTREAM_TEST_CLICKHOUSE={clickhouse} \
         cargo test --workspace --tests -- --ignored with_clickhouse",
    ),
    Check(
        "all-lake-hold",
        "MILLSTREAM_SCALE=2 MILLSTREAM_SEEDS=6 cargo test --workspace --test e2e lake::hold::",
    ),
    Check(
        "all-lake-rebuild",
        "MILLSTREAM_SCALE=5 MILLSTREAM_SEEDS=4 cargo test --workspace --test e2e lake::rebuild::",
    ),
    Check(
        "all-lake-writer",
        "MILLSTREAM_SCALE=17 MILLSTREAM_SEEDS=50 \
         cargo test --workspace --test e2e --test table -- lake::writer:: follows_a_model",
    ),
    Check(
        "all-databases",
        "MILLSTREAM_SCALE=8 \
         cargo test --workspace --test e2e databases:: -- --include-ignored \
         --skip backup:: --skip wait:: --skip whole_transactions:: --skip verify_sink:: --skip hosted::",
    ),
    Check(
        "all-hosted-databases",
        "MILLSTREAM_TEST_POSTGRES={postgres} MILLSTREAM_TEST_MYSQL={mysql-9} \
         cargo test --workspace --test e2e databases::hosted:: -- --include-ignored",
    ),
    Check(
        "all-verify-sinks",
        "MILLSTREAM_SCALE=10 \
         cargo test --workspace --test e2e verify_sink:: -- --include-ignored --nocapture --test-threads=1",
    ),
    Check(
        "all-wait",
        "MILLSTREAM_SCALE=8 cargo test --workspace --test e2e databases::wait:: -- --ignored",
    ),
    Check(
        "all-whole-transactions",
        "MILLSTREAM_SCALE=8 \
         cargo test --workspace --test e2e whole_transactions:: -- --include-ignored --test-threads=1",
    ),
    Check(
        "all-databases-mysql",
        "MILLSTREAM_SCALE=8 MILLSTREAM_TEST_MYSQL={mysql} \
         cargo test --workspace --test e2e databases::mysql -- --include-ignored",
    ),
    Check(
        "all-faults",
        "MILLSTREAM_SCALE=31 cargo test --workspace --test e2e cluster::faults:: -- --include-ignored",
    ),
    Check(
        "all-rules",
        "MILLSTREAM_SCALE=30 cargo test --workspace --test e2e cluster::rules::",
    ),
    Check(
        "all-paused-owners",
        "MILLSTREAM_SCALE=31 cargo test --workspace --test e2e cluster::owners::",
    ),
    Check(
        "all-rolling-restarts",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test e2e cluster::rolling_restart:: -- --include-ignored",
    ),
    Check(
        "all-upgrade",
        "MILLSTREAM_TEST_OLD_BINARY={release-0.4} \
         cargo test --workspace --test e2e upgrade::rolling:: -- --ignored",
    ),
    Check(
        "all-upgrade-kills",
        "MILLSTREAM_SCALE=10 cargo test --workspace --test e2e -- upgrade::kills:: continues_after_kills",
    ),
    Check(
        "all-planner",
        "MILLSTREAM_SEEDS=10000 cargo test --package=millstream-metadata --lib \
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
         cargo test --workspace --test e2e chart:: -- --ignored",
    ),
    Check(
        "all-streams",
        "MILLSTREAM_SCALE=20 cargo test --workspace --test e2e -- transactions:: --skip databases::",
    ),
    Check(
        "all-hostile",
        "MILLSTREAM_SCALE=84 cargo test --workspace --test e2e bad_input::hostile::",
    ),
    Check(
        "all-hostile-sql",
        "MILLSTREAM_SCALE=2 cargo test --workspace --test e2e views::hostile:: -- --include-ignored",
    ),
    Check(
        "all-differential",
        "MILLSTREAM_SEEDS=2..3 MILLSTREAM_SCALE=3 cargo test --workspace --test e2e differential::",
    ),
    Check(
        "all-suites",
        "MILLSTREAM_SCALE=2 cargo test --workspace --test e2e suites:: -- --include-ignored",
    ),
    Check(
        "all-second-forms",
        "cargo test --workspace --test e2e -- --ignored clients:: consumer_groups:: transactions:: cold:: demo:: \
         cold_reads:: --skip link_clients:: --skip databases:: --skip azurite",
    ),
    Check(
        "all-sdks",
        "cargo test --workspace --test e2e --test function -- --ignored sdks:: project:: \
         tour::rust_ tour::javascript_ tour::python_ tour::go_",
    ),
    Check(
        "all-engine",
        "functions/sdk/js/engine/with-rebuilt.sh {engine} \
         cargo test --workspace --test wasm --test e2e -- scripts:: a_script_and_its_old_component \
         sdks::javascript:: sdks::web:: javascript_conforms javascript_templates",
    ),
    Check("all-fuzz", "cargo xtask fuzz --seconds 600"),
    Check("all-mutants", "cargo xtask mutants"),
];

/// Runs the selected lints.
pub fn lint(root: &Path, selection: &Selection) -> Result<(), String> {
    let lints = selection.share(selection.apply(LINTS, |check| check.0)?);
    all_passed(lints.iter().map(|check| check.run(root)))
}

/// Runs the tests that need root. A machine that cannot run them is refused before the build.
pub fn lab(root: &Path) -> Result<(), String> {
    let mut is_writable = plain("test");
    passes(is_writable.args(["-w", MEMORY_CGROUPS])).map_err(|_| {
        format!("the lab needs root and version 1 of cgroups, but {MEMORY_CGROUPS} is missing or not writable")
    })?;
    clients::install_python(root, "python", "python")?;
    LAB.iter().try_for_each(|check| check.run(root))
}

fn all_passed(outcomes: impl Iterator<Item = Result<(), String>>) -> Result<(), String> {
    let errors: Vec<String> = outcomes.filter_map(Result::err).collect();
    if errors.is_empty() {
        Ok(())
    } else {
        Err(errors.join("\n"))
    }
}

impl Check {
    /// Prints the outcome at once, so that a run that is stopped later still reports it.
    fn run(&self, root: &Path) -> Result<(), String> {
        let Self(name, line) = self;
        eprintln!("== {name}: {line}");
        let (outcome, time) = times::measure(|| self.execute(root));
        let verdict = if outcome.is_ok() { "passed" } else { "FAILED" };
        eprintln!("== {name}: {verdict} after {} s", time.wall.as_secs());
        outcome.map_err(|error| format!("the check `{name}` failed ({error}): {line}"))
    }

    fn execute(&self, root: &Path) -> Result<(), String> {
        let Self(name, line) = self;
        if let Some((_, arguments)) = line.split_once("cargo test ") {
            filters::check(root, arguments)?;
        }
        let mut command = plain("env");
        command
            .args(self.install(root)?)
            .env(clients::VARIABLE, clients::folder()?)
            .current_dir(root);
        let status =
            times::step(name, || times::status(&mut command)).map_err(|error| error.to_string())?;
        if status.success() {
            Ok(())
        } else {
            Err(status.to_string())
        }
    }

    /// Installs the tools that the line names, and returns its words with their folders.
    fn install(&self, root: &Path) -> Result<Vec<String>, String> {
        let line = self.1.replace("cargo test ", "cargo test --no-fail-fast ");
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        for (server, packages) in SERVERS {
            let placeholder = format!("{{{server}}}");
            for word in words.iter_mut().filter(|word| word.contains(&placeholder)) {
                let folder = clients::install_conda(server, packages)?;
                *word = word.replace(&placeholder, &folder.to_string_lossy());
            }
        }
        for (program, class) in JAVA_PROGRAMS {
            let placeholder = format!("{{{program}}}");
            for word in words.iter_mut().filter(|word| word.contains(&placeholder)) {
                let folder = clients::install_program(root, program, class)?;
                *word = word.replace(&placeholder, &folder.to_string_lossy());
            }
        }
        for (name, source) in PYTHON_ENVIRONMENTS {
            let placeholder = format!("{{{name}}}");
            for word in words.iter_mut().filter(|word| word.contains(&placeholder)) {
                let folder = clients::install_python(root, name, source)?;
                *word = word.replace(&placeholder, &folder.to_string_lossy());
            }
        }
        for (name, commit) in RELEASES {
            let placeholder = format!("{{{name}}}");
            for word in words.iter_mut().filter(|word| word.contains(&placeholder)) {
                let binary = releases::binary(root, commit)?;
                *word = word.replace(&placeholder, &binary.to_string_lossy());
            }
        }
        for word in words.iter_mut().filter(|word| word.contains("{spark}")) {
            let folder = clients::install_spark(root)?;
            *word = word.replace("{spark}", &folder.to_string_lossy());
        }
        for word in words.iter_mut().filter(|word| word.contains("{connect}")) {
            let folder = clients::install_connect_plugins(root)?;
            *word = word.replace("{connect}", &folder.to_string_lossy());
        }
        for word in words
            .iter_mut()
            .filter(|word| word.contains("{elasticsearch}"))
        {
            let folder = clients::install_elasticsearch()?;
            *word = word.replace("{elasticsearch}", &folder.to_string_lossy());
        }
        for word in words.iter_mut().filter(|word| *word == "{azurite}") {
            *word = clients::install_azurite()?.to_string_lossy().into_owned();
        }
        for word in words.iter_mut().filter(|word| *word == "{binary}") {
            let binary = target_folder(root).join("debug/millstream");
            *word = binary.to_string_lossy().into_owned();
        }
        for word in words.iter_mut().filter(|word| word.contains("{commit}")) {
            *word = word.replace("{commit}", &commit_number(root)?.to_string());
        }
        Ok(words)
    }
}

/// Returns the first eight digits of the commit's hash as a number. As a first seed, it makes each
/// commit explore other cases, and a second run repeat them.
fn commit_number(root: &Path) -> Result<u32, String> {
    let mut git = plain("git");
    git.args(["rev-parse", "HEAD"]).current_dir(root);
    let output = git.output().map_err(|error| format!("git: {error}"))?;
    let hash = String::from_utf8_lossy(&output.stdout);
    u32::from_str_radix(hash.get(..8).unwrap_or_default(), 16)
        .map_err(|_| format!("git finds no commit in {}", root.display()))
}
