//! Runs the real linters on small trees without a repository. The first run installs them.

use super::*;

/// Manifests, and files that no linter may report: old ones with faults, and an ignored one.
const TREE: [(&str, &str); 12] = [
    (".gitignore", "ignored.py\n"),
    ("bench/ignored.py", "import os\n"),
    (
        "bench/report.py",
        "import os\n\ndef old(x):\n    return x\n",
    ),
    ("packaging/debian/prerm", "#!/bin/sh\necho $1\n"),
    ("tests/clients/node/live/page.js", "const unused = 1\n"),
    ("functions/sdk/go/go.mod", "module millstream\n\ngo 1.21\n"),
    (
        "functions/sdk/go/call.go",
        "package millstream\nfunc old(x int) { x = x }\n",
    ),
    (
        "functions/sdk/rust/Cargo.toml",
        "[package]\nname = \"millstream\"\nedition = \"2021\"\n[workspace]\n",
    ),
    (
        "functions/sdk/rust/src/lib.rs",
        "pub fn old(x: u8) -> bool { return x == x; }\n",
    ),
    (
        "examples/a/go.mod",
        "module a\n\ngo 1.21\n\nrequire millstream v0.0.0\n\nreplace millstream => ./sdk\n",
    ),
    ("examples/a/doc.go", "package a\n"),
    (
        "examples/a/Cargo.toml",
        "[package]\nname = \"a\"\nedition = \"2021\"\n\
         [dependencies]\nmillstream = { path = \"sdk\" }\n[workspace]\n",
    ),
];

/// Asserts that a new file passes, and that it fails once the first text of `fault` is replaced by the
/// second.
fn check(language: Language, path: &str, good: &str, fault: (&str, &str)) {
    let tree = TempDir::new().unwrap();
    let root = tree.path();
    for (path, text) in TREE {
        files::write(&root.join(path), text).unwrap();
    }
    for name in ["package.json", "package-lock.json", "tsconfig.json"] {
        let path = Path::new("console").join(name);
        files::install(&crate::root().join(&path), &root.join(&path), files::TEXT).unwrap();
    }
    files::write(&root.join(path), good).unwrap();
    assert_eq!(language.lint(root), Ok(()), "{path}: {good}");
    let bad = good.replace(fault.0, fault.1);
    files::write(&root.join(path), &bad).unwrap();
    assert!(language.lint(root).is_err(), "{path}: {bad}");
}

#[test]
fn python_needs_its_imports_and_outside_tests_types() {
    let untyped = "import os\n\n\ndef f(x):\n    return os.fspath(x)\n";
    check(
        Language::Python,
        "tests/a.py",
        untyped,
        ("os.fspath", "str"),
    );
    let typed = "from report import old\n\n\ndef f(x: int) -> None:\n    old(x)\n";
    check(Language::Python, "bench/a.py", typed, (": int", ""));
}

#[test]
fn scripts_are_linted() {
    let javascript = "const a = 1\nconsole.log(a)\n";
    check(
        Language::Javascript,
        "tests/a.js",
        javascript,
        ("(a)", "(b)"),
    );
    let typescript = "export const a: number = 1\n";
    check(Language::Javascript, "a.ts", typescript, ("number", "any"));
}

#[test]
fn the_console_has_right_types() {
    let good = "export const a: number = 1\n";
    check(Language::Console, "console/src/a.ts", good, ("1", "'1'"));
}

#[test]
fn go_is_vetted_and_formatted() {
    let good = "package millstream\n\nfunc f(x int) { x = x + 1 }\n";
    let path = "functions/sdk/go/a.go";
    check(Language::Go, path, good, (" + 1", ""));
    check(Language::Go, path, good, (" + 1", "+1"));
    let guest = "//go:build wasip1\n\npackage a\n\nimport _ \"millstream\"\n\nfunc f(x int) { x = x + 1 }\n";
    check(Language::Go, "examples/a/a.go", guest, (" + 1", ""));
}

#[test]
fn shell_is_found_by_its_extension_or_first_line() {
    for path in ["a.sh", ".ci/a"] {
        check(Language::Shell, path, "#!/bin/sh\nls \"$1\"\n", ("\"", ""));
    }
}

#[test]
fn rust_outside_the_workspace_is_linted() {
    let good = "fn main() { assert!(millstream::old(1)); }\n";
    for path in ["examples/a/src/main.rs", "functions/sdk/rust/tests/a.rs"] {
        check(Language::Rust, path, good, ("(1)", "(1 as u8)"));
    }
}
