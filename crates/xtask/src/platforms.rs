//! Checks on x86-64 Linux what can be checked there of other platforms: that the product compiles
//! for them, and that the demo passes with the portable forms of the system calls.

use crate::command::{passes, plain, target_folder};
use crate::{clients, files};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// One version of Rust for both targets, so that they share build scripts and macros. Zig brings a
/// C compiler and the C headers of both.
const TOOLCHAIN: [&str; 4] = [
    "rust=1.94",
    "rust-std-aarch64-apple-darwin=1.94",
    "rust-std-aarch64-unknown-linux-gnu=1.94",
    "zig=0.14",
];

/// Adapts Wasmtime, which needs Rust 1.95: enables three features, and checks a copy of one crate in
/// which a cast replaces `MaybeUninit::as_mut`. Delete this, and `--ignore-rust-version`,
/// when [`TOOLCHAIN`] has the version of `rust-toolchain.toml`.
const RUSTC_WRAPPER: &str = r#"#!/bin/bash
if [ "$CARGO_CRATE_NAME" = wasmtime_internal_core ]; then
    source=$CARGO_MANIFEST_DIR/src copy=$(mktemp -d "$0.XXXXXX")
    cp -rp "$source/." "$copy"
    sed -i 's/slice: result.as_mut()/slice: unsafe { core::slice::from_raw_parts_mut(result.as_mut_ptr().cast(), N) }/' "$copy/array.rs"
    touch -r "$source/array.rs" "$copy/array.rs"
    set -- "${@/"$source"/"$copy"}"
fi
case $CARGO_PKG_NAME in
    wasmtime*) RUSTC_BOOTSTRAP=1 exec "$@" '-Zcrate-attr=feature(atomic_try_update, cfg_select, if_let_guard)' ;;
    *) exec "$@" ;;
esac
"#;

/// Runs `cargo check` of the binary for `target`, in the folder `cross` of the target folder.
pub fn cross(root: &Path, target: &str) -> Result<(), String> {
    let zig_target = match target {
        "aarch64-apple-darwin" => "aarch64-macos",
        "aarch64-unknown-linux-gnu" => "aarch64-linux-gnu",
        _ => return Err(format!("can't check {target}; `--help` lists the targets")),
    };
    let tools = clients::install_conda("cross", &TOOLCHAIN)?.join("bin");
    let folder = root.join(target_folder(root)).join("cross");
    let zig = tools.join("zig");
    let zig = zig.display();
    // Nothing is linked or run, so the C code needs no optimization.
    let flags = format!("-target {zig_target} -O0 -g0 -fno-sanitize=undefined");
    passes(
        plain(tools.join("cargo"))
            .args(["check", "--locked", "--ignore-rust-version", "--keep-going"])
            .args(["--package", "millstream-cli", "--target", target])
            .env("CARGO_TARGET_DIR", &folder)
            .env("CARGO_INCREMENTAL", "0")
            .env("RUSTC", tools.join("rustc"))
            .env("RUSTC_WRAPPER", write_wrapper(&folder)?)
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

fn write_wrapper(folder: &Path) -> Result<PathBuf, String> {
    let path = folder.join("rustc-wrapper");
    files::write(&path, RUSTC_WRAPPER)?;
    let mode = fs::Permissions::from_mode(files::PROGRAM);
    fs::set_permissions(&path, mode).map_err(files::failed(&path))?;
    Ok(path)
}
