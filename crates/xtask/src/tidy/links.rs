//! Checks that the links of all Markdown files lead to a file and a heading, and that the paths
//! which they name exist.

use super::File;
use std::path::Path;

/// Text in backticks that starts with one of these folders is a path from the root of the
/// repository.
const TOP_FOLDERS: [&str; 16] = [
    "bench/",
    "connectors/",
    "console/",
    "crates/",
    "docs/",
    "examples/",
    "functions/",
    "packaging/",
    "patches/",
    "tests/clients/",
    "tests/e2e/",
    "tests/fuzz/",
    "tests/guests/",
    "tests/slt/",
    "tests/sql/",
    "wit/",
];

/// Returns one line per violation.
pub fn check(root: &Path, pages: &[File]) -> Vec<String> {
    let mut violations = Vec::new();
    for page in pages {
        let prose = prose_lines(&page.text).collect::<Vec<_>>().join("\n");
        for target in link_targets(&page.text) {
            if let Err(reason) = check_link(&root.join(&page.path), &target) {
                violations.push(format!(
                    "{}: the link to {target} is broken: {reason}",
                    page.path
                ));
            }
        }
        for path in prose
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|code| is_path(code))
            .flat_map(expand_braces)
        {
            if !root.join(&path).exists() {
                violations.push(format!("{}: the path {path} does not exist", page.path));
            }
        }
    }
    violations
}

/// Returns the lines outside of fenced blocks.
pub fn prose_lines(markdown: &str) -> impl Iterator<Item = &str> {
    let mut is_fenced = false;
    markdown.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_fenced ^= is_fence;
        !is_fenced && !is_fence
    })
}

/// Returns the targets of the links and images that point into the repository.
pub fn link_targets(markdown: &str) -> Vec<String> {
    let prose = prose_lines(markdown).collect::<Vec<_>>().join("\n");
    // Every second piece is inside backticks.
    let outside_code: String = prose.split('`').step_by(2).collect();
    outside_code
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split([')', ' ']).next())
        .filter(|target| !target.contains(':'))
        .map(str::to_owned)
        .collect()
}

fn check_link(page: &Path, target: &str) -> Result<(), String> {
    let (file, fragment) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name(file)
    };
    if !path.exists() {
        return Err("there is no such file".into());
    }
    if path.is_dir() {
        return Err("the documentation site cannot show a folder; link a file in it".into());
    }
    if fragment.is_empty() {
        return Ok(());
    }
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let mut headings = prose_lines(&text).filter(|line| line.starts_with('#'));
    if headings.any(|heading| anchor(heading) == fragment) {
        Ok(())
    } else {
        Err("there is no such heading".into())
    }
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let title = heading
        .trim_start_matches('#')
        .trim()
        .to_lowercase()
        .replace(' ', "-");
    title
        .chars()
        .filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
        .collect()
}

/// Returns false for commands, and for patterns such as `connectors/<name>/`.
fn is_path(code: &str) -> bool {
    TOP_FOLDERS.iter().any(|folder| code.starts_with(folder))
        && !code.contains([' ', '\n', '<', '*'])
}

/// Expands `a/{b,c}.rs` as a shell does.
fn expand_braces(path: &str) -> Vec<String> {
    let parts = path
        .split_once('{')
        .and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    let Some((head, (choices, tail))) = parts else {
        return vec![path.to_owned()];
    };
    choices
        .split(',')
        .flat_map(|choice| expand_braces(&format!("{head}{choice}{tail}")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(text: &str) -> Vec<String> {
        check(&crate::root(), &[File::new("docs/README.md", text)])
    }

    #[test]
    fn a_link_to_a_missing_file_or_heading_is_found() {
        let good =
            "[a](../README.md) [`b`](../ARCHITECTURE.md#invariants) [c](https://example.org/d.md)";
        assert_eq!(violations(good), [""; 0]);
        assert_eq!(
            violations("![a](nothing.png) and [b\nc](../README.md#nothing) [d](guides)"),
            [
                "docs/README.md: the link to nothing.png is broken: there is no such file",
                "docs/README.md: the link to ../README.md#nothing is broken: there is no such heading",
                "docs/README.md: the link to guides is broken: the documentation site cannot show a folder; link a file in it"
            ]
        );
    }

    #[test]
    fn code_has_no_links() {
        assert_eq!(
            violations("`a[0](b)`\n```sh\n[a](b) `crates/c`\n```\n"),
            [""; 0]
        );
    }

    #[test]
    fn a_missing_path_is_found() {
        assert_eq!(
            violations("`crates/xtask/src/{main,nothing}.rs`, `connectors/<name>/`"),
            ["docs/README.md: the path crates/xtask/src/nothing.rs does not exist"]
        );
    }
}
