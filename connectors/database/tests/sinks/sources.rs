//! Tests of all database sources: selection of tables and columns, held-back tables, new snapshots.

use crate::rig::{Rig, assert_has, either};
use millstream_connect::testing::{key, merged, until};
use millstream_connect::{Phase, SourceProgress};
use millstream_record::Columns;
use millstream_task::{DeploymentKey, DeploymentKind, ResetTo, State, Topics};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";

/// A database whose source has its name.
struct Shop(Rig);

impl Shop {
    fn new(setup: &str) -> Self {
        let rig = Rig::new();
        rig.sql(setup);
        Self(rig)
    }

    fn key(&self) -> DeploymentKey {
        DeploymentKey {
            kind: DeploymentKind::Connector,
            name: self.0.database.clone(),
        }
    }

    async fn capture(&self, settings: Value) {
        let url = self.0.server.url(&self.0.database);
        let settings = merged(json!({"url": url, "tables": "t"}), settings);
        let spec = json!({"type": either("postgres-cdc", "mysql-cdc"), "settings": settings});
        self.0.host.deploy(self.key(), spec).await.unwrap();
        let status = || self.0.host.deployment_status(&self.key());
        self.until("the snapshot", || status().is_some_and(|it| it.caught_up))
            .await;
    }

    /// Appends the topic of a table to the table `history`.
    async fn append(&self, table: &str, settings: Value) {
        let settings = merged(json!({"table": "history", "mode": "append"}), settings);
        self.0
            .deploy(json!({"topics": [self.topic(table)]}), settings)
            .await;
    }

    async fn accept(&self, table: &str) {
        let spec = self.0.host.deployment(&self.key()).unwrap().spec;
        let types = crate::rig::types();
        let tables = [table.to_owned()];
        let accept = |position| Ok(types.accept(&spec, position, &tables)?);
        let host = &self.0.host;
        host.edit_positions(&self.key(), accept).await.unwrap();
    }

    /// Runs statements while the node is down.
    async fn offline(&mut self, statements: &str) {
        assert!(self.0.host.stop().await);
        self.0.sql(statements);
        self.0.host = self.0.node.start();
    }

    /// Creates a user with the password `first`, and returns its URL.
    fn user(&self, name: &str, privilege: &str) -> String {
        self.0.sql(&either(
            format!(
                "CREATE ROLE {name} LOGIN REPLICATION PASSWORD 'first'; GRANT {privilege} ON t TO {name};
                CREATE PUBLICATION millstream_{} FOR TABLE t WITH (publish_via_partition_root)",
                self.0.database
            ),
            format!(
                "CREATE USER {name} IDENTIFIED BY 'first'; GRANT {privilege} ON t TO {name};
                GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {name}"
            ),
        ));
        let scheme = either("postgres", "mysql");
        format!(
            "{scheme}://{name}@127.0.0.1:{}/{}",
            self.0.server.port(),
            self.0.database
        )
    }

    fn topic(&self, table: &str) -> String {
        let name = &self.0.database;
        format!("{name}.{}.{table}", either("public", name))
    }

    fn progress(&self) -> SourceProgress {
        let status = self.0.host.deployment_status(&self.key());
        status
            .and_then(|status| status.progress)
            .unwrap_or_default()
    }

    /// Returns the key, the operation and the value of each record.
    fn records(&self, table: &str) -> Vec<[String; 3]> {
        let records = self.0.node.topics.records(&self.topic(table), 0);
        let text =
            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        let record = |at| {
            let operation = records.headers.get(at).next().and_then(|header| header.1);
            [records.keys.get(at), operation, records.values.get(at)].map(text)
        };
        (0..records.len()).map(record).collect()
    }

    /// Returns the operation and the value of each record.
    fn log(&self, table: &str) -> String {
        let records = self.records(table).into_iter();
        Vec::from_iter(records.map(|[_, operation, value]| operation + &value)).join(" ")
    }

    fn latest(&self, table: &str) -> String {
        let records = self.records(table).into_iter();
        let last = BTreeMap::from_iter(records.map(|[key, _, value]| (key, value)));
        last.into_values().collect()
    }

