//! Each order finds the customer that the database had at its commit. The database's own join is
//! the oracle.

use super::TIMEOUT;
use crate::views::shop::Shop;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Cluster, Node, clients_folder, eventually};
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::process::{Command, Stdio};

/// Keeps a transaction open until its input ends. That hides all later commits of the partition,
/// as a marker that has not arrived does.
const OPEN_TRANSACTION: &str = "import sys
from confluent_kafka import Producer
from kafka.partitioner import murmur2
producer = Producer({'bootstrap.servers': sys.argv[1], 'transactional.id': 'other', 'transaction.timeout.ms': 600000})
producer.init_transactions()
producer.begin_transaction()
count = len(producer.list_topics(sys.argv[2]).topics[sys.argv[2]].partitions)
keys = (b'{\"id\":%d}' % -n for n in range(1, 1000))
key = next(key for key in keys if (murmur2(key) & 0x7fffffff) % count == 0)
producer.produce(sys.argv[2], key=key, value=key, partition=0)
producer.flush()
print(flush=True)
sys.stdin.read()
producer.abort_transaction()";

#[test]
fn postgres_orders_are_copied_before_their_customers() {
    Joins::start(Engine::Postgres, "orders,customers", 1).run();
}

#[test]
fn mysql_customers_are_copied_before_their_orders() {
    Joins::start(Engine::Mysql, "customers,orders", 1).run();
}

#[test]
fn orders_wait_for_split_transactions_append_times_and_compacted_rows() {
    let joins = Joins::start(Engine::Postgres, "orders,customers", 1);
    joins.create("joined");
    joins.assert_complete("joined", "after the snapshot");
    // The source commits before it reads the keys of a truncated table.
    joins.sql(
        "BEGIN; INSERT INTO orders VALUES (500, 500); TRUNCATE customers;
               INSERT INTO customers SELECT id, id + 1 FROM orders; COMMIT",
    );
    joins.assert_complete("joined", "after a split transaction");

    let alter = "topic alter shop.public.customers --config";
    joins.ok(&format!(
        "{alter} min.compaction.lag.ms=0 --config max.compaction.lag.ms=100 --config segment.ms=100"
    ));
    let first = r#"SELECT count(*) FROM "shop.public.customers$changes" WHERE _offset < 100"#;
    eventually("the first rows are removed", TIMEOUT, || {
        joins.sql("UPDATE customers SET note = 'a' WHERE id < 20");
        (Shop(joins.node()).rows(first) == ["0"]).then_some(())
    });
    joins.create("replayed");
    joins.assert_complete("replayed", "after compaction");

    joins.ok(&format!("{alter} message.timestamp.type=LogAppendTime"));
    joins.insert(501..600);
    joins.assert_complete("joined", "with the times of appends");
    joins.ok("verify shop --load 100");
}

#[test]
#[ignore = "three nodes; `cargo xtask test --all` runs it"]
fn the_other_table_orders_on_three_nodes() {
    Joins::start(Engine::Postgres, "customers,orders", 3).run();
    Joins::start(Engine::Mysql, "orders,customers", 3).run();
}

struct Joins {
    database: Database,
    cluster: Cluster,
    prefix: &'static str,
}

impl Joins {
    fn start(engine: Engine, tables: &str, size: usize) -> Self {
        let (kind, prefix, text) = match engine {
            Engine::Postgres => ("postgres", "shop.public", "text"),
            Engine::Mysql => ("mysql", "shop.shop", "longtext"),
        };
        let joins = Self {
            database: Database::start(engine),
            cluster: Cluster::start(size, &["log.cleaner.backoff.ms=100"]),
            prefix,
        };
        joins.database.create_database("shop");
        joins.sql(&format!(
            "CREATE TABLE orders (id int PRIMARY KEY, customer int);
             CREATE TABLE customers (id int PRIMARY KEY, level int, note {text})"
        ));
        joins.insert(0..500);
        let url = joins.database.url("shop");
        joins.ok(&format!(
            "connector create shop --type {kind}-cdc --partitions 2 --set tables={tables} --set url={url}"
        ));
        joins
    }

