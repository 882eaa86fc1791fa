//! Runs the tests of the workspace like `cargo test`, but in parallel processes, since tests that
//! start nodes and clients mostly wait.
//!
//! A *job* is a test program, a part of one, or one end-to-end test. Each job has a temporary folder,
//! which stays if it fails, and a supervisor, which enforces its time limit and ends its processes.
//! Its ports come from `millstream_testing::own_port`.

pub mod first_set;
mod job;
mod load;
mod schedule;

pub use job::{Job, build};
pub use schedule::Schedule;

use crate::command::{plain, target_folder};
use crate::times::{self, Table, Time};
use crate::{clients, files, prerequisites, supervisor};
use first_set::FirstSet;
use schedule::Limit;
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;
use tempfile::TempDir;

/// Name of the file in a job's folder with all that it has printed.
const OUTPUT: &str = "output.txt";

pub struct Runner<'a> {
    root: &'a Path,
    schedule: &'a Schedule,
    first_set: &'a FirstSet,
    fixtures: TempDir,
    clients: PathBuf,
    /// Keeps the output of each job.
    outputs: PathBuf,
}

/// The outcomes of jobs.
#[derive(Default)]
pub struct Report {
    /// CPU time by the job's name, with that of all its descendants.
    pub cpu: BTreeMap<String, Duration>,
    passed: usize,
    failures: Vec<String>,
    not_run: Vec<String>,
}

enum Outcome {
    Passed,
    Failed(String),
    /// The time of the whole run was over.
    Stopped,
}

impl<'a> Runner<'a> {
    pub fn new(
        root: &'a Path,
        schedule: &'a Schedule,
        first_set: &'a FirstSet,
    ) -> Result<Self, String> {
        Ok(Self {
            root,
            schedule,
            first_set,
            fixtures: temporary_folder("millstream-fixtures-")?,
            clients: clients::folder()?,
            outputs: output_folder(root)?,
        })
    }

    /// Starts the jobs in this order. Without namespaces, those on the default ports run alone.
    pub fn run(&self, jobs: &[Job]) -> Report {
        let outputs = self.outputs.display();
        println!("jobs: {} to run; {outputs} gets their output", jobs.len());
        let shares_network = !prerequisites::has_namespaces();
        let is_alone = |job: &&Job| shares_network && job.uses_default_ports();
        let (alone, together): (Vec<_>, Vec<_>) = jobs.iter().partition(is_alone);
        let ended = AtomicUsize::new(0);
        let progress = || {
            format!(
                "{:3}/{}",
                ended.fetch_add(1, Ordering::Relaxed) + 1,
                jobs.len()
            )
        };
        let mut report = Report::default();
        for group in alone.chunks(1).chain([together.as_slice()]) {
            self.run_together(group, &progress, &mut report);
        }
        report
    }

    /// Writes the time of every test so far to `times.txt`.
    pub fn write_times(&self) -> Result<(), String> {
        let path = self.outputs.join("times.txt");
        files::write(&path, &times::format(Table::Tests, usize::MAX))
    }

    fn run_together(
        &self,
        jobs: &[&Job],
        progress: &(impl Fn() -> String + Sync),
        report: &mut Report,
    ) {
        let run = &|job: &Job, limit| {
            let (outcome, time) = times::measure(|| self.run_job(job, limit));
            let outcome = outcome.unwrap_or_else(Outcome::Failed);
            let [wall, cpu] = [time.wall, time.cpu].map(|it| it.as_secs_f64());
            let word = outcome.word();
            println!(
                "{} {word} {wall:5.1} s, CPU {cpu:5.1} s  {}",
                progress(),
                job.name()
            );
            (job.name(), outcome, time.cpu)
        };
        std::thread::scope(|scope| {
            let mut threads: Vec<ScopedJoinHandle<_>> = Vec::new();
            for job in jobs {
                load::wait_for_room(|| threads.iter().filter(|it| !it.is_finished()).count());
                let Some(limit) = self.schedule.limit() else {
                    break;
                };
                threads.push(scope.spawn(move || run(job, limit)));
            }
            report
                .not_run
                .extend(jobs[threads.len()..].iter().map(|job| job.name()));
            for thread in threads {
                let (name, outcome, cpu) = thread.join().expect("a job does not panic");
                times::count_cpu(cpu);
                report.add(name, outcome, cpu);
            }
        });
    }

    fn run_job(&self, job: &Job, limit: Limit) -> Result<Outcome, String> {
        let folder = temporary_folder("millstream-job-")?;
        let path = folder.path().join(OUTPUT);
        let file = File::create(&path).map_err(files::failed(&path))?;
        let mut command = self.command(job, limit, folder.path());
        command.stdout(file.try_clone().map_err(files::failed(&path))?);
        let (status, time) = times::measure(|| times::status(command.stderr(file)));
        let status = status.map_err(|error| format!("its supervisor did not start: {error}"))?;
        let printed = files::read(&path)?;
        add_times(job, time, &printed);
        let name = job.name().replace("::", ".").replace([' ', '/'], ".");
        let copy = self.outputs.join(format!("{name:.200}.out"));
        files::write(&copy, &printed)?;
        let mut outcome = Outcome::of(status, limit, &printed);
        if let Outcome::Failed(reason) = &mut outcome {
            let kept = folder.keep();
            *reason += &format!(
                "; its output and its servers' logs are in {}",
                kept.display()
            );
            println!("\n== FAILED: {}: {reason}\n{printed}", job.name());
        }
        Ok(outcome)
    }

