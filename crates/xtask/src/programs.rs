//! Runs the tests of the workspace like `cargo test`, but in parallel processes, since tests that
//! start nodes and clients mostly wait.

use crate::clients;
use crate::command::{output, passes, plain, target_folder};
use crate::times::{self, Table, Time};
use serde_json::Value;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Each test of this program runs as a process of its own, so its tests share no memory.
const END_TO_END: &str = "e2e";
/// Beginnings of the names of the slowest jobs. They start first, so that none runs alone at the
/// end.
const FIRST: &[&str] = &[
    "e2e tour::",
    "e2e differential::",
    "e2e browser::",
    "e2e verbs::",
    "e2e cluster::faults::",
    "e2e sdks::",
    "function/",
    "coordinator/",
    "quorum",
    "connector-",
    "sql",
    "e2e cluster::",
];
/// One job per core always runs. More jobs start, up to this number per core, while the machine has
/// idle time.
const JOBS_PER_CORE_MAX: usize = 4;
/// Share of idle CPU time during the last [`LOAD_INTERVAL`] that lets one more job start.
const IDLE_PERCENT_MIN: u64 = 15;
const LOAD_INTERVAL: Duration = Duration::from_millis(500);

/// One process: a test program, or one test of [`END_TO_END`].
#[derive(Clone)]
pub struct Job {
    /// The package without `millstream-`, and the target of integration tests: `sql`, `sql/sql`.
    program: String,
    test: Option<String>,
    /// Folder of the package, the working directory of the tests.
    folder: PathBuf,
    executable: PathBuf,
}

/// Builds the test programs and returns their jobs.
pub fn build(root: &Path) -> Result<Vec<Job>, String> {
    let path = output_folder(root)?.join("build.json");
    let failed = |error| format!("{}: {error}", path.display());
    passes(
        plain("cargo")
            .args(["test", "--workspace", "--no-run"])
            .arg("--message-format=json-render-diagnostics")
            .stdout(File::create(&path).map_err(failed)?)
            .current_dir(root),
    )?;
    let mut jobs = Vec::new();
    let messages = fs::read_to_string(&path).map_err(failed)?;
    for job in messages.lines().filter_map(Job::from_message) {
        if job.program == END_TO_END {
            jobs.extend(job.split_by_test()?);
        } else {
            jobs.push(job);
        }
    }
    Ok(jobs)
}

/// Runs the jobs whose name contains one of `names`, or all jobs if `names` is empty. The output of
/// a job is printed if it fails, and stays in the folder `test-output` of the target folder.
///
/// # Errors
/// Returns the names of all failed jobs.
pub fn run(root: &Path, mut jobs: Vec<Job>, names: &[String]) -> Result<(), String> {
    jobs.retain(|job| names.is_empty() || names.iter().any(|name| job.name().contains(name)));
    if jobs.is_empty() {
        return Err(format!("no test program or test matches {names:?}"));
    }
    jobs.sort_by_cached_key(Job::start_order);
    let folder = &output_folder(root)?;
    // Every end-to-end test occupies the default cluster port, so that its nodes choose free ones.
    // Without this listener, the port would become free whenever such a process ends.
    let _cluster_port = TcpListener::bind("127.0.0.1:9093");
    let mut errors = Vec::new();
    std::thread::scope(|scope| {
        let mut threads: Vec<std::thread::ScopedJoinHandle<_>> = Vec::new();
        for job in &jobs {
            wait_for_room(|| threads.iter().filter(|it| !it.is_finished()).count());
            threads.push(scope.spawn(move || times::measure(|| job.run(folder))));
        }
        for thread in threads {
            let (outcome, time) = thread.join().expect("a job does not panic");
            times::count_cpu(time.cpu);
            errors.extend(outcome.err());
        }
    });
    let all_tests = times::format(Table::Tests, usize::MAX);
    fs::write(folder.join("times.txt"), all_tests).map_err(|error| error.to_string())?;
    if errors.is_empty() {
        Ok(())
    } else {
        Err(format!("tests failed, see above:\n{}", errors.join("\n")))
    }
}

fn output_folder(root: &Path) -> Result<PathBuf, String> {
    let folder = target_folder(root).join("test-output");
    fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    Ok(folder)
}

impl Job {
    /// Parses a line of cargo's JSON output. Returns `None` unless it announces a test program.
    fn from_message(line: &str) -> Option<Self> {
        let message: Value = serde_json::from_str(line).ok()?;
        let is_test = message["profile"]["test"] == true;
        let executable = PathBuf::from(message["executable"].as_str().filter(|_| is_test)?);
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?;
        // The id ends with `/NAME#VERSION` or, if the folder has another name, `#NAME@VERSION`.
        let mut id = message["package_id"].as_str()?.rsplit(['/', '#', '@']);
        let package = id.nth(1)?.trim_start_matches("millstream-");
        let target = message["target"]["name"].as_str()?;
        let program = if message["target"]["kind"][0] == "test" && target != END_TO_END {
            format!("{package}/{target}")
        } else {
            package.to_owned()
        };
        Some(Self {
            program,
            test: None,
            folder: folder.to_owned(),
            executable,
        })
    }

