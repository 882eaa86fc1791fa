//! A Millstream node: the real binary in its own process, with a temporary data folder.

use crate::compiled;
use millstream_testing::{own_address, server_folder};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// File in the folder of a test with the offset of the node's clock.
const CLOCK_FILE: &str = "clock-offset";
const CLUSTER_VARIABLE: &str = "MILLSTREAM_TEST_CLUSTER_ADDRESS";
const POSTGRES_VARIABLE: &str = "MILLSTREAM_POSTGRES_LISTENER";

/// Returns the binary under test: `MILLSTREAM_BINARY`, or the one that cargo has built next to this
/// test. Panics if there is none, so run `cargo build` first.
#[must_use]
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("MILLSTREAM_BINARY") {
        return PathBuf::from(path);
    }
    let test = std::env::current_exe().expect("a running test has a path");
    let folder = test
        .ancestors()
        .nth(5)
        .expect("cargo puts tests in `build/PACKAGE/HASH/out` beside the binaries");
    let path = folder.join("millstream");
    assert!(
        path.exists(),
        "{} is missing: `cargo build` makes it",
        path.display()
    );
    path
}

fn serve(folder: &tempfile::TempDir, options: &StartOptions, kafka: &str, http: &str) -> Command {
    let mut command = match options.runner.split_first() {
        None => Command::new(binary()),
        Some((program, args)) => {
            let mut command = Command::new(program);
            command.args(args).arg(binary());
            command
        }
    };
    command
        .arg("serve")
        .arg("--data-dir")
        .arg(folder.path().join("data"))
        .args(["--http", http]);
    if !options
        .settings
        .iter()
        .any(|setting| setting.starts_with("listeners="))
    {
        command.args(["--kafka", kafka]);
    }
    // The settings of a test override these addresses. A node with data keeps its cluster address,
    // and one without gets a new one.
    command
        .env(CLUSTER_VARIABLE, own_address().to_string())
        .env(POSTGRES_VARIABLE, &options.postgres);
    command
        .args(["--set", "group.initial.rebalance.delay.ms=0"])
        .stdin(Stdio::null());
    for setting in &options.settings {
        command.args(["--set", setting]);
    }
    let clock = folder.path().join(CLOCK_FILE);
    if clock.exists() {
        command.env("MILLSTREAM_CLOCK_OFFSET_FILE", clock);
    }
    command
}

/// Start parameters of a node.
#[derive(Clone)]
struct StartOptions {
    /// Settings as `NAME=VALUE`.
    settings: Vec<String>,
    /// Program with arguments that runs the binary, or empty to run the binary directly.
    runner: Vec<String>,
    /// Address for PostgreSQL's clients.
    postgres: String,
}

/// A running node.
pub struct Node {
    process: Child,
    folder: Arc<tempfile::TempDir>,
    options: StartOptions,
    /// Address of the Kafka listener.
    pub kafka: String,
    /// Addresses of all listeners, in the order of the `listeners` setting.
    pub listeners: Vec<String>,
    /// Address of the HTTP server.
    pub http: String,
    /// Address for other nodes.
    pub cluster: String,
    /// Address for PostgreSQL's clients.
    pub postgres: String,
}

impl Node {
    /// Starts a node with an empty data folder and waits until it is ready. `settings` are
    /// `NAME=VALUE`.
    #[must_use]
    pub fn start(settings: &[&str]) -> Self {
        Self::start_with_runner(|_| Vec::new(), settings)
    }

    /// Starts a node through another program. `runner` gets the folder of the test, which will
    /// contain the data folder `data`, and returns the program with its arguments.
    #[must_use]
    pub fn start_with_runner(runner: impl FnOnce(&Path) -> Vec<String>, settings: &[&str]) -> Self {
        let folder = Arc::new(server_folder("node"));
        let options = StartOptions {
            settings: settings.iter().map(|text| (*text).to_owned()).collect(),
            runner: runner(folder.path()),
            postgres: own_address().to_string(),
        };
        let kafka = own_address().to_string();
        let http = own_address().to_string();
        let node = Self::start_in(folder, options, &kafka, &http);
        compiled::lend(&node.data());
        node
    }

