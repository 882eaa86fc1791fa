//! `cargo xtask package`: packages a binary as `.tar.gz` and as a Debian package, with a systemd
//! unit and documentation.

use crate::command::{output, passes, target_folder};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Files of the package: source path in the repository, installed path, mode.
const FILES: [(&str, &str, u32); 5] = [
    (
        "packaging/millstream.service",
        "lib/systemd/system/millstream.service",
        0o644,
    ),
    (
        "packaging/millstream.toml",
        "etc/millstream/millstream.toml",
        0o644,
    ),
    ("README.md", "usr/share/doc/millstream/README.md", 0o644),
    (
        "CHANGELOG.md",
        "usr/share/doc/millstream/CHANGELOG.md",
        0o644,
    ),
    ("LICENSE", "usr/share/doc/millstream/copyright", 0o644),
];
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Packages `binary`, by default the output of `cargo xtask release` or `cargo build --release`,
/// and prints the paths of both packages.
///
/// # Errors
/// Returns an error if the binary is missing or a tool fails.
pub fn run(root: &Path, binary: Option<PathBuf>) -> Result<(), String> {
    let target = target_folder(root);
    let binary = binary.unwrap_or_else(|| target.join("release/millstream"));
    if !binary.is_file() {
        return Err(format!(
            "{}: there is no such binary; build it with `cargo xtask release` or `cargo build --release`, or name one with --binary",
            binary.display()
        ));
    }
    let version = output(Command::new(&binary).arg("version"))?;
    let version = version
        .split_whitespace()
        .nth(1)
        .ok_or_else(|| format!("{}: no version in {version:?}", binary.display()))?;
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?
        .trim()
        .to_owned();
    let folder = target.join("package");
    let _ = fs::remove_dir_all(&folder);

    let tree = folder.join("tree");
    install(&binary, &tree.join("usr/bin/millstream"), 0o755)?;
    for (source, destination, mode) in FILES {
        install(&root.join(source), &tree.join(destination), mode)?;
    }
    install_folder(
        &root.join("docs"),
        &tree.join("usr/share/doc/millstream/docs"),
    )?;
    let name = format!("millstream-{version}-{architecture}");
    let archive = folder.join(format!("{name}.tar.gz"));
    let renamed = format!("--transform=s,^\\.,{name},");
    passes(
        Command::new("tar")
            .args(["--owner=0", "--group=0", &renamed, "-czf"])
            .arg(&archive)
            .arg("-C")
            .arg(&tree)
            .arg("."),
    )?;

    control(root, &tree, version, &architecture)?;
    let package = folder.join(format!("millstream_{version}_{architecture}.deb"));
    passes(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "--build", "-Zxz"])
            .arg(&tree)
            .arg(&package),
    )?;
    println!("{}\n{}", archive.display(), package.display());
    Ok(())
}

fn install(source: &Path, destination: &Path, mode: u32) -> Result<(), String> {
    let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    if let Some(folder) = destination.parent() {
        fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    }
    fs::copy(source, destination).map_err(|error| failed(source, error))?;
    fs::set_permissions(destination, fs::Permissions::from_mode(mode))
        .map_err(|error| failed(destination, error))
}

fn install_folder(source: &Path, destination: &Path) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", source.display());
    for entry in fs::read_dir(source).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let target = destination.join(entry.file_name());
        if entry.path().is_dir() {
            install_folder(&entry.path(), &target)?;
        } else {
            install(&entry.path(), &target, 0o644)?;
        }
    }
    Ok(())
}

/// Writes the `DEBIAN` folder with the package metadata.
fn control(root: &Path, tree: &Path, version: &str, architecture: &str) -> Result<(), String> {
    let folder = tree.join("DEBIAN");
    for script in SCRIPTS {
        install(
            &root.join("packaging/debian").join(script),
            &folder.join(script),
            0o755,
        )?;
    }
    let control = format!(
        "Package: millstream\nVersion: {version}\nArchitecture: {architecture}\nSection: net\nPriority: optional\n\
         Maintainer: The Millstream developers <millstream@localhost>\nDepends: adduser, ca-certificates, libc6 (>= 2.34), libgcc-s1\n\
         Description: Kafka-compatible streaming data platform\n \
         One process with a Kafka-compatible log, WebAssembly functions,\n connectors, SQL over topics, event buses and cold storage.\n"
    );
    let conffiles = "/etc/millstream/millstream.toml\n";
    for (name, text) in [("control", control.as_str()), ("conffiles", conffiles)] {
        fs::write(folder.join(name), text)
            .map_err(|error| format!("{}: {error}", folder.join(name).display()))?;
    }
    Ok(())
}
