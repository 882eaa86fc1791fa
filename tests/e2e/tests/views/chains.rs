//! Event time behind chains of steps, with the batch query or a model of sessions as the oracle.
//! `clients/python/chains.py` has the tests, and starts a node for each seed.

use millstream_e2e::{binary, guest, run_script};
use millstream_testing::{fixture, seeds};
use serde_json::json;

fn run(script: &str, seeds: &[u64]) {
    let setup = json!({
        "script": script,
        "seeds": seeds,
        "binary": binary(),
        "guest": guest::conformance("rust"),
        "compiled": fixture("components"),
    });
    for counts in run_script("chains.py", &[], &[setup]) {
        eprintln!("{counts:#}");
    }
}

#[test]
fn no_step_makes_a_row_late() {
    run("generated", &Vec::from_iter(seeds(6).iter()));
}

#[test]
fn timers_wait_for_the_earlier_records_behind_partition_by() {
    run("sharded_backlog", &[0]);
}

#[test]
fn a_skip_gives_up_the_sorted_record_that_has_failed() {
    run("skipped_record", &[0]);
}

#[test]
fn a_large_sorted_backlog_sees_the_table_as_of_each_record() {
    run("sorted_lookups", &[0]);
}

#[test]
fn the_results_of_timers_are_not_late() {
    run("timer_results", &[0]);
}

#[test]
fn a_later_join_passes_its_delay_through_a_function() {
    run("later_join", &[0]);
}

#[test]
fn a_function_gets_window_results_at_once_and_counts_late_ones() {
    run("window_results", &[0]);
}

#[test]
fn a_wait_passes_the_markers_after_held_records() {
    run("held_records", &[0]);
}