    /// Starts a node that tries the default ports for PostgreSQL's clients and for other nodes.
    #[must_use]
    pub fn start_on_default_ports() -> Self {
        let runner = ["env", "-u", CLUSTER_VARIABLE, "-u", POSTGRES_VARIABLE];
        Self::start_with_runner(|_| runner.map(str::to_owned).into(), &[])
    }

    /// Starts a node whose clock [`Self::set_clock_ahead`] moves. It needs a dev build.
    #[must_use]
    pub fn start_with_clock(settings: &[&str]) -> Self {
        let no_runner = |folder: &Path| {
            std::fs::write(folder.join(CLOCK_FILE), "0").unwrap();
            Vec::new()
        };
        Self::start_with_runner(no_runner, settings)
    }

    /// Sets the wall clock of the node and its SQL workers to the real time plus `ahead`. Unless the
    /// node came from [`Self::start_with_clock`], it needs a restart after the first call.
    pub fn set_clock_ahead(&self, ahead: Duration) {
        let next = self.folder().join("next-clock-offset");
        std::fs::write(&next, ahead.as_millis().to_string()).unwrap();
        std::fs::rename(next, self.folder().join(CLOCK_FILE)).unwrap();
    }

    fn start_in(
        folder: Arc<tempfile::TempDir>,
        options: StartOptions,
        kafka: &str,
        http: &str,
    ) -> Self {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(folder.path().join("node.log"))
            .expect("a log file can be made");
        let mut command = serve(&folder, &options, kafka, http);
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .expect("the binary can be started");
        let mut lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let mut listeners = Vec::new();
        let mut cluster = String::new();
        let mut postgres = String::new();
        let http = loop {
            let line = lines.next().and_then(Result::ok);
            let parsed = line.as_deref().and_then(|line| line.split_once(' '));
            match parsed {
                Some(("kafka", address)) => listeners.push(address.to_owned()),
                Some(("cluster", address)) => address.clone_into(&mut cluster),
                Some(("postgres", address)) => address.clone_into(&mut postgres),
                Some(("http", address)) if !listeners.is_empty() => break address.to_owned(),
                _ => {
                    let log =
                        std::fs::read_to_string(folder.path().join("node.log")).unwrap_or_default();
                    panic!("the node did not say where it listens but {line:?}; its log:\n{log}")
                }
            }
        };
        Self {
            process,
            folder,
            options,
            kafka: listeners[0].clone(),
            listeners,
            http,
            cluster,
            postgres,
        }
    }

