//! Teams own the names with their prefix, and work without an administrator.

use crate::function_uses::GUEST;
use crate::listeners::http::{Curl, USERS};
use millstream_e2e::{Node, binary, run_script};

/// Runs one part of `teams.py`.
fn run(part: &str) {
    let folder = tempfile::tempdir().unwrap();
    let files = folder.path().to_str().unwrap();
    std::fs::write(folder.path().join("clock"), "0").unwrap();
    let clock = format!("MILLSTREAM_CLOCK_OFFSET_FILE={files}/clock");
    let variables = ["env", "MILLSTREAM_SECRET_B=secret-of-b", &clock];
    let settings = [
        USERS,
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
    ];
    let node = Node::start_with_runner(|_| variables.map(str::to_owned).to_vec(), &settings);
    let root = Curl::user(&node, "root");
    for (user, role) in [
        ("writer", "write"),
        ("reader", "read-only"),
        ("ann", "none"),
        ("amy", "none"),
        ("bob", "none"),
    ] {
        root.create_user(user, role);
    }
    for (user, team) in [("ann", "a"), ("amy", "a"), ("bob", "b")] {
        node.ok(&["acl", "create", user, "--team", team]);
    }
    let binary = binary();
    let _ = run_script(
        "teams.py",
        &[
            part,
            binary.to_str().unwrap(),
            &node.http,
            &node.kafka,
            GUEST,
            files,
        ],
        &[],
    );
}

#[test]
fn two_teams_apply_projects_and_keep_apart() {
    run("projects");
}

#[test]
fn later_work_ends_with_each_right_of_its_author() {
    run("authors");
}

#[test]
fn sharing_reveals_no_names_and_its_end_is_a_problem() {
    run("sharing");
}

#[test]
fn a_held_view_does_not_name_the_writer_of_another_team() {
    run("held_time");
}

#[test]
fn only_administrators_choose_addresses_and_secrets() {
    run("secrets");
}

#[test]
fn a_read_only_user_takes_no_jobs_of_a_share_group() {
    run("share_groups");
}
