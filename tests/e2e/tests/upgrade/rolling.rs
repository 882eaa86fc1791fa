//! Three nodes of an earlier release are replaced one by one under load, with one step back.
//! `upgrade_rolling.py` runs the nodes and has the assertions.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{binary, run_script};
use millstream_testing::{own_address, server_folder};
use serde_json::json;

#[test]
#[ignore = "needs the binary of an earlier release; `all-upgrade` runs it"]
fn three_nodes_are_replaced_under_load() {
    let old = std::env::var("MILLSTREAM_TEST_OLD_BINARY")
        .expect("MILLSTREAM_TEST_OLD_BINARY names the binary of an earlier release");
    let postgres = Database::start(Engine::Postgres);
    postgres.create_database("reports");
    let folder = server_folder("nodes");
    let of_node = || -> Vec<String> { (0..4).map(|_| own_address().to_string()).collect() };
    let addresses = [of_node(), of_node(), of_node()];
    let options = json!({
        "old": old,
        "new": binary(),
        "folder": folder.path(),
        "addresses": addresses,
        "database": postgres.url("reports"),
    });
    for line in run_script("upgrade_rolling.py", &[], &[options]) {
        println!("{line}");
    }
}
