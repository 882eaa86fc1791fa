//! `millstream completions`: shell completion scripts.

use crate::args::Args;
use clap::{Args as ClapArgs, CommandFactory};
use clap_complete::Shell;
use millstream_command::Error;

const EXAMPLES: &str = r"Example:
  millstream completions bash > /etc/bash_completion.d/millstream";

/// Print a completion script for a shell.
#[derive(ClapArgs)]
#[command(after_help = EXAMPLES)]
pub struct Completions {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

pub fn run(command: &Completions) -> Result<(), Error> {
    clap_complete::generate(
        command.shell,
        &mut crate::consent::with_yes(Args::command()),
        "millstream",
        &mut std::io::stdout(),
    );
    Ok(())
}
