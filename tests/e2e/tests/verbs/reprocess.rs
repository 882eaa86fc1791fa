//! The options of `millstream reprocess`. `corrections.rs` has its cases.

use crate::verbs::shell::Shell;

pub fn all(shell: &Shell<'_>) {
    let ok = |line: &str| shell.ok(&Vec::from_iter(line.split(' ')));
    ok("topic create fixable");
    let script = shell.file(
        "fixable.js",
        "export function process(_, out) { out.keep('fixed') }",
    );
    ok(&format!(
        "function deploy fixable {script} --input fixable --to fixed"
    ));
    shell.ok_with_input(&["topic", "produce", "fixable"], "one\n");
    ok("wait fixed --timeout 120");
    let plan = ok("reprocess fixable --keep topic/fixed --dry-run");
    assert!(plan.contains("is kept"), "{plan}");
    // This code fails in the replay, so the run cannot end before it is abandoned.
    let script = shell.file(
        "fixable.js",
        "export function process() { throw new Error('no') }",
    );
    ok(&format!(
        "function deploy fixable {script} --input fixable --to fixed"
    ));
    let lines = ok("reprocess fixable --accept-loss topic/fixed --yes --no-wait -o json");
    assert!(lines.contains(r#""outcome":"accepted""#), "{lines}");
    assert!(ok("reprocess fixable --abandon --yes").contains("abandoned"));
    ok("function delete fixable --yes");
}
