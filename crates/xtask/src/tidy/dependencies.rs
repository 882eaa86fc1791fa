//! Checks the dependencies between crates: against the arrows between the seven parts, and against
//! each crate's row in ARCHITECTURE.md. Dependencies of tests are not restricted.

use crate::command::{output, plain};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The folders of `crates/`, each with the other parts that it may use. `kafka` and `log` never use
/// `processing`, nor the reverse: they meet only at the port `task::Topics`.
const PARTS: [(&str, &[&str]); 7] = [
    ("base", &[]),
    ("cluster", &["base"]),
    ("log", &["base", "cluster"]),
    ("kafka", &["base", "cluster", "log"]),
    ("processing", &["base"]),
    ("api", &["base", "cluster", "processing"]),
    (
        "app",
        &[
            "base",
            "cluster",
            "log",
            "kafka",
            "processing",
            "api",
            CONNECTORS,
        ],
    ),
];
/// Folder of the connectors, and their name in ARCHITECTURE.md.
const CONNECTORS: &str = "connectors";
/// Crates outside the product. They may depend on any crate, and no crate may depend on them.
const TOOLS: [&str; 5] = ["e2e", "features", "fuzz", "slt", "xtask"];

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

/// A crate's `Cargo.toml`, as `cargo metadata` prints it.
#[derive(Deserialize)]
pub struct Package {
    pub name: String,
    pub manifest_path: PathBuf,
    pub dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
pub struct Dependency {
    pub name: String,
    /// `dev`, `build`, or none for a dependency of the product.
    pub kind: Option<String>,
    pub optional: bool,
    pub features: Vec<String>,
}

/// A crate of this repository.
#[derive(Clone, Copy)]
struct Crate<'a> {
    /// Name of its parent folder.
    part: &'a str,
    /// Name of its own folder.
    name: &'a str,
}

/// The column "may use" of ARCHITECTURE.md by crate: names of crates and of parts.
type Rows<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// Returns the members of the workspace.
pub fn packages(root: &Path) -> Result<Vec<Package>, String> {
    let metadata = output(
        plain("cargo")
            .args(["metadata", "--no-deps", "--format-version", "1"])
            .current_dir(root),
    )?;
    let metadata: Metadata =
        serde_json::from_str(&metadata).map_err(|error| format!("cargo metadata: {error}"))?;
    Ok(metadata.packages)
}

/// Returns one line per violation.
pub fn check(root: &Path, packages: &[Package]) -> Result<Vec<String>, String> {
    let architecture = std::fs::read_to_string(root.join("ARCHITECTURE.md"))
        .map_err(|error| format!("ARCHITECTURE.md: {error}"))?;
    let rows = rows(&architecture);
    let crates: BTreeMap<&str, Crate<'_>> = packages
        .iter()
        .filter_map(|package| Some((package.name.as_str(), package.place()?)))
        .collect();

    let mut violations = Vec::new();
    for package in packages {
        let Some(&from) = crates.get(package.name.as_str()) else {
            continue;
        };
        let prefix = if from.part == CONNECTORS {
            "millstream-connector"
        } else {
            "millstream"
        };
        if package.name != format!("{prefix}-{}", from.name) {
            violations.push(format!(
                "the package {} should be named {prefix}-{}",
                package.name, from.name
            ));
        }
        let used = package
            .dependencies
            .iter()
            .filter(|dependency| dependency.kind.is_none());
        for &to in used.filter_map(|dependency| crates.get(dependency.name.as_str())) {
            if let Err(reason) = check_arrow(&rows, from, to) {
                violations.push(format!("{} -> {}: {reason}", from.name, to.name));
            }
        }
    }
    Ok(violations)
}

impl Package {
    fn place(&self) -> Option<Crate<'_>> {
        let mut folders = self
            .manifest_path
            .iter()
            .rev()
            .skip(1)
            .filter_map(|folder| folder.to_str());
        let name = folders.next()?;
        let part = folders.next()?;
        Some(Crate { part, name })
    }
}

fn check_arrow(rows: &Rows<'_>, from: Crate<'_>, to: Crate<'_>) -> Result<(), String> {
    if TOOLS.contains(&from.name) {
        return Ok(());
    }
    if TOOLS.contains(&to.name) {
        return Err("the product may not use a crate of its tests or tools".into());
    }
    let (part, row) = if from.part == CONNECTORS {
        ("processing", CONNECTORS)
    } else {
        (from.part, from.name)
    };
    let Some((_, below)) = PARTS.iter().find(|(name, _)| *name == part) else {
        return Err(format!("`{part}` is none of the seven folders of crates/"));
    };
    if to.part != part && to.part != from.part && !below.contains(&to.part) {
        return Err(format!(
            "`{part}` may not use `{}`; see the diagram in ARCHITECTURE.md",
            to.part
        ));
    }
    let may_use = rows
        .get(row)
        .ok_or_else(|| format!("ARCHITECTURE.md has no row for `{row}`"))?;
    if may_use.contains(&to.name) || may_use.contains(&to.part) {
        Ok(())
    } else {
        Err(format!(
            "the row of `{row}` in ARCHITECTURE.md does not allow it"
        ))
    }
}

/// Parses the table rows of the form ``| part | `crate` | owns | may use |``.
fn rows<'a>(architecture: &'a str) -> Rows<'a> {
    let row = |line: &'a str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let [_, _, name, _, may_use, _] = cells.as_slice() else {
            return None;
        };
        let name = name.strip_prefix('`')?.strip_suffix('`')?;
        Some((
            name,
            may_use
                .split(',')
                .map(|word| word.trim_matches([' ', '*']))
                .collect(),
        ))
    };
    architecture.lines().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TYPES: Crate<'_> = Crate {
        part: "base",
        name: "types",
    };
    const STORAGE: Crate<'_> = Crate {
        part: "log",
        name: "storage",
    };
    const NET: Crate<'_> = Crate {
        part: "kafka",
        name: "net",
    };
    const BROKER: Crate<'_> = Crate {
        part: "kafka",
        name: "broker",
    };
    const TASK: Crate<'_> = Crate {
        part: "processing",
        name: "task",
    };

    #[test]
    fn an_upward_dependency_is_found() {
        let rows = rows(
            "| kafka | `net` | sockets | **base** |\n| | `broker` | handlers | **base**, net |\n",
        );
        assert!(check_arrow(&rows, BROKER, NET).is_ok());
        assert!(check_arrow(&rows, NET, TYPES).is_ok());
        assert!(check_arrow(&rows, NET, BROKER).is_err());
        assert!(
            check_arrow(
                &rows,
                TYPES,
                Crate {
                    part: "tests",
                    name: "e2e"
                }
            )
            .is_err()
        );
    }

    #[test]
    fn no_row_can_connect_processing_with_kafka_or_log() {
        let rows = rows(
            "| | `broker` | | task |\n| | `storage` | | task |\n| | `task` | | broker, storage |\n\
             | | `connectors` | | storage |\n",
        );
        let file = Crate {
            part: CONNECTORS,
            name: "file",
        };
        for (from, to) in [
            (BROKER, TASK),
            (STORAGE, TASK),
            (TASK, BROKER),
            (TASK, STORAGE),
            (file, STORAGE),
        ] {
            assert!(
                check_arrow(&rows, from, to)
                    .unwrap_err()
                    .contains("may not use")
            );
        }
    }
}