    fn run(mut self) {
        self.create("joined");
        let prefix = self.prefix;
        Shop(self.node()).sql(&format!(
            r#"CREATE MATERIALIZED VIEW windows WITH (lateness = '1 hour') AS
               SELECT date_bin(INTERVAL '1 minute', o._timestamp) AS minute, o.id, max(c.level) AS level
               FROM "{prefix}.orders$changes" o JOIN "{prefix}.customers" c ON c.id = o.customer
               GROUP BY minute, o.id"#
        ));
        self.assert_complete("joined", "after the snapshot");
        self.insert(500..800);
        self.assert_complete("joined", "after new commits");
        self.delay_marker();
        self.assert_complete("joined", "after a delayed marker");
        self.hold_customers_back();
        self.assert_complete("joined", "after a second snapshot");
        self.assert_complete("windows", "in a view whose windows close");
        self.sql("UPDATE customers SET level = 0");
        self.ok("wait --timeout 180");
        self.create("replayed");
        self.ok("wait --timeout 180");
        let rows = |name: &str| Shop(self.node()).rows(&format!("SELECT id, level FROM {name}"));
        assert_eq!(rows("replayed"), rows("joined"), "a later change is hidden");
        self.ok("verify shop --load 100");
    }

    fn delay_marker(&self) {
        let topic = format!("{}.customers", self.prefix);
        let mut python = Command::new(clients_folder().join("python/bin/python"));
        python.args(["-c", OPEN_TRANSACTION, &self.node().kafka, &topic]);
        python.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut producer = python.spawn().unwrap();
        let output = BufReader::new(producer.stdout.take().unwrap());
        output.lines().next().unwrap().unwrap();
        self.insert(800..820);
        let orders = format!(r#"SELECT count(*) FROM "{}.orders""#, self.prefix);
        Shop(self.node()).expect(&orders, &["820"]);
        let refusal = self
            .node()
            .fails(&["wait", "stream/joined", "--timeout", "1"]);
        assert!(refusal.contains("not done"), "{refusal}");
        assert!(producer.wait().unwrap().success());
    }

    /// A row above the topic's limit holds the table back, so only a snapshot has its new rows.
    fn hold_customers_back(&mut self) {
        self.sql("UPDATE customers SET note = repeat('x', 2000000) WHERE id = 7");
        self.insert(820..840);
        let is_waiting = |joins: &Self| {
            joins
                .ok("stream describe joined")
                .contains("has copied all rows")
        };
        eventually("the join says why it waits", TIMEOUT, || {
            is_waiting(self).then_some(())
        });
        self.cluster.nodes[0].kill_and_restart();
        self.sql("UPDATE customers SET note = NULL WHERE id = 7");
        self.ok("wait --timeout 180");
        assert!(!is_waiting(self));
    }

    /// Commits a customer before its order, or after it in the same transaction.
    fn insert(&self, ids: Range<u32>) {
        let statements = ids.map(|id| {
            let customer = format!("INSERT INTO customers VALUES ({id}, {id} + 1, NULL);");
            let order = format!("INSERT INTO orders VALUES ({id}, {id});");
            match id % 2 {
                0 => format!("BEGIN; {customer} COMMIT; BEGIN; {order} COMMIT;"),
                _ => format!("BEGIN; {order} {customer} COMMIT;"),
            }
        });
        self.sql(&String::from_iter(statements));
    }

    fn create(&self, name: &str) {
        let prefix = self.prefix;
        Shop(self.node()).sql(&format!(
            r#"CREATE STREAM {name} AS SELECT o.id, c.level FROM "{prefix}.orders" o
               JOIN "{prefix}.customers" c ON c.id = o.customer"#
        ));
    }

    fn assert_complete(&self, name: &str, when: &str) {
        self.ok("wait --timeout 180");
        let sums = "SELECT concat(count(*), ' ', sum(level)) FROM";
        let expected = self.sql(&format!(
            "{sums} orders JOIN customers c ON c.id = customer"
        ));
        assert_eq!(
            Shop(self.node()).rows(&format!("{sums} {name}")),
            [expected],
            "{when}"
        );
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn ok(&self, line: &str) -> String {
        self.node().ok(&Vec::from_iter(line.split(' ')))
    }

    fn sql(&self, sql: &str) -> String {
        self.database.sql("shop", sql)
    }
}
