//! Prerequisites, logins, and servers whose binlog does not fit the position.

use super::harness::Shop;
use millstream_connect::testing::key;
use millstream_connect::testing::setup_context;
use millstream_connect::{Connector, Severity};
use millstream_connector_database::testing::{Database, Engine};
use millstream_connector_mysql::mysql_source;
use millstream_task::State;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn statements_of_the_probe_fix_everything() {
    let shop = Shop::exclusive("guided").await;
    shop.sql(
        "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
         CREATE TABLE t (id int PRIMARY KEY, p int, CONSTRAINT up FOREIGN KEY (p)
           REFERENCES parent (id) ON DELETE CASCADE); INSERT INTO t VALUES (1, 1);
         CREATE USER app@'127.0.0.1' IDENTIFIED BY 'p@ss/word';
         GRANT SELECT ON parent TO app@'127.0.0.1';
         SET GLOBAL binlog_row_metadata = MINIMAL, GLOBAL binlog_format = MIXED",
    );
    let url = format!("mariadb://app@127.0.0.1:{}/guided", shop.server().port());
    let settings = json!({"url": url, "password": "p@ss/word"});
    let findings = shop.probe(settings.clone()).await;
    shop.deploy(settings.clone()).await;
    shop.until_failed(&["binlog_format is 'MIXED'", "binlog_row_metadata = 'FULL'"])
        .await;

    let errors = findings.iter().filter(|it| it.severity == Severity::Error);
    let fixes: Vec<&str> = errors.map(|it| it.sql.as_deref().unwrap()).collect();
    shop.sql(&fixes.concat());
    assert_eq!(fixes.len(), 4, "{findings:?}");
    let findings = shop.probe(settings).await;
    assert!(
        findings.iter().all(|it| it.severity == Severity::Warning),
        "{findings:?}"
    );
    shop.host.resume(&key()).await.unwrap();
    shop.until_not_failed().await;
    shop.sql("INSERT INTO t VALUES (2, 1)");
    shop.until_equal("t").await;
    shop.sql("DELETE FROM parent");
    shop.until_equal("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn probe_and_discover_name_the_tables() {
    let shop = Shop::new("listed").await;
    shop.sql("CREATE TABLE t (a int, b char(2), PRIMARY KEY (b, a)); CREATE TABLE log (a int); CREATE VIEW v AS SELECT 1");
    let findings = shop.probe(json!({"tables": "t,log,v,none"})).await;
    let errors = findings.iter().filter(|it| it.severity == Severity::Error);
    let expected = ["listed.v is of the type VIEW", "listed.none does not exist"];
    assert_eq!(errors.clone().count(), expected.len(), "{findings:?}");
    assert!(
        errors
            .zip(expected)
            .all(|(it, part)| it.message.contains(part)),
        "{findings:?}"
    );

    let settings = serde_json::from_value(shop.settings(json!({}))).unwrap();
    let tables = mysql_source()
        .discover(&settings, &setup_context())
        .await
        .unwrap();
    let keys = tables.iter().map(|it| format!("{} {:?}", it.name, it.key));
    assert_eq!(
        Vec::from_iter(keys),
        ["listed.log []", r#"listed.t ["b", "a"]"#]
    );
    assert_eq!(tables[1].columns[1].data_type, "char(2)");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_password_stops_the_connector() {
    let shop = Shop::new("login").await;
    shop.deploy(json!({"password": "wrong-word"})).await;
    shop.until_failed(&["Access denied", "check the user and the password"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_in_the_binlog_stops_the_connector() {
    let mut shop = Shop::exclusive("purged").await;
    shop.capture_simple().await;
    shop.stop().await;
    shop.sql("DELETE FROM t WHERE id = 1; FLUSH BINARY LOGS");
    // A file stays while a replica's session or crash recovery needs it.
    while let [_, .., last] = Vec::from_iter(shop.sql("SHOW BINARY LOGS").lines())[..] {
        shop.sql(&format!(
            "PURGE BINARY LOGS TO '{}'",
            last.split('\t').next().unwrap()
        ));
    }
    shop.start();
    shop.until_failed(&["purged", "binlog_expire_logs_seconds", "connector reset c"])
        .await;
    shop.reset().await;
    shop.until_equal("t").await;

    shop.stop().await;
    let reset = shop.either("RESET MASTER", "RESET BINARY LOGS AND GTIDS");
    while shop.sql("SHOW PROCESSLIST").contains("Binlog Dump") {}
    shop.sql(&format!("{reset}; INSERT INTO t VALUES (3, 'c')"));
    shop.start();
    shop.until_failed(&["it was reset", "connector reset c"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_server_stops_the_connector() {
    let shop = Shop::new("moved").await;
    shop.capture_simple().await;
    shop.until_equal("t").await;
    let other = Database::start_with(Engine::Mysql, &[("server_id", "2")]);
    other.create_database("moved");
    other.sql("moved", "CREATE TABLE t (id int PRIMARY KEY, v text)");
    shop.deploy(json!({"url": other.url("moved")})).await;
    let reason = if shop.has_gtids() {
        "lacks the transactions"
    } else {
        "belongs to server_"
    };
    shop.until_failed(&[reason, "connector reset c"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL, which `cargo xtask test --all` installs"]
async fn mysql_continues_on_a_replica() {
    let shop = Shop::new("failover").await;
    let executed = shop.sql("SELECT @@gtid_executed");
    let replica = Database::start_with(Engine::Mysql, &[("server_id", "2")]);
    replica.create_database("failover");
    let follow = format!(
        "SET GLOBAL gtid_purged = '+{executed}';
         CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ('failover.%');
         CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {},
           SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1;
         START REPLICA USER = 'root' PASSWORD = '{}'",
        shop.server().port(),
        Database::PASSWORD
    );
    replica.sql("failover", &follow);
    shop.capture_simple().await;
    shop.sql("SET gtid_next = 'AUTOMATIC:tagged'; UPDATE t SET v = 'c' WHERE id = 1");
    shop.until_equal("t").await;
    shop.host.pause(&key()).await.unwrap();
    shop.sql("DELETE FROM t WHERE id = 2");
    shop.deploy(json!({"url": replica.url("failover")})).await;
    shop.host.resume(&key()).await.unwrap();
    shop.until_equal("t").await;
    assert_eq!(shop.records("t").len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_waits_for_a_server_with_tls() {
    let mut shop = Shop::private("tls").await;
    shop.sql("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, 'a')");
    let certify = |name: &str| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let own = certify("elsewhere");
    let path = |name, content| {
        shop.server()
            .write_file(name, content)
            .display()
            .to_string()
    };
    let certificate = path("own.pem", own.cert.pem());
    let private_key = path("own.key", own.signing_key.serialize_pem());
    let foreign = path("foreign.pem", certify("other").cert.pem());
    let url = shop.server().url("tls");
    shop.server_mut().stop();
    shop.deploy(json!({"url": format!("{url}?ssl-ca={certificate}")}))
        .await;
    shop.until("a retry", || shop.status().state == State::Retrying)
        .await;
    shop.server_mut().restart_with(&[
        ("ssl_cert", &certificate),
        ("ssl_key", &private_key),
        ("require_secure_transport", "ON"),
    ]);
    shop.until_equal("t").await;

    for (query, problem) in [
        (String::new(), None),
        ("ssl-mode=disabled".to_owned(), Some("cannot connect")),
        (format!("ssl-ca={foreign}"), Some("TLS failed")),
        (
            format!("ssl-mode=verify-identity&ssl-ca={certificate}"),
            Some("not valid for name"),
        ),
    ] {
        let findings = shop.probe(json!({"url": format!("{url}?{query}")})).await;
        let error = findings.iter().find(|it| it.severity == Severity::Error);
        assert_eq!(error.is_some(), problem.is_some(), "{query}: {findings:?}");
        assert!(
            error
                .zip(problem)
                .is_none_or(|(it, part)| it.message.contains(part)),
            "{findings:?}"
        );
    }
}
