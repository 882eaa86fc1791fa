//! Checks on x86-64 Linux what can be checked there of other platforms: that the product compiles
//! for them, and that the demo passes with the portable forms of the system calls.

use crate::clients;
use crate::command::{passes, plain, target_folder};
use std::path::Path;

/// Zig brings a C compiler and the C headers of both targets.
const ZIG: &str = "zig=0.15";

/// Runs `cargo check` of the binary for `target`, in the folder `cross` of the target folder.
pub fn cross(root: &Path, target: &str) -> Result<(), String> {
    let zig_target = match target {
        "aarch64-apple-darwin" => "aarch64-macos",
        "aarch64-unknown-linux-gnu" => "aarch64-linux-gnu",
        _ => return Err(format!("can't check {target}; `--help` lists the targets")),
    };
    let mut rustup = plain("rustup");
    passes(rustup.args(["target", "add", target]).current_dir(root))?;
    let folder = root.join(target_folder(root)).join("cross");
    let zig = clients::install_conda("zig", &[ZIG])?.join("bin/zig");
    let zig = zig.display();
    // Nothing is linked or run, so the C code needs no optimization.
    let flags = format!("-target {zig_target} -O0 -g0 -fno-sanitize=undefined");
    passes(
        plain("cargo")
            .args(["check", "--locked", "--keep-going"])
            .args(["--package", "millstream-cli", "--target", target])
            .env("CARGO_TARGET_DIR", &folder)
            .env("CARGO_INCREMENTAL", "0")
            .env(format!("CC_{target}"), format!("{zig} cc {flags}"))
            .env(format!("AR_{target}"), format!("{zig} ar"))
            // The default flags of the crate `cc` name the target in a form that Zig rejects.
            .env("CRATE_CC_NO_DEFAULTS", "1")
            .env("ZIG_GLOBAL_CACHE_DIR", folder.join("zig"))
            .env("ZIG_LOCAL_CACHE_DIR", folder.join("zig"))
            .current_dir(root),
    )
}

/// Runs the demo with the portable forms. The build shares its dependencies with the normal one.
pub fn portable_demo(root: &Path) -> Result<(), String> {
    let cargo = |line: &str| passes(plain("cargo").args(line.split(' ')).current_dir(root));
    let demo = cargo("run --bin millstream --features millstream-os/portable -- demo");
    // Later steps start `debug/millstream`. Cargo keeps both builds, and puts the normal one back.
    let restored = cargo("build --bin millstream");
    demo.and(restored)
}
