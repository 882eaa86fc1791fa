//! Throw-away database servers for tests: PostgreSQL, MariaDB and MySQL, each in a temporary folder
//! on a free port, and ready for change data capture. All calls block.
//!
//! The servers are those of the machine, which `cargo xtask test` installs. The variables
//! `MILLSTREAM_TEST_POSTGRES` and `MILLSTREAM_TEST_MYSQL` name other installations: folders with a
//! `bin`.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a failure here is a failure of the test, and the servers run on the real clock"
)]

mod debezium;

pub use debezium::Debezium;

use millstream_testing::{fixture, own_port, server_folder};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for the start and the stop of a server.
const DEADLINE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// User and group `nobody`, for PostgreSQL, which refuses to run as root.
const NOBODY: u32 = 65_534;

const POSTGRES_OPTIONS: &[(&str, &str)] = &[
    ("listen_addresses", "127.0.0.1"),
    ("wal_level", "logical"),
    ("fsync", "off"),
    ("shared_buffers", "32MB"),
    ("max_replication_slots", "32"),
    ("max_wal_senders", "32"),
];

const MYSQL_FAMILY_OPTIONS: &[(&str, &str)] = &[
    ("bind_address", "127.0.0.1"),
    ("server_id", "1"),
    ("log_bin", "binlog"),
    ("binlog_format", "ROW"),
    ("binlog_row_metadata", "FULL"),
    ("character_set_server", "utf8mb4"),
    ("sync_binlog", "0"),
    ("innodb_flush_log_at_trx_commit", "2"),
    ("innodb_buffer_pool_size", "64M"),
    ("performance_schema", "OFF"),
];

const MYSQL_OPTIONS: &[(&str, &str)] = &[
    ("mysqlx", "OFF"),
    ("gtid_mode", "ON"),
    ("enforce_gtid_consistency", "ON"),
];

/// Kind of server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Engine {
    /// PostgreSQL.
    Postgres,
    /// MariaDB, or the server in `MILLSTREAM_TEST_MYSQL`.
    Mysql,
}

/// A database server. Dropping it kills the server and deletes its data.
pub struct Database {
    engine: Engine,
    /// Folder with the programs, or `None` for those in the `PATH`.
    programs: Option<PathBuf>,
    folder: TempDir,
    port: u16,
    options: Vec<(String, String)>,
    running: Option<Running>,
}

struct Running {
    server: Child,
    /// Kills the server when its input closes, which also happens if the test is killed.
    watchdog: Child,
}

impl Database {
    /// Password of the administrator, `postgres` or `root`.
    pub const PASSWORD: &str = "secret-pw";

    /// Creates and starts a server.
    #[must_use]
    pub fn start(engine: Engine) -> Self {
        Self::start_with(engine, &[])
    }

    /// Creates and starts a server with options that replace or extend the defaults.
    #[must_use]
    pub fn start_with(engine: Engine, options: &[(&str, &str)]) -> Self {
        let mut database = Self {
            engine,
            programs: programs(engine),
            folder: server_folder("database"),
            port: own_port(),
            options: Vec::new(),
            running: None,
        };
        database.give_to_server(database.folder());
        database.create_data();
        match engine {
            Engine::Postgres => database.set_options(POSTGRES_OPTIONS),
            Engine::Mysql => database.set_options(MYSQL_FAMILY_OPTIONS),
        }
        if engine == Engine::Mysql && !database.is_mariadb() {
            database.set_options(MYSQL_OPTIONS);
        }
        database.set_options(options);
        database.spawn();
        database.set_password();
        database
    }

    /// Returns the administrator's URL of a database, with the password.
    #[must_use]
    pub fn url(&self, database: &str) -> String {
        let user = match self.engine {
            Engine::Postgres => "postgres://postgres",
            Engine::Mysql => "mysql://root",
        };
        let port = self.port();
        format!("{user}:{}@127.0.0.1:{port}/{database}", Self::PASSWORD)
    }

    /// Returns the port on 127.0.0.1, which stays the same across restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the folder with `data`, the socket and `server.log`.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns whether the server is MariaDB.
    #[must_use]
    pub fn is_mariadb(&self) -> bool {
        let has_mariadb = |programs: &PathBuf| programs.join("mariadbd").exists();
        self.engine == Engine::Mysql && self.programs.as_ref().is_none_or(has_mariadb)
    }

    /// Creates an empty database.
    pub fn create_database(&self, name: &str) {
        self.sql(self.system_database(), &format!("CREATE DATABASE {name}"));
    }

