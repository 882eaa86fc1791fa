//! Collects the statements of the repository's tests, guides and benchmarks from their own files.

use millstream_sql::split_statements;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const CORPUS: &str = "crates/processing/sql/tests/layouts/corpus.sql";
/// Each file in these folders belongs to the corpus, without an entry in [`CORPUS`].
const FOLDERS: [&str; 3] = ["docs/guides", "tests/sql", "tests/sql/only_millstream"];

pub fn path(in_repository: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3);
    root.unwrap().join(in_repository)
}

pub fn read(name: &str) -> String {
    std::fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns lists of statements that each run in a new catalog, by the name of their source.
pub fn scripts() -> BTreeMap<String, Vec<String>> {
    let mut scripts = BTreeMap::new();
    for section in read(CORPUS).split("\n-- == ").skip(1) {
        let (files, inputs) = section.split_once('\n').unwrap_or((section, ""));
        let mut statements = of_sql(inputs);
        statements.extend(files.split(' ').flat_map(of_file));
        scripts.insert(files.rsplit(' ').next().unwrap().to_owned(), statements);
    }
    for folder in FOLDERS {
        for entry in std::fs::read_dir(path(folder)).unwrap() {
            let name = format!("{folder}/{}", entry.unwrap().file_name().to_string_lossy());
            if (name.ends_with(".md") || name.ends_with(".slt")) && !scripts.contains_key(&name) {
                scripts.insert(name.clone(), of_file(&name));
            }
        }
    }
    scripts.retain(|_, statements| statements.iter().any(|sql| is_continuous(sql)));
    scripts
}

/// Returns whether a statement creates a stream or a materialized view, and is more than its keywords.
pub fn is_continuous(sql: &str) -> bool {
    let upper = sql.to_uppercase();
    let words = upper.split_whitespace();
    let words = Vec::from_iter(words.filter(|word| !["OR", "REPLACE"].contains(word)));
    matches!(words[..], ["CREATE", "STREAM" | "MATERIALIZED", ..]) && words.len() > 3
}

fn of_file(name: &str) -> Vec<String> {
    let text = read(name);
    match name.rsplit('.').next() {
        Some("sql") => of_sql(&text),
        Some("slt") => of_cases(&text),
        Some("md") => of_guide(&text),
        Some("txt") => of_queries(&text),
        _ => panic!("{name} has no known format"),
    }
}

fn of_sql(text: &str) -> Vec<String> {
    let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with("--")));
    let text = lines.join("\n");
    // Planning reports the error of a text that cannot be split.
    let statements = split_statements(&text).unwrap_or_else(|_| vec![text]);
    let trimmed = statements.iter().map(|sql| sql.trim().to_owned());
    trimmed.collect()
}

/// Reads the statements that succeed in a file of sqllogictest.
fn of_cases(text: &str) -> Vec<String> {
    let cases = text.split("\n\n");
    let accepted = cases.filter_map(|case| case.split_once("statement ok\n"));
    accepted.flat_map(|(_, sql)| of_sql(sql)).collect()
}

/// Reads SQL from each `CREATE` to the end of its quotes, its here-document or its block.
fn of_guide(text: &str) -> Vec<String> {
    let mut statements = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find("CREATE ") {
        let (before, from) = rest.split_at(at);
        let ends: &[&str] = match before.trim_end().chars().last() {
            Some('\'') if before.trim_end().ends_with(" '") => &["'"],
            Some('`') => &["`"],
            _ => &["\"\n", "\" ", "\n```", "\nEND\n", "\nEOF\n"],
        };
        let found = ends.iter().flat_map(|end| from.match_indices(*end));
        let unescaped = found.filter(|(end, _)| !from[..*end].ends_with('\\'));
        let end = unescaped.map(|(end, _)| end).min().unwrap_or(from.len());
        statements.extend(of_sql(&from[..end].replace("\\\"", "\"")));
        rest = &from[end..];
    }
    statements
}

/// Reads the format of `bench/nexmark.txt`.
fn of_queries(text: &str) -> Vec<String> {
    let text = text.replace("\n ", " ");
    let lines = text.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let statement = |line: &str| {
        line.strip_prefix("topic ")
            .map_or_else(|| view(line), table)
    };
    lines.map(statement).collect()
}

fn table(line: &str) -> String {
    let (name, fields) = line.split_once(' ').unwrap();
    let column = |field: &str| {
        let (name, kind) = field.split_once(':').unwrap();
        let sql_type = match kind {
            "integer" => "bigint",
            "string" => "text",
            "money" => "numeric(15, 2)",
            other => other,
        };
        format!("\"{name}\" {sql_type}")
    };
    let columns = Vec::from_iter(fields.split_whitespace().map(column));
    format!("CREATE TABLE {name} ({})", columns.join(", "))
}

fn view(line: &str) -> String {
    let (words, query) = line.split_once("; ").unwrap();
    let mut words = words.split(' ');
    let name = words.next().unwrap();
    let options = Vec::from_iter(words.map(|word| match word.split_once('=') {
        Some((option, ms)) => format!("{option} = '{ms} ms'"),
        None => format!("emit = '{word}'"),
    }));
    let with = if options.is_empty() {
        String::new()
    } else {
        format!(" WITH ({})", options.join(", "))
    };
    format!("CREATE MATERIALIZED VIEW \"{name}\"{with} AS {query}")
}
