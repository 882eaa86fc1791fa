//! Build and test tasks of the project.
//!
//! - `cargo xtask test` installs what the tests need and runs them.
//! - `cargo xtask lab` runs the tests that need root.
//! - `cargo xtask slt` runs the files of SQL cases.
//! - `cargo xtask lint` checks the format, and runs `tidy`, `deny` and the linter of each language.
//! - `cargo xtask tidy` checks the code rules.
//! - `cargo xtask deny` checks the licenses and sources of dependencies.
//! - `cargo xtask docs` builds the documentation site.
//! - `cargo xtask shapes` generates the table that limits protocol frames.
//! - `cargo xtask guests` builds the Wasm functions.
//! - `cargo xtask mutants` checks that the simulations find known bugs.
//! - `cargo xtask fuzz` fuzzes all parsers.
//! - `cargo xtask cross` and `portable-demo` check the code for other platforms.
//! - `cargo xtask dist` makes the files of a release.

mod clients;
mod command;
mod deny;
mod dist;
mod docs;
mod files;
mod fuzz;
mod guests;
mod languages;
mod mutants;
mod platforms;
mod prerequisites;
mod programs;
mod releases;
mod shapes;
mod slt;
mod supervisor;
mod test;
mod tidy;
mod times;

use clap::{Parser, Subcommand};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Parser)]
#[command(bin_name = "cargo xtask", about = "The project's own build steps.")]
struct Args {
    #[command(subcommand)]
    step: Step,
}

#[derive(Subcommand)]
enum Step {
    /// Installs what the tests need, and runs their first set, which `crates/xtask/first-set.txt`
    /// lists. `cargo xtask programs NAME` runs single jobs.
    Test(test::Test),
    /// Runs some jobs, in the same way as `test`.
    Programs(test::Programs),
    /// Runs the tests that need root and version 1 of cgroups: nodes with little memory.
    Lab,
    /// Runs files of SQL cases, which `tests/sql/README.md` describes, against a node.
    Slt(slt::Slt),
    /// Runs one job for `test` and `programs`.
    #[command(hide = true)]
    Supervise(supervisor::Supervisor),
    /// Runs the linters of one language for `lint`.
    #[command(hide = true)]
    Language { language: languages::Language },
    /// Checks the format, runs `tidy`, `deny` and clippy on all crates, and the linters of other
    /// languages on new files.
    Lint {
        #[command(flatten)]
        selection: test::Selection,
    },
    /// Builds the documentation site in the target folder, and checks its links (needs mdBook and
    /// lychee, or micromamba to install them).
    Docs,
    /// Generates the table of Kafka's message shapes from a kafka-clients jar.
    Shapes {
        /// Path of the kafka-clients jar.
        jar: PathBuf,
    },
    /// Builds the functions of this repository next to their sources.
    Guests {
        /// Folders in `tests/guests/`, or `flights-enrich` [default: all]
        names: Vec<String>,
    },
    /// Applies known bugs to a copy of the source, one at a time, and fails unless the simulations
    /// find each.
    Mutants {
        /// Run only the mutants whose name contains this text.
        #[arg(long, default_value = "")]
        only: String,
    },
    /// Fuzzes every parser with libFuzzer and reports coverage and bugs.
    Fuzz {
        /// Run only the targets whose name contains this text.
        #[arg(default_value = "")]
        only: String,
        /// CPU time per target in seconds.
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// Checks that the product compiles for another platform (needs rustup and micromamba).
    Cross {
        /// `aarch64-apple-darwin` or `aarch64-unknown-linux-gnu`.
        target: String,
    },
    /// Runs the demo with the portable forms of the system calls that only Linux has.
    PortableDemo,
    /// Makes the archive, the Debian package, the Python wheel, the Helm chart and their checksums,
    /// and runs the demo from them (needs Python and npm, and on Linux dpkg-deb).
    Dist {
        /// Binary to package [default: a build with the profile `release`, which takes over an hour]
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Checks the rules that the compiler does not: dependencies between crates, sizes, names,
    /// links.
    Tidy,
    /// Checks licenses, sources and banned crates of the dependencies with cargo-deny.
    Deny,
}

fn main() -> ExitCode {
    let outcome = match Args::parse().step {
        Step::Test(test) => test.run(&root()),
        Step::Programs(programs) => programs.run(&root()),
        Step::Lab => test::lab(&root()),
        Step::Slt(slt) => slt.run(&root()),
        Step::Supervise(supervisor) => return supervisor.run(),
        Step::Lint { selection } => test::lint(&root(), &selection),
        Step::Language { language } => language.lint(&root()),
        Step::Docs => docs::run(&root()),
        Step::Shapes { jar } => shapes::run(
            &jar,
            &root().join("crates/kafka/protocol/src/shape/kafka.shapes"),
        ),
        Step::Guests { names } => guests::build(
            &root(),
            &names.iter().map(String::as_str).collect::<Vec<_>>(),
        ),
        Step::Mutants { only } => mutants::run(&root(), &only),
        Step::Fuzz { only, seconds } => fuzz::run(&root(), &only, seconds),
        Step::Cross { target } => platforms::cross(&root(), &target),
        Step::PortableDemo => platforms::portable_demo(&root()),
        Step::Dist { binary } => dist::run(&root(), binary),
        Step::Deny => deny::run(&root()),
        Step::Tidy => tidy::run(&root()),
    };
    times::print();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("{message}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the root folder of the workspace.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}
