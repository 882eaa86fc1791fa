//! Under pgbench's transfers and kills, views, queries and sinks show only states that the database
//! had. `MILLSTREAM_SCALE` multiplies the kills; above 1, the large transaction has 200,000 rows.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, eventually};
use millstream_testing::{Rng, is_long, scale};
use serde_json::Value;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

const ACCOUNTS: u64 = 1_000;
/// The transaction of pgbench's TPC-B, for one branch.
const TRANSFER: &str = "BEGIN;
UPDATE accounts SET balance = balance + :delta WHERE id = :account;
UPDATE tellers SET balance = balance + :delta WHERE id = :teller;
UPDATE branches SET balance = balance + :delta WHERE id = 1;
INSERT INTO history (balance) VALUES (:delta);
COMMIT;
";
const TABLES: [&str; 4] = ["accounts", "tellers", "branches", "history"];

#[test]
fn postgres_transfers_are_whole_on_one_node() {
    Bank::start(Engine::Postgres, 1).run();
}

#[test]
#[ignore = "a second form; `cargo xtask test --all` runs it"]
fn postgres_transfers_are_whole_on_three_nodes() {
    Bank::start(Engine::Postgres, 3).run();
}

#[test]
#[ignore = "a second database; `cargo xtask test --all` runs it"]
fn mysql_transfers_are_whole() {
    Bank::start(Engine::Mysql, 1).run();
}

struct Bank {
    engine: Engine,
    database: Database,
    cluster: Cluster,
    /// Query of the four sums.
    sums: String,
}

impl Bank {
    fn start(engine: Engine, nodes: usize) -> Self {
        let database = Database::start(engine);
        database.create_database("bank");
        database.create_database("reports");
        let (kind, schema) = match engine {
            Engine::Postgres => ("postgres", "public"),
            Engine::Mysql => ("mysql", "bank"),
        };
        let mut setup = String::new();
        for (table, rows) in TABLES.into_iter().zip([ACCOUNTS, 10, 1, 1]) {
            let rows = vec!["(0)"; usize::try_from(rows).unwrap()].join(", ");
            setup += &format!(
                "CREATE TABLE {table} (id serial PRIMARY KEY, balance int NOT NULL);
                 INSERT INTO {table} (balance) VALUES {rows};"
            );
        }
        database.sql("bank", &setup.replace("serial", id_type(engine)));
        let cluster = Cluster::start(nodes, &[]);
        let node = &cluster.nodes[0];
        let create = |line: String| {
            let words = ["connector", "create"].into_iter().chain(line.split(' '));
            node.ok(&words.collect::<Vec<_>>());
        };
        create(format!(
            "bank --type {kind}-cdc --partitions 3 --set url={} --set tables={}",
            database.url("bank"),
            TABLES.join(",")
        ));
        let latest = |table: &str| format!("latest(\"bank.{schema}.{table}\")");
        let sum = |table| {
            format!(
                "(SELECT sum(balance) AS {table} FROM {}) {table}",
                latest(table)
            )
        };
        let sums = format!("SELECT * FROM {}", TABLES.map(sum).join(", "));
        let [accounts, branches] = ["accounts", "branches"].map(latest);
        let views = format!(
            "CREATE MATERIALIZED VIEW sums AS {sums};
             CREATE MATERIALIZED VIEW balances WITH (key = 'id') AS
                 SELECT id, balance FROM {accounts} UNION ALL SELECT -id, -balance FROM {branches};
             CREATE MATERIALIZED VIEW chain AS SELECT sum(balance) AS zero FROM balances;
             CREATE MATERIALIZED VIEW credits AS SELECT sum(balance) AS n FROM {accounts};
             CREATE MATERIALIZED VIEW debits AS SELECT sum(balance) AS n FROM {branches};
             CREATE MATERIALIZED VIEW diamond AS SELECT c.n - d.n AS zero FROM credits c, debits d"
        );
        node.ok(&["sql", "-c", &views]);
        let reports = database.url("reports");
        create(format!(
            "copy --type {kind} --topic balances --set url={reports} --set table=balances"
        ));
        Self {
            engine,
            database,
            cluster,
            sums,
        }
    }

