//! From a table through a topic into a table, with real databases, while nodes and databases fail.
//!
//! `MILLSTREAM_DATABASE_KILLS` sets the number of kills, and adds the faults to the test of MySQL.

mod workload;

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(180);
/// Kills of the node for each restart of the database.
const KILLS_PER_RESTART: u64 = 6;

fn kills() -> Option<u64> {
    let kills = std::env::var("MILLSTREAM_DATABASE_KILLS").ok()?;
    Some(kills.parse().unwrap())
}

#[test]
fn postgres_arrives_exactly_once_through_faults() {
    Pipeline::start(Engine::Postgres, kills().unwrap_or(4)).run();
}

#[test]
fn mysql_arrives_exactly_once() {
    Pipeline::start(Engine::Mysql, kills().unwrap_or(0)).run();
}

/// The table `shop.orders`, its topic, and its copy `reports.orders`.
struct Pipeline {
    database: Database,
    cluster: Cluster,
    workload: Workload,
    topic: &'static str,
    kills: u64,
    /// Index of a node that runs.
    alive: usize,
}

impl Pipeline {
    fn start(engine: Engine, kills: u64) -> Self {
        let database = Database::start(engine);
        database.create_database("shop");
        database.create_database("reports");
        let mut workload = Workload::default();
        database.sql("shop", &workload.create_table(1_000 + kills * 5_000));
        let (kind, topic) = match engine {
            Engine::Postgres => ("postgres", "shop.public.orders"),
            Engine::Mysql => ("mysql", "shop.shop.orders"),
        };
        let cluster = Cluster::start(1, &[]);
        let create = |line: String| {
            let words = ["connector", "create", "--no-wait"].into_iter();
            cluster.nodes[0].ok(&words.chain(line.split(' ')).collect::<Vec<_>>());
        };
        let reports = database.url("reports");
        create(format!(
            "copy --type {kind} --topic shop.* --set url={reports} --set table={{table}}"
        ));
        let shop = database.url("shop");
        create(format!(
            "shop --type {kind}-cdc --set url={shop} --set tables=orders"
        ));
        Self {
            database,
            cluster,
            workload,
            topic,
            kills,
            alive: 0,
        }
    }

    fn run(mut self) {
        // Changes before the first commit of the source may be only in its snapshot.
        self.until_topic_grows();
        self.workload.add_column();
        let mut kills_in_snapshot = 0;
        for kill in 0..self.kills {
            self.change_rows();
            // The delay moves the kill through the phases of a commit.
            std::thread::sleep(Duration::from_millis(kill * 37 % 150));
            kills_in_snapshot += u64::from(self.phase() == "snapshot");
            self.cluster.nodes[0].kill_and_restart();
            if kill % KILLS_PER_RESTART == 2 {
                self.database.restart();
            }
            if kill % 5 == 1 {
                self.workload.replace_column();
            }
            self.change_rows();
            self.until_topic_grows();
        }
        if self.kills > 0 {
            println!("{kills_in_snapshot} of {} kills hit a snapshot", self.kills);
            assert!(kills_in_snapshot > 0);
            self.fail_over();
        }
        self.change_rows();
        self.assert_equal_tables();
        self.assert_each_change_once();
        for node in &self.cluster.nodes {
            assert!(!node.log().contains(Database::PASSWORD));
        }
    }

    fn fail_over(&mut self) {
        self.cluster.grow(3, &[]);
        let victim = self.cluster.busiest();
        self.alive = (victim + 1) % 3;
        self.change_rows();
        self.cluster.nodes[victim].kill();
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[self.alive]
    }

    fn change_rows(&mut self) {
        self.database.sql("shop", &self.workload.changes(300));
    }

    fn describe(&self, connector: &str) -> Option<Value> {
        let args = ["connector", "describe", connector, "-o", "json"];
        let described: Value = serde_json::from_str(&self.node().run_if_alive(&args)?).unwrap();
        assert_ne!(described["state"], "failed", "{described:#}");
        Some(described)
    }

    fn phase(&self) -> Value {
        self.describe("shop").unwrap_or_default()["status"]["progress"]["phase"].take()
    }

    /// Waits until a transaction that began after this call is committed to the topic.
    fn until_topic_grows(&mut self) {
        let last = |pipeline: &Self| {
            pipeline.describe("shop")?;
            let args = ["topic", "consume", pipeline.topic, "-n", "1", "-f", "%o"];
            pipeline
                .node()
                .run_if_alive(&args)?
                .trim()
                .parse::<u64>()
                .ok()
        };
        let before = eventually("the topic has a record", TIMEOUT, || last(self));
        self.change_rows();
        eventually("the topic grows", TIMEOUT, || {
            last(self).filter(|offset| *offset > before)
        });
    }

    fn assert_equal_tables(&self) {
        let row = format!("concat_ws('|', {})", self.workload.columns().join(", "));
        let select = |table: &str| format!("SELECT {row} FROM {table} ORDER BY id");
        let expected = self.database.sql("shop", &select("orders"));
        let latest = select(&format!("latest(\"{}\")", self.topic));
        eventually("the sink's table equals the source's", TIMEOUT, || {
            self.describe("shop").and(self.describe("copy"))?;
            let copied = self.database.try_sql("reports", &select("orders")).ok()?;
            (copied == expected && self.phase() == "streaming").then_some(())
        });
        let rows = self.node().ok(&["sql", "-o", "csv", "-c", &latest]);
        assert!(rows.lines().skip(1).eq(expected.lines()));
    }

    fn assert_each_change_once(&self) {
        let args = ["topic", "consume", self.topic, "-f", "%h|%k|%v"];
        let mut versions = Vec::new();
        let mut deleted = BTreeMap::new();
        for line in self.node().ok(&args).lines() {
            let [headers, key, value] = line.splitn(3, '|').collect::<Vec<_>>()[..] else {
                panic!("{line}");
            };
            let parse = |text| serde_json::from_str::<Value>(text).unwrap_or_default();
            match parse(value)["version"].as_u64() {
                Some(_) if headers.contains("millstream.op=r") => {}
                Some(version) => versions.push(version),
                None => {
                    *deleted
                        .entry(parse(key)["id"].as_u64().unwrap())
                        .or_insert(0) += 1
                }
            }
        }
        versions.sort_unstable();
        assert!(versions.into_iter().eq(1..=self.workload.version));
        let expected = self.workload.deleted.iter().map(|id| (*id, 1));
        assert_eq!(deleted, expected.collect());
    }
}
