//! The SDKs of the four languages, through `millstream function new`, `build` and `test`.

mod conformance;
mod exact;
mod javascript;
mod locks;
mod server;
mod templates;
mod web;

use millstream_e2e::{binary, run_program};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Returns a `function test` command. `options` are separated by spaces.
fn test_command(component: &Path, settings: &Value, options: &str) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["function", "test"])
        .arg(component)
        .args(["--settings", &settings.to_string()])
        .args(options.split_whitespace())
        .env("MILLSTREAM_SECRET_TOKEN", "hush-hush");
    command
}

/// Runs a component on lines of input.
fn test(component: &Path, settings: &Value, options: &str, lines: &[&str]) -> Rows {
    let printed = run_program(
        &mut test_command(component, settings, options),
        &lines.join("\n"),
    );
    Rows(
        printed
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect(),
    )
}

/// Output of `function test`.
struct Rows(Vec<Value>);

impl Rows {
    /// Compares the rows with `dropped`, `failed: PART OF THE MESSAGE`, or the written value. JSON
    /// is compared after parsing.
    #[track_caller]
    fn are(&self, expected: &[&str]) -> &[Value] {
        let parsed = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
        assert_eq!(self.0.len(), expected.len(), "{:#?}", self.0);
        for (row, expected) in self.0.iter().zip(expected) {
            let matches = match expected.strip_prefix("failed: ") {
                Some(part) => row["message"]
                    .as_str()
                    .is_some_and(|text| text.contains(part)),
                None if *expected == "dropped" => row["outcome"] == "dropped",
                None => {
                    row["outcome"] == "written"
                        && row["value"].as_str().map_or(Value::Null, parsed) == parsed(expected)
                }
            };
            assert!(matches, "expected {expected}, found {row}");
        }
        &self.0
    }
}

#[test]
fn missing_compiler_is_named_with_the_remedy() {
    for (language, remedy) in [
        ("js", "Install Node.js"),
        ("python", "Install Python"),
        ("go", "Install Go"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let function = |args: &[&str]| {
            let mut command = Command::new(binary());
            command
                .current_dir(&folder)
                .env("PATH", folder.path())
                .arg("function")
                .args(args)
                .output()
                .unwrap()
        };
        assert!(
            function(&["new", "f", "--language", language])
                .status
                .success()
        );
        let built = function(&["build", "f"]);
        assert!(
            String::from_utf8_lossy(&built.stderr).contains(remedy),
            "{built:?}"
        );
    }
}
