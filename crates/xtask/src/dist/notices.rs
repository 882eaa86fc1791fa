//! Collects the license and notice files of all third-party code in the binary, as the packages
//! themselves contain them.

use crate::command::{host, output, plain};
use crate::files::{self, TEXT, install};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

const WITHOUT_FILE: &str = "These packages contain no license file. Their authors hold the copyright.\n\
    The standard texts of their licenses are in this file, under other packages.";

/// A crate or a package of npm.
struct Package {
    /// Name, version, license and authors.
    title: String,
    folder: PathBuf,
}

#[derive(Deserialize)]
struct CargoMetadata {
    packages: Vec<Crate>,
}

#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    /// `None` for a crate of this repository.
    source: Option<String>,
    manifest_path: PathBuf,
}

#[derive(Deserialize)]
struct NpmPackage {
    name: String,
    version: String,
    license: String,
    location: String,
    path: PathBuf,
}

/// Writes the project's license and all notices to a folder in `work`, and returns that folder.
pub fn write(root: &Path, work: &Path) -> Result<PathBuf, String> {
    let mut packages = crates(&root.join("crates/app/cli"), &host()?)?;
    // The binary contains the demo's function.
    let function = root.join("examples/flights/flights-enrich");
    packages.extend(crates(&function, "wasm32-unknown-unknown")?);
    packages.extend(npm_packages(&root.join("console"), work)?);
    let engine = root.join("functions/sdk/js/engine");
    packages.extend(crates(&engine, "wasm32-unknown-unknown")?);
    packages.extend(npm_packages(&engine, work)?);

    let folder = work.join("licenses");
    let notices = files::read(&root.join("packaging/notices.txt"))? + &render(&packages)?;
    files::write(&folder.join("THIRD-PARTY-NOTICES.txt"), &notices)?;
    install(&root.join("LICENSE"), &folder.join("LICENSE"), TEXT)?;
    let toolchain = output(Command::new("rustc").arg("--print=sysroot"))?;
    let library = Path::new(toolchain.trim()).join("share/doc/rust/COPYRIGHT-library.html");
    install(&library, &folder.join("RUST-LIBRARY-NOTICES.html"), TEXT)?;
    Ok(folder)
}

/// Returns the third-party crates that are linked into the crate in `folder`.
fn crates(folder: &Path, target: &str) -> Result<Vec<Package>, String> {
    let cargo = |args: &str| {
        let mut command = plain("cargo");
        command.args(args.split(' ')).args([target, "--locked"]);
        command.current_dir(folder);
        command
    };
    // `cargo metadata` alone would add the features that only tests and other crates enable.
    let tree = "tree --edges=normal,no-proc-macro --prefix=none --color=never --target";
    let tree = output(&mut cargo(tree))?;
    let linked: BTreeSet<Vec<&str>> = tree
        .lines()
        .map(|line| line.split(' ').take(2).collect())
        .collect();
    let metadata: CargoMetadata =
        json_output(&mut cargo("metadata --format-version=1 --filter-platform"))?;

    let mut packages = Vec::new();
    for found in metadata.packages {
        let version = format!("v{}", found.version);
        if found.source.is_none() || !linked.contains([&*found.name, &*version].as_slice()) {
            continue;
        }
        let license = found.license.as_deref().unwrap_or("its own license");
        let mut title = format!("{} {} ({license})", found.name, found.version);
        if !found.authors.is_empty() {
            title += &format!(", by {}", found.authors.join(", "));
        }
        let folder = found.manifest_path.with_file_name("");
        packages.push(Package { title, folder });
    }
    Ok(packages)
}

/// Installs the packages that a project is bundled from, and returns them.
fn npm_packages(project: &Path, work: &Path) -> Result<Vec<Package>, String> {
    let folder = work.join(project.file_name().unwrap_or_default());
    for name in ["package.json", "package-lock.json"] {
        install(&project.join(name), &folder.join(name), TEXT)?;
    }
    let npm = |args: &str| {
        let mut command = Command::new("npm");
        command.args(args.split(' ')).current_dir(&folder);
        command
    };
    output(&mut npm("ci --omit=dev --ignore-scripts --no-audit"))?;
    let installed: Vec<NpmPackage> = json_output(&mut npm("query *"))?;
    let packages = installed
        .into_iter()
        .filter(|found| !found.location.is_empty())
        .map(|found| Package {
            title: format!("{} {} ({}), npm", found.name, found.version, found.license),
            folder: found.path,
        });
    Ok(packages.collect())
}

fn json_output<T: DeserializeOwned>(command: &mut Command) -> Result<T, String> {
    serde_json::from_str(&output(command)?).map_err(|error| format!("{command:?}: {error}"))
}

/// Returns each distinct text once, below the packages that contain it.
fn render(packages: &[Package]) -> Result<String, String> {
    let mut titles: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for package in packages {
        let mut texts = texts(&package.folder)?;
        if texts.is_empty() {
            texts.push(WITHOUT_FILE.to_owned());
        }
        for text in texts {
            titles.entry(text).or_default().insert(&package.title);
        }
    }
    let rule = "=".repeat(80);
    let mut sections: Vec<String> = titles
        .into_iter()
        .map(|(text, titles)| {
            let titles = Vec::from_iter(titles).join("\n");
            format!("\n{rule}\n{titles}\n{rule}\n\n{text}\n")
        })
        .collect();
    sections.sort();
    Ok(sections.concat())
}

/// Returns the license and notice files of a package, also those of the C code that it bundles.
fn texts(folder: &Path) -> Result<Vec<String>, String> {
    let mut texts = Vec::new();
    for path in files::below(folder)? {
        if path.strip_prefix(folder).is_ok_and(is_notice) {
            texts.push(files::read(&path)?.trim().replace("\r\n", "\n"));
        }
    }
    // `deny.toml` allows no code under the GPL. Its text is an alternative that we do not choose
    // (zstd), or covers scripts that are not in the binary (xz).
    texts.retain(|text| {
        !text
            .lines()
            .take(1)
            .any(|line| line.contains("GENERAL PUBLIC LICENSE"))
    });
    Ok(texts)
}

/// Returns whether a path within a package names a license or a notice.
fn is_notice(path: &Path) -> bool {
    const NAMES: [&str; 6] = [
        "licen",
        "unlicen",
        "notice",
        "copying",
        "copyright",
        "authors",
    ];
    const CODE: [&str; 7] = [".rs", ".sh", ".yml", ".js", ".mjs", ".map", ".svg"];
    let path = path.to_string_lossy().to_lowercase();
    let is_named = |part: &str| NAMES.iter().any(|name| part.starts_with(name));
    path.split('/').any(is_named) && !CODE.iter().any(|ending| path.ends_with(ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_are_found_at_any_depth_and_code_is_not() {
        for (path, expected) in [
            ("NOTICE.txt", true),
            ("license-mit", true),
            ("third_party/fiat/LICENSE", true),
            ("xz/COPYING.0BSD", true),
            ("LICENSES/MIT.txt", true),
            ("src/gc/copying.rs", false),
            ("icons/outline/license.svg", false),
            ("README.md", false),
        ] {
            assert_eq!(is_notice(Path::new(path)), expected, "{path}");
        }
    }
}