    async fn until_value(&self, expected: &str, value: impl Fn() -> String) {
        let began = tokio::time::Instant::now();
        while value() != expected {
            let is_late = began.elapsed() > Duration::from_secs(60);
            assert!(
                !is_late,
                "{} is not {expected}: {:#?}",
                value(),
                self.0.host.status()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until(&self, description: &str, condition: impl Fn() -> bool) {
        let value = || String::from(if condition() { description } else { "" });
        self.until_value(description, value).await;
    }

    async fn until_warning(&self, part: &str) {
        self.until(part, || self.progress().warnings.concat().contains(part))
            .await;
    }

    async fn until_history(&self, ids: &str) {
        let Rig {
            server, database, ..
        } = &self.0;
        let found = || server.try_sql(database, "SELECT id FROM history ORDER BY id");
        self.until_value(ids, || found().unwrap_or_default().replace('\n', " "))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_columns_reach_no_record_and_need_no_privilege() {
    let shop = Shop::new(
        "CREATE TABLE t (hash text, id int PRIMARY KEY, v int); INSERT INTO t VALUES ('secret', 1, 1)",
    );
    let url = shop.user("narrow", "SELECT (id, v)");
    shop.capture(json!({"url": url, "password": "first", "exclude_columns": "t.hash"}))
        .await;
    shop.0.sql("UPDATE t SET v = 2, hash = 'other secret'");
    shop.until_value(r#"r{"id":1,"v":1} u{"id":1,"v":2}"#, || shop.log("t"))
        .await;
    // MySQL hides the foreign keys from such an account.
    let blocks = || shop.progress().blocking_warning.is_some();
    shop.until("the verdict", || blocks() == either(false, true))
        .await;
    shop.accept("t").await;
    shop.until("the acceptance", || !blocks()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_excluded_column_holds_its_table_back() {
    let shop = Shop::new(&format!("{TABLE}; INSERT INTO t VALUES (1, 7)"));
    shop.capture(json!({"exclude_columns": "t.v"})).await;
    shop.0
        .sql("ALTER TABLE t RENAME COLUMN v TO w; INSERT INTO t VALUES (2, 7)");
    shop.until_warning("`exclude_columns` has the column \"v\"")
        .await;
    shop.capture(json!({"exclude_columns": "*.w"})).await;
    shop.until_value(r#"{"id":1}{"id":2}"#, || shop.latest("t"))
        .await;
    assert!(!shop.log("t").contains('7'), "{}", shop.log("t"));
}

#[tokio::test(flavor = "multi_thread")]
async fn column_that_is_excluded_in_all_tables_does_not_escape_by_a_rename() {
    let changes = [
        ("renamed", "RENAME COLUMN v TO w"),
        (
            "swapped",
            "RENAME COLUMN v TO w; ALTER TABLE swapped ADD v int",
        ),
        ("dropped", "DROP COLUMN v"),
    ];
    let create = |table| format!("CREATE TABLE {table} (id int PRIMARY KEY, v int);");
    let mut shop = Shop::new(&changes.map(|(table, _)| create(table)).concat());
    let tables = "renamed,swapped,dropped";
    shop.capture(json!({"tables": tables, "exclude_columns": "*.v"}))
        .await;
    // The position with the excluded columns is committed with these records.
    shop.0.sql("INSERT INTO dropped VALUES (0, 7)");
    shop.until_value(r#"{"id":0}"#, || shop.latest("dropped"))
        .await;
    let statements = changes.map(|(table, change)| format!("ALTER TABLE {table} {change};"));
    shop.offline(&format!(
        "{} INSERT INTO renamed VALUES (1, 7); INSERT INTO swapped VALUES (1, 7, 7);
        INSERT INTO dropped VALUES (1)",
        statements.concat()
    ))
    .await;
    shop.until_warning("renamed is held back").await;
    shop.until_warning("swapped is held back").await;
    if either(false, true) {
        // MySQL has no ids that tell a drop from a rename.
        shop.until_warning("dropped is held back").await;
        shop.accept("dropped").await;
    }
    shop.until_value(r#"{"id":0}{"id":1}"#, || shop.latest("dropped"))
        .await;
    shop.capture(json!({"tables": tables, "exclude_columns": "*.v,*.w"}))
        .await;
    for table in ["renamed", "swapped"] {
        shop.until_value(r#"{"id":1}"#, || shop.latest(table)).await;
        assert!(!shop.log(table).contains('7'), "{}", shop.log(table));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn excluded_column_does_not_escape_by_a_known_name_a_new_table_or_a_reset() {
    let changes = [
        (
            "reused",
            "reused",
            "DROP n; ALTER TABLE reused RENAME COLUMN v TO n",
        ),
        (
            "traded",
            "traded",
            either(
                "RENAME n TO x; ALTER TABLE traded RENAME v TO n; ALTER TABLE traded RENAME x TO v",
                "CHANGE n v int, CHANGE v n int",
            ),
        ),
        ("plain", "plain", "RENAME COLUMN v TO w"),
        (
            "former",
            "moved",
            "RENAME TO moved; ALTER TABLE moved RENAME COLUMN v TO w",
        ),
    ];
    let create = |table| {
        format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, n int, v int); INSERT INTO {table} VALUES (1, 0, 7);"
        )
    };
    let shop = Shop::new(&changes.map(|(table, ..)| create(table)).concat());
    shop.capture(json!({"tables": "*", "exclude_columns": "*.v"}))
        .await;
    for (table, name, change) in changes {
        shop.0.sql(&format!(
            "ALTER TABLE {table} {change}; UPDATE {name} SET id = 2"
        ));
        shop.until_warning(&format!("{name} is held back")).await;
        assert!(!shop.log(name).contains('7'), "{}", shop.log(name));
    }
    shop.0
        .host
        .reset(&shop.key(), ResetTo::Earliest)
        .await
        .unwrap();
    shop.0
        .sql("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)");
    let has_later = || {
        shop.progress()
            .tables
            .iter()
            .any(|it| it.table.ends_with("later") && it.phase == Phase::Streaming)
    };
    shop.until("the new session", has_later).await;
    for name in ["reused", "traded", "plain", "moved"] {
        shop.until_warning(&format!("{name} is held back")).await;
        assert!(!shop.log(name).contains('7'), "{}", shop.log(name));
    }
    shop.accept("moved").await;
    shop.until_value(r#"{"id":2,"n":0,"w":7}"#, || shop.latest("moved"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn column_that_is_excluded_later_gets_a_warning_in_the_sink() {
    let shop = Shop::new(&format!(
        "{TABLE}; CREATE TABLE history (id int PRIMARY KEY, v int DEFAULT 0)"
    ));
    // Without a snapshot, no record follows the exclusion.
    shop.capture(json!({"snapshot": false})).await;
    shop.0.sql("INSERT INTO t VALUES (1, 7)");
    shop.append("t", json!({"mode": "upsert"})).await;
    shop.until_history("1").await;
    shop.capture(json!({"snapshot": false, "exclude_columns": "t.v"}))
        .await;
    shop.until("a warning", || !shop.0.status().task_warnings().is_empty())
        .await;
    assert_has(&shop.0.notices(), &["excludes column v", "DROP COLUMN"]);

    shop.0.host.accept_warnings(&key()).await.unwrap();
    shop.0.sql("INSERT INTO t VALUES (2, 7)");
    shop.until_history("1 2").await;
    assert_eq!(shop.0.notices(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_append_no_row_twice() {
    let mut shop = Shop::new(TABLE);
    shop.capture(json!({})).await;
    shop.offline("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)")
        .await;
    shop.append("t", json!({})).await;
    shop.until_history("1 2 3").await;
    shop.until("streaming", || shop.progress().phase == Phase::Streaming)
        .await;
    assert_eq!(shop.records("t").len(), 3, "{}", shop.log("t"));

    // In MySQL, only the snapshot has row 4.
    shop.offline(either(
        "INSERT INTO t VALUES (4, 0); ALTER TABLE t ADD u int DEFAULT 0",
        "SET sql_log_bin = 0; INSERT INTO t VALUES (4, 0); SET sql_log_bin = 1; ALTER TABLE t ADD u int DEFAULT 0",
    ))
    .await;
    shop.until_history("1 2 3 4").await;

    // Only the snapshot has row 5. The new column keeps the others from being compared.
    shop.offline(either(
        "ALTER TABLE t RENAME TO old; CREATE TABLE t (LIKE old INCLUDING ALL);
        ALTER TABLE t ADD w int DEFAULT 0; INSERT INTO t (id, v) VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0)",
        "CREATE TABLE fresh LIKE t; ALTER TABLE fresh ADD w int DEFAULT 0;
        INSERT INTO fresh (id, v) VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0); RENAME TABLE t TO old, fresh TO t",
    ))
    .await;
    shop.until_history("1 2 3 4 5").await;
    shop.until("a warning", || {
        shop.0
            .notices()
            .contains("lacks the values that only the snapshot has")
    })
    .await;
    shop.0.sql("UPDATE t SET v = 1 WHERE id = 2");
    shop.until_history("1 2 2 3 4 5").await;
}

/// Appends the row 1 as a first snapshot does, and waits for the sink.
async fn append_snapshot_row(rig: &Rig, topic: &str) {
    let topics = &rig.node.topics;
    let mut records = Columns::default();
    let row = Some(&br#"{"id":1}"#[..]);
    records.push(0, row, row, [("millstream.snapshot", Some(&b""[..]))]);
    let partition = topics.topic(topic).unwrap().topic_partitions().next();
    topics.append(partition.unwrap(), &records).await.unwrap();
    rig.settle(topic).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connectors_that_share_a_table_of_appends_warn_of_equal_keys() {
    let rig = Rig::new();
    let settings = json!({"table": "history", "mode": "append"});
    rig.put("t", 0..1).await;
    rig.deploy(json!({}), settings.clone()).await;
    rig.settle("t").await;
    let other = DeploymentKey {
        name: "other".to_owned(),
        ..key()
    };
    rig.put("u", 1..2).await;
    let spec = rig.spec(json!({"topics": ["u"]}), settings);
    rig.host.deploy(other, spec).await.unwrap();
    until("the other connector has written", || {
        rig.sql("SELECT count(*) FROM history") == "2"
    })
    .await;
    append_snapshot_row(&rig, "t").await;
    assert_has(
        &rig.notices(),
        &["topic t were not appended", "rows with equal keys"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_share_a_table_of_appends_warn_of_equal_keys() {
    let rig = Rig::new();
    for topic in ["a", "b"] {
        rig.compacted(topic).await;
        rig.register(
            &format!("{topic}-key"),
            r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#,
        );
    }
    rig.put("a", 1..2).await;
    let settings = json!({"table": "history", "mode": "append"});
    rig.deploy(json!({"topics": ["a", "b"]}), settings).await;
    rig.settle("a").await;
    append_snapshot_row(&rig, "b").await;
    assert_has(
        &rig.notices(),
        &["topic b were not appended", "rows with equal keys"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_table_that_cannot_go_on_is_held_back() {
    let mut shop = Shop::new(&format!(
        "{TABLE}; CREATE TABLE days (id int, day date, PRIMARY KEY (id, day));
        CREATE TABLE times (id int PRIMARY KEY, at {}); INSERT INTO times VALUES (1, '2024-01-31')",
        either("timestamp", "datetime")
    ));
    shop.capture(json!({"tables": "t,days,times"})).await;
    shop.0.sql(either(
        "INSERT INTO days VALUES (1, 'infinity'); ALTER TABLE times ALTER at TYPE timestamptz",
        "SET sql_mode = '', time_zone = '+00:00'; INSERT INTO days VALUES (1, 0); ALTER TABLE times MODIFY at timestamp NULL",
    ));
    shop.0
        .sql("INSERT INTO days VALUES (2, '2024-01-31'); INSERT INTO t VALUES (1, 1)");
    shop.until_value(r#"c{"id":1,"v":1}"#, || shop.log("t"))
        .await;
    shop.offline("DELETE FROM t").await;
    shop.until_warning("days is held back").await;
    shop.until_warning("times is held back").await;
    shop.until_value("", || shop.latest("t")).await;
    assert_eq!(shop.log("days"), "");

    shop.0.sql("DELETE FROM days WHERE id = 1");
    let subject = format!("{}-value", shop.topic("times"));
    shop.0.node.schemas.delete_version(&subject, 1);
    shop.until_value(r#"{"id":2,"day":"2024-01-31"}"#, || shop.latest("days"))
        .await;
    shop.until_value(r#"{"id":1,"at":"2024-01-31T00:00:00Z"}"#, || {
        shop.latest("times")
    })
    .await;
    // The new type hides whether the row has changed while its table was held back.
    let warnings = shop.progress().warnings;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_has(&warnings[0], &["times could not tell"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn wildcard_takes_later_tables_and_a_start_can_skip_the_snapshot() {
    let mut shop = Shop::new(&format!(
        "{TABLE}; INSERT INTO t VALUES (1, 1); CREATE TABLE scratch (id int PRIMARY KEY)"
    ));
    shop.capture(json!({"tables": "*", "exclude_tables": "scratch", "snapshot": false}))
        .await;
    let create =
        |name| format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES (1)");
    shop.0
        .sql(&format!("INSERT INTO t VALUES (2, 2); {}", create("later")));
    shop.until_value(r#"{"id":1}"#, || shop.latest("later"))
        .await;
    shop.offline(&format!(
        "{}; UPDATE later SET id = 2; ALTER TABLE t ADD w int DEFAULT 0",
        create("latest")
    ))
    .await;
    shop.until_value(r#"{"id":1}"#, || shop.latest("latest"))
        .await;
    shop.until_value(r#"{"id":2}"#, || shop.latest("later"))
        .await;
    shop.until_warning(".t may differ from it").await;
    assert_eq!(shop.log("t"), r#"c{"id":2,"v":2}"#);
    assert_eq!(shop.progress().tables.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_without_a_key_gives_each_row_once_as_an_event() {
    const ROWS: usize = 400;
    let identity = either("ALTER TABLE t REPLICA IDENTITY FULL", "DO 0");
    let shop = Shop::new(&format!(
        "CREATE TABLE t (id int); {identity}; INSERT INTO t VALUES (7)"
    ));
    // Equal rows arrive while the table is copied.
    let insert = format!(
        "INSERT INTO t VALUES (7); {};",
        either("SELECT pg_sleep(0.005)", "DO sleep(0.005)")
    );
    let script = shop
        .0
        .server
        .write_file("keyless.sql", insert.repeat(ROWS - 1));
    let mut client = shop.0.server.client(&shop.0.database);
    client
        .stdin(File::open(script).unwrap())
        .stdout(Stdio::null());
    let mut load = client.spawn().unwrap();
    shop.capture(json!({})).await;
    assert!(load.wait().unwrap().success());
    shop.0
        .sql("INSERT INTO t VALUES (8); DELETE FROM t WHERE id = 8; INSERT INTO t VALUES (9)");
    shop.append("t", json!({"mode": "auto"})).await;
    shop.until_history(&format!("{}8 9", "7 ".repeat(ROWS)))
        .await;
    assert!(shop.log("t").ends_with(r#"c{"id":8} d{"id":8} c{"id":9}"#));
    assert!(shop.records("t").iter().all(|[key, ..]| key.is_empty()));
    shop.until_warning("its updates and deletes are further events")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_and_sink_follow_a_rotated_password_file() {
    let shop = Shop::new(&format!("{TABLE}; CREATE TABLE history (id int, v int)"));
    let url = shop.user("rotated", "SELECT");
    let database = &shop.0.database;
    shop.0.sql(&either(
        "GRANT ALL ON SCHEMA public TO rotated; GRANT ALL ON history TO rotated".to_owned(),
        format!("GRANT ALL ON {database}.* TO rotated"),
    ));
    let file = shop.0.server.write_file("rotated", "first");
    let settings = json!({"url": url, "password": format!("${{file:{}}}", file.display())});
    shop.capture(settings.clone()).await;
    shop.append("t", settings).await;
    shop.0.sql("INSERT INTO t VALUES (1, 1)");
    shop.until_history("1").await;

    shop.0.server.write_file("rotated", "second");
    shop.0.sql(either(
        "ALTER ROLE rotated PASSWORD 'second'",
        "ALTER USER rotated IDENTIFIED BY 'second'",
    ));
    let sessions = shop.0.sql(either(
        "SELECT format('SELECT pg_terminate_backend(%s, 5000)', pid) FROM pg_stat_activity WHERE usename = 'rotated'",
        "SELECT concat('KILL ', id) FROM information_schema.processlist WHERE user = 'rotated'",
    ));
    for kill in sessions.split(';') {
        // The connector closes its second connection by itself.
        drop(shop.0.server.try_sql(database, kill));
    }
    shop.0.sql("INSERT INTO t VALUES (2, 2)");
    shop.until_history("1 2").await;
    assert!(
        shop.0
            .host
            .status()
            .iter()
            .all(|it| it.state != State::Failed)
    );
}
