//! Does nothing, but cargo builds the `[build-dependencies]` only for a crate with this file.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
