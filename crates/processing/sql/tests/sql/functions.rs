//! Calls every registered function with arguments of many types. Each call must return a result or
//! a clear error, never an internal one.

use crate::harness::Harness;
use futures::{StreamExt, TryStreamExt};
use millstream_sql::{Format, Limits, encode};
use millstream_types::ErrorKind;

const ARGUMENTS: [&str; 11] = [
    "",
    "2",
    "'a'",
    "timestamp '2024-03-05 14:07:09'",
    "ARRAY[1, 2]",
    "2, 3",
    "'a', 'b'",
    "'day', timestamp '2024-03-05 14:07:09'",
    "ARRAY[1, 2], 1",
    "'abc', 1, 2",
    "id",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_function_returns_a_result_or_a_clear_error() {
    let harness = Harness::limited(Limits {
        queries_max: 64,
        ..Limits::default()
    });
    harness
        .topic(
            "t",
            1,
            Some(r#"{"type":"object","properties":{"id":{"type":"integer"}}}"#),
        )
        .await;
    harness
        .append("t", 0, &[(1, None, Some(br#"{"id":1}"#))])
        .await;
    let routines = "SELECT DISTINCT routine_name AS name, function_type AS kind FROM information_schema.routines";
    let routines = harness.rows(routines).await;
    assert!(routines.len() > 200, "{}", routines.len());
    let mut calls = Vec::new();
    for routine in &routines {
        let name = routine["name"].as_str().expect("a name");
        let over = if routine["kind"] == "WINDOW" {
            " OVER (ORDER BY id)"
        } else {
            ""
        };
        calls.extend(
            ARGUMENTS.map(|arguments| format!("SELECT \"{name}\"({arguments}){over} AS v FROM t")),
        );
    }
    let harness = &harness;
    let run = |sql: String| async move {
        let done = match harness.engine.query(&sql).await {
            Ok(query) => {
                encode(query, Format::Json)
                    .try_for_each(|_| async { Ok(()) })
                    .await
            }
            Err(error) => Err(error),
        };
        (done, sql)
    };
    let done: Vec<_> = futures::stream::iter(calls)
        .map(run)
        .buffer_unordered(4)
        .collect()
        .await;
    let is_bug = |error: &millstream_sql::Error| {
        matches!(error.kind(), ErrorKind::Internal | ErrorKind::Unavailable)
    };
    let bugs: Vec<String> = done
        .iter()
        .filter_map(|(done, sql)| {
            done.as_ref()
                .err()
                .filter(|error| is_bug(error))
                .map(|error| format!("{sql}: {error}"))
        })
        .collect();
    assert!(bugs.is_empty(), "{}", bugs.join("\n"));
}
