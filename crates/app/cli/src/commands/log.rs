//! `millstream log`: checks and repairs the logs and the metadata of a data folder while no node
//! runs in it.

mod metadata;

use crate::args::OUTPUT_HEADING;
use clap::{Args, Subcommand};
use millstream_command::Error;
use millstream_command::output::{Format, counted, print, print_result};
use millstream_runtime::{DiskFile, EntryKind, Runtime, lock_folder};
use millstream_storage::{ClosedPartition, Damage, MarkerFile, parse_folder_name};
use millstream_types::FolderIdentity;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Logs and metadata on this machine's disk: check, repair.
#[derive(Args)]
pub struct Log {
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = OUTPUT_HEADING)]
    output: Format,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// List damaged and missing batches, and damaged metadata. The command changes nothing and can
    /// run beside a node. Exits with 1 if it finds damage.
    Check {
        /// A partition's folder, such as data/orders-0, or a data folder with all its partitions.
        folder: PathBuf,
    },
    /// Remove damaged batches, so that the other records can be read again. Stop the node first.
    /// The offsets of other records do not change, and the damaged bytes are saved to a .damaged
    /// file in the same folder. On a node of a cluster the command changes no log: after its start
    /// the node copies the batches from other replicas, and removes only those that no replica has.
    /// A repair of the metadata keeps every readable entry.
    Repair {
        /// A partition's folder, such as data/orders-0, or a data folder with all its partitions.
        folder: PathBuf,
        /// Repair the log. Without this option the command only lists the damage.
        #[arg(long)]
        yes: bool,
    },
}

/// Runs the command.
pub async fn run(command: Log) -> Result<(), Error> {
    let runtime = Runtime::real();
    match command.verb {
        Verb::Check { folder } => {
            let found = check_all(&runtime, &folder, command.output).await?;
            if found.is_empty() {
                return Ok(());
            }
            let advice = format!(
                "stop the node and run `millstream log repair {} --yes`",
                folder.display()
            );
            Err(Error::Local(format!(
                "{}; a node repairs the logs that have other replicas when it reads them. Otherwise {advice}",
                found.summary()
            )))
        }
        Verb::Repair { folder, yes } => {
            let _locks = lock(&runtime, &folder).await?;
            let found = check_all(&runtime, &folder, command.output).await?;
            if !yes && !found.is_empty() {
                return Err(Error::Local(format!(
                    "{}; nothing was changed: add --yes to repair",
                    found.summary()
                )));
            }
            if let Some(metadata) = &found.metadata {
                metadata.repair(&runtime, command.output).await?;
            }
            repair(&runtime, found.partitions, command.output).await
        }
    }
}

type LogDamage = Vec<(PathBuf, Vec<Damage>)>;

/// Damage of a data folder.
struct FolderDamage {
    metadata: Option<metadata::DamagedMetadata>,
    partitions: LogDamage,
}

impl FolderDamage {
    const fn is_empty(&self) -> bool {
        self.metadata.is_none() && self.partitions.is_empty()
    }

    fn summary(&self) -> String {
        let ranges: usize = self
            .partitions
            .iter()
            .map(|(_, damages)| damages.len())
            .sum();
        let metadata = if self.metadata.is_some() {
            "the metadata are damaged; "
        } else {
            ""
        };
        format!(
            "{metadata}damaged ranges: {ranges}, in partitions: {}",
            self.partitions.len()
        )
    }
}

async fn check_all(
    runtime: &Runtime,
    folder: &Path,
    output: Format,
) -> Result<FolderDamage, Error> {
    if let Some(data) = metadata::data_folder(folder) {
        return Ok(FolderDamage {
            metadata: metadata::check(runtime, data, output).await?,
            partitions: Vec::new(),
        });
    }
    let metadata = metadata::check(runtime, folder, output).await?;
    Ok(FolderDamage {
        metadata,
        partitions: check(runtime, folder, output).await?,
    })
}

/// Prints and returns the damage of each damaged partition.
async fn check(runtime: &Runtime, folder: &Path, output: Format) -> Result<LogDamage, Error> {
    let partitions = partitions(runtime, folder).await?;
    let mut found = Vec::new();
    let mut rows = Vec::new();
    for path in &partitions {
        let damages = find_damage(runtime, path).await?;
        rows.extend(damages.iter().map(|damage| row(path, damage)));
        if !damages.is_empty() {
            found.push((path.clone(), damages));
        }
    }
    if found.is_empty() {
        let answer = json!({"partitions": partitions.len(), "damaged": 0});
        print_result(
            output,
            &format!("no damage in {}", counted(partitions.len(), "partition")),
            &answer,
        )?;
    } else {
        print(
            output,
            &[
                "partition",
                "first_offset",
                "last_offset",
                "bytes",
                "file",
                "position",
                "problem",
            ],
            &rows,
        )?;
    }
    Ok(found)
}

