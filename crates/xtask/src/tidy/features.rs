//! Checks that the tests reuse the demo's builds of dependencies (see `crates/features`).
//!
//! Features only add up. If `millstream-features` alone gives each dependency the demo's features,
//! and the tests of the whole workspace add none, then so does every crate that uses it. A few
//! calls of cargo thus cover all crates.

use super::dependencies::Package;
use crate::command::{output, plain};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FEATURES: &str = "millstream-features";
/// The dependencies that take minutes to compile. Each is a feature of `millstream-features`.
const LARGE: [&str; 3] = ["arrow", "datafusion", "wasmtime"];

const DEMO: &str = "build --bin millstream";
/// The commands of cargo that must reuse the demo's build. `server` and `cli` have optional
/// dependencies, which [`large_dependencies`] does not follow.
const COMMANDS: [&str; 7] = [
    "test --workspace",
    "build -p millstream-features --features arrow",
    "build -p millstream-features --features datafusion",
    "build -p millstream-features --features wasmtime",
    "test -p millstream-sql",
    "test -p millstream-server",
    "test -p millstream-cli",
];

/// The output of cargo's `--unit-graph`. A unit is one run of the compiler or of a build script.
#[derive(Deserialize)]
struct Graph {
    units: Vec<Unit>,
    roots: Vec<usize>,
}

#[derive(Deserialize)]
struct Unit {
    pkg_id: String,
    target: Target,
    features: BTreeSet<String>,
    dependencies: Vec<Edge>,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Edge {
    index: usize,
}

/// A dependency. Cargo chooses its features separately for macros and build scripts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Library<'a> {
    id: &'a str,
    is_for_build: bool,
}

/// Returns one line per violation.
pub fn check(root: &Path, packages: &[Package]) -> Result<Vec<String>, String> {
    let demo = Graph::of(root, DEMO)?;
    let mut violations = BTreeMap::new();
    for command in COMMANDS {
        for difference in differences(&demo, &Graph::of(root, command)?) {
            violations.entry(difference).or_insert(command);
        }
    }
    let lines = violations
        .into_iter()
        .map(|(difference, command)| format!("`cargo {command}` compiles {difference}"));
    let manifests = packages
        .iter()
        .filter_map(|it| check_manifest(it, packages));
    Ok(lines.chain(manifests).collect())
}

impl Graph {
    fn of(root: &Path, command: &str) -> Result<Self, String> {
        let json = output(
            plain("cargo")
                .args(command.split(' '))
                .args(["--unit-graph", "-Zunstable-options"])
                // A stable cargo prints the graph only with this variable. It compiles nothing.
                .env("RUSTC_BOOTSTRAP", "1")
                .current_dir(root),
        )?;
        serde_json::from_str(&json).map_err(|error| format!("cargo {command}: {error}"))
    }

    /// Returns the features of each library from a registry.
    fn features(&self) -> BTreeMap<Library<'_>, &BTreeSet<String>> {
        let mut features = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut pending = Vec::from_iter(self.roots.iter().map(|&root| (root, false)));
        while let Some((index, is_below_build)) = pending.pop() {
            let unit = &self.units[index];
            let is_script = unit.target.kind == ["custom-build"];
            let is_for_build = is_below_build || is_script || unit.target.kind == ["proc-macro"];
            if !seen.insert((index, is_for_build)) {
                continue;
            }
            if !is_script && unit.pkg_id.starts_with("registry+") {
                let id = unit.pkg_id.rsplit('#').next().unwrap_or_default();
                features.insert(Library { id, is_for_build }, &unit.features);
            }
            pending.extend(unit.dependencies.iter().map(|it| (it.index, is_for_build)));
        }
        features
    }
}

/// Describes each library that `other` builds with other features than `demo`, and its repair.
fn differences(demo: &Graph, other: &Graph) -> Vec<String> {
    let demo = demo.features();
    let describe = |(library, features): (Library<'_>, &BTreeSet<String>)| {
        let expected = *demo.get(&library).filter(|it| **it != features)?;
        let id = library.id;
        let extra = Vec::from_iter(features.difference(expected));
        if !extra.is_empty() {
            return Some(format!(
                "{id} again, because the demo lacks its features {extra:?}: remove them from \
                 crates/features/Cargo.toml or from the tests' dependencies, or turn them on in the product"
            ));
        }
        let missing = Vec::from_iter(expected.difference(features));
        let prefix = if library.is_for_build { "build-" } else { "" };
        Some(format!(
            "{id} again, because it lacks the demo's features {missing:?}: add them to \
             [{prefix}dependencies] in crates/features/Cargo.toml"
        ))
    };
    other.features().into_iter().filter_map(describe).collect()
}

