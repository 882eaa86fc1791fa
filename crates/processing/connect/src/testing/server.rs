//! A throw-away server process, in a temporary folder and on a port of its own.

use super::wait_for;
use millstream_testing::{own_port, server_folder};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const LOG: &str = "server.log";

type CommandFactory = dyn Fn(&Path, u16) -> Command + Send + Sync;

/// A server process. Dropping it kills the process. All calls block.
pub struct Server {
    command: Box<CommandFactory>,
    folder: TempDir,
    port: u16,
    running: Option<Running>,
}

struct Running {
    server: Child,
    /// Kills the server when its input closes, which also happens if the test is killed.
    watchdog: Child,
}

impl Server {
    /// Runs the command for a folder and a port, and waits until that port accepts connections.
    #[must_use]
    pub fn start(command: impl Fn(&Path, u16) -> Command + Send + Sync + 'static) -> Self {
        let mut server = Self {
            command: Box::new(command),
            folder: server_folder("server"),
            port: own_port(),
            running: None,
        };
        server.restart();
        server
    }

    /// Returns the port on 127.0.0.1, which stays the same across restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the working directory of the process.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the output of all runs.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder().join(LOG)).unwrap_or_default()
    }

    /// Sends an HTTP request such as `GET /`, and returns the body of the response.
    pub fn http(&self, request: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port())).unwrap();
        let length = body.len();
        let request = format!(
            "{request} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    /// Shuts the server down in order.
    pub fn stop(&mut self) {
        self.end("TERM");
    }

    /// Ends the server at once.
    pub fn kill(&mut self) {
        self.end("KILL");
    }

    /// Stops the server if it runs, and starts it.
    pub fn restart(&mut self) {
        self.stop();
        let port = self.port();
        let log = self.folder().join(LOG);
        let log = File::options().create(true).append(true).open(log).unwrap();
        let mut command = (self.command)(self.folder(), port);
        command.current_dir(self.folder()).stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let server = command.spawn().unwrap_or_else(|error| {
            panic!("could not run {command:?}: {error}; `cargo xtask test` installs the servers")
        });
        let mut watchdog = Command::new("sh");
        watchdog.args(["-c", &format!("read _; kill -KILL {}", server.id())]);
        watchdog.stdout(Stdio::null()).stderr(Stdio::null());
        let watchdog = watchdog.stdin(Stdio::piped()).spawn().unwrap();
        let running = self.running.insert(Running { server, watchdog });
        let listens = || TcpStream::connect(("127.0.0.1", port)).is_ok();
        wait_for(|| listens() || running.server.try_wait().unwrap().is_some());
        assert!(listens(), "{command:?} did not start:\n{}", self.log());
    }

    fn end(&mut self, signal: &str) {
        let Some(mut running) = self.running.take() else {
            return;
        };
        if running.server.try_wait().unwrap().is_none() {
            let script = format!("kill -{signal} {}", running.server.id());
            Command::new("sh").args(["-c", &script]).status().unwrap();
        }
        let has_ended = wait_for(|| running.server.try_wait().unwrap().is_some());
        assert!(has_ended, "the server did not stop after SIG{signal}");
        running.watchdog.kill().unwrap();
        running.watchdog.wait().unwrap();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
