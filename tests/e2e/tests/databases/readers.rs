//! Queries, views, streams and sinks over a captured table whose columns change.

use super::TIMEOUT;
use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{Node, eventually};

#[test]
fn postgres_readers_follow_the_meaning_of_columns() {
    Shop::start(Engine::Postgres).run();
}

#[test]
#[ignore = "a second database; `cargo xtask test --all` runs it"]
fn mysql_readers_follow_the_meaning_of_columns() {
    Shop::start(Engine::Mysql).run();
}

#[test]
fn readers_of_debezium_envelopes_notice_a_renamed_column() {
    let shop = Shop::with_format(Engine::Postgres, "debezium");
    shop.sql("CREATE STREAM prices AS SELECT after.price AS n FROM TOPIC");
    shop.sql("CREATE STREAM whole AS SELECT after FROM TOPIC");
    shop.until("SELECT sum(after.price) FROM latest(TOPIC)", "30");
    shop.change("ALTER TABLE items RENAME COLUMN price TO amount");
    // A stream skips the repeated rows, and stops at the next event.
    shop.change("UPDATE items SET body = 'new' WHERE id = 1");
    shop.until_stopped("prices", "dropped or renamed");
    shop.until_stopped("whole", "dropped or renamed");
    for statement in [
        "SELECT sum(after.price) FROM latest(TOPIC)",
        "CREATE STREAM late AS SELECT before.price AS n FROM TOPIC",
    ] {
        let refusal = shop.node.fails(&["sql", "-c", &shop.with_topic(statement)]);
        assert!(refusal.contains("price"), "{refusal}");
    }
    shop.sql("CREATE MATERIALIZED VIEW total AS SELECT sum(after.amount) AS n FROM latest(TOPIC)");
    shop.until("SELECT n FROM total", "30");
    // The history keeps the column.
    shop.until("SELECT max(after.price) FROM TOPIC", "20");
}

#[test]
fn a_step_does_not_copy_values_in_debeziums_encoding() {
    let shop = Shop::with_format(Engine::Postgres, "debezium");
    shop.change("ALTER TABLE items ADD fee numeric(5, 2), ADD due date");
    shop.change("UPDATE items SET fee = 9.5, due = '1970-01-03'");
    shop.until("SELECT max(after.due) FROM latest(TOPIC)", "2");
    shop.sql("CREATE TABLE days (n bigint)");
    for statement in [
        "CREATE STREAM s AS SELECT * FROM TOPIC",
        "CREATE TABLE s AS SELECT after.fee AS n FROM TOPIC",
        "INSERT INTO days (n) SELECT after.due FROM TOPIC",
        "CREATE STREAM s AS SELECT coalesce(after.fee, before.fee) AS n FROM TOPIC",
        "CREATE MATERIALIZED VIEW s AS SELECT max(after.due) AS n FROM latest(TOPIC)",
    ] {
        let refusal = shop.node.fails(&["sql", "-c", &shop.with_topic(statement)]);
        assert!(refusal.contains("Debezium's encoding"), "{refusal}");
    }
    shop.sql("CREATE MATERIALIZED VIEW s AS SELECT after.fee::text AS fee, after.due::bigint AS n FROM latest(TOPIC)");
    shop.until("SELECT max(n) FROM s", "2");
}

#[test]
fn a_wider_integer_needs_no_repair() {
    let shop = Shop::start(Engine::Postgres);
    shop.change("ALTER TABLE items ADD q int");
    shop.change("UPDATE items SET q = 7");
    shop.until("SELECT max(q) / 2 FROM latest(TOPIC)", "3");
    shop.sql("CREATE STREAM twice AS SELECT abs(q) * 2 AS n FROM TOPIC");
    shop.sql(
        "CREATE MATERIALIZED VIEW most AS SELECT max(coalesce(q, 0) + 1) AS n, \
         sum(q) / count(q) AS whole, avg(q) AS mean FROM latest(TOPIC)",
    );
    shop.change("ALTER TABLE items ALTER q TYPE bigint");
    for q in [5_000_000_000_i64, 6_000_000_000] {
        shop.change(&format!("UPDATE items SET q = {q}"));
        shop.until("SELECT max(n) / 2 FROM twice", &q.to_string());
        let all = "SELECT n - 1 FROM most WHERE whole = n - 1 AND mean = whole";
        shop.until(all, &q.to_string());
        for name in ["twice", "most"] {
            shop.node.ok(&["stream", "restart", name]);
        }
    }
}

