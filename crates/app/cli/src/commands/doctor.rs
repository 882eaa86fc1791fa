//! `millstream doctor`: checks this machine for problems that would stop or slow a node, with a
//! remedy for each.

use crate::args::OUTPUT_HEADING;
use crate::commands::serve::NodeOptions;
use clap::Args;
use millstream_command::Error;
use millstream_command::output::{Format, print};
use millstream_operations::slow_sync_cost;
use millstream_quorum::{Error as QuorumError, check_format};
use millstream_runtime::{Disk, LOCK_FILE, OpenMode, RealDisk, Runtime};
use millstream_server::Settings;
use serde_json::{Value, json};
use std::fs::{File, TryLockError};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A lower limit of open files is too small for many partitions and connections.
const FILES_MIN: u64 = 10_000;
/// Less free space gives a warning.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// A disk with less free space counts as full.
const FULL_BYTES: u64 = 1 << 20;
/// Number of measured syncs of a folder. Their median counts, because a single one can be slow.
const SYNCS: usize = 5;
/// Time limit of the check of the bucket.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(20);
/// 2025-01-01 in milliseconds since the epoch. A clock that shows an earlier time is wrong.
const CLOCK_MIN_MS: i64 = 1_735_689_600_000;

/// Check this machine, its data folders and the bucket of tiered storage, and suggest remedies.
///
/// Exits with 1 if a problem would stop a node from running or from using its bucket.
#[derive(Args)]
pub struct Doctor {
    #[command(flatten)]
    options: NodeOptions,
    /// The output format.
    #[arg(long, short, value_enum, default_value_t = Format::Table)]
    #[arg(value_name = "FORMAT", help_heading = OUTPUT_HEADING)]
    output: Format,
}

struct Finding {
    check: &'static str,
    verdict: &'static str,
    found: String,
    remedy: String,
}

impl Finding {
    fn ok(check: &'static str, found: impl Into<String>) -> Self {
        Self {
            check,
            verdict: "ok",
            found: found.into(),
            remedy: String::new(),
        }
    }

    fn warn(check: &'static str, found: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            check,
            verdict: "warning",
            found: found.into(),
            remedy: remedy.into(),
        }
    }

    fn fail(check: &'static str, found: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            check,
            verdict: "failure",
            found: found.into(),
            remedy: remedy.into(),
        }
    }
}

/// Runs the command.
pub async fn run(command: Doctor) -> Result<(), Error> {
    let settings = command.options.settings()?;
    let runtime = Runtime::real();
    let mut findings: Vec<Finding> = settings
        .listeners
        .iter()
        .map(|listener| check_port("kafka port", listener.address, &settings))
        .collect();
    findings.push(check_port("http port", settings.http, &settings));
    findings.push(check_clock(&runtime));
    findings.push(check_open_files());
    findings.extend(check_certificates(&runtime, &settings).await);
    for limitation in millstream_os::LIMITATIONS {
        findings.push(Finding::warn(
            "platform",
            *limitation,
            "use Linux in production",
        ));
    }
    for path in std::iter::once(&settings.data_dir).chain(&settings.other_dirs) {
        findings.extend(check_folder(&runtime, path).await);
    }
    findings.extend(check_bucket(&runtime, &settings).await);
    let rows: Vec<Value> = findings
        .iter()
        .map(|one| json!({"check": one.check, "verdict": one.verdict, "found": one.found, "remedy": one.remedy}))
        .collect();
    print(
        command.output,
        &["check", "verdict", "found", "remedy"],
        &rows,
    )?;
    match findings
        .iter()
        .filter(|one| one.verdict == "failure")
        .count()
    {
        0 => Ok(()),
        failures => Err(Error::Local(format!(
            "{failures} of {} checks found a problem that stops a node from running or from using its bucket",
            findings.len()
        ))),
    }
}

fn check_port(check: &'static str, address: SocketAddr, settings: &Settings) -> Finding {
    match TcpListener::bind(address) {
        Ok(_) => Finding::ok(check, format!("{address} is free")),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_locked(&settings.data_dir) => {
            Finding::ok(
                check,
                format!("{address} is taken, and the node of this data folder runs"),
            )
        }
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Finding::fail(
            check,
            format!("{address} is taken"),
            "stop the process that listens there (perhaps another node), or choose another port",
        ),
        Err(error) => Finding::fail(
            check,
            format!("{address}: {error}"),
            "choose an address of this machine, and a port above 1023",
        ),
    }
}

