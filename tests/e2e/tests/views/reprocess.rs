//! Generated pipelines that are reprocessed, with a model of the new code as the oracle.
//! `clients/python/reprocessing.py` has the test, and starts a node for each seed.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{binary, run_script};
use millstream_testing::seeds;
use serde_json::json;

#[test]
fn the_results_are_those_of_the_new_code() {
    let database = Database::start(Engine::Postgres);
    let setup = json!({
        "seeds": Vec::from_iter(seeds(1).iter()),
        "binary": binary(),
        "postgres": database.url("postgres"),
    });
    for counts in run_script("reprocessing.py", &[], &[setup]) {
        eprintln!("{counts:#}");
    }
}
