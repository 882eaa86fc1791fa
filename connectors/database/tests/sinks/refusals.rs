//! Rows that the database refuses, and deadlocks.

use crate::rig::{Rig, assert_has, either};
use millstream_connect::testing::{until, until_state};
use millstream_task::State;
use serde_json::json;
use std::io::Write;
use std::process::Stdio;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_bad_records_become_dead_letters() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL CHECK (n >= 0), word varchar(3))");
    let mut values: Vec<String> = (0..200)
        .map(|id| format!(r#"{{"id":{id},"n":1,"word":"ok"}}"#))
        .collect();
    let bad = [
        (3, r#"{"id":3,"n":-1}"#, "constraint"),
        (4, r#"{"id":4,"n":1,"word":"long"}"#, "type"),
        (50, r#"{"id":50,"n":1.5}"#, "expected an integer"),
        (51, r#"{"id":51,"n":null}"#, "constraint"),
        (52, r#"{"id":52,"n":5000000000}"#, "ALTER TABLE"),
        (90, r#"{"n":1}"#, "lacks the key"),
        (91, r#"{"id":91,"#, "malformed"),
        (92, r#"{"id":92,"n":1,"":1}"#, "cannot become a column"),
        (
            199,
            either(r#"{"id":199,"n":1,"word":"\u0000"}"#, "[]"),
            either("NUL", "JSON object"),
        ),
    ];
    bad.iter()
        .for_each(|(at, value, _)| values[*at] = (*value).to_owned());
    rig.append(&values).await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    let letters = rig.dead_letters();
    assert_eq!(letters.len(), bad.len(), "{letters:?}");
    for ((offset, reason), (at, _, word)) in letters.iter().zip(bad) {
        assert_eq!(*offset, at as i64);
        assert_has(reason, &[word]);
    }
    assert_eq!(rig.sql("SELECT count(*) FROM t WHERE word = 'ok'"), "191");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sink_stops_at_a_refused_row_and_resumes_there() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (n int, p int, CONSTRAINT small CHECK (p < 2))");
    rig.append(&[r#"{"n":0,"p":1}"#, r#"{"n":1,"p":2}"#, r#"{"n":2,"p":1}"#])
        .await;
    rig.deploy(json!({}), json!({})).await;
    assert_has(&rig.failure().await, &["offset 1", "table t", "constraint"]);
    assert_eq!(rig.sql("SELECT n FROM t"), "0");
    rig.sql("ALTER TABLE t DROP CONSTRAINT small");
    rig.resume().await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT n FROM t ORDER BY n"), "0;1;2");
}

#[tokio::test(flavor = "multi_thread")]
async fn appended_rows_wait_for_their_parent_and_arrive_once() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1)");
    let deferred = either("DEFERRABLE INITIALLY DEFERRED", "");
    rig.sql(&format!(
        "CREATE TABLE t (n int, p int, FOREIGN KEY (p) REFERENCES parent (id) {deferred})"
    ));
    rig.append(&[r#"{"n":0,"p":1}"#, r#"{"n":1,"p":2}"#, r#"{"n":2,"p":1}"#])
        .await;
    rig.deploy(json!({}), json!({})).await;
    let waiting = until_state(&rig.host, State::Retrying).await.error;
    assert_has(&waiting.unwrap().message, &["table t", "foreign key"]);
    rig.sql("INSERT INTO parent VALUES (2)");
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT n FROM t ORDER BY n"), "0;1;2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_unique_index_allows_a_swap_and_protects_other_rows() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, mail varchar(9) UNIQUE); INSERT INTO t VALUES (1, 'a'), (2, 'b')");
    let changes = [(1, "x"), (2, "a"), (1, "b"), (3, "a")];
    rig.append(&changes.map(|(id, mail)| format!(r#"{{"id":{id},"mail":"{mail}"}}"#)))
        .await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT * FROM t ORDER BY id"), "1|b;2|a");
    let letters = rig.dead_letters();
    assert_eq!(letters.len(), 1, "{letters:?}");
    assert_has(&letters[0].1, &["table t", "unique index"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_whose_type_changes_is_named_with_its_statement() {
    let rig = Rig::new();
    let schema = |kind: &str| format!(r#"{{"type":"object","properties":{{"x":{kind}}}}}"#);
    rig.register("t-value", &schema(r#"{"type":"string","format":"date"}"#));
    rig.append(&[r#"{"x":"2024-01-31"}"#]).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    rig.register("t-value", &schema(r#"{"type":"string"}"#));
    rig.append(&[r#"{"x":"soon"}"#]).await;
    let message = rig.failure().await;
    assert_has(&message, &["table t", "column x is date"]);
    let statement = &message[message.find("ALTER TABLE").unwrap()..];
    rig.sql(statement.split(')').next().unwrap());
    rig.resume().await;
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT x FROM t ORDER BY x"), "2024-01-31;soon");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_an_index_on_the_key_stops_the_sink() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, version int)");
    rig.compacted("t").await;
    rig.produce(
        "t",
        &[(r#"{"id":1,"version":1}"#, r#"{"id":1,"version":1}"#)],
    )
    .await;
    rig.deploy(json!({"on_error": "skip"}), json!({})).await;
    assert_has(
        &rig.failure().await,
        &["table t", "(id, version)", "ADD UNIQUE"],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadlock_is_retried() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0); CREATE TABLE ballast (n int)");
    let mut client = rig.server.client(&rig.database);
    let mut other = client
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = other.stdin.take().unwrap();
    // The sink is the victim: it notices first in PostgreSQL, and has done less in MySQL.
    let patient = either("SET deadlock_timeout = '1min';", "");
    let ballast = vec!["(0)"; 50].join(",");
    writeln!(
        input,
        "{patient} BEGIN; INSERT INTO ballast VALUES {ballast}; UPDATE t SET n = 1 WHERE id = 2;"
    )
    .unwrap();
    let is_locked = |id| {
        let sql = format!("SELECT id FROM t WHERE id = {id} FOR UPDATE NOWAIT");
        rig.server.try_sql(&rig.database, &sql).is_err()
    };
    until("the other session has row 2", || is_locked(2)).await;
    rig.append(&[r#"{"id":2,"n":7}"#, r#"{"id":1,"n":7}"#])
        .await;
    rig.deploy(json!({}), json!({})).await;
    until("the sink has row 1, which is first in key order", || {
        is_locked(1)
    })
    .await;
    writeln!(input, "UPDATE t SET n = 1 WHERE id = 1; COMMIT;").unwrap();
    drop(input);
    assert!(other.wait().unwrap().success());
    rig.settle("t").await;
    assert_eq!(rig.sql("SELECT n FROM t"), "7;7");
}
