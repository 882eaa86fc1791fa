//! The views of 0.2 and earlier that cannot continue their state: they are computed again, or stop
//! with their rows. Another spelling of a stored query makes a state one that nothing proves.

use super::check::{check, replace_in_folder};
use super::{ARCHIVES, accept_copy, start_node, unpack};
use crate::bad_input::harness::assert_contains;
use millstream_e2e::{Node, eventually};
use std::path::Path;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(60);

/// Starts an archive with `count(1)` in the place of `count(*)`, after a check of one verdict.
fn start_respelled(archive: &str, view: &str, verdict: &[&str]) -> Node {
    start_node(|folder| {
        unpack(&Path::new(ARCHIVES).join(archive), folder);
        let data = folder.join("data");
        replace_in_folder(&data, "count(*) AS n", "count(1) AS n");
        assert_contains(&check(folder, "data").verdict(view).join(": "), verdict);
        accept_copy(&data);
    })
}

/// Waits until a query has these rows, and a warning with these words.
fn until_answer(node: &Node, query: &str, rows: &str, warning: &str) {
    eventually(query, WAIT, || {
        let answer = node.run(&["sql", "-o", "csv", "-c", query]);
        let has_warning = String::from_utf8_lossy(&answer.stderr).contains(warning);
        (answer.stdout == rows.as_bytes() && has_warning).then_some(())
    });
}

fn error_of(node: &Node, view: &str) -> String {
    node.ok(&["stream", "describe", view, "-o", "json"])
}

#[test]
fn whole_inputs_compute_a_view_again_and_no_row_repeats() {
    let node = start_respelled("changed_views.tar.zst", "unchanged", &["computed again"]);
    node.ok(&["wait", "view/unchanged"]);
    node.ok(&["sql", "-c", "INSERT INTO sales SELECT * FROM sales"]);
    until_answer(&node, "SELECT * FROM unchanged", "v,n\nOslo,2\n", "");
    let records = r#"SELECT n FROM "unchanged$changes" ORDER BY n"#;
    until_answer(&node, records, "n\n1\n2\n", "");
    node.verify_equal(&["view/unchanged"]);
}

#[test]
fn a_view_without_its_input_stops_and_keeps_its_state() {
    let lost = "has lost records before offset 500";
    let mut node = start_respelled("0.2.0.tar.zst", "spilled", &["stops: ", lost]);
    let query = "SELECT count(*) AS keys FROM spilled";
    until_answer(&node, query, "keys\n500\n", "has stopped with its rows of");
    assert_contains(&error_of(&node, "spilled"), &["an earlier release", lost]);

    assert!(node.stop());
    replace_in_folder(&node.data(), "count(1) AS n", "count(*) AS n");
    let checked = check(node.folder(), "data");
    assert_eq!(checked.verdict("spilled")[0], "state converted");
}

#[test]
fn refused_sql_keeps_its_rows_until_its_query_is_changed() {
    const CAST: &str = "this cast from timestamp with time zone to text";
    const REPLACE: &str = "CREATE OR REPLACE MATERIALIZED VIEW times AS SELECT at::text AS v";
    let node = start_respelled("changed_views.tar.zst", "times", &["stops: ", CAST]);
    node.ok(&["sql", "-c", "INSERT INTO sales SELECT * FROM sales"]);
    until_answer(
        &node,
        "SELECT n FROM times",
        "n\n1\n",
        "has stopped with its rows of",
    );
    assert_contains(&error_of(&node, "times"), &[CAST, "OR REPLACE"]);
    let reset = node.fails(&["stream", "reset", "times", "--to", "earliest", "--yes"]);
    assert_contains(&reset, &[CAST]);
    let same = format!("{REPLACE}, count(1) AS n FROM sales GROUP BY 1");
    assert_contains(&node.fails(&["sql", "-c", &same]), &[CAST]);

    node.ok(&["sql", "-c", &same.replace("BY 1", "BY v")]);
    until_answer(
        &node,
        "SELECT * FROM times",
        "v,n\n2026-01-01 10:00:00+00,2\n",
        "",
    );
}