fn is_locked(folder: &Path) -> bool {
    File::open(folder.join(LOCK_FILE))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

async fn check_bucket(runtime: &Runtime, settings: &Settings) -> Option<Finding> {
    let url = &settings.tier_url;
    let check = millstream_server::check_bucket(runtime, settings)?;
    let problem = match tokio::time::timeout(BUCKET_TIMEOUT, check).await {
        Ok(Ok(())) => return Some(Finding::ok("bucket", format!("{url} can be written"))),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("{url} did not answer within {BUCKET_TIMEOUT:?}"),
    };
    Some(Finding::fail(
        "bucket",
        problem,
        "create the bucket, or correct tier.url, tier.store.* or the AWS variables; until then nothing is offloaded",
    ))
}

async fn check_certificates(runtime: &Runtime, settings: &Settings) -> Vec<Finding> {
    let check = "certificate";
    let kafka = settings.listeners.iter().map(|one| (&*one.name, &one.tls));
    let others = [
        ("HTTP", &settings.http_security.tls),
        ("postgres", &settings.postgres.tls),
    ];
    let mut findings = Vec::new();
    for (listener, files) in kafka.chain(others) {
        let Some(files) = files else { continue };
        match files.check(&*runtime.disk, listener).await {
            Ok(expiries) => findings.extend(expiries.iter().map(|expiry| {
                if expiry.is_near(runtime.clock.now()) {
                    Finding::warn(
                        check,
                        expiry.to_string(),
                        "replace the file: clients can't connect after that date",
                    )
                } else {
                    Finding::ok(check, expiry.to_string())
                }
            })),
            Err(error) => {
                findings.push(Finding::fail(check, error.to_string(), "correct the file"))
            }
        }
    }
    findings.dedup_by(|a, b| a.found == b.found);
    findings
}

fn check_clock(runtime: &Runtime) -> Finding {
    let now = runtime.clock.now().0;
    let text = chrono::DateTime::from_timestamp_millis(now)
        .map_or_else(|| now.to_string(), |time| time.to_rfc3339());
    if now < CLOCK_MIN_MS {
        return Finding::fail(
            "clock",
            text,
            "set the clock: records would get wrong timestamps, and retention would delete the wrong ones",
        );
    }
    Finding::ok("clock", text)
}

fn check_open_files() -> Finding {
    // A node raises its soft limit to the maximum when it starts, so only the maximum matters.
    match millstream_os::open_files_max() {
        Some(files) if files < FILES_MIN => Finding::warn(
            "open files",
            format!("at most {files}"),
            format!(
                "raise the limit to {FILES_MIN} or more (`ulimit -n`, LimitNOFILE=): each segment and each connection needs one"
            ),
        ),
        Some(files) => Finding::ok("open files", format!("at most {files}")),
        None => Finding::ok("open files", "no limit"),
    }
}

async fn check_folder(runtime: &Runtime, path: &Path) -> Vec<Finding> {
    // The check of the disk writes a file, which the folder of a newer release must not get.
    if let Err(error @ QuorumError::NewerFormat { .. }) = check_format(&*runtime.disk, path).await {
        let remedy = "choose another --data-dir, or the release that wrote this one";
        return vec![Finding::fail("data folder", error.to_string(), remedy)];
    }
    let mut findings = vec![check_contents(path)];
    let existing = path
        .ancestors()
        .find(|folder| folder.is_dir() || folder.as_os_str().is_empty());
    let existing = existing
        .filter(|folder| !folder.as_os_str().is_empty())
        .map_or_else(|| PathBuf::from("."), Path::to_path_buf);
    findings.push(match RealDisk::new().space(&existing).await {
        Ok((free, _)) if free < FULL_BYTES => Finding::fail(
            "free disk",
            megabytes(free),
            "free some space, or choose another --data-dir: the node refuses writes on a full disk",
        ),
        Ok((free, _)) if free < FREE_BYTES_MIN => Finding::warn(
            "free disk",
            megabytes(free),
            "free some space, choose another --data-dir, or lower retention.bytes",
        ),
        Ok((free, total)) => Finding::ok(
            "free disk",
            format!("{} of {}", megabytes(free), megabytes(total)),
        ),
        Err(error) => Finding::fail(
            "free disk",
            format!("{}: {error}", existing.display()),
            "choose a folder on a disk that works",
        ),
    });
    findings.push(sync_finding(&existing, sync_time(runtime, &existing).await));
    findings
}

/// Checks the content of the data folder by file names alone.
fn check_contents(path: &Path) -> Finding {
    let check = "data folder";
    match std::fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Finding::ok(check, format!("{} will be created", path.display()))
        }
        Err(error) => Finding::fail(
            check,
            format!("{}: {error}", path.display()),
            "choose a folder that this user can read and write",
        ),
        Ok(entries) => {
            let names: Vec<String> = entries
                .flatten()
                .filter_map(|entry| entry.file_name().into_string().ok())
                .collect();
            let has = |name: &str| names.iter().any(|known| known == name);
            match (
                names.is_empty(),
                has("meta.properties"),
                has(".kafka_cleanshutdown"),
            ) {
                (true, _, _) => Finding::ok(check, format!("{} is empty", path.display())),
                (false, true, true) => {
                    Finding::ok(check, format!("{}: shut down cleanly", path.display()))
                }
                (false, true, false) => Finding::warn(
                    check,
                    format!(
                        "{}: a node is running, or did not shut down cleanly",
                        path.display()
                    ),
                    "none needed: if no node is running, the next start checks the logs",
                ),
                (false, false, _) => Finding::warn(
                    check,
                    format!("{} has files that do not belong to a node", path.display()),
                    "choose an empty folder",
                ),
            }
        }
    }
}

