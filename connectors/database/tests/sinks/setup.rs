//! The findings of `probe`.

use crate::rig::{Rig, assert_has, either};
use millstream_connect::testing::key;
use millstream_connect::{Finding, Severity};
use millstream_connector_database::testing::Database;
use serde_json::{Value, json};

async fn probe(rig: &Rig, spec: &Value, severity: Severity) -> Vec<Finding> {
    let mut findings = rig.node.connectors().probe("c", spec).await.unwrap();
    findings.retain(|finding| finding.severity == severity);
    findings
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statements_of_the_findings_make_the_sink_run() {
    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, mail varchar(9) UNIQUE, boss int, FOREIGN KEY (boss) REFERENCES t (id))");
    rig.sql(either(
        "CREATE USER writer PASSWORD 'pw'; REVOKE CREATE ON SCHEMA public FROM public; GRANT SELECT ON t TO writer",
        "CREATE USER writer IDENTIFIED BY 'pw'; GRANT SELECT ON t TO writer",
    ));
    rig.append(&[r#"{"id":1}"#]).await;
    let url = format!(
        "{}://writer@127.0.0.1:{}/{}",
        either("postgres", "mysql"),
        rig.server.port(),
        rig.database
    );
    let fields = json!({"topics": ["t*"]});
    let settings = json!({"url": url, "password": "pw"});
    let spec = rig.spec(fields.clone(), settings.clone());
    let warnings = probe(&rig, &spec, Severity::Warning).await;
    assert_has(&format!("{warnings:?}"), &["foreign key", "unique indexes"]);
    let errors = probe(&rig, &spec, Severity::Error).await;
    assert_has(
        &format!("{errors:?}"),
        &["millstream_offsets", "INSERT, UPDATE, DELETE on table t"],
    );
    for finding in errors.iter().chain(&warnings) {
        finding.sql.as_deref().map(|sql| rig.sql(sql));
    }
    assert_eq!(probe(&rig, &spec, Severity::Error).await, []);
    assert_eq!(rig.columns("millstream_offsets"), "");
    rig.deploy(fields, settings).await;
    rig.settle("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_is_named_but_not_shown() {
    let rig = Rig::new();
    let url = rig
        .server
        .url(&rig.database)
        .replace(Database::PASSWORD, "hunter2");
    rig.append(&[r#"{"id":1}"#]).await;
    let findings = probe(
        &rig,
        &rig.spec(json!({}), json!({"url": url})),
        Severity::Error,
    )
    .await;
    rig.deploy(json!({}), json!({"url": url})).await;
    for message in [&findings[0].message, &rig.failure().await] {
        assert_has(message, &["password"]);
        assert!(!message.contains("hunter2"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_share_a_table_by_accident_are_named() {
    let rig = Rig::new();
    let topics = ["s.eu.t", "s.us.t"];
    for topic in topics {
        rig.compacted(topic).await;
        rig.produce(topic, &[(r#"{"id":1}"#, r#"{"id":1}"#)]).await;
    }
    let fields = || json!({"topics": ["s.*"]});
    let spec = |table: &str| rig.spec(fields(), json!({"table": table}));
    assert_eq!(probe(&rig, &spec("merged"), Severity::Warning).await, []);
    let warnings = probe(&rig, &spec("{table}"), Severity::Warning).await;
    assert_has(&warnings[0].message, &topics);
    rig.deploy(fields(), json!({"table": "{table}"})).await;
    for topic in topics {
        rig.settle(topic).await;
    }
    assert_has(&rig.notices(), &[&warnings[0].message]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_a_deleted_sink_are_named() {
    let rig = Rig::new();
    rig.append(&[r#"{"id":1}"#]).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let spec = rig.spec(json!({}), json!({}));
    assert_eq!(probe(&rig, &spec, Severity::Warning).await, []);
    rig.host.delete(&key()).await.unwrap();
    let warnings = probe(&rig, &spec, Severity::Warning).await;
    assert_has(&warnings[0].message, &["table t has rows"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_without_any_privilege_gets_a_grant() {
    let rig = Rig::new();
    rig.sql(either(
        "CREATE USER novice PASSWORD 'hunter2'; REVOKE CREATE ON SCHEMA public FROM public",
        "CREATE USER novice IDENTIFIED BY 'hunter2'",
    ));
    let login = format!("{}:{}", either("postgres", "root"), Database::PASSWORD);
    let url = rig
        .server
        .url(&rig.database)
        .replace(&login, "novice:hunter2");
    let spec = rig.spec(json!({}), json!({"url": url}));
    let finding = probe(&rig, &spec, Severity::Error).await.remove(0);
    let text = finding.sql.unwrap_or(finding.message);
    rig.sql(&text[text.find("GRANT").unwrap()..]);
    assert_eq!(probe(&rig, &spec, Severity::Error).await, []);
}