    fn run(mut self) {
        let is_done = AtomicBool::new(false);
        let Self {
            engine,
            database,
            cluster,
            sums,
        } = &mut self;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let mut random = Rng(1);
                while !is_done.load(Ordering::Relaxed) {
                    transfer_for_a_while(*engine, database, &mut random);
                }
            });
            // This also ends the transfers after a panic.
            let _stop = SetOnDrop(&is_done);
            let kills = usize::try_from(3 * scale()).unwrap();
            for kill in 0..kills {
                // It comes late, because every later query reads its rows.
                if kill == kills - 2 {
                    database.sql("bank", &large_transaction());
                }
                let victim = kill % cluster.nodes.len();
                check_reads(&cluster.nodes[victim], database, sums);
                cluster.nodes[victim].kill_and_restart();
            }
        });
        self.check_records();
        self.cluster.nodes[0].ok(&["verify", "bank", "copy", "--load", "100"]);
    }

    fn check_records(&self) {
        let node = &self.cluster.nodes[0];
        let total = (self.database).sql("bank", "SELECT balance FROM branches");
        let sink = "SELECT -balance FROM balances WHERE id = -1";
        eventually("the views and the sink have caught up", TIMEOUT, || {
            let viewed = row(node, "SELECT * FROM sums")?;
            (viewed[0] == total && self.database.sql("reports", sink) == total).then_some(())
        });
        crate::views::shop::Shop(node)
            .verify(&["sums", "balances", "chain", "credits", "debits", "diamond"]);
        let records = |topic| {
            let values = node.ok(&["topic", "consume", topic, "-f", "%v"]);
            let parsed = values
                .lines()
                .filter_map(|it| serde_json::from_str(it).ok());
            parsed.filter(Value::is_object).collect::<Vec<Value>>()
        };
        let sums = records("sums");
        assert!(sums.len() > 3, "{sums:?}");
        for record in sums {
            let is_equal = |table: &&str| record[table] == record["accounts"];
            assert!(TABLES.iter().all(is_equal), "{record}");
        }
        for topic in ["chain", "diamond"] {
            let values = records(topic);
            let is_zero = |record: &Value| record["zero"] == 0;
            assert!(
                !values.is_empty() && values.iter().all(is_zero),
                "{topic}: {values:?}"
            );
        }
    }
}

pub(super) struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

const fn id_type(engine: Engine) -> &'static str {
    match engine {
        Engine::Postgres => "serial",
        Engine::Mysql => "int AUTO_INCREMENT",
    }
}

/// Queries the topics and the sink's table until both have shown several states.
fn check_reads(node: &Node, database: &Database, sums: &str) {
    let mut states = std::collections::BTreeSet::new();
    // Each query reads all transfers so far, and more arrive meanwhile. With many queries for each
    // kill, the time of the test would grow exponentially with the kills.
    let wanted = if is_long() { (60 / scale()).max(5) } else { 5 };
    eventually("the sums change", TIMEOUT, || {
        let copied = database.sql("reports", "SELECT sum(balance) FROM balances");
        assert_eq!(copied, "0");
        // These read the indexes, which each of them moves beyond the offsets of the others.
        let by_key = sums.replace("\"))", "\") WHERE id > 0)");
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let sums = row(node, &by_key).unwrap_or_default();
                    assert!(sums.iter().all(|sum| *sum == sums[0]), "by key: {sums:?}");
                });
            }
        });
        let sums = row(node, sums)?;
        assert!(sums.iter().all(|sum| *sum == sums[0]), "{sums:?}");
        states.insert(sums);
        (states.len() as u64 >= wanted).then_some(())
    });
}

/// Returns the only row of a query, or `None` during a failover.
fn row(node: &Node, query: &str) -> Option<Vec<String>> {
    let ended = node.run(&["sql", "-o", "csv", "-c", query]);
    let rows = String::from_utf8(ended.stdout).unwrap();
    let row = rows.lines().nth(1).filter(|_| ended.status.success())?;
    Some(row.split(',').map(str::to_owned).collect())
}

fn transfer_for_a_while(engine: Engine, database: &Database, random: &mut Rng) {
    if engine == Engine::Mysql {
        let transfer = |_| {
            let sql = TRANSFER.replace(":delta", &random.below(100).to_string());
            let sql = sql.replace(":account", &(1 + random.below(ACCOUNTS)).to_string());
            sql.replace(":teller", &(1 + random.below(10)).to_string()) + "DO sleep(0.005);"
        };
        database.sql("bank", &(0..100).map(transfer).collect::<String>());
        return;
    }
    let script = format!(
        "\\set delta random(-50, 100)\n\\set account random(1, {ACCOUNTS})\n\\set teller random(1, 10)\n{TRANSFER}"
    );
    let ended = Command::new("pgbench")
        .args(["-n", "--client=2", "--rate=200", "--time=1", "--file"])
        .arg(database.write_file("transfer.sql", script))
        .arg(database.url("bank"))
        .output()
        .unwrap();
    assert!(ended.status.success(), "{ended:?}");
}

/// Returns a transaction that opens many accounts with a balance of 1.
fn large_transaction() -> String {
    let thousands = if is_long() { 200 } else { 5 };
    let rows = thousands * ACCOUNTS;
    let insert = format!(
        "INSERT INTO accounts (balance) SELECT 1 FROM accounts a, accounts b WHERE b.id <= {thousands} AND a.id <= {ACCOUNTS}"
    );
    let (_, rest) = TRANSFER.split_once(":account").unwrap();
    let rest = rest.replace(":delta", &rows.to_string());
    format!("BEGIN; {insert}{}", rest.replace(":teller", "1"))
}