fn sync_finding(folder: &Path, time: io::Result<Duration>) -> Finding {
    let check = "disk sync";
    let folder = folder.display();
    match time {
        Ok(time) => match slow_sync_cost(time) {
            Some(cost) => Finding::warn(
                check,
                format!("{folder}: {cost}"),
                "move other work off this disk, or choose a --data-dir on a faster one",
            ),
            None => Finding::ok(check, format!("{folder}: a sync takes {time:.1?}")),
        },
        Err(error) => Finding::fail(
            check,
            format!("{folder}: {error}"),
            "choose a folder that this user can write",
        ),
    }
}

/// Returns the median time of an append of one page with its sync, to a temporary file in `folder`.
async fn sync_time(runtime: &Runtime, folder: &Path) -> io::Result<Duration> {
    let path = folder.join(format!(".millstream-doctor-{}", std::process::id()));
    let file = runtime.disk.open(&path, OpenMode::CreateNew).await?;
    let outcome: io::Result<Duration> = async {
        let mut times = [Duration::ZERO; SYNCS];
        for time in &mut times {
            let start = runtime.clock.elapsed();
            file.append(&[bytes::Bytes::from_static(&[0; 4096])])
                .await?;
            file.sync().await?;
            *time = runtime.clock.elapsed() - start;
        }
        times.sort();
        Ok(times[SYNCS / 2])
    }
    .await;
    runtime.disk.remove_file(&path).await?;
    outcome
}

fn megabytes(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::{Fault, SimDisk};
    use std::sync::Arc;

    #[test]
    fn a_slow_sync_is_a_warning_with_its_cost() {
        let finding = |ms| sync_finding(Path::new("data"), Ok(Duration::from_millis(ms)));
        assert_eq!(finding(60).verdict, "ok");
        assert_eq!(finding(60).found, "data: a sync takes 60.0ms");
        assert_eq!(finding(250).verdict, "warning");
        assert!(finding(250).found.contains("a transaction 750 ms"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_measurement_leaves_no_file() {
        let folder = Path::new("data");
        for (fault, verdict) in [(None, "ok"), (Some(Fault::WriteError), "failure")] {
            let disk = Arc::new(SimDisk::new());
            disk.create_dir_all(folder).await.unwrap();
            disk.set_fault(fault);
            let time = sync_time(&Runtime::simulated(1, disk.clone()), folder).await;
            assert_eq!(sync_finding(folder, time).verdict, verdict);
            assert!(disk.files().is_empty());
        }
    }
}
