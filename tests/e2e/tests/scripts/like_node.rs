//! Scripts give the results of Node.js, or fail. `tests/clients/node/libraries` has the cases.

use super::{assert_contains, binary};
use millstream_e2e::run_script;
use std::process::Command;

/// Returns the share of the expressions that throw the same error on both sides.
fn compare(suite: &str) -> f64 {
    let counts = &run_script(
        "libraries/main.js",
        &[binary().to_str().unwrap(), suite],
        &[],
    )[0];
    println!("{counts}");
    counts["caught"].as_f64().unwrap() / counts["equal"].as_f64().unwrap()
}

#[test]
fn intl_agrees_or_fails_the_record() {
    assert!(compare("intl") < 0.1);
}

#[test]
fn dates_are_read_alike_and_invalid_ones_fail() {
    assert!(compare("dates") <= 0.0);
}

#[test]
fn everyday_expressions_give_the_same_values() {
    assert!(compare("everyday") < 0.15);
}

#[test]
fn packages_give_the_same_outputs() {
    assert!(compare("packages") <= 0.0);
}

#[test]
fn caught_refusal_fails_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("early.js");
    for code in [
        "try { (1).toLocaleString('ja') } catch {}",
        "new Promise(() => (1).toLocaleString('ja')).catch(() => {})",
        "export async function configure() { try { (await 1).toLocaleString('ja') } catch {} }",
    ] {
        std::fs::write(&path, format!("export function process() {{}}\n{code}")).unwrap();
        let mut command = Command::new(binary());
        let output = command
            .args(["function", "test"])
            .arg(&path)
            .arg("--input")
            .arg(&path)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_contains(&error, &["the locale \"ja\"", "(early.js:2)"]);
    }
}