#[test]
fn a_wider_numeric_needs_no_repair() {
    let shop = Shop::start(Engine::Postgres);
    shop.change(
        "CREATE TABLE fees (id numeric(4) PRIMARY KEY, fee numeric(8, 2), parts numeric(8, 2)[]);
        INSERT INTO fees VALUES (1, 1.25, '{1}')",
    );
    shop.connector("shop", "-cdc", "--replace --set tables=items,fees");
    shop.node.ok(&["wait"]);
    let rows = "SELECT id, fee * 2 AS twice, parts[1] AS part FROM fees";
    let sums = "SELECT id % 2 AS odd, sum(fee) AS total, max(fee) AS most FROM fees GROUP BY 1";
    let readers = [
        ("STREAM", "changes", rows, r#""shop.public.fees""#),
        (
            "MATERIALIZED VIEW",
            "copies",
            rows,
            r#"latest("shop.public.fees")"#,
        ),
        (
            "MATERIALIZED VIEW",
            "sums",
            sums,
            r#"latest("shop.public.fees")"#,
        ),
    ];
    for (noun, name, query, input) in readers {
        shop.sql(&format!(
            "CREATE {noun} {name} AS {}",
            query.replace("fees", input)
        ));
    }
    shop.connector("reports", "", "--topic changes --topic copies --topic sums");
    shop.change("ALTER TABLE fees ALTER id TYPE numeric(9), ALTER fee TYPE numeric(12, 2), ALTER parts TYPE numeric(12, 2)[]");
    shop.change("INSERT INTO fees VALUES (999999999, 9999999999.99, '{9999999999.99}')");
    shop.node.ok(&["wait"]);
    // A stream is planned again with the newest schema.
    shop.node.ok(&["stream", "restart", "changes"]);
    shop.change("INSERT INTO fees VALUES (2, -9999999999.99, '{}')");
    shop.node.ok(&["wait"]);
    for (_, name, query, _) in readers {
        let columns = if query == rows {
            "id, twice, part"
        } else {
            "odd, total, most"
        };
        assert_eq!(
            shop.database.sql(
                "reports",
                &format!("SELECT {columns} FROM {name} ORDER BY 1")
            ),
            shop.database.sql("shop", &format!("{query} ORDER BY 1")),
            "{name}"
        );
    }
}

struct Shop {
    database: Database,
    engine: Engine,
    node: Node,
    topic: &'static str,
}

impl Shop {
    fn start(engine: Engine) -> Self {
        Self::with_format(engine, "row")
    }

    fn with_format(engine: Engine, format: &str) -> Self {
        let database = Database::start(engine);
        database.create_database("shop");
        database.create_database("reports");
        let shop = Self {
            database,
            engine,
            node: Node::start(&[]),
            topic: match engine {
                Engine::Postgres => "shop.public.items",
                Engine::Mysql => "shop.shop.items",
            },
        };
        shop.change(
            "CREATE TABLE items (id int PRIMARY KEY, price int, rank_ text, zip int, note text, body text);
             INSERT INTO items VALUES (1, 10, 'x', 7, '', ''), (2, 20, '20', 8, '', '')",
        );
        shop.connector(
            "shop",
            "-cdc",
            &format!("--set tables=items --set format={format}"),
        );
        shop.change("UPDATE items SET rank_ = '9' WHERE id = 1");
        shop
    }

    fn run(&self) {
        self.a_view_has_the_key_of_its_table();
        self.sql("CREATE MATERIALIZED VIEW total AS SELECT sum(price) AS n FROM latest(TOPIC)");
        self.sql("CREATE MATERIALIZED VIEW best AS SELECT max(rank_) AS n FROM latest(TOPIC)");
        self.sql("CREATE STREAM prices AS SELECT id, price FROM TOPIC");
        self.sql("CREATE STREAM ids AS SELECT id FROM TOPIC");
        self.change("ALTER TABLE items DROP note; UPDATE items SET price = 11 WHERE id = 1");
        self.until("SELECT n FROM total", "31");
        self.readers_of_a_renamed_column_stop();
        self.retype(["ALTER rank_ TYPE int USING rank_::int", "MODIFY rank_ int"]);
        self.until_stopped("best", "from text to integer");
        self.sql(
            "CREATE OR REPLACE MATERIALIZED VIEW best AS SELECT max(rank_) AS n FROM latest(TOPIC)",
        );
        self.until("SELECT n FROM best", "20");
        self.retype(["ALTER zip TYPE text", "MODIFY zip text"]);
        self.change("INSERT INTO items (id, amount, zip) VALUES (3, 100, '007')");
        self.sql("CREATE MATERIALIZED VIEW zips AS SELECT id, zip FROM latest(TOPIC)");
        self.until(
            "SELECT string_agg(zip, ' ' ORDER BY id) FROM zips",
            "7 8 007",
        );
        self.sql("CREATE MATERIALIZED VIEW history AS SELECT max(id) AS n FROM CHANGES");
        self.until("SELECT n FROM history", "3");
        self.until("SELECT max(id) FROM ids", "3");
        self.until("SELECT n FROM total", "131");
    }

    fn a_view_has_the_key_of_its_table(&self) {
        // An index entry of PostgreSQL has at most 2,704 bytes after compression.
        let words = (1..=500_u64).map(|n| format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        let body: String = words.collect();
        self.change(&format!("UPDATE items SET body = '{body}' WHERE id = 2"));
        self.until(
            "SELECT max(length(body)) FROM latest(TOPIC)",
            &body.len().to_string(),
        );
        self.sql(
            "CREATE MATERIALIZED VIEW bodies AS SELECT id, body FROM latest(TOPIC) WHERE id > 1",
        );
        self.connector("reports", "", "--topic bodies");
        let copied = || self.database.sql("reports", "SELECT * FROM bodies");
        assert_eq!(copied(), format!("2\t{body}"));
        self.database
            .sql("reports", "INSERT INTO bodies VALUES (9, 'stale')");
        self.node.ok(&["connector", "snapshot", "reports"]);
        assert_eq!(copied(), format!("2\t{body}"));
    }

    fn readers_of_a_renamed_column_stop(&self) {
        self.change("ALTER TABLE items RENAME COLUMN price TO amount");
        // A stream skips the repeated rows, and stops at the next event.
        self.change("UPDATE items SET body = 'new' WHERE id = 1");
        self.until_stopped("total", "dropped or renamed");
        self.until_stopped("prices", "dropped or renamed");
        self.node.ok(&["stream", "pause", "prices"]);
        self.until("SELECT count(*) FROM prices WHERE price IS NULL", "0");
        let query = format!("SELECT sum(price) FROM latest({:?})", self.topic);
        let refusal = self.node.fails(&["sql", "-c", &query]);
        assert!(refusal.contains("price"), "{refusal}");
        self.sql("CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT sum(amount) AS n FROM latest(TOPIC)");
        self.until("SELECT n FROM total", "31");
    }

    /// Changes a type in PostgreSQL's or MySQL's words, and runs the command that the source advises.
    fn retype(&self, [postgres, mysql]: [&str; 2]) {
        let subject = format!("{}-value", self.topic);
        let is_refused = || {
            let described = self.node.ok(&["connector", "describe", "shop"]);
            described.contains(&format!("schema delete {subject}"))
        };
        let is_postgres = self.engine == Engine::Postgres;
        let clause = if is_postgres { postgres } else { mysql };
        self.change(&format!("ALTER TABLE items {clause}"));
        eventually("the schema is refused", TIMEOUT, || {
            is_refused().then_some(())
        });
        self.node.ok(&["schema", "delete", &subject]);
        eventually("the source goes on", TIMEOUT, || {
            let query = format!("SELECT id FROM {:?} LIMIT 1", self.topic);
            let has_columns = self.node.run(&["sql", "-c", &query]).status.success();
            (has_columns && !is_refused()).then_some(())
        });
    }

    fn connector(&self, name: &str, suffix: &str, options: &str) {
        let url = self.database.url(name);
        let kind = url.split(':').next().unwrap();
        let line =
            format!("connector create {name} --type {kind}{suffix} --set url={url} {options}");
        self.node.ok(&Vec::from_iter(line.split(' ')));
    }

    fn change(&self, statements: &str) {
        self.database.sql("shop", statements);
    }

    fn with_topic(&self, statement: &str) -> String {
        let statement = statement.replace("CHANGES", &format!("\"{}$changes\"", self.topic));
        statement.replace("TOPIC", &format!("{:?}", self.topic))
    }

    fn sql(&self, statement: &str) {
        self.node.ok(&["sql", "-c", &self.with_topic(statement)]);
    }

    fn until(&self, query: &str, value: &str) {
        let query = self.with_topic(query);
        eventually(&format!("{query} gives {value}"), TIMEOUT, || {
            let rows = self.node.run(&["sql", "-o", "csv", "-c", &query]).stdout;
            (String::from_utf8_lossy(&rows).lines().nth(1) == Some(value)).then_some(())
        });
    }

    fn until_stopped(&self, name: &str, reason: &str) {
        eventually(&format!("{name} stops: {reason}"), TIMEOUT, || {
            let described = self.node.ok(&["stream", "describe", name]);
            described.contains(reason).then_some(())
        });
    }
}
