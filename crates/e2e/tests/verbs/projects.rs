//! Projects. `tests/projects.rs` checks their behaviour.

use super::shell::Shell;

pub fn all(shell: &Shell<'_>) {
    let [shop, with_function, copy] =
        ["shop", "with-function", "copy"].map(|name| shell.path(name));
    shell.ok(&["init", &with_function, "--language", "python"]);
    assert!(std::fs::exists(shell.path("with-function/functions/large/app.py")).unwrap());
    assert!(
        shell
            .fails(&["init", &with_function])
            .contains("is not empty")
    );
    shell.ok(&["init", &shop]);
    let vars = shell.file("prod.toml", "large = 500");
    let scope = [
        "--project",
        &shop,
        "--vars",
        &vars,
        "--prune",
        "--adopt",
        "--allow-loss",
        "topic/orders",
    ];
    shell.ok(&[&["apply", "--no-wait", "--timeout", "120"], &scope[..]].concat());
    shell.ok(&[&["diff", "--exit-code"], &scope[..]].concat());
    shell.ok(&["export", &copy, "--only", "shop"]);
    let stream = std::fs::read_to_string(shell.path("copy/sql/large_orders.sql")).unwrap();
    assert!(stream.contains(">= 500"), "{stream}");
}
