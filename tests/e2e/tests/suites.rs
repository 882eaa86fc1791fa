//! Runs the test suites of other projects against a node: Apache Kafka's tests, which start a
//! Millstream node in place of a broker (`clients/java/kafka-tests`), those of franz-go, and
//! moto's tests of SQS.
//!
//! `MILLSTREAM_SCALE` above 1 includes the slow tests. `MILLSTREAM_SUITES=cluster` selects those
//! with several brokers, and any other value the runs of Kafka's tests that have a class whose name
//! contains it. `MILLSTREAM_WIRE` names a file that records the traffic between their clients and
//! nodes. The suites have short timeouts, which a busy machine may miss, so a failed run is repeated
//! once.

use millstream_e2e::{Node, binary, clients_folder, run_script};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// Test classes that run one after another, and the minimum number of tests that must pass. The
/// remaining tests access the internals of a broker in their own process.
struct Run {
    classes: &'static [&'static str],
    passes: usize,
    is_long: bool,
    has_several_brokers: bool,
}

/// All runs take about the same time.
const RUNS: &[Run] = &[
    short(
        &[
            "kafka.server.ConsumerProtocolMigrationTest",
            "kafka.server.TxnOffsetCommitRequestTest",
            "kafka.server.OffsetFetchRequestTest",
            "kafka.server.OffsetCommitRequestTest",
            "kafka.server.OffsetDeleteRequestTest",
            "kafka.server.LeaveGroupRequestTest",
            "kafka.server.HeartbeatRequestTest",
            "kafka.server.WriteTxnMarkersRequestTest",
        ],
        43,
    ),
    short(
        &[
            "kafka.server.ConsumerGroupHeartbeatRequestTest",
            "kafka.server.CreateTopicsRequestTest",
            "kafka.server.DeleteRecordsRequestTest",
        ],
        18,
    ),
    short(
        &[
            "kafka.server.ShareGroupHeartbeatRequestTest",
            "kafka.server.AlterUserScramCredentialsRequestTest",
            "org.apache.kafka.server.quota.ClientQuotasRequestTest",
        ],
        20,
    ),
    short(
        &[
            "kafka.server.JoinGroupRequestTest",
            "kafka.server.SyncGroupRequestTest",
            "kafka.server.ListOffsetsRequestTest",
            "kafka.server.FetchRequestMaxBytesTest",
            "kafka.server.EdgeCaseRequestTest",
        ],
        19,
    ),
    long(&["kafka.server.ShareFetchAcknowledgeRequestTest"], 48),
    long(
        &[
            "kafka.api.TransactionsTest",
            "kafka.api.TransactionsBounceTest",
        ],
        29,
    ),
    long(
        &[
            "kafka.api.PlaintextConsumerTest",
            "kafka.api.PlaintextConsumerAssignorsTest",
            "kafka.api.PlaintextProducerSendTest",
        ],
        59,
    ),
    long(
        &[
            "org.apache.kafka.tools.TransactionsCommandTest",
            "org.apache.kafka.tools.consumer.ConsoleShareConsumerTest",
        ],
        34,
    ),
    long(
        &["org.apache.kafka.tools.consumer.group.DescribeConsumerGroupTest"],
        35,
    ),
    long(
        &[
            "org.apache.kafka.tools.consumer.group.ListConsumerGroupTest",
            "org.apache.kafka.tools.consumer.group.ResetConsumerGroupOffsetTest",
            "org.apache.kafka.tools.consumer.group.DeleteConsumerGroupsTest",
            "org.apache.kafka.tools.consumer.group.DeleteOffsetsConsumerGroupCommandIntegrationTest",
        ],
        51,
    ),
    CLUSTER_RUN,
];

const fn short(classes: &'static [&str], passes: usize) -> Run {
    Run {
        classes,
        passes,
        is_long: false,
        has_several_brokers: false,
    }
}

const fn long(classes: &'static [&str], passes: usize) -> Run {
    Run {
        classes,
        passes,
        is_long: true,
        has_several_brokers: false,
    }
}

