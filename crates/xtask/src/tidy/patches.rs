//! Finds patches that cargo ignores. Cargo at most warns about them, and the first build then takes
//! minutes longer. A patch also counts as ignored if only our own crates use it.

/// An entry of `Cargo.lock`.
struct Package<'a> {
    name: &'a str,
    version: &'a str,
    is_published: bool,
    /// Each is a name, followed by the version and the source if they are needed to identify it.
    dependencies: Vec<&'a str>,
}

/// Returns one line per ignored patch, given the texts of `Cargo.toml` and `Cargo.lock`.
pub fn check(manifest: &str, lock: &str) -> Vec<String> {
    let names = manifest
        .lines()
        .skip_while(|line| *line != "[patch.crates-io]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_whitespace().next());
    let violation = |name| {
        let reason = check_patch(name, lock).err()?;
        Some(format!(
            "cargo ignores the patch {name}: {reason}; see patches/README.md"
        ))
    };
    names.filter_map(violation).collect()
}

fn check_patch(name: &str, lock: &str) -> Result<(), String> {
    if entries(lock, "[[patch.unused]]").any(|it| it.name == name) {
        return Err("Cargo.lock lists it as unused".to_owned());
    }
    let (published, local): (Vec<_>, Vec<_>) =
        entries(lock, "[[package]]").partition(|it| it.is_published);
    let patch = local.iter().find(|it| it.name == name);
    let patch = patch.ok_or("Cargo.lock does not list it")?;
    // A patch may re-export a published version of the same crate.
    let is_chosen_instead = |it: &&Package<'_>| it.name == name && !patch.uses(it);
    if let Some(other) = published.iter().find(is_chosen_instead) {
        return Err(format!("Cargo.lock has the published {}", other.version));
    }
    if !published.iter().any(|it| it.uses(patch)) {
        return Err("no dependency uses it".to_owned());
    }
    Ok(())
}

fn entries<'a>(lock: &'a str, header: &'a str) -> impl Iterator<Item = Package<'a>> {
    lock.split("\n\n")
        .filter_map(move |entry| Package::parse(entry.strip_prefix(header)?))
}

impl<'a> Package<'a> {
    fn parse(entry: &'a str) -> Option<Self> {
        let values = |start: &'static str| {
            let lines = entry.lines().filter(move |line| line.starts_with(start));
            lines.filter_map(|line| line.split('"').nth(1))
        };
        Some(Self {
            name: values("name =").next()?,
            version: values("version =").next()?,
            is_published: values("source =").next().is_some(),
            dependencies: values(" ").collect(),
        })
    }

    fn uses(&self, other: &Package<'_>) -> bool {
        self.dependencies.iter().any(|dependency| {
            let mut pairs = dependency.split(' ').zip([other.name, other.version]);
            pairs.all(|(word, expected)| word == expected)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "[patch.crates-io]\n# Why.\nparquet = {}\n\n[profile.dev]\ndebug = 0\n";
    const LOCK: &str = r#"[[package]]
name = "iceberg"
version = "0.11.0"
source = "registry"
dependencies = [
 "parquet CHOSEN",
]

[[package]]
name = "parquet"
version = "58.4.0"
dependencies = [
 "parquet 59.3.2",
]

[[package]]
name = "parquet"
version = "59.3.2"
source = "registry"

"#;

    #[test]
    fn an_ignored_patch_is_reported_with_its_reason() {
        let unused = "[[patch.unused]]\nname = \"parquet\"\nversion = \"58.4.0\"";
        let newer = "[[package]]\nname = \"parquet\"\nversion = \"58.5.0\"\nsource = \"registry\"";
        for (chosen, more, reason) in [
            ("58.4.0", "", None),
            ("59.3.2", "", Some("no dependency uses it")),
            ("59.3.2", unused, Some("Cargo.lock lists it as unused")),
            ("58.5.0", newer, Some("Cargo.lock has the published 58.5.0")),
        ] {
            let expected = reason.map(|reason| {
                format!("cargo ignores the patch parquet: {reason}; see patches/README.md")
            });
            let lock = LOCK.replace("CHOSEN", chosen) + more;
            assert_eq!(check(MANIFEST, &lock), Vec::from_iter(expected));
        }
    }
}