async fn find_damage(runtime: &Runtime, path: &Path) -> Result<Vec<Damage>, Error> {
    let checked = async { ClosedPartition::open(runtime, path).await?.damages().await };
    checked
        .await
        .map_err(|error| Error::Local(error.to_string()))
}

fn row(partition: &Path, damage: &Damage) -> Value {
    json!({
        "partition": partition.file_name().map(|name| name.to_string_lossy()),
        "first_offset": damage.offsets.start.0, "last_offset": damage.offsets.end.0 - 1,
        "bytes": damage.bytes.end - damage.bytes.start, "file": damage.path, "position": damage.bytes.start,
        "problem": damage.problem,
    })
}

async fn repair(runtime: &Runtime, found: LogDamage, output: Format) -> Result<(), Error> {
    for (path, damages) in found {
        if leave_to_node(runtime, &path).await? {
            let sentence = format!(
                "{}: start the node; it copies the damaged records from other replicas, and removes only those that no replica has",
                path.display()
            );
            print_result(
                output,
                &sentence,
                &json!({"partition": path, "left_to_node": true}),
            )?;
            continue;
        }
        let repaired = async {
            ClosedPartition::open(runtime, &path)
                .await?
                .repair(&damages)
                .await
        };
        let repaired = repaired
            .await
            .map_err(|error| Error::Local(error.to_string()))?;
        for one in repaired {
            let first = one.damage.offsets.start;
            let last = one.damage.offsets.end.0 - 1;
            let outcome = if one.keeps_records {
                "repaired, and their records are kept"
            } else {
                "removed"
            };
            let place = path.display();
            let sentence = match &one.copy {
                Some(copy) => {
                    let copy = copy.display();
                    format!(
                        "{place}: offsets {first} to {last} were {outcome}; the damaged bytes are in {copy}"
                    )
                }
                None => format!(
                    "{place}: offsets {first} to {last} are missing; consumers skip them from now on"
                ),
            };
            if one.damage.may_be_marker() && !one.keeps_records {
                eprintln!(
                    "{place}: offset {first} may have ended a transaction, which can now share the outcome of its producer's next one"
                );
            }
            let mut answer = row(&path, &one.damage);
            answer["keeps_records"] = json!(one.keeps_records);
            answer["copy"] = json!(one.copy);
            print_result(output, &sentence, &answer)?;
        }
    }
    Ok(())
}

/// Stores the consent to a loss if the partition can have other replicas. Returns whether it can.
async fn leave_to_node(runtime: &Runtime, partition: &Path) -> Result<bool, Error> {
    let disk = &*runtime.disk;
    let failed = |error: millstream_storage::Error| Error::Local(error.to_string());
    let data = partition.join("..");
    let is_replicated = MarkerFile::REPLICATED.is_in(disk, &data).await;
    if !is_replicated.map_err(failed)? {
        return Ok(false);
    }
    let written = MarkerFile::LOSS_ACCEPTED.write(disk, partition).await;
    written.map(|()| true).map_err(failed)
}

/// Returns `folder` if it is a partition's folder, otherwise the partition folders in it.
async fn partitions(runtime: &Runtime, folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = runtime
        .disk
        .read_dir(folder)
        .await
        .map_err(|error| Error::file("list", folder, &error))?;
    if entries
        .iter()
        .any(|(name, kind)| *kind == EntryKind::File && name.ends_with(".log"))
    {
        return Ok(vec![folder.to_owned()]);
    }
    let is_partition = |(name, kind): &(String, EntryKind)| {
        *kind == EntryKind::Directory && parse_folder_name(name).is_some()
    };
    let found: Vec<PathBuf> = entries
        .iter()
        .filter(|entry| is_partition(entry))
        .map(|(name, _)| folder.join(name))
        .collect();
    // A new data folder has metadata, but no partition yet.
    let has_metadata = entries.iter().any(|(name, _)| name == FolderIdentity::FILE);
    if found.is_empty() && !has_metadata {
        let expected = "expected a partition's folder, such as data/orders-0, or a data folder";
        return Err(Error::Usage(format!(
            "there is no log in {}; {expected}",
            folder.display()
        )));
    }
    Ok(found)
}

/// Locks the data folder, so that no node can start in it while the result lives.
async fn lock(runtime: &Runtime, folder: &Path) -> Result<Vec<Arc<dyn DiskFile>>, Error> {
    let absolute = std::path::absolute(folder)?;
    let mut locks = Vec::new();
    for data in absolute
        .ancestors()
        .take(2)
        .filter(|data| data.join(FolderIdentity::FILE).is_file())
    {
        let checked = millstream_quorum::check_format(&*runtime.disk, data).await;
        checked.map_err(|error| Error::Local(error.to_string()))?;
        let lock = lock_folder(&*runtime.disk, data)
            .await
            .map_err(|error| Error::file("lock", data, &error))?;
        let in_use = || {
            Error::Local(format!(
                "a node is running in {}: stop it, then run this command again",
                data.display()
            ))
        };
        locks.push(lock.ok_or_else(in_use)?);
    }
    Ok(locks)
}