/// Tests that a node does not pass, by name pattern, with the reason.
const EXCLUDED: &[(&str, &str)] = &[
    // The error messages of Millstream differ.
    (
        "ConsumerProtocolMigrationTest#testOnlineMigrationWithNonEmptyUserDataInAssignment",
        "the text of an error",
    ),
    (
        "ConsumerGroupHeartbeatRequestTest#testEmptyConsumerGroupId",
        "the text of an error",
    ),
    (
        "CreateTopicsRequestTest#test(Error|CreateClusterMetadata).*",
        "the text of an error",
    ),
    (
        "AlterUserScramCredentialsRequestTest#testAlter(Empty|Too|Unknown).*",
        "the text of an error",
    ),
    (
        "ClientQuotasRequestTest#test.*(BadIp|Invalid.*Combination)",
        "the text of an error",
    ),
    (
        "PlaintextConsumerAssignorsTest#testRemoteAssignorInvalid",
        "the text of an error",
    ),
    (
        "DescribeConsumerGroupTest#testDescribeNonExistingGroup",
        "the text of an error",
    ),
    (
        ".*#test.*(FeatureFlagNotEnabled|ConfigsDisabled|DisabledByStaticConfig)",
        "a cluster without groups of a protocol",
    ),
    (
        "AlterUserScramCredentialsRequestTest#testMetadataVersionTooLow",
        "an older cluster",
    ),
    (
        "ClientQuotasRequestTest#testAlterIpQuotasRequest",
        "quotas as a broker's own objects tell them",
    ),
];

/// Tests that need several brokers, by name pattern. Only [`CLUSTER_RUN`] has them.
const SEVERAL_BROKERS: &[&str] = &[
    "DescribeConsumerGroupTest#testDescribeConsumerGroupWithoutLeaders",
    "ResetConsumerGroupOffsetTest#testResetOffsetsWith(OfflinePartition|PartitionNoneLeader).*",
    "CreateTopicsRequestTest#testValidCreateTopicsRequests",
    "ListOffsetsRequestTest#test(ListOffsetsErrorCodes|CurrentEpochValidation)",
    "PlaintextProducerSendTest#testSendToPartitionWithFollower.*",
    "ShareFetchAcknowledgeRequestTest#testShareFetchRequestToNonLeaderReplica",
];

const CLUSTER_RUN: Run = Run {
    classes: &[
        "org.apache.kafka.tools.consumer.group.DescribeConsumerGroupTest",
        "org.apache.kafka.tools.consumer.group.ResetConsumerGroupOffsetTest",
        "kafka.server.CreateTopicsRequestTest",
        "kafka.server.ListOffsetsRequestTest",
        "kafka.api.PlaintextProducerSendTest",
        "kafka.server.ShareFetchAcknowledgeRequestTest",
    ],
    passes: 9,
    is_long: true,
    has_several_brokers: true,
};

/// Number of JVMs that run in parallel. They mostly wait.
const PARALLEL_RUNS: usize = 4;

#[test]
#[ignore = "a second check of compatibility, beside `differential`; `cargo xtask test --all` runs it"]
fn apache_kafkas_own_tests_pass() {
    let only = suite_filter();
    let is_wanted = |run: &&Run| match only.as_str() {
        "" => !run.is_long || millstream_testing::is_long(),
        "cluster" => run.has_several_brokers,
        name => run.classes.iter().any(|class| class.contains(name)),
    };
    let runs: Vec<&Run> = RUNS.iter().filter(is_wanted).collect();
    let next = AtomicUsize::new(0);
    let work = || {
        let mut failures = Vec::new();
        while let Some(run) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
            failures.extend(retry_once(|| failure(run)));
        }
        failures
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PARALLEL_RUNS).map(|_| scope.spawn(work)).collect();
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Repeats a failed run once. Returns the failure of the second attempt.
fn retry_once(run: impl Fn() -> Option<String>) -> Option<String> {
    eprintln!("{}", run()?);
    run()
}

