//! The list of jobs, and the command of each.

use crate::command::{output, passes, plain, target_folder};
use crate::test::filters;
use crate::{files, guests};
use serde_json::Value;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Each test of this program is a job, so its tests share no memory.
pub const END_TO_END: &str = "e2e";
/// The program that runs the files of SQL cases.
const SLT: &str = "slt/slt";
/// Start of the names of the jobs that test a crate outside the workspace.
const GUESTS: &str = "guests/";
/// Beginnings of the names of the jobs that run pages as printed, with the default ports.
const ON_DEFAULT_PORTS: [&str; 2] = ["e2e tour::", "e2e cluster::documented_"];
/// Modules of end-to-end tests, with folders outside the crates that they test.
const TESTED_FOLDERS: [(&str, &str); 4] = [
    ("tour", "docs"),
    ("tour", "examples"),
    ("browser", "console"),
    ("sdks", "functions/sdk"),
];

#[derive(Clone)]
pub struct Job {
    /// The package without `millstream-`, and the target of integration tests: `sql`, `sql/sql`.
    pub program: String,
    /// The name of an end-to-end test, or the arguments that select a part of another program.
    pub filters: Vec<String>,
    /// Share of the simulations' seeds, such as `10%`.
    seeds: Option<String>,
    /// Folder of the package, the working directory of the tests.
    folder: PathBuf,
    executable: PathBuf,
}

/// Builds the binary and the test programs, and returns all jobs.
pub fn build(root: &Path) -> Result<Vec<Job>, String> {
    let path = super::output_folder(root)?.join("build.json");
    passes(
        plain("cargo")
            .args(["test", "--workspace", "--no-run"])
            .arg("--message-format=json-render-diagnostics")
            // Huge pages in the compiler's allocator save a tenth of its time.
            .env("MALLOC_CONF", "thp:always,metadata_thp:always")
            .stdout(File::create(&path).map_err(files::failed(&path))?)
            .current_dir(root),
    )?;
    let mut jobs = Vec::new();
    for job in files::read(&path)?.lines().filter_map(Job::from_message) {
        if job.is_end_to_end() {
            jobs.extend(job.split_by_test()?);
        } else {
            jobs.push(job);
        }
    }
    for (name, folder) in guests::TESTED {
        let name = format!("{GUESTS}{name}");
        jobs.push(Job::new(name, &root.join(folder), "cargo".into()));
    }
    jobs.sort_by_cached_key(Job::name);
    Ok(jobs)
}

impl Job {
    pub fn new(program: String, folder: &Path, executable: PathBuf) -> Self {
        Self {
            program,
            filters: Vec::new(),
            seeds: None,
            folder: folder.to_owned(),
            executable,
        }
    }

    /// Returns the job of this name, or the part of a program that `PROGRAM [N%] [FILTERS]` names.
    ///
    /// # Errors
    /// Fails if there is no such job, or if a filter selects no test.
    pub fn find(jobs: &[Self], name: &str) -> Result<Self, String> {
        let whole = |name: &str| jobs.iter().find(|job| job.name() == name).cloned();
        if let Some(job) = whole(name) {
            return Ok(job);
        }
        let mut words = name.split(' ').peekable();
        let mut part = words
            .next()
            .and_then(whole)
            .ok_or("there is no such job; `cargo xtask programs --list` prints their names")?;
        part.seeds = words.next_if(|it| it.ends_with('%')).map(str::to_owned);
        let words = Vec::from_iter(words);
        part.filters = words.iter().map(|word| (*word).to_owned()).collect();
        filters::check_list(&words, &part.list(&[])?, &part.list(&["--ignored"])?)?;
        Ok(part)
    }

    pub fn name(&self) -> String {
        let words = self.seeds.iter().chain(&self.filters);
        words.fold(self.program.clone(), |name, word| name + " " + word)
    }

    pub fn is_end_to_end(&self) -> bool {
        self.program == END_TO_END
    }

    pub fn uses_default_ports(&self) -> bool {
        let name = self.name();
        ON_DEFAULT_PORTS.iter().any(|start| name.starts_with(start))
    }

    /// Returns the top module of an end-to-end test.
    pub fn module(&self) -> Option<&str> {
        let test = self.filters.first().filter(|_| self.is_end_to_end())?;
        test.split("::").next()
    }

    /// Returns whether a file is in the job's crate, or belongs to the module of its end-to-end test.
    pub fn has_source(&self, root: &Path, file: &Path) -> bool {
        let path = root.join(file).with_extension("");
        let Some(module) = self.module() else {
            let is_sql_case = self.program == SLT && file.starts_with("tests/sql");
            return is_sql_case || path.starts_with(&self.folder);
        };
        let is_tested = |(tester, folder)| tester == module && file.starts_with(folder);
        path.starts_with(self.folder.join("tests").join(module))
            || TESTED_FOLDERS.into_iter().any(is_tested)
    }

    /// Adds the job's program, arguments and variables to the command that runs it.
    pub fn add_to(&self, command: &mut Command, root: &Path) {
        command.arg(&self.executable).current_dir(&self.folder);
        if self.program.starts_with(GUESTS) {
            let target = target_folder(root).join("guests");
            command
                .args(["test", "--quiet", "--target-dir"])
                .arg(target);
        } else if self.is_end_to_end() {
            // A test that is stopped would take its captured output with it.
            command.args(["--exact", "--nocapture"]);
        } else {
            command
                // The harness of a stable compiler reports the time of tests only with this variable.
                .env("RUSTC_BOOTSTRAP", "1")
                .args(["-Zunstable-options", "--report-time"])
                // With pauses, a simulation would not replay from its own seed.
                .env_remove("MILLSTREAM_PAUSE_SEED");
        }
        command
            .args(&self.filters)
            .envs(self.seeds.iter().map(|share| ("MILLSTREAM_SEEDS", share)))
            // A fixed seed, so that a failure is caused by the change under test. `all-properties`
            // uses random seeds.
            .env("PROPTEST_RNG_SEED", "1")
            // CI compiles the workspace with clippy, but the guests as users do.
            .env_remove("RUSTC_WORKSPACE_WRAPPER");
    }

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
        Some(Self::new(program, folder, executable))
    }

    /// Returns one job for each test that is not ignored.
    fn split_by_test(&self) -> Result<Vec<Self>, String> {
        let listed = self.list(&[])?;
        let job = |test: &str| Self {
            filters: vec![test.to_owned()],
            ..self.clone()
        };
        let tests = filters::runnable(&listed, &self.list(&["--ignored"])?);
        if tests.is_empty() {
            return Err(format!("{} lists no tests", self.executable.display()));
        }
        Ok(tests.into_iter().map(job).collect())
    }

    fn list(&self, options: &[&str]) -> Result<String, String> {
        let mut program = plain(&self.executable);
        program.args(["--list", "--format=terse"]);
        output(program.args(options).args(&self.filters))
    }
}
