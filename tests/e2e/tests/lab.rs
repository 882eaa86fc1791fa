//! Tests that need root and cgroups, which `cargo xtask lab` runs. `clients/python/lab` has their
//! steps. Those with a limit of memory fail if the kernel kills a process. The power failures of
//! `clients/python/power_failure.py` need only root.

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

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn power_failure_of_one_node_loses_nothing() {
    power_failure("1");
}

#[test]
#[ignore = "needs root: `cargo xtask lab`"]
fn power_failure_of_three_nodes_loses_nothing() {
    power_failure("3");
}

/// Cuts the power under this number of nodes, and prints the figures of each round.
fn power_failure(nodes: &str) {
    let binary = binary().display().to_string();
    for figures in run_script("power_failure.py", &[&binary, nodes], &[]) {
        eprintln!("{figures}");
    }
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