    /// Kills the process with SIGKILL and starts it again with the same folder and ports.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.restart();
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill().expect("a child can be killed");
        self.process.wait().expect("a killed child ends");
    }

    /// Starts the node again after it was killed or stopped, with the same settings, folder and
    /// ports.
    pub fn restart(&mut self) {
        let kafka = self.kafka.clone();
        let http = self.http.clone();
        *self = Self::start_in(self.folder.clone(), self.options.clone(), &kafka, &http);
    }

    /// Restarts the node with another setting, as `NAME=VALUE`.
    pub fn restart_with(&mut self, setting: &str) {
        self.options.settings.push(setting.to_owned());
        self.restart();
    }

    /// Restarts the node with an environment variable, as `NAME=VALUE`, in place of its runner.
    pub fn restart_with_variable(&mut self, variable: &str) {
        self.options.runner = vec!["env".to_owned(), variable.to_owned()];
        self.restart();
    }

    /// Sends a signal such as `STOP` or `CONT`.
    pub fn signal(&self, name: &str) {
        let sent = Command::new("kill")
            .args(["-s", name, &self.pid().to_string()])
            .status()
            .expect("kill can be run");
        assert!(sent.success(), "the node was not running any more");
    }

    /// Starts the node with the same folder and ports, and kills it with SIGKILL after `moment`,
    /// even during startup. The node must not be running.
    pub fn start_and_kill(&mut self, moment: Duration) {
        let mut command = serve(&self.folder, &self.options, &self.kafka, &self.http);
        self.process = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the binary can be started");
        std::thread::sleep(moment);
        self.kill();
    }

    /// Shuts the node down with SIGTERM and waits for its end. Returns whether it exited
    /// successfully.
    pub fn stop(&mut self) -> bool {
        self.signal("TERM");
        self.wait_for_success()
    }

    /// Waits for the end of a process that the test has shut down in another way. Returns whether
    /// it exited successfully.
    pub fn wait_for_success(&mut self) -> bool {
        let status = self.process.wait().expect("a stopped child ends");
        status.success()
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Returns the data folder.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Returns the folder for other files of the test.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the log output so far.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("node.log")).unwrap_or_default()
    }

    /// Returns the sum of all time series in `/metrics` that start with `series`: a metric name
    /// with optional labels.
    #[must_use]
    pub fn metric(&self, series: &str) -> u64 {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be made");
        let address = format!("http://{}/metrics", self.http);
        let mut request = reqwest::Client::new().get(address);
        if let Some((user, password)) = self.first_user() {
            request = request.basic_auth(user, Some(password));
        }
        let text = runtime
            .block_on(async { request.send().await?.text().await })
            .expect("the node answers");
        let values = text
            .lines()
            .filter(|line| line.starts_with(series))
            .filter_map(|line| line.rsplit(' ').next());
        values
            .map(|value| value.parse::<u64>().expect("a counter is a whole number"))
            .sum()
    }

    /// Returns the name and password of the first user in the node's settings.
    fn first_user(&self) -> Option<(String, String)> {
        let users =
            self.options
                .settings
                .iter()
                .find_map(|setting| match setting.split_once('=')? {
                    ("sasl.users", users) => Some(users.replace(',', "\n")),
                    ("sasl.users.file", path) => std::fs::read_to_string(path).ok(),
                    _ => None,
                })?;
        users
            .lines()
            .next()?
            .split_once(':')
            .map(|(user, password)| (user.to_owned(), password.to_owned()))
    }

    /// Runs a script that imports `command_line.py` against this node. Its assertions must hold.
    pub fn check_with(&self, script: &str, args: &[&str]) {
        let binary = binary().display().to_string();
        let own = [binary.as_str(), self.http.as_str(), self.kafka.as_str()];
        let _ = crate::run_script(script, &[args, &own[..]].concat(), &[]);
    }

    /// Runs a command of the binary against this node, as the first user in its settings if it has
    /// one.
    #[must_use]
    pub fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(binary());
        if let Some((user, password)) = self.first_user() {
            command
                .env("MILLSTREAM_USER", user)
                .env("MILLSTREAM_PASSWORD", password);
        }
        command
            .args(args)
            .env("MILLSTREAM_HTTP", &self.http)
            .output()
            .expect("the binary can be run")
    }

    /// Runs a command that must succeed, and returns its standard output.
    pub fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "millstream {} failed: {error}\nthe node's log:\n{}",
            args.join(" "),
            self.log()
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs `verify --load 100` with names and options. Returns its exit code and its reports.
    #[must_use]
    pub fn verify(&self, args: &[&str]) -> (i32, Vec<serde_json::Value>) {
        let output = self.run(&[&["verify", "--load", "100", "-o", "json"], args].concat());
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        let lines = String::from_utf8_lossy(&output.stdout);
        let reports = lines.lines().map(|it| serde_json::from_str(it).unwrap());
        (output.status.code().unwrap_or(-1), reports.collect())
    }

    /// Requires that `verify` finds every part of these objects equal.
    pub fn verify_equal(&self, names: &[&str]) {
        let (code, reports) = self.verify(names);
        let is_equal = reports.iter().all(|report| report["outcome"] == "equal");
        assert!(
            code == 0 && is_equal && !reports.is_empty(),
            "verify {names:?} exits with {code}: {}",
            serde_json::json!(reports)
        );
    }

    /// Returns the standard output of `cluster status` in this format, also with critical problems.
    /// It is empty if the node does not answer.
    #[must_use]
    pub fn status(&self, format: &str) -> String {
        let output = self.run(&["cluster", "status", "-o", format]);
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command that may fail, and returns its standard output if it succeeds.
    #[must_use]
    pub fn run_if_alive(&self, args: &[&str]) -> Option<String> {
        let output = self.run(args);
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs a command that must fail, and returns its standard error.
    #[must_use]
    pub fn fails(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(
            !output.status.success(),
            "millstream {} should have failed",
            args.join(" ")
        );
        String::from_utf8_lossy(&output.stderr).into_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        compiled::collect(&self.data());
        // The runner keeps the folder until the job ends. After a restart, another node has it.
        if Arc::strong_count(&self.folder) == 1 && !std::thread::panicking() {
            let _ = std::fs::remove_dir_all(self.data());
        }
    }
}
