//! A kill at any step of an upgrade loses nothing. `upgrade_kills.py` starts and kills the node of
//! an archive, and then the usual check of that archive must pass.

use super::archives::{self, Archive};
use super::{ARCHIVES, SETTINGS, accept_copy, mounting_runner, start_node, unpack};
use millstream_e2e::{binary, run_script};
use millstream_testing::{own_address, scale, seed};
use serde_json::json;
use std::path::Path;

/// Runs a step of the script on the data of a node that is not running. `runner` and `settings` are
/// those of `Node::start_with_runner`.
pub fn run_step(step: &str, folder: &Path, runner: &[String], settings: &[&str]) {
    let addresses: Vec<String> = (0..4).map(|_| own_address().to_string()).collect();
    let options = json!({
        "binary": binary(),
        "folder": folder,
        "runner": runner,
        "settings": settings,
        "addresses": addresses,
        "seed": seed(1),
        "scale": scale(),
    });
    for line in run_script("upgrade_kills.py", &[step], &[options]) {
        println!("{line}");
    }
}

#[test]
fn the_first_archive_continues() {
    let run = |step: &str, folder: &Path| {
        run_step(step, folder, &mounting_runner(folder), &SETTINGS);
    };
    let mut node = start_node(|folder| {
        unpack(&Path::new(ARCHIVES).join("0.4.0.tar.zst"), folder);
        accept_copy(&folder.join("data"));
        run("kill", folder);
    });
    super::run_step(&node, "verify", &[]);
    node.kill();
    run("restart", node.folder());
}

#[test]
fn the_folder_of_0_3_continues() {
    assert_survives_kills(&archives::OF_0_3);
}

#[test]
fn the_folder_of_0_1_continues() {
    assert_survives_kills(&archives::OF_0_1);
}

fn assert_survives_kills(archive: &Archive) {
    let node = start_node(|folder| {
        unpack(&archive.path(), folder);
        accept_copy(&folder.join("data"));
        run_step("kill_old", folder, &mounting_runner(folder), &SETTINGS);
    });
    archive.run_step(&node, "verify");
}
