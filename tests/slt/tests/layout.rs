//! Refuses a file that sqllogictest would accept, but read otherwise than its author means. Its cases
//! would pass without a check, or `--bless` would overwrite them.
//!
//! A *case* is a group of lines up to an empty one: comments and a condition, then one record.

use crate::also::Also;

const CONDITIONS_OF_NODE: [&str; 2] = ["onlyif millstream", "skipif postgres"];
const CONDITIONS_OF_POSTGRES: [&str; 2] = ["onlyif postgres", "skipif millstream"];
/// Beginnings of the supported records.
const RECORDS: [&str; 4] = ["statement ", "query ", "system ", "sleep "];

/// Checks the text of a file. `is_only_for_node` is set if PostgreSQL does not run it.
///
/// # Errors
/// The first fault, after the number of the line at which its case starts.
pub fn check(text: &str, is_only_for_node: bool) -> Result<(), String> {
    let lines = Vec::from_iter(text.lines());
    if !lines.iter().any(|line| is_record(line)) {
        return Err("1: the file has no case".to_owned());
    }
    let mut number = 1;
    for case in lines.split(|line| line.is_empty()) {
        check_case(case, is_only_for_node).map_err(|fault| format!("{number}: {fault}"))?;
        number += case.len() + 1;
    }
    Ok(())
}

fn check_case(case: &[&str], is_only_for_node: bool) -> Result<(), String> {
    let is_condition = |line: &str| line.starts_with("onlyif ") || line.starts_with("skipif ");
    let is_header =
        |line: &str| line.starts_with('#') || is_condition(line) || line.starts_with("connection ");
    let (header, record) = case.split_at(case.iter().take_while(|it| is_header(it)).count());
    let conditions = Vec::from_iter(header.iter().copied().filter(|line| is_condition(line)));
    let (on_node, on_postgres) = match conditions[..] {
        [] => (true, !is_only_for_node),
        [line] if CONDITIONS_OF_NODE.contains(&line) => (true, false),
        [line] if CONDITIONS_OF_POSTGRES.contains(&line) && !is_only_for_node => (false, true),
        _ => return Err("expected at most one `onlyif`, for a server that runs the file".into()),
    };
    let first = record.first().copied().unwrap_or_default();
    for comment in header.iter().filter_map(|line| line.strip_prefix('#')) {
        let is_mark = !Also::parse(comment).is_empty();
        if !is_mark && looks_like_mark(comment) {
            return Err("expected `# also: view, stream` or one of the two".into());
        }
        if is_mark && !(on_node && first.starts_with("query ")) {
            return Err("`# also` must stand directly above a query that a node runs".into());
        }
    }
    if first.starts_with("system ") && on_postgres {
        return Err("only a node can run `system`; write `onlyif millstream` above it".into());
    }
    check_record(record)
}

fn check_record(record: &[&str]) -> Result<(), String> {
    let Some((first, body)) = record.split_first() else {
        return Ok(());
    };
    if !is_record(first) {
        return Err(format!("expected one of {RECORDS:?}, found `{first}`"));
    }
    if let ["query", letters, word, ..] = Vec::from_iter(first.split_whitespace())[..]
        && letters != "error"
        && !["rowsort", "retry"].contains(&word)
    {
        return Err(format!("expected `rowsort` or `retry`, found `{word}`"));
    }
    if body.iter().any(|it| is_record(it) || it.trim().is_empty()) {
        return Err("the case must end with an empty line, without spaces".into());
    }
    if body.iter().any(|line| line.contains("<slt:ignore>")) {
        return Err("`<slt:ignore>` would hide a value; leave out its column".into());
    }
    Ok(())
}

fn is_record(line: &str) -> bool {
    RECORDS.iter().any(|start| line.starts_with(start))
}

/// Returns whether a comment is probably a misspelled mark, such as `aslo: view`.
fn looks_like_mark(comment: &str) -> bool {
    let comment = comment.trim_start_matches(['#', ' ']).to_lowercase();
    let mut rest = comment
        .split([':', ',', ' '])
        .skip(1)
        .filter(|it| !it.is_empty());
    let is_object = |word: &str| ["view", "stream"].contains(&word);
    comment.starts_with("also:") || (rest.next().is_some_and(is_object) && rest.all(is_object))
}

#[test]
fn a_case_that_would_check_nothing_is_refused_with_its_line() {
    let query = "query I\nSELECT 1\n----\n1";
    let check = |case: &str| check(&format!("{query}\n\n{}\n", case.replace('@', query)), false);
    for case in [
        "# Also check the sum.\n@",
        "# also: view\nonlyif millstream\n@",
    ] {
        assert_eq!(check(case), Ok(()));
    }
    for case in [
        "@\n@",
        "@\n \n# The next case.",
        "@ <slt:ignore>",
        "# aslo: view\n@",
        "## also: view\n@",
        "# also: veiw\n@",
        "# also: view",
        "# also: view\nstatement ok\nSELECT 1",
        "# also: view\nonlyif postgres\n@",
        "onlyif postgres\nonlyif millstream\n@",
        "onlyif duckdb\n@",
        "query I rowsrt\nSELECT 1\n----\n1",
        "system ok\nmillstream topic list",
        "halt",
    ] {
        assert!(check(case).is_err_and(|it| it.starts_with("6: ")), "{case}");
    }
}