    fn command(&self, job: &Job, limit: Limit, folder: &Path) -> Command {
        let (Limit::Job(limit) | Limit::Run(limit)) = limit;
        // The build of the tests can replace the file of this program.
        let mut command = plain("/proc/self/exe");
        command.args(["supervise", &limit.as_secs().to_string()]);
        job.add_to(&mut command, self.root);
        if self.first_set.contains(job) && !job.uses_default_ports() {
            let hiding = self.root.join("crates/xtask/no-namespaces");
            let path = std::env::var("PATH").unwrap_or_default();
            command.env("PATH", format!("{}:{path}", hiding.display()));
        }
        command
            .env("TMPDIR", folder)
            .env(millstream_testing::FIXTURES_VARIABLE, self.fixtures.path())
            .env(clients::VARIABLE, &self.clients)
            // Ctrl-C must not reach the supervisor. It ends the job when its input closes.
            .process_group(0)
            .stdin(Stdio::piped());
        command
    }
}

impl Report {
    /// Prints the jobs that did not run to their end, and the counts.
    ///
    /// # Errors
    /// Returns a line for each failed job.
    pub fn conclude(&self) -> Result<(), String> {
        if !self.not_run.is_empty() {
            let count = self.not_run.len();
            println!(
                "No time was left for {count} jobs:\n  {}",
                self.not_run.join("\n  ")
            );
        }
        let failed = self.failures.len();
        if self.passed + failed > 0 {
            println!("jobs: {} passed, {failed} failed", self.passed);
        }
        if failed == 0 {
            Ok(())
        } else {
            Err(format!(
                "These jobs failed, see above:\n  {}",
                self.failures.join("\n  ")
            ))
        }
    }

    fn add(&mut self, name: String, outcome: Outcome, cpu: Duration) {
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Failed(reason) => self.failures.push(format!("{name}: {reason}")),
            Outcome::Stopped => self.not_run.push(format!("{name} (stopped)")),
        }
        self.cpu.insert(name, cpu);
    }
}

impl Outcome {
    fn of(supervisor: ExitStatus, limit: Limit, printed: &str) -> Self {
        let has_timed_out = supervisor.code() == Some(supervisor::TIMED_OUT.into());
        match limit {
            _ if supervisor.success() => Self::Passed,
            _ if !has_timed_out || printed.contains(" ... FAILED") => {
                Self::Failed("a test failed".to_owned())
            }
            Limit::Job(limit) => Self::Failed(format!(
                "it did not end within {} s (--job-limit)",
                limit.as_secs()
            )),
            Limit::Run(_) => Self::Stopped,
        }
    }

    fn word(&self) -> &'static str {
        match self {
            Self::Passed => "ok",
            Self::Failed(_) => "FAILED",
            Self::Stopped => "stopped",
        }
    }
}

/// The folder is not in the target folder, because the path of a Unix socket must be short, and
/// because root runs PostgreSQL as another user, who must reach it.
fn temporary_folder(prefix: &str) -> Result<TempDir, String> {
    let folder = TempDir::with_prefix(prefix)
        .map_err(|error| format!("{error}; set TMPDIR to a writable folder"))?;
    let path = folder.path();
    fs::set_permissions(path, Permissions::from_mode(0o755)).map_err(files::failed(path))?;
    Ok(folder)
}

fn output_folder(root: &Path) -> Result<PathBuf, String> {
    let folder = target_folder(root).join("test-output");
    fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    Ok(folder)
}

fn add_times(job: &Job, time: Time, printed: &str) {
    let program = &job.program;
    if let Some(module) = job.module() {
        times::add(Table::Programs, &format!("{program} {module}::"), time);
        times::add(Table::Tests, &job.name(), time);
        return;
    }
    times::add(Table::Programs, program, time);
    for (test, wall) in printed.lines().filter_map(reported_time) {
        let cpu = Duration::ZERO;
        times::add(
            Table::Tests,
            &format!("{program} {test}"),
            Time { wall, cpu },
        );
    }
}

/// Parses a line such as `test log::is_sealed ... ok <0.012s>`.
fn reported_time(line: &str) -> Option<(&str, Duration)> {
    let (test, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, seconds) = outcome.strip_suffix("s>")?.rsplit_once('<')?;
    Some((test, Duration::from_secs_f64(seconds.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_the_run_excuses_a_job() {
        let own = Limit::Job(Duration::ZERO);
        let run = Limit::Run(Duration::ZERO);
        for (code, limit, printed, word) in [
            (0, run, "", "ok"),
            (1, run, "", "FAILED"),
            (124, own, "", "FAILED"),
            (124, run, "test a ... ok", "stopped"),
            (124, run, "test a ... FAILED", "FAILED"),
        ] {
            let status = std::os::unix::process::ExitStatusExt::from_raw(code << 8);
            assert_eq!(Outcome::of(status, limit, printed).word(), word);
        }
    }

    #[test]
    fn reported_times_are_parsed() {
        assert_eq!(
            reported_time("test log::is_sealed ... ok <1.500s>"),
            Some(("log::is_sealed", Duration::from_millis(1500)))
        );
        assert_eq!(reported_time("test log::is_long ... ignored"), None);
    }
}
