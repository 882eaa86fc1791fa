//! Tests that need root and cgroups, which `cargo xtask lab` runs. `clients/python/lab` has their
//! steps. Those with a limit of memory fail if the kernel kills a process.

use millstream_e2e::{binary, run_script};
use serde_json::Value;

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn mixed_work_is_exact_in_512_mib() {
    memory("mixed", 512);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn mixed_work_is_exact_in_1_gib() {
    memory("mixed", 1024);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn eight_aggregations_succeed_at_once() {
    memory("aggregations", 512);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn the_documented_views_run_in_512_mib() {
    memory("views", 512);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn at_least_75_views_run_in_1_gib() {
    assert!(memory("views", 1024)["accepted"].as_u64() >= Some(75));
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn the_documented_functions_run_in_512_mib() {
    memory("functions", 512);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn two_full_nodes_take_over_from_a_third() {
    memory("failover", 512);
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn containers_run_as_printed_in_docker() {
    engines("docker");
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn containers_run_as_printed_in_kubernetes() {
    engines("kubernetes");
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn containers_of_512_mib_lose_nothing_in_faults() {
    engines("faults");
}

/// Runs a case in a new Docker or Kubernetes, and prints its figures.
fn engines(case: &str) {
    let binary = binary().display().to_string();
    for figures in run_script("lab/engines.py", &[&binary, case], &[]) {
        eprintln!("{figures}");
    }
}

/// Runs a case with nodes of this size, and returns its figures.
fn memory(case: &str, mib: u32) -> Value {
    let binary = binary().display().to_string();
    let figures = run_script("lab/memory.py", &[&binary, case, &mib.to_string()], &[]).remove(0);
    eprintln!("{figures}");
    figures
}
