//! Prerequisites, logins and TLS.

use super::Pipeline;
use millstream_connect::Severity;
use millstream_connect::testing::merged;
use millstream_connector_database::testing::Database;
use millstream_task::State;
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn statements_of_one_probe_provide_all_prerequisites() {
    let setup = r#"CREATE ROLE app LOGIN PASSWORD 'p@ss/word'; CREATE SCHEMA "Sales";
        CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
        CREATE TABLE "Sales"."Line Items" (id int PRIMARY KEY); ALTER TABLE t ENABLE ROW LEVEL SECURITY"#;
    let mut pipeline = Pipeline::with_own_server("guided", &[("wal_level", "replica")], setup);
    let url = format!("postgres://app@127.0.0.1:{}/guided", pipeline.server.port());
    let settings = json!({"url": url, "password": "p@ss/word", "tables": "t, Sales.Line Items"});
    pipeline.deploy(settings.clone()).await;
    pipeline
        .until_error(
            State::Failed,
            &[
                "wal_level is \"replica\"",
                "ALTER SYSTEM SET wal_level = logical",
            ],
        )
        .await;
    let findings = pipeline.probe(settings.clone()).await;
    assert!(findings.iter().any(|finding| {
        finding
            .message
            .contains("max_slot_wal_keep_size is unlimited")
    }));
    for finding in findings {
        pipeline.sql(&finding.sql.unwrap());
    }
    // The test server's own options override ALTER SYSTEM.
    pipeline
        .own_server()
        .restart_with(&[("wal_level", "logical")]);
    pipeline.resume().await;
    pipeline.until_equal("t").await;
    assert_eq!(pipeline.status().outputs.len(), 2);
    assert!(
        pipeline
            .status()
            .outputs
            .contains(&"guided.Sales.Line_Items".to_owned())
    );
    assert_eq!(pipeline.probe(settings).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn wrong_names_and_passwords_are_explained() {
    let setup =
        r#"CREATE TABLE "Orders" (a int, b text, PRIMARY KEY (b, a)); CREATE VIEW t AS SELECT 1"#;
    let pipeline = Pipeline::new("mistakes", setup);
    let url = pipeline.server.url("mistakes");
    for (settings, part) in [
        (
            json!({"tables": "orders"}),
            "write public.Orders in `tables`",
        ),
        (json!({}), "public.t is not a table"),
        (
            json!({"password": "wrong-password"}),
            "password authentication failed",
        ),
        (
            json!({"url": url.replace(&format!(":{}", Database::PASSWORD), "")}),
            "needs a password",
        ),
        (json!({"url": format!("{url}x")}), "create the database"),
        (json!({"url": format!("{url}?sslmode=require")}), "TLS"),
    ] {
        let finding = pipeline.probe(settings.clone()).await.remove(0);
        assert_eq!(finding.severity, Severity::Error);
        assert!(finding.message.contains(part), "{finding:?}");
        pipeline.deploy(settings).await;
        pipeline.until_error(State::Failed, &[part]).await;
    }
    let spec = json!({"type": "postgres-cdc", "settings": {"url": url}});
    let tables = pipeline
        .node
        .connectors()
        .discover("mistakes", &spec)
        .await
        .unwrap();
    let columns = json!([{"name": "a", "type": "integer"}, {"name": "b", "type": "text"}]);
    let orders = json!({"name": "public.Orders", "columns": columns, "key": ["b", "a"], "estimated_rows": 0});
    pipeline.sql("ANALYZE");
    assert_eq!(tables[0].estimated_rows, None);
    let tables = pipeline
        .node
        .connectors()
        .discover("mistakes", &spec)
        .await
        .unwrap();
    assert_eq!(json!(tables), json!([orders]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_login_method_works_over_tls() {
    let setup =
        "CREATE TABLE t (id int PRIMARY KEY); CREATE ROLE plain SUPERUSER LOGIN PASSWORD 'pw';
        CREATE ROLE scram SUPERUSER LOGIN PASSWORD 'pw';
        SET password_encryption = md5; CREATE ROLE old SUPERUSER LOGIN PASSWORD 'pw'";
    let mut pipeline = Pipeline::with_own_server("tls", &[], setup);
    let server = pipeline.own_server();
    let write = |name: &str, content: &str| server.write_file(name, content).display().to_string();
    let certified = || rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let own = certified();
    let certificate = write("server.crt", &own.cert.pem());
    let key = write("server.key", &own.signing_key.serialize_pem());
    let stranger = write("other.crt", &certified().cert.pem());
    let rules = write(
        "hba.conf",
        "local all all trust\nhostssl all plain all password\nhostssl all all all md5\n",
    );
    server.restart_with(&[
        ("ssl", "on"),
        ("ssl_cert_file", &certificate),
        ("ssl_key_file", &key),
        ("hba_file", &rules),
    ]);
    let port = server.port();
    let settings = |user: &str, host: &str, query: &str| json!({"url": format!("postgres://{user}:pw@{host}:{port}/tls?{query}")});
    let verified = format!("sslmode=verify-full&sslrootcert={certificate}");
    let tls = json!({"tls": {"ca_file": certificate}});
    let with_tls = |host: &str| merged(settings("scram", host, ""), tls.clone());
    for (id, settings) in [
        with_tls("localhost"),
        settings("plain", "127.0.0.1", ""),
        settings(
            "old",
            "127.0.0.1",
            &format!("sslmode=verify-ca&sslrootcert={certificate}"),
        ),
        settings(
            "scram",
            "127.0.0.1",
            "sslmode=require&channel_binding=require",
        ),
        settings("scram", "localhost", &verified),
    ]
    .into_iter()
    .enumerate()
    {
        pipeline.deploy(settings).await;
        pipeline.sql(&format!("INSERT INTO t VALUES ({id})"));
        pipeline.until_equal("t").await;
    }
    for (settings, part) in [
        (with_tls("127.0.0.1"), "alternative names"),
        (
            settings("scram", "127.0.0.1", &verified),
            "alternative names",
        ),
        (
            settings(
                "scram",
                "localhost",
                &format!("sslmode=require&sslrootcert={stranger}"),
            ),
            "authority",
        ),
        (
            settings("scram", "localhost", "sslmode=disable"),
            "pg_hba.conf",
        ),
    ] {
        pipeline.deploy(settings).await;
        pipeline.until_error(State::Failed, &[part]).await;
    }
}
