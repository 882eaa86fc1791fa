//! Compares the layouts of the corpus with those that earlier commits have stored.

use super::catalog::Catalog;
use super::corpus::{self, is_continuous};
use millstream_upgrade::Meaning;
use millstream_upgrade::state::{Conversion, STEPS, Step};
use serde_json::Value;
use std::collections::BTreeMap;

const GOLDEN: &str = "crates/processing/sql/tests/layouts/golden.txt";
const HEADING: &str = "\
The golden layouts: each statement of the corpus, with the hash of 0.4 and the layout of its state.
Never edit an entry: clusters have stored it. docs/internals/add-an-upgrade-step.md says what to do.
";
const SEPARATOR: &str = "\n== ";
const NOT_PLANNED: &str = "not planned: ";

/// The planned form of each statement, by its source, its version of meaning and its text.
type Entries = BTreeMap<String, String>;

fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

async fn entry(catalog: &Catalog, sql: &str) -> String {
    let stored = match catalog.deploy(sql).await {
        Ok(stored) => stored,
        Err(error) => return format!("{NOT_PLANNED}{}\n", one_line(&error.to_string())),
    };
    let started = catalog.start(&stored).await;
    let started = started.unwrap_or_else(|error| panic!("{sql} does not start: {error}"));
    started.map_or_else(
        || "no state\n".to_owned(),
        |plan| {
            let fingerprint: Value = serde_json::from_str(&plan.fingerprint).unwrap();
            format!("hash {}\n{}", fingerprint[1], plan.layout.unwrap().text)
        },
    )
}

async fn plan_corpus() -> Entries {
    let mut entries = Entries::new();
    for (source, statements) in corpus::scripts() {
        for version in Meaning::FIRST.0..=Meaning::CURRENT.0 {
            let mut catalog = Catalog::new(Meaning(version));
            for sql in &statements {
                if is_continuous(sql) {
                    let key = format!("{source}, meaning {version}: {}", one_line(sql));
                    let planned = entry(&catalog, sql).await;
                    entries.entry(key).or_insert(planned);
                } else {
                    // Guides also show other dialects. A missing table is the reason in its readers' entries.
                    drop(catalog.declare(sql).await);
                }
            }
        }
    }
    entries
}

/// Returns what to do, unless a state with the golden entry goes on with today's.
fn objection(steps: &'static [Step], golden: &str, today: &str) -> Option<&'static str> {
    if golden.starts_with(NOT_PLANNED) {
        let advice = "It can be planned now. Delete its entry, and add it with MILLSTREAM_BLESS=1.";
        return (!today.starts_with(NOT_PLANNED)).then_some(advice);
    }
    if today.starts_with(NOT_PLANNED) {
        return Some("It can no longer be planned. Refuse it only in a new version of meaning.");
    }
    let (golden_hash, golden_layout) = golden.split_once('\n').unwrap();
    let (hash, layout) = today.split_once('\n').unwrap();
    if hash != golden_hash {
        return Some(
            "Its hash has changed, so a state of 0.4 would stop. No step covers that: \
             apply the change only to a new version of meaning.",
        );
    }
    let is_covered =
        layout == golden_layout || Conversion::find(steps, golden_layout, layout).is_some();
    (!is_covered).then_some(
        "Its layout has changed, so a stored state would stop. Add a step to \
         millstream_upgrade::state::STEPS, or apply the change only to a new version of meaning.",
    )
}

fn failures(steps: &'static [Step], golden: &Entries, today: &Entries) -> Vec<String> {
    let changed = golden.iter().filter_map(|(key, old)| {
        let Some(new) = today.get(key) else {
            return Some(format!(
                "{key}\nIts file no longer has this statement. Delete its entry."
            ));
        };
        let advice = objection(steps, old, new)?;
        Some(format!("{key}\n{advice}\n-- golden\n{old}-- today\n{new}"))
    });
    let added = today.iter().filter(|(key, _)| !golden.contains_key(*key));
    let added = added.map(|(key, new)| {
        format!("{key}\nIt is new. Run this test with MILLSTREAM_BLESS=1 to add it.\n{new}")
    });
    changed.chain(added).collect()
}

#[tokio::test]
async fn the_layouts_are_golden() {
    let today = plan_corpus().await;
    let text = corpus::read(GOLDEN);
    let entries = text.split(SEPARATOR).skip(1);
    let entries = entries.map(|entry| entry.split_once('\n').unwrap());
    let mut golden: Entries = entries.map(|(key, old)| (key.into(), old.into())).collect();
    if std::env::var_os("MILLSTREAM_BLESS").is_some() {
        for (key, new) in &today {
            golden.entry(key.clone()).or_insert_with(|| new.clone());
        }
        let mut text = HEADING.to_owned();
        for (key, entry) in &golden {
            text.extend([SEPARATOR, key.as_str(), "\n", entry.as_str()]);
        }
        std::fs::write(corpus::path(GOLDEN), text).unwrap();
    }
    let failures = failures(STEPS, &golden, &today);
    assert!(
        failures.is_empty(),
        "{}\n\n{} statements differ from {GOLDEN}. If you have changed a statement's table and not \
         the engine, delete its entry and add it again. See docs/internals/add-an-upgrade-step.md.",
        failures.join("\n\n"),
        failures.len()
    );
}

#[tokio::test]
async fn another_layout_fails_unless_a_step_covers_it() {
    const TO_VERSION_99: &[Step] = &[Step {
        layout: |old| Some(old.replace(" v1\n", " v99\n")),
        entry: |_, entry| entry,
    }];
    let mut catalog = Catalog::new(Meaning::FIRST);
    let table = "CREATE TABLE t (k text, n bigint)";
    catalog.declare(table).await.unwrap();
    let view = |name: &str, list: &str| {
        format!("CREATE MATERIALIZED VIEW {name} AS SELECT k, {list} FROM t GROUP BY k")
    };
    let golden = entry(&catalog, &view("v", "min(n) AS a, max(n) AS b")).await;
    // A planner that reorders aggregates would give this, which has the same hash.
    let swapped = entry(&catalog, &view("w", "max(n) AS a, min(n) AS b")).await;
    assert_eq!(golden.lines().next(), swapped.lines().next());
    let newer = golden.replace(" v1\n", " v99\n");
    let rehashed = newer.replacen("hash ", "hash 0", 1);
    let refused = format!("{NOT_PLANNED}no such function\n");
    let one = |entry: &str| Entries::from([("v".to_owned(), entry.to_owned())]);
    let none: &[Step] = &[];
    for (steps, today, expected) in [
        (none, &golden, None),
        (none, &swapped, Some("Add a step")),
        (none, &newer, Some("Add a step")),
        (TO_VERSION_99, &newer, None),
        (TO_VERSION_99, &swapped, Some("Add a step")),
        (TO_VERSION_99, &rehashed, Some("Its hash has changed")),
        (none, &refused, Some("no longer be planned")),
    ] {
        let found = failures(steps, &one(&golden), &one(today)).concat();
        assert_eq!(found.is_empty(), expected.is_none(), "{today}{found}");
        if let Some(advice) = expected {
            let parts = [advice, golden.as_str(), today.as_str()];
            assert!(parts.iter().all(|part| found.contains(*part)), "{found}");
        }
    }
    assert_eq!(failures(none, &Entries::new(), &one(&golden)).len(), 1);
    assert_eq!(failures(none, &one(&golden), &Entries::new()).len(), 1);
}
