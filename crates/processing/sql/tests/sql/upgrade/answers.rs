//! The answers that have changed since the first version of meaning, in all SQL that stores one.

use super::catalog::Catalog;
use millstream_sql::{Error, Meaning, Request};
use serde_json::Value;

/// An expression as text, with its answer in the first version, and its answer or SQLSTATE today.
const CHANGED: [(&str, Option<&str>, &str); 4] = [
    ("(1e-10 * 1e-10)::text", Some("0"), "0.00000000000000000001"),
    ("(1e-10 / 1e10)::text", Some("0"), "22003"),
    ("('[]'::jsonb > 4)::text", None, "22023"),
    (
        "(SELECT sum(1e308::float8) FROM generate_series(1, 2))::text",
        Some("Infinity"),
        "22003",
    ),
];

async fn answer(catalog: &Catalog, sql: &str, meaning: Meaning) -> Value {
    let request = Request {
        meaning: Some(meaning),
        ..Request::new(sql)
    };
    let batches = async { catalog.session.query(request).await?.collect_all().await };
    match batches.await {
        Ok(batches) => crate::harness::json(&batches[0])[0]["v"].clone(),
        Err(Error::Coded { state, .. }) => state.code().into(),
        Err(error) => panic!("{sql}: {error}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_sql_keeps_its_answers() {
    let meanings = [Meaning::FIRST, Meaning::TABLES];
    for (expression, old, new) in CHANGED {
        let query = format!("SELECT {expression} AS v");
        for (stored, expected) in meanings.into_iter().zip([old, Some(new)]) {
            let expected = Value::from(expected);
            let mut catalog = Catalog::new(stored);
            assert_eq!(answer(&catalog, &query, stored).await, expected, "{query}");
            let view = format!("CREATE VIEW plain AS {query}");
            catalog.declare(&view).await.unwrap();
            let mut uses = vec!["SELECT v FROM plain"];
            // A body cannot have a subquery.
            if !expression.contains("SELECT") {
                let function =
                    format!("CREATE FUNCTION f() RETURNS text LANGUAGE sql RETURN {expression}");
                catalog.declare(&function).await.unwrap();
                uses.push("SELECT f() AS v");
            }
            for sql in uses {
                for reader in meanings {
                    let found = answer(&catalog, sql, reader).await;
                    assert_eq!(found, expected, "{sql} of {expression}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_new_sql_refuses_a_copied_random_value() {
    let catalog = Catalog::new(Meaning::CURRENT);
    for expression in [
        "floor(random())::text LIKE ANY (ARRAY['0', '1'])",
        "(0, 1) <= (floor(random()), 1)",
        "coalesce(floor(random()), (SELECT max(j) FROM generate_series(1, 2) u(j) WHERE j = i)) = 0",
    ] {
        let sql = format!("SELECT {expression} AS v FROM generate_series(1, 1) t(i)");
        assert_eq!(answer(&catalog, &sql, Meaning::SINGLE_CALLS).await, true);
        let refusal = catalog.session.query(Request::new(&sql)).await.err();
        assert!(refusal.unwrap().to_string().contains("a random value"));
    }
}
