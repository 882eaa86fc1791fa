//! Runs the tests of the workspace like `cargo test`, but several test programs in parallel, since
//! those that start nodes and clients mostly wait.

use crate::command::{output, passes, plain};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;

const AT_ONCE: usize = 2;
/// The program with the slowest tests, which start first. Each of its modules runs as a process of
/// its own, so that tests which wait for a lock of their module do not hold up the others.
const END_TO_END: &str = "e2e";

/// A compiled test program, or one module of it.
#[derive(Clone)]
struct Program {
    /// Name of its cargo target, or of the module.
    name: String,
    /// Folder of its package, the working directory of the tests.
    folder: PathBuf,
    executable: PathBuf,
    /// Full names of the tests to run. All tests run if it is empty.
    tests: Vec<String>,
}

/// Builds and runs all test programs. The output of a program is printed when it has ended.
///
/// # Errors
/// Returns the names of all programs with a failed test.
pub fn run(root: &Path) -> Result<(), String> {
    let mut programs = Vec::new();
    for program in build(root)? {
        if program.name == END_TO_END {
            programs.splice(0..0, program.split_by_module()?);
        } else {
            programs.push(program);
        }
    }
    let waiting = Mutex::new(programs.into_iter());
    let take = || {
        waiting
            .lock()
            .expect("no worker panics with the lock")
            .next()
    };
    let work = || {
        let mut failed = String::new();
        while let Some(program) = take() {
            if !program.passes()? {
                failed += &format!("\n{}", program.title());
            }
        }
        Ok(failed)
    };
    let outcomes: Vec<Result<String, String>> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..AT_ONCE).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .map(|worker| worker.join().expect("a worker does not panic"))
            .collect()
    });
    let failed = outcomes.into_iter().collect::<Result<String, String>>()?;
    if !failed.is_empty() {
        return Err(format!("tests failed, see above, of:{failed}"));
    }
    passes(
        plain("cargo")
            .args(["test", "--workspace", "--doc"])
            .current_dir(root),
    )
}

/// Builds the test programs and returns their paths.
fn build(root: &Path) -> Result<Vec<Program>, String> {
    let mut cargo = plain("cargo");
    cargo
        .args([
            "test",
            "--workspace",
            "--no-run",
            "--message-format=json-render-diagnostics",
        ])
        .current_dir(root);
    let output = cargo
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cargo: {error}"))?;
    if !output.status.success() {
        return Err(format!("{cargo:?} failed ({})", output.status));
    }
    let messages = output
        .stdout
        .split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok());
    let program = |message: Value| {
        let folder = Path::new(message["manifest_path"].as_str()?)
            .parent()?
            .to_owned();
        let is_test = message["profile"]["test"] == true;
        let executable = PathBuf::from(message["executable"].as_str().filter(|_| is_test)?);
        let name = message["target"]["name"].as_str()?.to_owned();
        Some(Program {
            name,
            folder,
            executable,
            tests: Vec::new(),
        })
    };
    Ok(messages.filter_map(program).collect())
}

impl Program {
    fn title(&self) -> String {
        format!("{} ({})", self.name, self.executable.display())
    }

    fn split_by_module(&self) -> Result<Vec<Self>, String> {
        let listed = output(plain(&self.executable).args(["--list", "--format=terse"]))?;
        let mut modules: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for test in listed
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
        {
            let module = test.split_once("::").map_or(test, |(module, _)| module);
            modules.entry(module).or_default().push(test.to_owned());
        }
        if modules.is_empty() {
            return Err(format!("{} lists no tests", self.title()));
        }
        Ok(modules
            .into_iter()
            .map(|(name, tests)| Self {
                name: name.to_owned(),
                tests,
                ..self.clone()
            })
            .collect())
    }

    fn passes(&self) -> Result<bool, String> {
        let failed = |error: std::io::Error| format!("{}: {error}", self.executable.display());
        // The output goes to a file, because reading a pipe would also wait for processes that the
        // test has left running.
        let path = self.executable.with_extension(format!("{}.out", self.name));
        let output = File::create(&path).map_err(failed)?;
        let errors = output.try_clone().map_err(failed)?;
        let mut program = plain(&self.executable);
        program
            .arg("--exact")
            .args(&self.tests)
            .current_dir(&self.folder)
            .stdin(Stdio::null());
        let status = program
            .stdout(output)
            .stderr(errors)
            .status()
            .map_err(failed)?;
        let printed = std::fs::read(&path).map_err(failed)?;
        let mut out = std::io::stdout().lock();
        writeln!(out, "\n== {}", self.title()).map_err(failed)?;
        out.write_all(&printed).map_err(failed)?;
        Ok(status.success())
    }
}
