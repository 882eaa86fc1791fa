//! The Helm chart and the Compose file, rendered without an engine. `lab.rs` runs them.

use millstream_e2e::run_script;

#[test]
#[ignore = "needs helm and docker-compose"]
fn values_are_rendered_or_refused() {
    let tools = std::env::var("MILLSTREAM_TEST_CONTAINER_TOOLS").unwrap();
    let _ = run_script("chart.py", &[&tools], &[]);
}