    /// Runs statements as the administrator, and returns their rows as lines with tabs between the
    /// columns.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        self.try_sql(database, statements)
            .unwrap_or_else(|error| panic!("{error}\nin: {statements:.2000}"))
    }

    /// Like [`Self::sql`].
    ///
    /// # Errors
    /// The client's message for the first statement that fails.
    pub fn try_sql(&self, database: &str, statements: &str) -> Result<String, String> {
        run(&mut self.client(database), &format!("{statements}\n"))
    }

    /// Returns the command-line client, which reads statements from its standard input.
    #[must_use]
    pub fn client(&self, database: &str) -> Command {
        let mut client;
        if self.engine == Engine::Postgres {
            client = self.program("psql");
            client
                .args(["-XqAt", "-F", "\t", "-P", "null=NULL"])
                .args(["-v", "ON_ERROR_STOP=1", "-U", "postgres", "-h"])
                .arg(self.folder())
                .args(["-p", &self.port().to_string(), "-d", database])
                .env("PGCLIENTENCODING", "UTF8");
        } else {
            client = self.program(self.either("mariadb", "mysql"));
            client
                .args(["--no-defaults", "--batch", "--skip-column-names"])
                .args(["--unbuffered", "--max-allowed-packet=1G", "--user=root"])
                .arg("--default-character-set=utf8mb4")
                .arg(self.path_option("socket", "socket"))
                .arg(database)
                .env("MYSQL_PWD", Self::PASSWORD);
        }
        client
    }

    /// Writes a file that only the server can read, such as a TLS key, and returns its path.
    pub fn write_file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.folder().join(name);
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        self.give_to_server(&path);
        path
    }

    /// Shuts the server down in order.
    pub fn stop(&mut self) {
        self.end(match self.engine {
            Engine::Postgres => "INT",
            Engine::Mysql => "TERM",
        });
    }

    /// Ends the server at once, so that its next start is a crash recovery.
    pub fn kill(&mut self) {
        self.end(self.kill_signal());
    }

    /// Stops the server if it runs, and starts it.
    pub fn restart(&mut self) {
        self.restart_with(&[]);
    }

    /// Like [`Self::restart`], with options that replace or extend the current ones.
    pub fn restart_with(&mut self, options: &[(&str, &str)]) {
        self.stop();
        self.set_options(options);
        self.spawn();
        self.wait_until_ready(|database| database.try_sql(database.system_database(), "SELECT 1"));
    }

    fn set_options(&mut self, options: &[(&str, &str)]) {
        for (name, value) in options {
            let name = name.replace('-', "_");
            self.options.retain(|(known, _)| *known != name);
            self.options.push((name, (*value).to_owned()));
        }
    }

    /// Copies the data folder from a fixture if possible, which takes a tenth of the time.
    fn create_data(&self) {
        let Some(fixture) = self.fixture_name().and_then(fixture) else {
            return self.initialize();
        };
        let data = self.folder().join("data");
        if fixture.exists() {
            return copy_folder(&fixture, &data);
        }
        self.initialize();
        let partial = self.folder().join("fixture");
        copy_folder(&data, &partial);
        // This fails if another job has made the fixture in the meantime.
        let _ = fs::rename(partial, fixture);
    }

    /// Returns `None` if the server must not be a copy. The data of PostgreSQL and MySQL has an
    /// identity, in which two servers of one test must differ.
    fn fixture_name(&self) -> Option<&'static str> {
        static IS_FIRST: AtomicBool = AtomicBool::new(true);
        match self.engine {
            Engine::Postgres => IS_FIRST
                .swap(false, Ordering::Relaxed)
                .then_some("postgres"),
            Engine::Mysql => self.is_mariadb().then_some("mariadb"),
        }
    }

    fn initialize(&self) {
        let mut command;
        if self.engine == Engine::Postgres {
            command = self.server_program("initdb");
            command
                .args(["--no-sync", "--username=postgres", "--encoding=UTF8"])
                .args(["--locale=C", "--auth-local=trust"])
                .arg("--auth-host=scram-sha-256")
                .arg(self.path_option("pgdata", "data"))
                .arg(self.path_option("pwfile", "password"));
            self.write_file("password", Self::PASSWORD);
        } else if self.is_mariadb() {
            command = self.mysql_program("mariadb-install-db");
            command.args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
        } else {
            command = self.mysql_program("mysqld");
            command.arg("--initialize-insecure");
        }
        if let Err(error) = run(&mut command, "") {
            panic!("could not create a database server: {error}");
        }
    }

    /// Waits for the first start, and gives MySQL's administrator the password.
    fn set_password(&mut self) {
        self.wait_until_ready(|database| {
            if database.engine == Engine::Postgres {
                return database.try_sql("postgres", "SELECT 1");
            }
            let identified = format!("IDENTIFIED BY '{}'", Self::PASSWORD);
            let statements = format!(
                "SET sql_log_bin = 0;
                 ALTER USER IF EXISTS root@'127.0.0.1' {identified};
                 ALTER USER root@localhost {identified};"
            );
            run(database.client("mysql").env("MYSQL_PWD", ""), &statements)
        });
    }

    fn spawn(&mut self) {
        let mut command;
        if self.engine == Engine::Postgres {
            command = self.server_program("postgres");
            command.arg("-D").arg(self.folder().join("data"));
            command.arg("-k").arg(self.folder());
        } else {
            command = self.mysql_program(self.either("mariadbd", "mysqld"));
            command.arg(self.path_option("socket", "socket"));
            command.arg(self.path_option("pid-file", "pid"));
        }
        command.arg(format!("--port={}", self.port()));
        for (name, value) in &self.options {
            command.arg(match value.as_str() {
                "" if self.engine == Engine::Mysql => format!("--{name}"),
                _ => format!("--{name}={value}"),
            });
        }
        let log = self.folder().join("server.log");
        let log = File::options().create(true).append(true).open(log).unwrap();
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let server = command.stderr(log).spawn().unwrap();
        let script = format!("read _; kill -{} {}", self.kill_signal(), server.id());
        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", &script]).stdin(Stdio::piped());
        watchdog.stdout(Stdio::null()).stderr(Stdio::null());
        let watchdog = watchdog.spawn().unwrap();
        self.running = Some(Running { server, watchdog });
    }

    fn wait_until_ready(&mut self, attempt: impl Fn(&Self) -> Result<String, String>) {
        let began = Instant::now();
        while let Err(error) = attempt(self) {
            let server = &mut self.running.as_mut().unwrap().server;
            if server.try_wait().unwrap().is_some() || began.elapsed() > DEADLINE {
                let log = fs::read_to_string(self.folder().join("server.log")).unwrap_or_default();
                panic!("the database server did not start: {error}\n{log}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn end(&mut self, signal: &str) {
        let Some(running) = &mut self.running else {
            return;
        };
        if running.server.try_wait().unwrap().is_none() {
            let script = format!("kill -{signal} {}", running.server.id());
            Command::new("sh").args(["-c", &script]).status().unwrap();
        }
        let began = Instant::now();
        while running.server.try_wait().unwrap().is_none() {
            assert!(
                began.elapsed() < DEADLINE,
                "the database server did not stop after SIG{signal}"
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        running.watchdog.kill().unwrap();
        running.watchdog.wait().unwrap();
        self.running = None;
    }

    /// After SIGKILL, the other processes of PostgreSQL would outlive the first one.
    const fn kill_signal(&self) -> &'static str {
        match self.engine {
            Engine::Postgres => "QUIT",
            Engine::Mysql => "KILL",
        }
    }

    const fn system_database(&self) -> &'static str {
        match self.engine {
            Engine::Postgres => "postgres",
            Engine::Mysql => "mysql",
        }
    }

    fn either(&self, mariadb: &'static str, mysql: &'static str) -> &'static str {
        if self.is_mariadb() { mariadb } else { mysql }
    }

    fn program(&self, name: &str) -> Command {
        let in_sbin = Path::new("/usr/sbin").join(name);
        Command::new(match &self.programs {
            Some(programs) => programs.join(name),
            None if in_sbin.exists() => in_sbin,
            None => name.into(),
        })
    }

    fn server_program(&self, name: &str) -> Command {
        let mut command = self.program(name);
        command.current_dir(self.folder());
        if self.runs_as_nobody() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn mysql_program(&self, name: &str) -> Command {
        let mut command = self.server_program(name);
        command.arg("--no-defaults");
        command.arg(self.path_option("datadir", "data"));
        command.arg(format!("--tmpdir={}", self.folder().display()));
        command.arg(self.either(
            "--innodb-log-file-size=16M",
            "--innodb-redo-log-capacity=16M",
        ));
        command.args(is_root().then_some("--user=root"));
        command
    }

    fn path_option(&self, option: &str, name: &str) -> String {
        format!("--{option}={}", self.folder().join(name).display())
    }

    fn runs_as_nobody(&self) -> bool {
        self.engine == Engine::Postgres && is_root()
    }

    fn give_to_server(&self, path: &Path) {
        if self.runs_as_nobody() {
            chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
        // The runner keeps the folder until the job ends, and some jobs start dozens of servers.
        let _ = fs::remove_dir_all(self.folder().join("data"));
    }
}

/// Copies a folder with its owners and permissions.
fn copy_folder(from: &Path, to: &Path) {
    run(Command::new("cp").arg("-a").args([from, to]), "").unwrap();
}

/// Returns the folder with the programs of a server. Debian has PostgreSQL's outside of the `PATH`.
fn programs(engine: Engine) -> Option<PathBuf> {
    let variable = match engine {
        Engine::Postgres => "MILLSTREAM_TEST_POSTGRES",
        Engine::Mysql => "MILLSTREAM_TEST_MYSQL",
    };
    if let Some(folder) = std::env::var_os(variable) {
        return Some(Path::new(&folder).join("bin"));
    }
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    versions
        .map(|version| version.path().join("bin"))
        .filter(|programs| engine == Engine::Postgres && programs.join("initdb").exists())
        .max()
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

/// Runs a program with this input, and returns its output or its error messages.
fn run(command: &mut Command, input: &str) -> Result<String, String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| {
            let program = command.get_program().display();
            panic!(
                "could not run {program}: {error}; `cargo xtask test` installs the database servers"
            )
        });
    let mut stdin = child.stdin.take().unwrap();
    let output = std::thread::scope(|scope| {
        // A program that fails does not read the rest.
        scope.spawn(move || stdin.write_all(input.as_bytes()).ok());
        child.wait_with_output().unwrap()
    });
    let text = |bytes| String::from_utf8_lossy(bytes).trim_matches('\n').to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}
