//! Generates the pages of `docs/reference` that list definitions, and tests that they are current.

mod commands;
mod connectors;
mod metrics;
mod options;
mod page;
#[cfg(feature = "sql")]
mod signatures;
#[cfg(feature = "sql")]
mod system_tables;

use page::Page;
use std::path::Path;

const REGENERATE: &str = "MILLSTREAM_BLESS=1 cargo test -p millstream-cli reference";

#[test]
fn options_page_is_current() {
    check("options.md", &options::page());
}

#[test]
fn commands_page_is_current() {
    check("commands.md", &commands::page());
}

#[test]
fn connectors_page_is_current() {
    check("connectors.md", &connectors::page());
}

#[test]
fn metrics_page_is_current() {
    check("metrics.md", &metrics::page());
}

#[cfg(feature = "sql")]
#[test]
fn system_tables_page_is_current() {
    check("system-tables.md", &system_tables::page());
}

#[cfg(feature = "sql")]
#[test]
fn signatures_page_is_current() {
    check("sql-signatures.md", &signatures::page());
}

#[cfg(all(feature = "sql", feature = "functions"))]
#[test]
fn project_schema_is_current() {
    let mut schema = millstream_server::project_schema();
    schema.sort_all_objects();
    let text = format!("{schema:#}\n");
    assert!(!text.contains("$ref"));
    check_text("project.schema.json", &text);
}

fn check(file: &str, page: &Page) {
    check_text(file, &page.render());
}

fn check_text(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../docs/reference")
        .join(file);
    if std::env::var_os("MILLSTREAM_BLESS").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|stored| stored == text);
    assert!(
        is_current,
        "docs/reference/{file} is outdated: run `{REGENERATE}`, and commit the result"
    );
}
