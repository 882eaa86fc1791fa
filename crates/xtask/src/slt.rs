//! `cargo xtask slt`: runs `.slt` files with the test program in `tests/slt`.

use crate::command::{passes, plain};
use std::path::{Path, PathBuf};

const ON_NODE: &str = "files_pass_on_a_node";
const ON_POSTGRES: &str = "files_pass_on_postgres";

#[derive(clap::Args)]
pub struct Slt {
    /// Files or folders to run [default: all in `tests/sql`]
    files: Vec<PathBuf>,
    /// Run the files against a temporary PostgreSQL instead of a node.
    #[arg(long)]
    postgres: bool,
    /// Write the expected rows into the files: PostgreSQL's, and a node's for the queries that
    /// PostgreSQL skips. The node must then agree with PostgreSQL.
    #[arg(long, conflicts_with = "postgres")]
    bless: bool,
}

impl Slt {
    pub fn run(&self, root: &Path) -> Result<(), String> {
        if self.postgres {
            return self.run_test(root, ON_POSTGRES);
        }
        if self.bless {
            self.run_test(root, ON_POSTGRES)?;
        }
        if std::env::var_os("MILLSTREAM_BINARY").is_none() {
            // With these arguments, all crates have the same features as in `cargo xtask test`.
            let build = ["build", "--workspace", "--bin=millstream", "--test=slt"];
            passes(plain("cargo").args(build).current_dir(root))?;
        }
        self.run_test(root, ON_NODE)
    }

    fn run_test(&self, root: &Path, test: &str) -> Result<(), String> {
        let mut command = plain("cargo");
        command
            .args(["test", "--workspace", "--test=slt", "--"])
            .args(["--quiet", "--nocapture", "--exact", test])
            // A backtrace would only show the runner.
            .env("RUST_BACKTRACE", "0")
            .envs(self.bless.then_some(("MILLSTREAM_BLESS", "1")))
            .current_dir(root);
        if !self.files.is_empty() {
            let absolute = |file: &PathBuf| {
                file.canonicalize()
                    .map_err(|error| format!("{}: {error}", file.display()))
            };
            let files: Result<Vec<_>, _> = self.files.iter().map(absolute).collect();
            let files = std::env::join_paths(files?).map_err(|error| error.to_string())?;
            command.env("MILLSTREAM_SLT_FILES", files);
        }
        // The whole command line would hide the failed cases above it.
        passes(&mut command).map_err(|_| format!("the test {test} has failed; see above"))
    }
}
