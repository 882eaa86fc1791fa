//! A source repairs the differences that it knows of. Where it must not or cannot, `wait` fails.

use super::TIMEOUT;
use super::verify_capture::{kind, ok};
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};

#[test]
fn mysql_repairs_the_actions_of_foreign_keys() {
    let mut shop = Shop::start(
        Engine::Mysql,
        "CREATE TABLE users (id int PRIMARY KEY, name text);
        CREATE TABLE orders (id int PRIMARY KEY, buyer int,
            FOREIGN KEY (buyer) REFERENCES users (id) ON DELETE CASCADE);
        CREATE TABLE items (id int PRIMARY KEY, n int,
            FOREIGN KEY (n) REFERENCES orders (id) ON DELETE CASCADE ON UPDATE CASCADE);
        CREATE TABLE notes (id int PRIMARY KEY, n int,
            FOREIGN KEY (n) REFERENCES items (id) ON DELETE SET NULL);
        INSERT INTO users (id) VALUES (1), (2), (3), (4);
        INSERT INTO orders SELECT id, id FROM users; INSERT INTO items SELECT id, id FROM users;
        INSERT INTO notes SELECT id, id FROM users",
        "items,notes",
    );
    shop.wait();
    for (change, is_killed) in [
        ("UPDATE users SET name = 'ada'", false),
        ("DELETE FROM users WHERE id = 1", false),
        ("UPDATE orders SET id = 20 WHERE id = 2", false),
        ("DELETE FROM items WHERE id = 2", false),
        ("DELETE FROM users WHERE id = 3", true),
    ] {
        if is_killed {
            // Only the rows that differ were written.
            let untouched = "SELECT count(*) FROM \"shop.shop.items$changes\" WHERE id = 4";
            assert_eq!(shop.query(untouched), "1");
        }
        shop.source(change);
        if is_killed {
            shop.node.kill_and_restart();
        }
        shop.wait();
        for table in ["items", "notes"] {
            let rows = |from: &str| format!("SELECT concat_ws('|', id, n) FROM {from} ORDER BY id");
            let copied = shop.query(&rows(&format!("latest({})", shop.topic(table))));
            assert_eq!(copied, shop.source(&rows(table)), "{table}: {change}");
        }
    }
}

#[test]
fn postgres_keeps_the_rows_of_a_dropped_partition() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE p1 PARTITION OF t FOR VALUES FROM (0) TO (10);
        CREATE TABLE p2 PARTITION OF t FOR VALUES FROM (10) TO (20)";
    keep_archive(Engine::Postgres, tables, "DROP TABLE p1");
}

#[test]
fn mysql_keeps_the_rows_of_a_dropped_partition() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id)
        (PARTITION p1 VALUES LESS THAN (10), PARTITION p2 VALUES LESS THAN (20))";
    keep_archive(Engine::Mysql, tables, "ALTER TABLE t DROP PARTITION p1");
}

#[test]
fn postgres_copies_a_large_table_without_a_key() {
    copy_without_a_key(Engine::Postgres);
}

#[test]
fn mysql_copies_a_large_table_without_a_key() {
    copy_without_a_key(Engine::Mysql);
}

fn keep_archive(engine: Engine, tables: &str, statement: &str) {
    let setup = format!("{tables}; INSERT INTO t VALUES (1), (11)");
    let mut shop = Shop::start(engine, &setup, "t");
    let count = format!("SELECT count(*) FROM latest({})", shop.topic("t"));
    shop.wait();
    shop.source(statement);
    shop.refuses_wait("dropped or detached");
    shop.node.kill_and_restart();
    shop.refuses_wait("connector accept shop");
    ok(&shop.node, "connector accept shop t");
    shop.wait();
    // A snapshot that the source starts by itself deletes nothing either.
    shop.source("ALTER TABLE t ADD n int DEFAULT 7");
    shop.refuses_wait("without deletes");
    assert_eq!(shop.query(&count), "2");
    ok(&shop.node, "connector snapshot shop t");
    shop.wait();
    assert_eq!(shop.query(&count), "1");
}

