//! Event time behind generated chains of steps, with the batch query as the oracle.
//! `clients/python/chains.py` has the test, and starts a node for each seed.

use millstream_e2e::{binary, guest, run_script};
use millstream_testing::{fixture, seeds};
use serde_json::json;

#[test]
fn no_step_makes_a_row_late() {
    let setup = json!({
        "seeds": Vec::from_iter(seeds(3).iter()),
        "binary": binary(),
        "guest": guest::conformance("rust"),
        "compiled": fixture("components"),
    });
    for counts in run_script("chains.py", &[], &[setup]) {
        eprintln!("{counts:#}");
    }
}