/// Checks that a crate asks `millstream-features` for the large dependencies that it has, and for
/// no others.
fn check_manifest(package: &Package, packages: &[Package]) -> Option<String> {
    let mut needed = large_dependencies(package, packages);
    if needed.contains("datafusion") {
        // That feature includes this one.
        needed.remove("arrow");
    }
    let line = package.dependencies.iter().filter(|it| it.name == FEATURES);
    let named = BTreeSet::from_iter(line.flat_map(|it| &it.features).map(String::as_str));
    (named != needed).then(|| {
        format!(
            "{} needs this line in [dev-dependencies], so that its tests reuse the demo's build: \
             {FEATURES} = {{ workspace = true, features = {:?} }}",
            package.name,
            Vec::from_iter(needed)
        )
    })
}

/// Returns the large dependencies that the tests of a crate have without `millstream-features`.
fn large_dependencies(tested: &Package, packages: &[Package]) -> BTreeSet<&'static str> {
    let mut reached = BTreeSet::from([FEATURES]);
    let mut pending = vec![tested];
    while let Some(package) = pending.pop() {
        for dependency in &package.dependencies {
            let is_built = dependency.kind.is_none() || package.name == tested.name;
            if is_built && !dependency.optional && reached.insert(&dependency.name) {
                pending.extend(packages.iter().find(|it| it.name == dependency.name));
            }
        }
    }
    LARGE
        .into_iter()
        .filter(|name| reached.contains(name))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    /// Returns the graph of a crate that uses `syn` itself, and also through a macro.
    fn graph(own: &[&str], of_macro: &[&str]) -> Graph {
        let unit = |id: &str, kind: &str, features: &[&str], below: &[usize]| {
            let edges = Vec::from_iter(below.iter().map(|index| json!({"index": index})));
            json!({"pkg_id": id, "target": {"kind": [kind]}, "features": features, "dependencies": edges})
        };
        let units = [
            unit("path+file:///sql#0.3.0", "lib", own, &[1, 2]),
            unit("registry+index#syn@2.0.0", "lib", own, &[]),
            unit("registry+index#derive@1.0.0", "proc-macro", &[], &[3]),
            unit("registry+index#syn@2.0.0", "lib", of_macro, &[]),
        ];
        from_value(json!({"units": units, "roots": [0]})).unwrap()
    }

    fn package(name: &str, dependencies: Value) -> Package {
        from_value(json!({"name": name, "manifest_path": "", "dependencies": dependencies}))
            .unwrap()
    }

    fn dependency(name: &str, kind: Option<&str>, features: &[&str]) -> Value {
        json!({"name": name, "kind": kind, "optional": false, "features": features})
    }

    #[test]
    fn other_features_are_named_with_their_repair() {
        let demo = graph(&["full"], &["visit"]);
        assert!(differences(&demo, &graph(&["full"], &["visit"])).is_empty());
        for (other, words) in [
            (graph(&[], &["visit"]), r#"["full"]: add them to [dep"#),
            (graph(&["full"], &[]), r#"["visit"]: add them to [build-"#),
            (
                graph(&["full", "visit"], &["visit"]),
                r#"["visit"]: remove"#,
            ),
        ] {
            let found = differences(&demo, &other);
            assert!(found.len() == 1 && found[0].contains(words), "{found:?}");
        }
    }

    #[test]
    fn a_crate_names_exactly_its_large_dependencies() {
        let schema = json!([
            dependency("arrow", None, &[]),
            dependency("wasmtime", Some("dev"), &[])
        ]);
        let packages = [package("schema", schema)];
        let check = |features: &[&str]| {
            let dependencies = json!([
                dependency("schema", None, &[]),
                dependency(FEATURES, Some("dev"), features)
            ]);
            check_manifest(&package("file", dependencies), &packages)
        };
        assert_eq!(check(&["arrow"]), None);
        for wrong in [&[][..], &["arrow", "wasmtime"], &["datafusion"]] {
            assert!(check(wrong).unwrap().contains(r#"features = ["arrow"]"#));
        }
    }
}