/// Returns the failure of a run.
fn failure(run: &Run) -> Option<String> {
    let began = Instant::now();
    let folder = tempfile::tempdir().unwrap();
    let output = java(run, folder.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let passed =
        printed
            .lines()
            .find_map(|line| match *line.split_whitespace().collect::<Vec<_>>() {
                ["[", count, "tests", "successful", "]"] => count.parse().ok(),
                _ => None,
            });
    let passed: usize = passed.unwrap_or(0);
    eprintln!(
        "{:?}: {passed} tests passed in {} s",
        run.classes,
        began.elapsed().as_secs()
    );
    if output.status.success() && passed >= run.passes {
        return None;
    }
    let nodes = std::fs::read_to_string(folder.path().join("nodes.log")).unwrap_or_default();
    let errors = String::from_utf8_lossy(&output.stderr);
    Some(format!(
        "{:?}: {passed} passed, {} do\n{printed}\n{errors}\n{nodes}",
        run.classes, run.passes
    ))
}

fn java(run: &Run, folder: &Path) -> Command {
    let java = clients_folder().join("java");
    let tests = java.join("kafka-tests");
    // The classes that start a Millstream node come before Kafka's in the class path.
    let path = [
        tests.join("classes"),
        tests.join("libs/*"),
        java.join("libs/*"),
    ]
    .map(|path| path.display().to_string())
    .join(":");
    let mut command = Command::new("java");
    command.arg(format!(
        "-javaagent:{}",
        tests.join("node-for-broker.jar").display()
    ));
    command.args([
        "-Xmx512m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-Xlog:disable",
    ]);
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=off");
    command.arg(format!("-Djava.io.tmpdir={}", folder.display()));
    command.arg(format!("-Dmillstream.binary={}", binary().display()));
    command.arg(format!(
        "-Dmillstream.log={}",
        folder.join("nodes.log").display()
    ));
    command.arg(format!("-Dmillstream.several={}", run.has_several_brokers));
    let ports = millstream_testing::own_ports();
    command.arg(format!("-Dmillstream.port.start={}", ports.start));
    command.arg(format!("-Dmillstream.port.count={}", ports.len()));
    if let Ok(wire) = std::env::var("MILLSTREAM_WIRE") {
        command.arg(format!("-Dmillstream.wire={wire}"));
    }
    command.args([
        "-cp",
        &path,
        "org.junit.platform.console.ConsoleLauncher",
        "execute",
        "--disable-banner",
    ]);
    command.args(["--disable-ansi-colors", "--details=summary"]);
    command.arg("--config=junit.jupiter.extensions.autodetection.enabled=true");
    command.args(
        run.classes
            .iter()
            .map(|class| format!("--select-class={class}")),
    );
    command.args(
        EXCLUDED
            .iter()
            .map(|(name, _)| format!("--exclude-methodname=.*{name}")),
    );
    let filter = if run.has_several_brokers {
        "include"
    } else {
        "exclude"
    };
    command.args(
        SEVERAL_BROKERS
            .iter()
            .map(|name| format!("--{filter}-methodname=.*{name}")),
    );
    command.current_dir(folder);
    command
}

/// One of these franz-go tests reads its own source code, and the others take longest.
const FRANZ_GO_LONG: &str =
    "^(TestOptValuesCoversEveryOption|TestGroupETL|TestIssue434|TestIssue337)$";
const FRANZ_GO_SOURCE: &str = "^TestOptValuesCoversEveryOption$";
/// Number of records in the longer tests. The default is 500,000.
const FRANZ_GO_RECORDS: &str = "5000";

#[test]
#[ignore = "a second suite; `cargo xtask test --all` runs it"]
fn franz_gos_own_tests_pass() {
    let skipped = match suite_filter().as_str() {
        "" if millstream_testing::is_long() => FRANZ_GO_SOURCE,
        "" => FRANZ_GO_LONG,
        _ => return,
    };
    let failure = retry_once(|| {
        let node = Node::start(&[]);
        let mut tests = Command::new(clients_folder().join("go/franz-go.test"));
        tests.args(["-test.timeout=5m", "-test.skip", skipped]);
        tests
            .env("KGO_SEEDS", &node.kafka)
            .env("KGO_TEST_RF", "1")
            .env("KGO_TEST_RECORDS", FRANZ_GO_RECORDS);
        let output = tests.env("KGO_LOG_LEVEL", "none").output().unwrap();
        (!output.status.success()).then(|| {
            format!(
                "{}\n{}",
                String::from_utf8_lossy(&output.stdout),
                node.log()
            )
        })
    });
    assert_eq!(failure, None);
}

/// Minimum number of moto's tests that pass. `moto_sqs.py` lists the others, with the reasons.
const MOTO_PASSES: u64 = 89;

#[test]
fn motos_own_tests_of_sqs_pass() {
    let node = Node::start(&[]);
    let tests = clients_folder().join("moto-tests");
    let passed = run_script("moto_sqs.py", &[&node.http, tests.to_str().unwrap()], &[]);
    assert!(passed[0].as_u64() >= Some(MOTO_PASSES), "{passed:?}");
}

fn suite_filter() -> String {
    std::env::var("MILLSTREAM_SUITES").unwrap_or_default()
}
