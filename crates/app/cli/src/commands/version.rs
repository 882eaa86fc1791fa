//! `millstream version`.

use millstream_command::Error;

/// Prints the version and the optional features of this binary.
pub fn run() -> Result<(), Error> {
    let sql = if cfg!(feature = "sql") {
        "with"
    } else {
        "without"
    };
    let functions = if cfg!(feature = "functions") {
        "with"
    } else {
        "without"
    };
    println!(
        "millstream {} ({sql} SQL, {functions} functions)",
        env!("CARGO_PKG_VERSION")
    );
    Ok(())
}
