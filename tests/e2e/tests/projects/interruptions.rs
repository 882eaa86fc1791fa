//! Applies that overlap, are interrupted or are killed.

use super::{Folder, ORDER, ORDERS};
use crate::bad_input::harness::assert_contains;
use millstream_e2e::eventually;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Sets the holder of the project's lease, as an apply does.
fn set_holder(folder: &Folder<'_>, holder: Option<&str>) {
    // The last request of a killed apply can still change the generation.
    eventually("the lease is set", TIMEOUT, || {
        let stored = folder.document();
        let update = json!({"generation": stored["generation"].as_u64().unwrap_or(0), "holder": holder,
            "members": stored.get("members").unwrap_or(&json!([]))});
        let request = format!("PUT /v1/projects/{} {update}", folder.name);
        (folder.root().send(&request).0 == 200).then_some(())
    });
}

/// Starts an apply, and returns it with its standard error when it waits for the lease.
fn start_waiting(folder: &Folder<'_>) -> (Child, impl Read) {
    let mut command = folder.command("apply");
    let mut apply = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut errors = BufReader::new(apply.stderr.take().unwrap());
    let mut line = String::new();
    errors.read_line(&mut line).unwrap();
    assert_contains(&line, &["waiting for the apply of ann"]);
    (apply, errors)
}

pub fn a_second_apply_is_refused(folder: &Folder<'_>) {
    folder.declare("[topic.contested]");
    set_holder(folder, Some("ann"));
    let (mut apply, errors) = start_waiting(folder);
    set_holder(folder, Some("ann"));
    assert_contains(
        &std::io::read_to_string(errors).unwrap(),
        &["is being applied by ann"],
    );
    assert!(!apply.wait().unwrap().success());
    folder.root().expect(404, "GET /v1/topics/contested");
    let (mut apply, _errors) = start_waiting(folder);
    set_holder(folder, None);
    assert!(apply.wait().unwrap().success());
    folder.get("/v1/topics/contested");
}

/// The output of the apply is full, so that it can't get beyond its first step before the signal.
pub fn ctrl_c_releases_the_lease(folder: &Folder<'_>) {
    let (mut reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[b' '; 1024]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    folder.declare(&String::from_iter((0..5).map(|n| format!("[bus.b{n}]\n"))));
    let apply = folder
        .command("apply")
        .stdout(OwnedFd::from(writer))
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("the apply has the lease", TIMEOUT, || {
        folder.document()["holder"].as_str().map(drop)
    });
    let signal = Command::new("kill")
        .args(["-INT", &apply.id().to_string()])
        .status();
    assert!(signal.unwrap().success());
    reader.read_to_end(&mut Vec::new()).unwrap();
    let errors = String::from_utf8(apply.wait_with_output().unwrap().stderr).unwrap();
    assert_contains(&errors, &["interrupted", "the next one continues"]);
    assert_eq!(folder.document()["holder"], Value::Null);
    assert_contains(&folder.converge("apply"), &["+ bus/b4"]);
}

/// Creates and then changes a project, and kills each apply after `steps` steps. With `expires`, one
/// lease ends by itself.
pub fn killed_applies_converge(folder: &Folder<'_>, steps: usize, mut expires: bool) {
    folder
        .with_filter()
        .write("schemas/k_large-value.json", ORDER);
    for (version, value, expected) in [("a", "count(*)", ""), ("b", "count(*) * 10", "10")] {
        folder.declare(&format!(
            "[topic.k_orders]\n[topic.k_{version}]\n[bus.k_{version}]\n\
             [function.k_filter]\nsource = 'filter.wasm'\ninputs = ['k_orders']\noutputs = ['k_large']\n\
             [schedule.k_tick]\nbus = 'k_{version}'\nexpression = 'rate(1 hour)'"
        ));
        let sql = format!(
            "CREATE MATERIALIZED VIEW k_{version}_counts AS SELECT \"user\" AS buyer, {value} AS n FROM k_large GROUP BY 1;
             CREATE MATERIALIZED VIEW k_top AS SELECT buyer, n FROM k_{version}_counts;"
        );
        folder.write("sql/k.sql", sql);
        let apply = "apply --prune --accept-loss topic/k_a,bus/k_a,view/k_a_counts,view/k_top";
        let mut kills = 0;
        while kill_after(folder, apply, steps) {
            kills += 1;
            assert!(kills < 20, "the applies make no progress");
            if !std::mem::take(&mut expires) {
                set_holder(folder, None);
            }
        }
        assert!(kills > 0);
        folder.expect("diff --prune --exit-code", 0, &[]);
        folder.expect("wait view/k_top", 0, &[]);
        assert_eq!(folder.rows("SELECT n FROM k_top").concat(), expected);
        folder.produce("k_orders", ORDERS);
    }
    folder.root().expect(404, "GET /v1/topics/k_a");
    assert_eq!(folder.document()["members"].as_array().unwrap().len(), 8);
}

/// Runs an apply, and returns whether it has lived to be killed.
fn kill_after(folder: &Folder<'_>, line: &str, steps: usize) -> bool {
    let mut apply = folder.command(line).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(apply.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let is_step = |line: &String| line.starts_with(['+', '~', '-']);
    let is_killed = lines.by_ref().filter(is_step).nth(steps - 1).is_some();
    if is_killed {
        apply.kill().unwrap();
    }
    let status = apply.wait().unwrap();
    assert!(is_killed || status.success(), "{status}");
    is_killed
}
