//! `system-tables.md`: the tables of the SQL schema `system`.

use super::page::{Page, prose};
use millstream_server::SystemTable;

pub fn page() -> Page {
    let mut page = Page::new("System tables", "`system/rows.rs` of the crate `sql`");
    page.paragraph(
        "The tables of the schema `system` describe the cluster at the time of the query. They are read-only, and users
         see only the rows that their permissions allow. A value that is unknown or does not apply is NULL.",
    );
    page.code(
        "sh",
        "millstream sql -c 'SELECT name, lag FROM system.groups ORDER BY lag DESC'",
    );
    for table in SystemTable::ALL {
        let description = prose(table.description());
        let summary = description.split_inclusive(". ").next().unwrap();
        page.section(&format!("system.{}", table.name()), summary);
        page.paragraph(&description);
        let mut lines = vec![
            "| column | type | meaning |".to_owned(),
            "|---|---|---|".to_owned(),
        ];
        for column in table.columns() {
            lines.push(format!(
                "| `{}` | {} | {} |",
                column.name,
                column.sql_type,
                prose(column.description)
            ));
        }
        page.verbatim(lines.join("\n"));
    }
    page
}