/// Both tables have 40 MB. Their last row is too large for a record, which interrupts their copies.
fn copy_without_a_key(engine: Engine) {
    let size = |id| if id == 400 { 2_000_000 } else { 100_000 };
    let rows = Vec::from_iter((1..=400).map(|id| format!("({id}, repeat('x', {}))", size(id))));
    let create = |table: &str| {
        let definition = match engine {
            Engine::Postgres => format!("text); ALTER TABLE {table} REPLICA IDENTITY FULL"),
            Engine::Mysql => "longtext)".to_owned(),
        };
        let rows = rows.join(", ");
        format!(
            "CREATE TABLE {table} (id int, body {definition}; INSERT INTO {table} VALUES {rows};"
        )
    };
    let mut shop = Shop::start(
        engine,
        &(create("grown") + &create("edited")),
        "grown,edited",
    );
    eventually("both tables are held back", TIMEOUT, || {
        let described = ok(&shop.node, "connector describe shop");
        let is_held = |table| described.contains(&format!("{table} is held back"));
        (is_held("grown") && is_held("edited")).then_some(())
    });
    let edited = format!("SELECT max(id) FROM {}", shop.topic("edited"));
    eventually("the first rows are committed", TIMEOUT, || {
        shop.query(&edited).parse::<u32>().ok()
    });
    shop.node.kill_and_restart();
    shop.source(
        "DELETE FROM edited WHERE id = 1; UPDATE grown SET body = repeat('x', 100000) WHERE id = 400;
        INSERT INTO grown VALUES (401, repeat('x', 100000))",
    );
    shop.refuses_wait("its earlier rows are not copied");
    let sums = format!("SELECT count(*), sum(id) FROM {}", shop.topic("grown"));
    eventually("each row is copied once", TIMEOUT, || {
        (shop.query(&sums) == "401,80601").then_some(())
    });
    eventually("queries fail", TIMEOUT, || {
        let error = shop.node.run(&["sql", "-c", &edited]).stderr;
        let error = String::from_utf8(error).unwrap();
        error.contains("connector accept shop").then_some(())
    });
    let view = format!("CREATE MATERIALIZED VIEW last AS {edited}");
    shop.node.ok(&["stream", "create", "--no-wait", &view]);
    let error = shop.node.fails(&["sql", "-c", "SELECT * FROM last"]);
    assert!(error.contains("connector accept shop"), "{error}");
    shop.source("INSERT INTO edited VALUES (500, '')");
    ok(&shop.node, "connector accept shop edited");
    shop.wait();
    assert_eq!(shop.query(&edited), "500");
    assert_eq!(shop.query("SELECT * FROM last"), "500");
}

/// The database `shop`, and a node whose connector `shop` captures it.
pub(super) struct Shop {
    engine: Engine,
    database: Database,
    pub(super) node: Node,
}

impl Shop {
    pub(super) fn start(engine: Engine, setup: &str, tables: &str) -> Self {
        let database = Database::start(engine);
        database.create_database("shop");
        database.sql("shop", setup);
        let node = Node::start(&[]);
        let settings = format!("--set url={} --set tables={tables}", database.url("shop"));
        let kind = kind(engine);
        ok(
            &node,
            &format!("connector create shop --no-wait --type {kind} {settings}"),
        );
        Self {
            engine,
            database,
            node,
        }
    }

    pub(super) fn topic(&self, table: &str) -> String {
        match self.engine {
            Engine::Postgres => format!("\"shop.public.{table}\""),
            Engine::Mysql => format!("\"shop.shop.{table}\""),
        }
    }

    pub(super) fn source(&self, statements: &str) -> String {
        self.database.sql("shop", statements)
    }

    /// Returns the rows without their heading.
    pub(super) fn query(&self, query: &str) -> String {
        let rows = self.node.ok(&["sql", "-o", "csv", "-c", query]);
        Vec::from_iter(rows.lines().skip(1)).join("\n")
    }

    pub(super) fn wait(&self) {
        ok(&self.node, "wait --timeout 180");
    }

    fn refuses_wait(&self, part: &str) {
        let error = self.node.fails(&["wait", "--timeout", "180"]);
        assert!(
            error.contains("needs a decision") && error.contains(part),
            "{error}"
        );
    }
}
