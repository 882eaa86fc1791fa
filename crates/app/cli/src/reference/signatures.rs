//! `sql-signatures.md`: the operators, functions and casts of SQL.

use super::page::{Page, code_list};
use millstream_server::{Listed, list_signatures};

/// Kind, title and summary of each section.
const SECTIONS: [[&str; 3]; 7] = [
    ["operator", "Operators", ""],
    ["function", "Functions", ""],
    ["rows", "Functions that return rows", ""],
    ["aggregate", "Aggregates", ""],
    [
        "ordered-set",
        "Ordered-set aggregates",
        "the first argument stands in `WITHIN GROUP (ORDER BY …)`",
    ],
    ["window", "Window functions", ""],
    ["cast", "Casts", "by the place in which they apply"],
];

/// The choices for each argument, and the result.
type Row = (Vec<Vec<String>>, String);

pub fn page() -> Page {
    let source = "`signatures.txt` of the crate `sql-dialect`";
    let mut page = Page::new("SQL's operators, functions and casts", source);
    page.paragraph(
        "A statement can call only these, and [your own functions](sql-functions.md). `SHOW FUNCTIONS` has the same list. [SQL](sql.md#types) says how a call finds its signature. `a/b` is a choice of types, and † marks a signature that PostgreSQL lacks.",
    );
    let all = list_signatures();
    for [kind, title, summary] in SECTIONS {
        page.section(title, summary);
        let of_kind = Vec::from_iter(all.iter().filter(|one| one.kind == kind));
        let mut rows: Vec<(Vec<String>, String)> = Vec::new();
        for overloads in of_kind.chunk_by(|one, other| one.name == other.name) {
            let name = overloads[0].name.replace('|', "\\|");
            let text = describe(overloads);
            match rows.iter_mut().find(|(_, other)| *other == text) {
                Some((names, _)) => names.push(name),
                None => rows.push((vec![name], text)),
            }
        }
        let lines = rows.iter();
        let lines = lines.map(|(names, text)| format!("\n| {} | {text} |", code_list(names)));
        page.verbatim("| name | signatures |\n|---|---|".to_owned() + &String::from_iter(lines));
    }
    page
}

fn describe(overloads: &[&Listed]) -> String {
    let mut rows = Vec::from_iter(overloads.iter().map(|one| {
        let arguments = one.arguments.split(", ").map(|it| vec![it.to_owned()]);
        let mark = if one.origin == "ours" { " †" } else { "" };
        (arguments.collect(), format!("{}{mark}", one.result))
    }));
    for at in [1, 0] {
        rows = merged(rows, at);
    }
    let lines = rows.iter().map(|(arguments, result)| {
        let arguments = Vec::from_iter(arguments.iter().map(|choices| choices.join("/")));
        format!("({}) → {result}", arguments.join(", "))
    });
    let text = Vec::from_iter(lines).join("<br>");
    text.replace("timestamp with time zone", "timestamptz")
        .replace(" without time zone", "")
}

/// Merges the rows that differ only in one argument.
fn merged(rows: Vec<Row>, at: usize) -> Vec<Row> {
    let rest = |(arguments, result): &Row| {
        let mut others = arguments.clone();
        others.get_mut(at)?.clear();
        Some((others, result.clone()))
    };
    let mut merged: Vec<Row> = Vec::new();
    for row in rows {
        let own = rest(&row);
        match merged
            .iter_mut()
            .find(|it| own.is_some() && rest(it) == own)
        {
            Some(other) => other.0[at].extend_from_slice(&row.0[at]),
            None => merged.push(row),
        }
    }
    merged
}
