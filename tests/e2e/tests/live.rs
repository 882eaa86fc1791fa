//! Live rows, with the published clients of ElectricSQL and TanStack DB. The scripts in
//! `clients/node/live` start their own nodes. `tour.rs` opens the example in a browser.

use millstream_connector_database::testing::{Database, Engine};
use millstream_e2e::{binary, run_script};
use millstream_testing::{own_ports, seeds, server_folder};

#[test]
fn clients_equal_their_selects_through_faults() {
    for seed in seeds(1).iter() {
        run("faults.js", &seed.to_string());
    }
}

#[test]
fn answers_follow_the_protocol_and_postgres() {
    let database = Database::start(Engine::Postgres);
    run("protocol.js", &database.url("postgres"));
}

#[test]
fn a_page_gets_only_what_its_token_allows() {
    run("access.js", "");
}

#[test]
fn crowds_disturb_no_other_client() {
    run("crowds.js", "");
}

fn run(script: &str, argument: &str) {
    let folder = server_folder("live");
    let arguments = [
        binary().display().to_string(),
        folder.path().display().to_string(),
        own_ports().start.to_string(),
        argument.to_owned(),
    ];
    let arguments = arguments.each_ref().map(String::as_str);
    let cases = run_script(&format!("live/{script}"), &arguments, &[]);
    assert!(!cases.is_empty(), "{script} has run no case");
    for case in cases {
        eprintln!("{case}");
    }
}
