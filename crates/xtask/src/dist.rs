//! `cargo xtask dist`: makes the files of a release from one binary, for the system and the
//! architecture of this machine, and runs the demo from them.

mod check;
mod notices;
mod packages;

use crate::command::{output, passes, plain, target_folder};
use crate::{files, times};
use packages::{Platform, Release};
use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Builds the binary unless one is given, and writes the files to `package` in the target folder.
///
/// # Errors
/// Fails if a version differs from the workspace's, a tool fails, or a package does not run.
pub fn run(root: &Path, binary: Option<PathBuf>) -> Result<(), String> {
    if !env!("CARGO_PKG_VERSION_PRE").is_empty() {
        return Err(format!(
            "a wheel can't have the version {VERSION}; write three numbers in Cargo.toml, such as 0.2.0"
        ));
    }
    check_chart_version(root)?;
    let target = root.join(target_folder(root));
    let binary = match binary {
        Some(binary) => binary,
        None => times::step("build", || build(root, &target))?,
    };
    let binary = fs::canonicalize(&binary).map_err(files::failed(&binary))?;
    check_binary_version(&binary)?;

    let folder = target.join("package");
    let work = target.join("package-work");
    files::empty_folder(&folder)?;
    files::empty_folder(&work)?;
    let release = Release {
        root,
        platform: platform(&binary)?,
        binary,
        licenses: times::step("notices", || notices::write(root, &work))?,
        work: &work,
        folder: &folder,
    };
    let archive = times::step("archive", || release.archive())?;
    let wheel = times::step("wheel", || release.wheel())?;
    let from_archive = times::step("check of the archive", || check::archive(&archive, &work))?;
    let from_wheel = times::step("check of the wheel", || check::wheel(&wheel, &work))?;

    let mut paths = vec![archive, wheel];
    if let Platform::Linux { glibc } = release.platform {
        let debian = times::step("Debian package", || release.debian_package(glibc))?;
        paths.extend([debian, release.chart()?]);
        println!("The binary needs glibc {}.{} or later.", glibc.0, glibc.1);
    }
    let (program, options): (_, &[&str]) = match release.platform {
        Platform::Linux { .. } => ("sha256sum", &[]),
        Platform::MacOs => ("shasum", &["-a", "256"]),
    };
    let names = paths.iter().filter_map(|path| path.file_name());
    let sums = output(
        Command::new(program)
            .args(options)
            .args(names)
            .current_dir(&folder),
    )?;
    files::write(&folder.join("SHA256SUMS"), &sums)?;
    for path in &paths {
        let bytes = fs::metadata(path).map_err(files::failed(path))?.len();
        println!("{:>8.2} MB  {}", bytes as f64 / 1e6, path.display());
    }
    println!("From unpacking the archive to the first record: {from_archive:.1?}");
    println!("From installing the wheel to the first record: {from_wheel:.1?}");
    fs::remove_dir_all(&work).map_err(files::failed(&work))
}

fn build(root: &Path, target: &Path) -> Result<PathBuf, String> {
    passes(
        plain("cargo")
            .args(["build", "--locked", "--release"])
            .args(["--package", "millstream-cli"])
            .current_dir(root),
    )?;
    Ok(target.join("release/millstream"))
}

fn check_chart_version(root: &Path) -> Result<(), String> {
    let path = root.join("packaging/helm/Chart.yaml");
    let chart = files::read(&path)?;
    for key in ["version", "appVersion"] {
        let expected = format!("{key}: {VERSION}");
        if !chart.lines().any(|line| line == expected) {
            return Err(format!(
                "{}: {key} differs from the version in Cargo.toml; write `{expected}`",
                path.display()
            ));
        }
    }
    Ok(())
}

fn check_binary_version(binary: &Path) -> Result<(), String> {
    let printed = output(Command::new(binary).arg("version"))?;
    if printed.starts_with(&format!("millstream {VERSION} ")) {
        return Ok(());
    }
    Err(format!(
        "{} is {:?}, expected millstream {VERSION}; build it from this checkout",
        binary.display(),
        printed.trim()
    ))
}

fn platform(binary: &Path) -> Result<Platform, String> {
    match (OS, ARCH) {
        ("linux", _) => needed_glibc(binary).map(|glibc| Platform::Linux { glibc }),
        ("macos", "aarch64") => Ok(Platform::MacOs),
        _ => Err(format!(
            "there are no packages for {OS} on {ARCH}; use `cargo build --release`"
        )),
    }
}

/// Returns the major and minor version of the oldest glibc that loads the binary.
fn needed_glibc(binary: &Path) -> Result<(u32, u32), String> {
    let headers = output(Command::new("objdump").arg("-p").arg(binary))?;
    newest_glibc(&headers).ok_or_else(|| {
        format!(
            "{} names no version of glibc; build it for a target that ends in linux-gnu",
            binary.display()
        )
    })
}

fn newest_glibc(headers: &str) -> Option<(u32, u32)> {
    let version = |word: &str| {
        let mut numbers = word.strip_prefix("GLIBC_")?.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    headers.split_whitespace().filter_map(version).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_glibc_are_compared_as_numbers() {
        let headers = "05 GCC_4.2.0\n08 GLIBC_2.2.5\n11 GLIBC_2.35\n07 GLIBC_2.9\n03 GLIBC_PRIVATE";
        assert_eq!(newest_glibc(headers), Some((2, 35)));
        assert_eq!(newest_glibc("05 GCC_3.0"), None);
    }

    #[test]
    fn the_chart_has_the_version_of_the_workspace() {
        check_chart_version(&crate::root()).unwrap();
    }
}
