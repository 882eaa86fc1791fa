//! Runs commands against one node.

use crate::verbs::command_line::CommandLine;
use millstream_e2e::eventually;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// Timeout for any operation. Generous because the machine may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// A command that runs until it is stopped.
pub struct Running<'a> {
    line: &'a CommandLine,
    args: Vec<String>,
    process: Option<Child>,
    /// Output before the command was ready.
    pub startup_output: Vec<String>,
}

impl<'a> Running<'a> {
    /// Starts a command and returns when it has printed a line that starts with `ready`.
    pub fn start(
        line: &'a CommandLine,
        args: &[&str],
        environment: &[(&str, &str)],
        log: &Path,
        ready: &str,
    ) -> Self {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(log)
            .unwrap();
        let mut process = line.spawn(args, environment, Stdio::from(log));
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut startup_output = Vec::new();
        while !startup_output
            .last()
            .is_some_and(|line: &String| line.starts_with(ready))
        {
            let next = lines.next().and_then(Result::ok);
            startup_output.push(next.unwrap_or_else(|| {
                panic!(
                    "millstream {} ended before it said {ready:?}: {startup_output:?}",
                    args.join(" ")
                )
            }));
        }
        // The remaining output is discarded. Otherwise a full pipe would block the process.
        std::thread::spawn(move || lines.for_each(drop));
        Self {
            line,
            args: args.iter().map(|word| (*word).to_owned()).collect(),
            process: Some(process),
            startup_output,
        }
    }

    /// Returns the text after `name` in the first line that starts with it.
    pub fn after(&self, name: &str) -> String {
        let found = self
            .startup_output
            .iter()
            .find_map(|line| line.trim().strip_prefix(name));
        found
            .unwrap_or_else(|| panic!("nothing said {name:?}: {:?}", self.startup_output))
            .trim()
            .to_owned()
    }

    /// Waits until the command exits by itself, which it must do successfully.
    pub fn wait_for_exit(mut self) {
        let process = self.process.as_mut().unwrap();
        assert!(eventually("the command ends", TIMEOUT, || process.try_wait().unwrap()).success());
    }

    /// Stops the command, which must exit successfully.
    pub fn stop(mut self) {
        let process = self.process.take().unwrap();
        let status = Command::new("kill")
            .args(["-TERM", &process.id().to_string()])
            .status()
            .unwrap();
        assert!(status.success());
        self.line.wait_and_record(
            &self.args.iter().map(String::as_str).collect::<Vec<_>>(),
            process,
        );
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// A working directory and a node for commands.
pub struct Shell<'a> {
    line: &'a CommandLine,
    folder: PathBuf,
    /// Environment variable that takes the address.
    variable: &'static str,
    address: String,
}

impl<'a> Shell<'a> {
    pub fn new(line: &'a CommandLine, folder: &Path, http: &str) -> Self {
        Self {
            line,
            folder: folder.to_owned(),
            variable: "MILLSTREAM_HTTP",
            address: http.to_owned(),
        }
    }

    /// Creates a shell whose commands use Kafka's protocol.
    pub fn of_brokers(line: &'a CommandLine, folder: &Path, brokers: &str) -> Self {
        Self {
            variable: "MILLSTREAM_BROKERS",
            ..Self::new(line, folder, brokers)
        }
    }

    pub fn environment(&self) -> [(&str, &str); 1] {
        [(self.variable, self.address.as_str())]
    }

    /// Returns the HTTP address of the node.
    pub fn http(&self) -> &str {
        &self.address
    }

    /// Returns the absolute path of a file in the folder.
    pub fn path(&self, name: &str) -> String {
        self.folder.join(name).to_str().unwrap().to_owned()
    }

    /// Writes a file into the folder and returns its path.
    pub fn file(&self, name: &str, content: &str) -> String {
        std::fs::write(self.folder.join(name), content).unwrap();
        self.path(name)
    }

    /// Runs a command that must succeed, with standard input, and returns its standard output.
    pub fn ok_with_input(&self, args: &[&str], input: &str) -> String {
        let output = self.line.run(args, input, &self.environment());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "millstream {} failed: {error}",
            args.join(" ")
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command with standard input and returns its output, whether it succeeds or fails.
    pub fn run_with_input(&self, args: &[&str], input: &str) -> Output {
        self.line.run(args, input, &self.environment())
    }

    /// Runs a command that must succeed, without input, and returns its standard output.
    pub fn ok(&self, args: &[&str]) -> String {
        self.ok_with_input(args, "")
    }

    /// Starts a command that runs until it is stopped, and waits for a line that starts with
    /// `ready`.
    pub fn start(&self, args: &[&str], ready: &str) -> Running<'a> {
        Running::start(
            self.line,
            args,
            &self.environment(),
            &self.folder.join("command.log"),
            ready,
        )
    }

    /// Runs a command and returns the rows that it prints.
    pub fn rows(&self, args: &[&str]) -> Vec<Value> {
        let text = self.ok(&[args, &["-o", "json"]].concat());
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    /// Runs a command that must fail, and returns its standard error.
    pub fn fails(&self, args: &[&str]) -> String {
        let output = self.line.run(args, "", &self.environment());
        assert!(
            !output.status.success(),
            "millstream {} should have failed",
            args.join(" ")
        );
        String::from_utf8(output.stderr).unwrap()
    }

    /// Waits until a topic has `count` records, and returns them sorted.
    pub fn lines_of(&self, topic: &str, count: usize) -> Vec<String> {
        eventually(&format!("{topic} has {count} records"), TIMEOUT, || {
            let mut lines: Vec<String> = self
                .ok(&["topic", "consume", topic])
                .lines()
                .map(str::to_owned)
                .collect();
            lines.sort();
            (lines.len() == count).then_some(lines)
        })
    }

    /// Waits until a deployment is in `state` and has no unread records, and returns its
    /// description.
    pub fn wait_until_caught_up(&self, kind: &str, name: &str, state: &str) -> Value {
        eventually(
            &format!("{kind} {name} is {state} and has read all"),
            TIMEOUT,
            || {
                let one = self.rows(&[kind, "describe", name]).remove(0);
                (one["state"] == state && one["lag"] == 0).then_some(one)
            },
        )
    }
}
