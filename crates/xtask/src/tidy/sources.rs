//! Rules for Rust files: sizes, file names, module comments, and tests that no program includes.

use super::File;

const FILE_LINES_MAX: usize = 750;
const FUNCTION_LINES_MAX: usize = 75;
const FORBIDDEN_NAMES: [&str; 5] = ["mod.rs", "utils.rs", "common.rs", "helpers.rs", "v2.rs"];
const QUESTION_WORDS: [&str; 6] = ["What", "Who", "Whose", "Where", "Whether", "How"];
const QUESTIONS_PER_1000_MAX: usize = 15;

/// Returns one line per violation.
pub fn check(files: &[File]) -> Vec<String> {
    let mut violations: Vec<String> = files.iter().flat_map(check_file).collect();
    violations.extend(check_question_words(files));
    violations.extend(check_test_modules(files));
    violations
}

fn check_file(File { path, text }: &File) -> Vec<String> {
    let mut violations = Vec::new();
    let file_name = path.rsplit('/').next().unwrap_or(path);
    if FORBIDDEN_NAMES.contains(&file_name) {
        violations.push(format!(
            "{path}: a file is named after what it owns, not {file_name}"
        ));
    }
    let lines = text.lines().count();
    if lines > FILE_LINES_MAX {
        violations.push(format!("{path}: {lines} lines; {FILE_LINES_MAX} at most"));
    }
    if text.starts_with("// @generated") {
        return violations;
    }
    if !text.starts_with("//!") {
        violations.push(format!(
            "{path}: it should open with //! and say what it owns"
        ));
    }
    violations.extend(check_functions(path, text));
    violations
}

/// A function ends at the closing brace with its own indentation. rustfmt guarantees this, and CI
/// runs it first. A function marked with `#[expect(clippy::too_many_lines)]` may exceed the limit
/// (`docs/internals/style.md`).
fn check_functions(path: &str, text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut violations = Vec::new();
    let mut open: Option<usize> = None;
    for (at, line) in lines.iter().enumerate() {
        let Some(start) = open else {
            open = (starts_function(line) && !line.ends_with(['}', ';'])).then_some(at);
            continue;
        };
        // A semicolon ends a declaration without a body, such as a trait method over several lines.
        if indent(line) != indent(lines[start]) || !(line.trim() == "}" || line.ends_with(';')) {
            continue;
        }
        open = None;
        let length = at - start + 1;
        let mut attributes = lines[..start]
            .iter()
            .rev()
            .take_while(|line| !line.is_empty());
        if length > FUNCTION_LINES_MAX
            && !attributes.any(|line| line.contains("clippy::too_many_lines"))
        {
            let signature = lines[start].trim();
            violations.push(format!(
                "{path}:{}: {length} lines; {FUNCTION_LINES_MAX} at most: {signature}",
                start + 1
            ));
        }
    }
    violations
}

fn starts_function(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take(6).collect();
    let Some(at) = words.iter().position(|word| *word == "fn") else {
        return false;
    };
    words[..at].iter().all(|word| {
        matches!(*word, "pub" | "async" | "const" | "unsafe" | "extern") || word.starts_with("pub(")
    })
}

/// Comment lines that start with a question word are hard to read, because the sentence has no
/// subject (`docs/internals/style.md`).
fn check_question_words(files: &[File]) -> Option<String> {
    let (comment_lines, found) = count_question_words(files);
    (found.len() * 1000 > comment_lines * QUESTIONS_PER_1000_MAX).then(|| {
        format!(
            "{} of {comment_lines} comment lines start with one of {QUESTION_WORDS:?}; \
             {QUESTIONS_PER_1000_MAX} in 1000 at most: {}",
            found.len(),
            found.join(" ")
        )
    })
}

/// Returns the number of comment lines, and the places of those that start with a question word.
fn count_question_words(files: &[File]) -> (usize, Vec<String>) {
    let mut comment_lines = 0;
    let mut found = Vec::new();
    for file in files {
        for (at, line) in file.text.lines().enumerate() {
            let Some(comment) = ["/// ", "//! ", "// "]
                .iter()
                .find_map(|start| line.trim_start().strip_prefix(start))
            else {
                continue;
            };
            comment_lines += 1;
            let word = comment
                .split(|c: char| !c.is_alphanumeric())
                .next()
                .unwrap_or_default();
            if QUESTION_WORDS.contains(&word) {
                found.push(format!("{}:{}", file.path, at + 1));
            }
        }
    }
    (comment_lines, found)
}

/// Cargo does not discover the files next to a `tests/main.rs`, so a file without a `mod` line
/// would never run.
fn check_test_modules(files: &[File]) -> Vec<String> {
    let mut violations = Vec::new();
    for main in files
        .iter()
        .filter(|file| file.path.ends_with("/tests/main.rs"))
    {
        let folder = main.path.trim_end_matches("main.rs");
        for name in files
            .iter()
            .filter_map(|file| file.path.strip_prefix(folder)?.strip_suffix(".rs"))
        {
            let declaration = format!("mod {name};");
            if name != "main"
                && !name.contains('/')
                && !main.text.lines().any(|line| line == declaration)
            {
                violations.push(format!(
                    "{folder}{name}.rs: its tests never run; add `{declaration}` to {}",
                    main.path
                ));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_function_is_found() {
        let body = "    step();\n".repeat(75);
        let file = File::new("a.rs", &format!("//! A.\npub fn long() {{\n{body}}}\n"));
        assert_eq!(
            check_file(&file),
            ["a.rs:2: 77 lines; 75 at most: pub fn long() {"]
        );
    }

    #[test]
    fn comments_that_start_with_question_words_are_counted() {
        let text =
            "//! Whose turn it is.\n/// Returns the turn.\nfn f() {} // What\n    // Whatever.\n";
        let files = [File::new("a.rs", text)];
        assert_eq!(count_question_words(&files), (3, vec!["a.rs:1".to_owned()]));
        assert!(check_question_words(&files).unwrap().contains("a.rs:1"));
    }

    #[test]
    fn a_missing_module_comment_is_found() {
        assert_eq!(
            check_file(&File::new("crates/a/src/utils.rs", "fn f() {}\n")).len(),
            2
        );
    }

    #[test]
    fn a_test_file_without_a_mod_line_is_found() {
        let files = [
            "a/tests/main.rs",
            "a/tests/old.rs",
            "a/tests/old/inner.rs",
            "a/tests/new.rs",
        ];
        assert_eq!(
            check_test_modules(&files.map(|path| File::new(path, "mod old;\n"))),
            ["a/tests/new.rs: its tests never run; add `mod new;` to a/tests/main.rs"]
        );
    }
}
