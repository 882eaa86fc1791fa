//! Generated changes of running pipelines, with PostgreSQL as the oracle.
//! `clients/python/pipeline_changes/main.py` has the test, and starts a node for each seed.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{binary, guest, run_script};
use millstream_testing::{scale, seeds};
use serde_json::json;

#[test]
fn each_result_is_right_or_diff_has_named_the_harm() {
    let database = Database::start(Engine::Postgres);
    let setup = json!({
        "seeds": Vec::from_iter(seeds(3).iter()),
        "rounds": 10 * scale(),
        "binary": binary(),
        "guest": guest::conformance("rust"),
        "postgres": database.url("postgres"),
    });
    for counts in run_script("pipeline_changes/main.py", &[], &[setup]) {
        eprintln!("{counts:#}");
    }
}