    /// Returns one job for each test that is not ignored.
    fn split_by_test(&self) -> Result<Vec<Self>, String> {
        let list = |options: &[&str]| {
            let mut program = plain(&self.executable);
            output(program.args(["--list", "--format=terse"]).args(options))
        };
        let ignored = list(&["--ignored"])?;
        let jobs: Vec<Self> = list(&[])?
            .lines()
            .filter(|line| !ignored.lines().any(|ignored| ignored == *line))
            .filter_map(|line| line.strip_suffix(": test"))
            .map(|test| Self {
                test: Some(test.to_owned()),
                ..self.clone()
            })
            .collect();
        if jobs.is_empty() {
            return Err(format!("{} lists no tests", self.executable.display()));
        }
        Ok(jobs)
    }

    fn name(&self) -> String {
        match &self.test {
            Some(test) => format!("{} {test}", self.program),
            None => self.program.clone(),
        }
    }

    /// The programs of the other crates come last, because most of them are short.
    fn start_order(&self) -> (usize, bool, String) {
        let name = self.name();
        let first = FIRST.iter().position(|start| name.starts_with(start));
        (first.unwrap_or(FIRST.len()), self.test.is_none(), name)
    }

    fn run(&self, output_folder: &Path) -> Result<(), String> {
        let name = self.name();
        let failed = |error: std::io::Error| format!("{name}: {error}");
        // The output goes to a file, because reading a pipe would also wait for processes that the
        // test has left running.
        let path = output_folder.join(name.replace("::", ".").replace([' ', '/'], ".") + ".out");
        let file = File::create(&path).map_err(failed)?;
        let mut program = plain(&self.executable);
        match &self.test {
            Some(test) => program.args(["--exact", test]),
            // The harness of a stable compiler reports the time of tests only with this variable.
            None => program
                .args(["-Zunstable-options", "--report-time"])
                .env("RUSTC_BOOTSTRAP", "1")
                // With pauses, a simulation would not replay from its own seed.
                .env_remove("MILLSTREAM_PAUSE_SEED"),
        };
        // A fixed seed, so that a failure is caused by the change under test. `all-properties` uses
        // random seeds.
        program
            .env("PROPTEST_RNG_SEED", "1")
            .env(clients::VARIABLE, clients::folder()?)
            .current_dir(&self.folder)
            .stdin(std::process::Stdio::null())
            .stdout(file.try_clone().map_err(failed)?)
            .stderr(file);
        let (status, time) = times::measure(|| times::status(&mut program));
        let status = status.map_err(failed)?;
        let printed = fs::read(&path).map_err(failed)?;
        let printed = String::from_utf8_lossy(&printed);
        self.add_times(time, &printed);
        if status.success() {
            println!("ok {:6.1} s  {name}", time.wall.as_secs_f64());
            Ok(())
        } else {
            println!("\n== FAILED: {name} ({status})\n{printed}");
            Err(name)
        }
    }

    fn add_times(&self, time: Time, printed: &str) {
        let program = &self.program;
        if let Some(test) = &self.test {
            let module = test.split("::").next().unwrap_or(test);
            times::add(Table::Programs, &format!("{program} {module}::"), time);
            times::add(Table::Tests, &self.name(), time);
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
}

/// Parses a line such as `test log::is_sealed ... ok <0.012s>`.
fn reported_time(line: &str) -> Option<(&str, Duration)> {
    let (test, outcome) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, seconds) = outcome.strip_suffix("s>")?.rsplit_once('<')?;
    Some((test, Duration::from_secs_f64(seconds.parse().ok()?)))
}

/// Returns when the next job may start. `running` counts the jobs that have not ended.
fn wait_for_room(running: impl Fn() -> usize) {
    const POLLS: u32 = 10;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    loop {
        let before = cpu_ticks();
        for _ in 0..POLLS {
            if running() < cores {
                return;
            }
            std::thread::sleep(LOAD_INTERVAL / POLLS);
        }
        // Without `/proc` the load is unknown, and no further job starts.
        let is_idle = before.zip(cpu_ticks()).is_some_and(|(before, now)| {
            now.idle.saturating_sub(before.idle) * 100
                >= now.total.saturating_sub(before.total) * IDLE_PERCENT_MIN
        });
        if is_idle && running() < cores * JOBS_PER_CORE_MAX {
            return;
        }
    }
}

/// CPU time of the machine since its start.
struct Ticks {
    idle: u64,
    total: u64,
}

fn cpu_ticks() -> Option<Ticks> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.lines().next()?.split_whitespace();
    let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
    Some(Ticks {
        idle: *ticks.get(3)?,
        total: ticks.iter().sum(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_times_are_parsed() {
        assert_eq!(
            reported_time("test log::is_sealed ... ok <1.500s>"),
            Some(("log::is_sealed", Duration::from_millis(1500)))
        );
        assert_eq!(reported_time("test log::is_long ... ignored"), None);
    }
}
