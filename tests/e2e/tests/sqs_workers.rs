//! Frameworks for workers on SQS's API, unchanged and with signatures.

use crate::tour::markdown::root;
use millstream_e2e::{Interactive, Node, clients_folder, eventually, run_program, run_script};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A node that requires signatures, and an access key.
struct Signed {
    node: Node,
    key_id: String,
    secret: String,
}

impl Signed {
    fn start() -> Self {
        let node = Node::start(&["sasl.users=root:root-password"]);
        let key = node.ok(&["token", "create", "workers", "--aws", "-o", "json"]);
        let key: Value = serde_json::from_str(&key).unwrap();
        Self {
            node,
            key_id: key["access_key_id"].as_str().unwrap().to_owned(),
            secret: key["token"].as_str().unwrap().to_owned(),
        }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command
            .env("AWS_ACCESS_KEY_ID", &self.key_id)
            .env("AWS_SECRET_ACCESS_KEY", &self.secret)
            .env("AWS_REGION", "eu-west-1");
        command
    }

    fn until_empty(&self, queue: &str) {
        eventually("the worker has deleted its messages", TIMEOUT, || {
            let row = self.node.ok(&["queue", "describe", queue, "-o", "json"]);
            let row: Value = serde_json::from_str(&row).unwrap();
            (row["waiting"] == 0 && row["running"] == 0).then_some(())
        });
    }
}

#[test]
fn celery_example_runs_a_countdown_and_a_retry_and_survives_a_restart() {
    let mut signed = Signed::start();
    let python = |signed: &Signed| {
        let mut command = signed.command(clients_folder().join("python/bin/python"));
        command
            .current_dir(root().join("examples/celery"))
            .env("CELERY_BROKER_URL", format!("sqs://{}", signed.node.http))
            .env("TMPDIR", signed.node.folder());
        command
    };
    let worker = ["-m", "celery", "-A", "tasks", "worker", "--concurrency=1"];
    let _worker = Interactive::of(python(&signed), &worker);
    let printed = run_program(python(&signed).arg("tasks.py"), "");
    let (reminder, charge) = printed.split_once(" s\n").unwrap();
    let seconds = reminder.strip_prefix("ada is reminded after ").unwrap();
    assert!(seconds.parse::<u32>().unwrap() >= 3, "{printed}");
    assert_eq!(charge, "bob is charged in attempt 2\n");
    signed.until_empty("celery");

    assert!(signed.node.stop());
    signed.node.restart();
    let printed = run_program(python(&signed).arg("tasks.py"), "");
    assert!(printed.ends_with(charge), "{printed}");
}

#[test]
#[ignore = "a second framework; `cargo xtask test --all` runs it"]
fn sqs_consumer_retries_and_sends_heartbeats() {
    let signed = Signed::start();
    let args = [signed.node.http.as_str(), &signed.key_id, &signed.secret];
    assert_eq!(
        run_script("sqs-consumer.js", &args, &[]),
        [json!({"plain": 1, "fails once": 2, "slow": 1, "delayed": 1})]
    );
    signed.until_empty("jobs");
}

/// `MILLSTREAM_TEST_SPRING` names the folder with Spring's `libs` and our `classes`.
#[test]
#[ignore = "needs Spring Cloud AWS; `cargo xtask test --all` runs it"]
fn spring_cloud_aws_sends_and_listens() {
    let signed = Signed::start();
    let spring = std::env::var("MILLSTREAM_TEST_SPRING").unwrap();
    let mut java = signed.command("java");
    java.args(["-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp"])
        .arg(format!("{spring}/classes:{spring}/libs/*"))
        .arg("Listener")
        .arg(format!(
            "--spring.cloud.aws.sqs.endpoint=http://{}",
            signed.node.http
        ));
    let printed = run_program(&mut java, "");
    let jobs = printed
        .lines()
        .filter_map(|line| line.strip_prefix("finished "));
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_unstable();
    let expected = ["delayed,3,1", "fails once,2,2", "plain,1,1"];
    assert_eq!(jobs, expected, "{printed}");
    signed.until_empty("jobs");
}
