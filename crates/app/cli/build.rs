//! Links the unoptimized binary at a fixed address.
//!
//! At another address the loader changes 1.3 million pointers at each start, and the tests and SQL
//! start the binary thousands of times. Optimized binaries stay position-independent.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name: &str, value: &str| std::env::var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}
