//! `millstream test`: runs the test files of a project.

use crate::commands::project::Folder;
use clap::Args;
use millstream_command::Error;
use millstream_project::TestOptions;
use std::path::PathBuf;

/// Run the tests of a project, each on a temporary node.
///
/// A test is a file tests/NAME.toml whose steps send records, move the clock and compare records
/// and rows. Connectors and alerts do not start, and no request leaves the process.
#[derive(Args)]
pub struct Test {
    /// Run only the files whose path contains one of these texts.
    filter: Vec<String>,
    #[command(flatten)]
    folder: Folder,
    /// Also write the results to this file, as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

/// Runs the command.
pub async fn run(command: Test) -> Result<(), Error> {
    let project = command.folder.load()?;
    let options = TestOptions {
        folder: command.folder.project,
        filter: command.filter,
        junit: command.junit,
    };
    millstream_project::run_tests(&project, &options).await
}
