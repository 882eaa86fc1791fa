//! `millstream upgrade`: says what this binary would do with the data of an earlier release.

use crate::args::OUTPUT_HEADING;
use crate::commands::serve::NodeOptions;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::{Format, counted, print, print_result};
use millstream_runtime::Runtime;
use millstream_server::upgrade_check::{self, Report, Verdict};
use serde_json::json;
use std::path::PathBuf;

const CHECK_EXAMPLES: &str = r"Examples:
  millstream upgrade check millstream-data
  millstream upgrade check --url s3://backups/production";

/// Upgrades to this version: check.
#[derive(Args)]
pub struct Upgrade {
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = OUTPUT_HEADING)]
    output: Format,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// List what this version would do with each object of a stopped node or of a backup. The
    /// command changes nothing. Exits with 1 if an object would stop, or if the data is refused.
    #[command(after_help = CHECK_EXAMPLES)]
    Check(Check),
}

#[derive(Args)]
struct Check {
    /// The data folder of a stopped node, and then its other folders (log.dirs).
    #[arg(required_unless_present = "url", conflicts_with = "url")]
    folder: Vec<PathBuf>,
    /// Check the newest backup at this tier.url instead. The cluster can keep running.
    #[arg(long, value_name = "BUCKET")]
    url: Option<String>,
    /// A TOML file of options, for those of tier.store.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set an option of tier.store. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// Runs the command.
pub async fn run(command: Upgrade) -> Result<(), Error> {
    let Verb::Check(check) = command.verb;
    let runtime = Runtime::real();
    let options = NodeOptions {
        data_dir: check.folder,
        config: check.config,
        set: check.set,
        ..NodeOptions::default()
    };
    let report = match &check.url {
        Some(url) => upgrade_check::of_bucket(&runtime, url, &options.settings()?.tier_store).await,
        None => upgrade_check::of_folders(&runtime, &options.data_dir).await,
    };
    let report = report.map_err(|error| Error::Local(error.message))?;
    show(command.output, &report)?;
    match report.count(Verdict::Stops) {
        0 => Ok(()),
        count => Err(Error::Local(format!(
            "{} would stop; rows and state are kept. See docs/operating/upgrade.md",
            counted(count, "object")
        ))),
    }
}

fn show(output: Format, report: &Report) -> Result<(), Error> {
    let Report {
        level, new_level, ..
    } = report;
    let sentence = if level == new_level {
        format!("feature level {level}, which stays")
    } else {
        format!("feature level {level}, and {new_level} when all nodes run this version")
    };
    let levels = json!({"feature_level": level, "new_feature_level": new_level});
    print_result(output, &sentence, &levels)?;
    let rows = Vec::from_iter(report.objects.iter().map(|object| json!(object)));
    print(output, &["kind", "name", "verdict", "reason"], &rows)?;
    for warning in &report.warnings {
        eprintln!("warning: {warning}");
    }
    let unchecked = report.count(Verdict::NotChecked);
    if unchecked > 0 {
        eprintln!("warning: could not check {}", counted(unchecked, "object"));
    }
    Ok(())
}
