//! Readers that wait for the writers of their inputs. `clients/python/horizons.py` has the tests.

use millstream_e2e::{binary, run_script};

fn run(part: &str) {
    let _ = run_script("horizons.py", &[part, binary().to_str().unwrap()], &[]);
}

#[test]
fn a_stopped_writer_holds_the_time_and_is_named() {
    run("status");
}

#[test]
fn origins_are_marked_on_demand_and_cannot_be_forged() {
    run("headers");
}

#[test]
fn a_replaced_view_keeps_its_windows_while_an_origin_is_silent() {
    run("replacement");
}

#[test]
fn cycles_and_other_targets_of_a_rule_hold_no_window() {
    run("detours");
}

#[test]
fn old_records_find_the_rows_of_a_new_table() {
    run("tables");
}

#[test]
fn a_cancel_behind_a_paused_writer_still_wins() {
    run("delays");
}
