//! A check names exactly the rows that differ from the topic, and a repair writes only these.

use crate::rig::{Rig, assert_has, either};
use millstream_connect::testing::{key, until};
use millstream_connector_database::testing::Database;
use millstream_task::{CheckOutcome, CheckReport, CheckRequest, CheckStart, Kind, State};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const CHECK: CheckRequest = CheckRequest {
    repair: false,
    delete_extra: false,
    load: 100,
};
const REPAIR: CheckRequest = CheckRequest {
    repair: true,
    ..CHECK
};
const DELETE: CheckRequest = CheckRequest {
    delete_extra: true,
    ..REPAIR
};
const COUNT: &str = "SELECT count(*) FROM t";

async fn verify(rig: &Rig, request: CheckRequest) -> CheckReport {
    match rig.host.start_check(&key(), request).await.unwrap() {
        CheckStart::Ended(report) => report,
        CheckStart::At(start) => last_check(rig, |it| it.started_at >= start).await,
    }
}

pub async fn last_check(rig: &Rig, is_wanted: impl Fn(&CheckReport) -> bool) -> CheckReport {
    for _ in 0..6_000 {
        let status = rig.host.check_status(&key()).await.unwrap();
        if let Some(report) = status.last.filter(&is_wanted) {
            return report;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!(
        "no such check has ended: {:?}",
        rig.host.check_status(&key()).await
    );
}

/// Returns the outcome, and a line for each key.
fn summary(report: &CheckReport) -> (CheckOutcome, BTreeSet<String>) {
    let keys = report.parts.iter().flat_map(|part| &part.keys).map(|row| {
        let repaired = if row.repaired { " repaired" } else { "" };
        format!(
            "{:?} {}{}{repaired}",
            row.kind,
            row.key,
            row.columns.concat()
        )
    });
    (report.outcome, keys.collect())
}

#[track_caller]
fn assert_report(report: &CheckReport, outcome: CheckOutcome, keys: &[&str]) {
    let keys = keys.iter().map(ToString::to_string).collect();
    assert_eq!(summary(report), (outcome, keys), "{report:?}");
}

async fn start(rig: &Rig, rows: &[(String, String)], fields: Value, settings: Value) {
    rig.compacted("t").await;
    rig.produce("t", rows).await;
    rig.deploy(fields, settings).await;
    rig.settle("t").await;
}

fn row(id: u32, n: impl Into<Value>) -> (String, String) {
    let value = json!({"id": id, "n": n.into(), "note": "topic"});
    (json!({"id": id}).to_string(), value.to_string())
}

fn rows(ids: std::ops::Range<u32>) -> Vec<(String, String)> {
    ids.map(|id| row(id, id)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_damaged_rows_are_named_and_written() {
    let rig = Rig::new();
    let mut records = rows(0..10);
    // Only the last record of a row counts, also if its key has another text.
    records.extend([
        row(1, 7),
        (r#"{"id": 2}"#.into(), row(2, 7).1),
        (row(3, 0).0, String::new()),
    ]);
    start(&rig, &records, json!({}), json!({"verify_ignore": "note"})).await;
    rig.sql("UPDATE t SET note = 'mine'");
    let report = verify(&rig, CHECK).await;
    assert_report(&report, CheckOutcome::Equal, &[]);
    assert_eq!(report.parts[0].equal, 9);

    rig.sql("UPDATE t SET n = id WHERE id < 3; UPDATE t SET n = NULL WHERE id = 4; DELETE FROM t WHERE id = 5; INSERT INTO t (id) VALUES (3), (77)");
    let extra = [r#"Extra {"id":3}"#, r#"Foreign {"id":77}"#];
    let own = [
        r#"Changed {"id":1}n"#,
        r#"Changed {"id":2}n"#,
        r#"Changed {"id":4}n"#,
        r#"Missing {"id":5}"#,
    ];
    for (request, outcome, left, repaired) in [
        (
            CHECK,
            CheckOutcome::Differs,
            [&own[..], &extra].concat(),
            &[][..],
        ),
        (REPAIR, CheckOutcome::Differs, extra.to_vec(), &own),
        (DELETE, CheckOutcome::Equal, Vec::new(), &extra),
        (CHECK, CheckOutcome::Equal, Vec::new(), &[]),
    ] {
        let repaired = Vec::from_iter(repaired.iter().map(|it| format!("{it} repaired")));
        let keys = Vec::from_iter(left.into_iter().chain(repaired.iter().map(String::as_str)));
        assert_report(&verify(&rig, request).await, outcome, &keys);
    }
    let written = rig.sql("SELECT id, n FROM t WHERE note = 'topic' ORDER BY id");
    assert_eq!(
        (written.as_str(), rig.sql(COUNT).as_str()),
        ("1|7;2|7;4|4;5|5", "9")
    );
}

/// The table has several pages of keys, whose borders fall on each value of the first column.
#[tokio::test(flavor = "multi_thread")]
async fn every_type_of_key_finds_its_rows() {
    let level = either("level", "enum('low', 'high')");
    let bytes = either("bytea", "varbinary(9)");
    for (kind, values) in [
        (
            "bigint",
            json!([9_007_199_254_740_993_u64, 9_007_199_254_740_992_u64]),
        ),
        (
            "decimal(30,2)",
            json!(["12345678901234567890.5", "12345678901234567890.25"]),
        ),
        (either("real", "float"), json!([0.5, 1.25])),
        ("boolean", json!([true, false])),
        ("varchar(9)", json!(["é'\\", "Z"])),
        ("char(9)", json!(["a", ""])),
        (level, json!(["low", "high"])),
        (bytes, json!(["/wA=", "AA=="])),
        (
            either("timestamp", "datetime(6)"),
            json!(["2024-01-31T10:00:00.5", "1999-01-01T00:00:00"]),
        ),
        ("int", json!([null, 1])),
    ] {
        let rig = Rig::new();
        rig.sql(either("CREATE TYPE level AS ENUM ('low', 'high')", "DO 1"));
        rig.sql(&format!(
            "CREATE TABLE t (k {kind}, id int, n int, UNIQUE (k, id))"
        ));
        let record = |at: usize| {
            let key = json!({"k": values[at % 2], "id": at / 2});
            (
                key.to_string(),
                json!({"k": key["k"], "id": key["id"], "n": 1}).to_string(),
            )
        };
        start(
            &rig,
            &Vec::from_iter((0..2_200).map(record)),
            json!({}),
            json!({}),
        )
        .await;
        rig.sql("UPDATE t SET id = 5000 WHERE id = 3; UPDATE t SET id = -1 WHERE id = 4; UPDATE t SET n = 2 WHERE id = 5");
        for (request, expected) in [(CHECK, [2_194, 4, 2, 4, 0]), (DELETE, [2_194, 0, 0, 0, 10])] {
            let report = verify(&rig, request).await;
            let counts = report
                .parts
                .first()
                .map(|it| [it.equal, it.missing, it.changed, it.extra, it.repaired]);
            assert_eq!(counts, Some(expected), "{kind}: {report:?}");
        }
        let sums = rig.sql("SELECT count(*), sum(n), min(id), max(id) FROM t");
        assert_eq!(sums, "2200|2200|0|1099", "{kind}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_database_rounds_and_refuses_as_for_the_sink() {
    let rig = Rig::new();
    let real = either("real", "float");
    rig.sql(&format!("CREATE TABLE t (id int PRIMARY KEY, n decimal(6,2), word varchar(3), f {real}, kept int DEFAULT 5)"));
    let record = |id: u32, rest: &str| (row(id, 0).0, format!(r#"{{"id":{id},{rest}}}"#));
    let records = [
        record(1, r#""n":1.005,"word":"abc","f":1"#),
        record(2, r#""word":"abc""#),
        record(2, r#""word":"abcd""#),
        record(3, r#""n":"many""#),
        (row(4, 0).0, "no row".to_owned()),
    ];
    start(&rig, &records[..2], json!({"on_error": "skip"}), json!({})).await;
    rig.produce("t", &records[2..]).await;
    rig.settle("t").await;
    rig.sql("UPDATE t SET kept = 6");
    let report = verify(&rig, DELETE).await;
    assert_report(&report, CheckOutcome::Equal, &[]);
    assert_eq!((report.parts[0].equal, report.parts[0].refused), (1, 3));
    rig.sql("UPDATE t SET word = 'ABC', f = 1.0000002");
    let report = verify(&rig, CHECK).await;
    let mut columns = report.parts[0].keys[0].columns.clone();
    columns.sort();
    assert_eq!(columns, ["f", "word"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_never_overwrites_a_newer_row() {
    let rig = Rig::new();
    start(&rig, &rows(0..1_500), json!({}), json!({})).await;
    for round in 0..3 {
        rig.sql(
            "UPDATE t SET n = -1; INSERT INTO t (id) SELECT id + 100000 FROM t WHERE id < 1500",
        );
        let mut repair = std::pin::pin!(verify(&rig, DELETE));
        let mut changed = 0;
        // Each key changes at most once, so no later record hides a wrong repair.
        loop {
            if changed < 1_500 {
                rig.produce("t", &[row(changed, round), row(changed + 100_000, round)])
                    .await;
                changed += 1;
            }
            tokio::select! {
                biased;
                report = &mut repair => break assert_eq!(report.outcome, CheckOutcome::Equal, "{report:?}"),
                () = tokio::time::sleep(Duration::from_millis(2)) => {}
            }
        }
        rig.settle("t").await;
        assert_report(&verify(&rig, CHECK).await, CheckOutcome::Equal, &[]);
        rig.delete("t", 100_000..101_500).await;
        rig.settle("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_ends_the_stop_at_an_emptied_table() {
    // In the second case the sink has yet to write every row, so the table stays empty.
    for changed in [3..4, 0..20] {
        let rig = Rig::new();
        start(&rig, &rows(0..20), json!({}), json!({})).await;
        rig.sql("TRUNCATE t");
        rig.produce("t", &rows(changed)).await;
        assert_has(&rig.failure().await, &["verify connector/c --repair"]);
        assert_ne!(verify(&rig, CHECK).await.outcome, CheckOutcome::Equal);
        assert_eq!(
            (rig.status().state, rig.sql(COUNT).as_str()),
            (State::Failed, "0")
        );
        let report = verify(&rig, REPAIR).await;
        assert_eq!(report.outcome, CheckOutcome::Equal, "{report:?}");
        assert!(
            report.parts[0].equal + report.parts[0].repaired <= 20,
            "{report:?}"
        );
        until("the table is complete", || rig.sql(COUNT) == "20").await;
        rig.produce("t", &rows(20..21)).await;
        rig.settle("t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_storage_starts_a_check_and_only_a_replaced_table_stops() {
    let rig = Rig::new();
    start(&rig, &rows(0..20), json!({}), json!({})).await;
    // MySQL knows the time of a creation to the second.
    let rewrite = either("VACUUM FULL t", "DO SLEEP(1.1); ALTER TABLE t FORCE");
    rig.sql(rewrite);
    rig.produce("t", &rows(20..21)).await;
    assert_report(&last_check(&rig, |_| true).await, CheckOutcome::Equal, &[]);
    assert_eq!(rig.notices(), "");
    rig.sql(&format!("DELETE FROM t WHERE id = 5; {rewrite}"));
    rig.produce("t", &rows(21..22)).await;
    let report = last_check(&rig, |it| it.outcome != CheckOutcome::Equal).await;
    assert_report(&report, CheckOutcome::Differs, &[r#"Missing {"id":5}"#]);
    if either(true, false) {
        rig.sql("BEGIN; CREATE TABLE u (LIKE t INCLUDING ALL); DROP TABLE t; ALTER TABLE u RENAME TO t; COMMIT");
        assert_has(&rig.failure().await, &["replaced"]);
        let report = verify(&rig, DELETE).await;
        assert_has(&format!("{report:?}"), &["nothing was repaired"]);
        assert_eq!(
            (rig.status().state, rig.sql(COUNT).as_str()),
            (State::Failed, "0")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_unknown_origin_are_not_extra() {
    for is_shared in [true, false] {
        let rig = Rig::new();
        rig.compacted("u").await;
        rig.produce("u", &rows(5..9)).await;
        let topics = if is_shared {
            json!(["t", "u"])
        } else {
            json!(["t"])
        };
        start(
            &rig,
            &rows(0..5),
            json!({"topics": topics}),
            json!({"table": "t"}),
        )
        .await;
        rig.produce("t", &rows(4..5)).await;
        rig.settle("t").await;
        if is_shared {
            rig.settle("u").await;
        } else {
            rig.node
                .topics
                .delete_before("t", 0, millstream_types::Offset(5));
        }
        let before = rig.sql(COUNT);
        let report = verify(&rig, DELETE).await;
        let (outcome, limit) = if is_shared {
            (CheckOutcome::Equal, "extra rows were not looked for")
        } else {
            (CheckOutcome::NotChecked, "has lost its first records")
        };
        assert_report(&report, outcome, &[]);
        assert_has(&format!("{report:?}"), &[limit]);
        assert_eq!(rig.sql(COUNT), before);
        rig.sql("DELETE FROM t WHERE id = 4");
        assert_eq!(verify(&rig, CHECK).await.outcome, CheckOutcome::Differs);
        assert_report(
            &verify(&rig, REPAIR).await,
            outcome,
            &[r#"Missing {"id":4} repaired"#],
        );
        assert_eq!(rig.status().rows_differ, None);
    }
}

/// A source's repair writes the tombstone of a former key last, and so can two partitions.
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_leaves_the_row_whose_key_differs_in_case() {
    let caseless =
        "CREATE COLLATION c (provider = icu, locale = 'und-u-ks-level1', deterministic = false);";
    let mysql = "varchar(9) CHARACTER SET latin1";
    for (setup, kind) in [
        either(("CREATE EXTENSION citext;", "citext"), ("", mysql)),
        either((caseless, "char(9) COLLATE c"), ("", "char(9)")),
    ] {
        let rig = Rig::new();
        rig.sql(&format!(
            "{setup} CREATE TABLE t (id int, name {kind}, PRIMARY KEY (id, name))"
        ));
        let row = |name: &str| json!({"id": 1, "name": name}).to_string();
        let rows = |names: [&str; 2]| names.map(|name| (row(name), row(name)));
        start(&rig, &rows(["aé", "bé"]), json!({}), json!({})).await;
        let tombstones = ["aé", "Bé"].map(|name| (row(name), String::new()));
        for records in [rows(["Aé", "Bé"]), tombstones] {
            rig.produce("t", &records).await;
            rig.settle("t").await;
        }
        assert_eq!(rig.sql("SELECT left(name, 1) FROM t"), "A", "{kind}");
        rig.produce("t", &[(row("bé"), String::new())]).await;
        rig.settle("t").await;
        assert_report(&verify(&rig, DELETE).await, CheckOutcome::Equal, &[]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_leaves_rows_that_can_be_right() {
    let rig = Rig::new();
    rig.compacted("u").await;
    start(
        &rig,
        &rows(0..3),
        json!({"topics": ["t", "u"]}),
        json!({"table": "t"}),
    )
    .await;
    rig.produce("u", &[row(1, 7)]).await;
    rig.settle("u").await;
    assert_report(
        &verify(&rig, DELETE).await,
        CheckOutcome::Differs,
        &[r#"Changed {"id":1}n"#],
    );
    assert_eq!(rig.sql("SELECT n FROM t WHERE id = 1"), "7");

    let rig = Rig::new();
    rig.sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE child (id int, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE)");
    start(&rig, &rows(0..3), json!({}), json!({})).await;
    rig.sql("INSERT INTO t (id) VALUES (9); INSERT INTO child VALUES (9)");
    let report = verify(&rig, DELETE).await;
    assert_report(&report, CheckOutcome::Differs, &[r#"Foreign {"id":9}"#]);
    assert_has(
        &format!("{report:?}"),
        &["a foreign key would change", "child"],
    );
    assert_eq!(rig.sql("SELECT id FROM child"), "9");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_cannot_be_checked_says_why() {
    for (is_compacted, settings, change, reason) in [
        (true, json!({"mode": "append"}), "SELECT 1", "it appends"),
        (true, json!({"key": "id"}), "SELECT 1", "`key`"),
        (
            false,
            json!({"mode": "upsert"}),
            "SELECT 1",
            "not compacted",
        ),
        (
            true,
            json!({}),
            "ALTER TABLE t DROP COLUMN n",
            "lost the column n",
        ),
        (
            true,
            json!({}),
            either(
                "ALTER TABLE t ALTER note TYPE varchar(2) USING 'to'",
                "UPDATE t SET note = 'to'; ALTER TABLE t MODIFY note varchar(2)",
            ),
            "3 of its records do not fit",
        ),
        (
            true,
            json!({}),
            either(
                "CREATE DOMAIN word AS text NOT NULL; ALTER TABLE t ALTER note TYPE word",
                "ALTER TABLE t DROP COLUMN n",
            ),
            either("the domain of a column", "lost the column n"),
        ),
    ] {
        let rig = Rig::new();
        rig.node.create_topic("t", 1, is_compacted).await;
        rig.produce("t", &rows(0..3)).await;
        rig.deploy(json!({}), settings).await;
        rig.settle("t").await;
        rig.sql(change);
        let report = verify(&rig, CHECK).await;
        assert_report(&report, CheckOutcome::NotChecked, &[]);
        assert_has(&format!("{report:?}"), &[reason]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_privilege_is_named_with_its_grant() {
    let rig = Rig::new();
    let database = &rig.database;
    rig.sql(&either(
        format!("CREATE USER checker PASSWORD 'hunter2'; GRANT CREATE ON SCHEMA public TO checker; REVOKE TEMPORARY ON DATABASE {database} FROM public"),
        format!("CREATE USER checker IDENTIFIED BY 'hunter2'; GRANT CREATE, ALTER, SELECT, INSERT, UPDATE, DELETE ON {database}.* TO checker"),
    ));
    let login = format!("{}:{}", either("postgres", "root"), Database::PASSWORD);
    let settings = json!({"url": rig.server.url(database).replace(&login, "checker:hunter2")});
    let spec = rig.spec(json!({}), settings.clone());
    let findings = rig.node.connectors().probe("c", &spec).await.unwrap();
    let grant = findings[0].sql.as_deref().unwrap();
    start(&rig, &rows(0..3), json!({}), settings).await;
    let report = verify(&rig, CHECK).await;
    assert_report(&report, CheckOutcome::NotChecked, &[]);
    assert_has(&report.reason.unwrap(), &["temporary tables", grant]);
    rig.sql(grant);
    assert_report(&verify(&rig, CHECK).await, CheckOutcome::Equal, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_sink_with_all_rows_is_checked_daily() {
    let rig = Rig::new();
    rig.compacted("t").await;
    for (from, is_daily) in [("earliest", true), ("latest", false)] {
        rig.deploy(json!({"from": from}), json!({})).await;
        let sink = rig.host.deployments().remove(0);
        assert_eq!(
            rig.node.connectors().verify_every(&sink).is_some(),
            is_daily
        );
    }
}
