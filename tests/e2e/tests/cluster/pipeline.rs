//! Deployments under steady load: a file source feeds a function, a join view and an HTTP sink.

use crate::cluster::{PATIENCE, json_lines};
use millstream_e2e::{Interactive, eventually, run_program};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

pub const FILTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../guests/filter/filter.wasm");
const STATEMENTS: [&str; 4] = [
    "CREATE TABLE shops (country text)",
    "INSERT INTO shops (_key, country) VALUES ('0', 'DE'), ('1', 'FR')",
    "CREATE TABLE orders (id bigint, shop bigint, amount bigint) WITH (partitions = 3)",
    "CREATE MATERIALIZED VIEW totals AS SELECT country, count(*) AS n, sum(id) AS ids
        FROM orders JOIN latest(shops) s ON s._key = orders.shop::text GROUP BY country",
];
/// Pause between two orders.
const INTERVAL: Duration = Duration::from_millis(100);

/// Creates a command of the binary for one running node.
pub type Cli<'a> = &'a dyn Fn() -> Command;

/// Target of an HTTP sink.
pub struct Receiver(Interactive);

impl Receiver {
    pub fn start(runner: Command, host: &str) -> Self {
        Self(Interactive::with_runner(runner, "receiver.py", &[host]))
    }

    /// Returns the command that deploys the sink.
    pub fn sink_command(&self, topic: &str) -> String {
        let line = eventually("the receiver listens", PATIENCE, || self.0.seen().pop());
        let url = line["url"].as_str().unwrap();
        format!("connector create out --type http-sink --topic {topic} --set url={url} --no-wait")
    }

    pub fn values(&self) -> Vec<Value> {
        let lines = self.0.seen();
        lines
            .iter()
            .filter_map(|line| line["body"].as_array())
            .flatten()
            .cloned()
            .collect()
    }
}

pub struct Pipeline {
    receiver: Receiver,
    /// Appends orders to the source's file until `running` is dropped, and returns their number.
    writer: JoinHandle<u64>,
    running: mpsc::Sender<()>,
    _folder: tempfile::TempDir,
}

impl Pipeline {
    pub fn start(cli: Cli<'_>, receiver: Receiver) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("orders.jsonl");
        let mut file = std::fs::File::create(&path).unwrap();
        let run =
            |line: &str, last: &[&str]| run_program(cli().args(line.split(' ')).args(last), "");
        for statement in STATEMENTS {
            run("sql -c", &[statement]);
        }
        run("function deploy large --input orders --to large", &[FILTER]);
        run(&receiver.sink_command("orders"), &[]);
        run(
            "connector create in --no-wait --type file --topic orders --set format=json-lines --set follow=true --set key=id --set",
            &[&format!("path={}", path.display())],
        );
        let (running, stopped) = mpsc::channel();
        let writer = std::thread::spawn(move || {
            let mut id = 0;
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let order = json!({"id": id, "shop": id % 2, "amount": 500});
                file.write_all(format!("{order}\n").as_bytes()).unwrap();
                id += 1;
            }
            id
        });
        Self {
            receiver,
            writer,
            running,
            _folder: folder,
        }
    }

    /// Waits until the function, the view and the sink have processed an order that the sink has
    /// not sent yet.
    pub fn until_progress(&self, cli: Cli<'_>) {
        let sent = || distinct_ids(&self.receiver.values()).len() as u64;
        let before = sent();
        eventually("the sink sends more", PATIENCE, || {
            (sent() > before).then_some(())
        });
        for query in [
            "SELECT count(*) AS n FROM large",
            "SELECT sum(n)::bigint AS n FROM totals",
        ] {
            eventually(&format!("{query} exceeds {before}"), PATIENCE, || {
                let rows = output(cli, &["sql", "-o", "json", "-c", query])?;
                rows[0]["n"].as_u64().filter(|count| *count > before)
            });
        }
    }

    /// Ends the load, and checks that source, function and view are exact, and that the sink has
    /// lost nothing. Returns the number of orders.
    pub fn check(self, cli: Cli<'_>) -> u64 {
        drop(self.running);
        let count = self.writer.join().unwrap();
        let expected: BTreeSet<u64> = (0..count).collect();
        for topic in ["orders", "large"] {
            let values = eventually(&format!("{topic} has {count} orders"), PATIENCE, || {
                output(cli, &["topic", "consume", topic])
                    .filter(|all| distinct_ids(all) == expected)
            });
            assert_eq!(values.len(), expected.len(), "{topic} has an order twice");
        }
        let totals = [0, 1].map(|shop| {
            let ids = (shop..count).step_by(2);
            json!({"n": ids.clone().count(), "ids": ids.sum::<u64>()})
        });
        let query = "SELECT n, ids::bigint AS ids FROM totals ORDER BY country";
        eventually(&format!("the view is {totals:?}"), PATIENCE, || {
            output(cli, &["sql", "-o", "json", "-c", query]).filter(|rows| *rows == totals)
        });
        eventually("the view equals its query", PATIENCE, || {
            let verified = cli()
                .args(["verify", "view/totals", "--load", "100"])
                .output()
                .unwrap();
            assert_ne!(verified.status.code(), Some(3), "{verified:?}");
            verified.status.success().then_some(())
        });
        eventually("the sink has sent all orders", PATIENCE, || {
            (distinct_ids(&self.receiver.values()) == expected).then_some(())
        });
        count
    }
}

pub fn distinct_ids(orders: &[Value]) -> BTreeSet<u64> {
    orders
        .iter()
        .map(|order| order["id"].as_u64().unwrap())
        .collect()
}

fn output(cli: Cli<'_>, args: &[&str]) -> Option<Vec<Value>> {
    let output = cli().args(args).output().unwrap();
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    output
        .status
        .success()
        .then(|| json_lines(&String::from_utf8_lossy(&output.stdout)))
}
