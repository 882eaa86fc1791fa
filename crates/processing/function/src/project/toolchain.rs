//! Finds a toolchain for Rust guests: a target installed by rustup, or Debian's compiler with a
//! standard library built from its sources.

use crate::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Script that builds Rust's standard library from Debian's sources.
const SYSROOT_SCRIPT: &str = include_str!("sysroot.sh");

/// Instructions for installing a toolchain.
const INSTALL_HINT: &str = "Run: rustup target add wasm32-wasip2. \
     On Debian without rustup's targets: apt-get install rustc-web cargo-web rust-web-src, and cargo install wasm-component-ld";

pub const PYTHON_HINT: &str =
    "Install Python 3.9 or later with pip; on Debian: apt-get install python3-pip";

/// A toolchain that builds Rust to Wasm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Toolchain {
    /// Name for messages.
    pub name: &'static str,
    /// Path of cargo.
    pub cargo: PathBuf,
    /// Target triple.
    pub target: &'static str,
    /// Environment variables for cargo.
    pub environment: Vec<(&'static str, String)>,
}

/// Finds a toolchain. The standard library for Debian's compiler is built once and stored in
/// `cache`.
///
/// # Errors
/// [`Error::Tool`] with instructions for installing a toolchain.
pub fn find(cache: &Path) -> Result<Toolchain, Error> {
    let has = |target: &str| {
        command_output("rustc", &["--print", "target-libdir", "--target", target])
            .is_some_and(|folder| Path::new(&folder).is_dir())
    };
    // Only this target has a standard output, a clock and random numbers.
    if has("wasm32-wasip2") {
        return Ok(Toolchain {
            name: "rustup, wasm32-wasip2",
            cargo: "cargo".into(),
            target: "wasm32-wasip2",
            environment: Vec::new(),
        });
    }
    if has("wasm32-unknown-unknown")
        && let Some(linker) = component_linker()
    {
        let environment = vec![(
            "CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER",
            linker.display().to_string(),
        )];
        let name =
            "rustup, wasm32-unknown-unknown; println! needs `rustup target add wasm32-wasip2`";
        return Ok(Toolchain {
            name,
            cargo: "cargo".into(),
            target: "wasm32-unknown-unknown",
            environment,
        });
    }
    debian(cache)
}

fn debian(cache: &Path) -> Result<Toolchain, Error> {
    let missing = |tool: &str| Error::Tool {
        tool: tool.to_owned(),
        install_hint: INSTALL_HINT,
    };
    let sources = command_output("/usr/bin/dpkg", &["-s", "rust-web-src"]).is_some();
    if !Path::new("/usr/bin/rustc").exists() || !Path::new("/usr/bin/cargo").exists() || !sources {
        return Err(missing("a Rust compiler for WebAssembly"));
    }
    let linker = component_linker().ok_or_else(|| missing("wasm-component-ld"))?;
    let sysroot = cache.join("wasm-sysroot");
    let script = ["-c", SYSROOT_SCRIPT, "sysroot.sh", "wasm32-unknown-unknown"];
    run(Command::new("bash").args(script).arg(&sysroot))?;
    // rustup's rustc tells its linker the path of wasm-ld; Debian's does not.
    let beside = linker
        .parent()
        .map(|folder| folder.join("gcc-ld/wasm-ld"))
        .filter(|tool| tool.exists());
    let mut flags = format!("--sysroot={}", sysroot.display());
    match beside {
        Some(tool) => flags.push_str(&format!(" -Clink-arg=--wasm-ld-path={}", tool.display())),
        None if command_output("wasm-ld", &["--version"]).is_none() => {
            return Err(missing("wasm-ld (Debian's package lld)"));
        }
        None => {}
    }
    let environment = vec![
        ("RUSTC", "/usr/bin/rustc".to_owned()),
        ("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS", flags),
        (
            "CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_LINKER",
            linker.display().to_string(),
        ),
    ];
    Ok(Toolchain {
        name: "Debian's rustc-web, which discards println!",
        cargo: "/usr/bin/cargo".into(),
        target: "wasm32-unknown-unknown",
        environment,
    })
}

/// Returns the linker that converts a core module to a component. It is part of rustup's
/// toolchains.
fn component_linker() -> Option<PathBuf> {
    let sysroot = command_output("rustc", &["--print", "sysroot"]).map(PathBuf::from);
    let hosts = sysroot
        .map(|sysroot| sysroot.join("lib/rustlib"))
        .and_then(|folder| std::fs::read_dir(folder).ok());
    let with_rustc = hosts
        .into_iter()
        .flatten()
        .flatten()
        .map(|host| host.path().join("bin/wasm-component-ld"))
        .find(|tool| tool.exists());
    with_rustc.or_else(|| {
        command_output("wasm-component-ld", &["--version"]).map(|_| "wasm-component-ld".into())
    })
}

/// Returns the output of a command, or `None` if it is missing or fails.
fn command_output(command: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(command)
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a command to completion, and returns its standard output.
///
/// # Errors
/// [`Error::Tool`] if the command is missing; [`Error::Build`] with its output if it fails.
pub fn run(command: &mut Command) -> Result<String, Error> {
    let name = command.get_program().to_string_lossy().into_owned();
    let install_hint = match name.as_str() {
        "npm" | "npx" => {
            "Install Node.js 18 or later. A single .js or .ts file without packages needs no build: deploy the file itself"
        }
        "pnpm" | "yarn" | "bun" => "Install it, or delete its lock file to build with npm",
        "python3" => PYTHON_HINT,
        "go" => "Install Go 1.27 or later: https://go.dev/doc/install",
        "bash" => "Install bash",
        _ => INSTALL_HINT,
    };
    let output = command.output().map_err(|_| Error::Tool {
        tool: name.clone(),
        install_hint,
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let shown = command.get_args().take(4).map(|argument| {
        argument
            .to_string_lossy()
            .lines()
            .next()
            .unwrap_or_default()
            .to_owned()
    });
    let text = [&output.stdout[..], &output.stderr[..]]
        .map(|part| String::from_utf8_lossy(part).trim().to_owned());
    Err(Error::Build {
        command: format!("{name} {}", shown.collect::<Vec<_>>().join(" ")),
        output: text.join("\n").trim().to_owned(),
    })
}
