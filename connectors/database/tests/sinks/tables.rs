//! Upserts, deletes and appends; tables that are created, extended, or used as they are.

use crate::rig::{Rig, assert_has, either, engine};
use millstream_connect::testing::until;
use millstream_connector_database::testing::{Database, Engine};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn the_last_change_of_a_key_wins() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let first = [
        ("a", r#"{"n":1}"#),
        ("b", r#"{"n":2,"m":1}"#),
        ("A", r#"{"n":3}"#),
        ("c", r#"{"n":4}"#),
    ];
    rig.produce("t", &first).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    let second = [
        ("a", r#"{"n":5}"#),
        ("a", ""),
        ("c", r#"{"n":6}"#),
        ("a", r#"{"n":7}"#),
        ("c", ""),
        ("b", r#"{"n":8}"#),
        ("unknown", ""),
    ];
    rig.produce("t", &second).await;
    rig.settle("t").await;
    assert_eq!(
        rig.sql("SELECT * FROM t ORDER BY n"),
        "A|3|NULL;a|7|NULL;b|8|NULL"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_has_a_row_for_the_null_key() {
    let rig = Rig::new();
    rig.compacted("t").await;
    let key = r#""country":{"type":["string","null"]},"year":{"type":["integer","null"]}"#;
    let amount = r#""amount":{"type":["number","null"],"millstream.decimal":[20,2]}"#;
    rig.register(
        "t-key",
        &format!(r#"{{"type":"object","properties":{{{key}}}}}"#),
    );
    rig.register(
        "t-value",
        &format!(r#"{{"type":"object","properties":{{{key},{amount}}}}}"#),
    );
    rig.deploy(json!({}), json!({})).await;
    until("the empty table exists", || !rig.columns("t").is_empty()).await;
    for (country, year, amount) in [
        ("null", "1", "1.50"),
        ("null", "null", "2"),
        ("\"FR\"", "1", "3"),
        ("null", "2", "4"),
        ("null", "1", "123456789012345678.91"),
        ("null", "null", "6"),
        ("null", "2", ""),
    ] {
        let key = format!(r#""country":{country},"year":{year}"#);
        let value = if amount.is_empty() {
            String::new()
        } else {
            format!(r#"{{{key},"amount":{amount}}}"#)
        };
        rig.produce("t", &[(format!("{{{key}}}"), value)]).await;
        rig.settle("t").await;
    }
    assert_eq!(
        rig.sql("SELECT * FROM t ORDER BY amount"),
        "FR|1|3.00;NULL|NULL|6.00;NULL|1|123456789012345678.91"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_appended_and_new_fields_become_columns() {
    let rig = Rig::new();
    let text = r#"a\tb\n\\N 'x' \"é😀\" \\."#;
    let many = vec![("user", format!(r#"{{"n":1,"text":"{text}","later":null}}"#)); 100];
    let many: Vec<_> = many
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    rig.produce("t", &many).await;
    rig.deploy(json!({}), json!({})).await;
    rig.settle("t").await;
    assert_eq!(
        rig.columns("t"),
        either(
            "n bigint, text text, _timestamp timestamp with time zone, _key text",
            "n bigint, text longtext, _timestamp datetime(6), _key longtext"
        )
    );
    let more = r#"{"n":1.5,"later":true,"nested":{"a":[1]}}"#;
    rig.produce("t", &[many[0], ("user", more), ("user", "")])
        .await;
    rig.settle("t").await;
    let expected: String = serde_json::from_str(&format!("\"{text}\"")).unwrap();
    let hex: String = expected.bytes().map(|byte| format!("{byte:02x}")).collect();
    let stored = either(
        "encode(convert_to(text, 'UTF8'), 'hex')",
        "lower(hex(text))",
    );
    assert_eq!(
        rig.sql(&format!("SELECT count(*) FROM t WHERE {stored} = '{hex}'")),
        "101"
    );
    let nested = either("nested #>> '{a,0}'", "json_extract(nested, '$.a[0]')");
    assert_eq!(
        rig.sql(&format!("SELECT {nested} FROM t WHERE later AND n = 1.5")),
        "1"
    );
    assert_has(&rig.notices(), &["deletes", "mode=upsert"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_table_keeps_its_types_defaults_and_other_columns() {
    let rig = Rig::new();
    rig.sql(
        "CREATE TABLE t (userid int PRIMARY KEY, seen timestamp NULL, state varchar(9) DEFAULT 'new', note text,
                         twice int GENERATED ALWAYS AS (userid * 2) STORED);
         INSERT INTO t (userid, note) VALUES (1, 'mine'), (3, 'gone')",
    );
    let records = [
        (
            "1",
            r#"{"userId":1,"seen":"2024-01-31T01:00:00+02:00","twice":0,"extra":1}"#,
        ),
        ("2", r#"{"userId":2,"state":"paid"}"#),
        ("3", ""),
    ];
    rig.produce("t", &records).await;
    rig.deploy(json!({}), json!({"alter_table": false})).await;
    rig.settle("t").await;
    assert_eq!(
        rig.sql("SELECT * FROM t ORDER BY 1"),
        "1|2024-01-30 23:00:00|new|mine|2;2|NULL|paid|NULL|4"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_can_be_in_the_value() {
    let rig = Rig::new();
    rig.append(&[
        r#"{"a":1,"b":"x","n":1}"#,
        r#"{"a":1,"b":"y","n":2}"#,
        r#"{"a":1,"b":"x","n":3}"#,
    ])
    .await;
    let table = format!("{}_new.{{topic}}", rig.database);
    rig.deploy(json!({}), json!({"key": "a, b", "table": table}))
        .await;
    rig.settle("t").await;
    let rows = rig.sql(&format!("SELECT * FROM {}_new.t ORDER BY n", rig.database));
    assert_eq!(rows, "1|y|2;1|x|3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_tables_share_four_connections() {
    let rig = Rig::new();
    let topics: Vec<String> = (0..100).map(|at| format!("shop.public.t{at}")).collect();
    for (at, topic) in topics.iter().enumerate() {
        rig.produce(topic, &[("k", format!(r#"{{"n":{at}}}"#).as_str())])
            .await;
        if at == 49 {
            rig.deploy(json!({"topics": ["shop.*"]}), json!({"table": "{table}"}))
                .await;
            rig.settle(topic).await;
        }
    }
    for topic in &topics {
        rig.settle(topic).await;
    }
    let all: Vec<String> = (0..100)
        .map(|at| format!("SELECT n = {at} AS fits FROM t{at}"))
        .collect();
    let count = format!(
        "SELECT count(*) FROM ({}) u WHERE fits",
        all.join(" UNION ALL ")
    );
    assert_eq!(rig.sql(&count), "100");
    let sessions = either(
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND client_addr IS NOT NULL",
        "SELECT count(*) FROM information_schema.processlist WHERE db = database() AND host LIKE '%:%'",
    );
    assert!((1..=4).contains(&rig.sql(sessions).parse::<u32>().unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn large_batches_and_values_are_split_into_statements() {
    let small_packets = [("max-allowed-packet", "1M")];
    let rig = match engine() {
        Engine::Postgres => Rig::new(),
        Engine::Mysql => Rig::on(Database::start_with(Engine::Mysql, &small_packets).into()),
    };
    rig.compacted("t").await;
    let row = |id: usize, bytes: usize| {
        let value = format!(r#"{{"body":"{}"}}"#, "x".repeat(bytes));
        (format!(r#"{{"id":{id},"part":"p"}}"#), value)
    };
    let mut records = Vec::from_iter((0..3000).map(|id| row(id, 1000)));
    records.push(row(3000, 2_000_000));
    rig.produce("t", &records).await;
    rig.deploy(json!({"on_error": "dead-letter"}), json!({}))
        .await;
    rig.settle("t").await;
    let tombstones = Vec::from_iter((0..2500).map(|id| (row(id, 0).0, String::new())));
    rig.produce("t", &tombstones).await;
    rig.settle("t").await;
    let expected = either("501|2500000", "500|500000");
    assert_eq!(
        rig.sql("SELECT count(*), sum(length(body)) FROM t"),
        expected
    );
    if engine() == Engine::Mysql {
        assert_has(&rig.dead_letters()[0].1, &["table t", "max_allowed_packet"]);
    }
}
