//! A throw-away server process, in a temporary folder and on a reserved port.

use super::wait_for;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;
use tokio::net::TcpSocket;

/// Ports below the ephemeral range, so that no connection takes the port of a stopped server.
const PORTS: std::ops::Range<u16> = 12_000..18_000;
const LOG: &str = "server.log";

type CommandFactory = dyn Fn(&Path, u16) -> Command + Send + Sync;

/// A server process. Dropping it kills the process and deletes its folder. All calls block.
pub struct Server {
    command: Box<CommandFactory>,
    folder: TempDir,
    reservation: UdpSocket,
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
            folder: TempDir::with_prefix("millstream-server-").unwrap(),
            reservation: reserve_port(),
            running: None,
        };
        server.restart();
        server
    }

    /// Returns the port on 127.0.0.1, which stays the same across restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.reservation.local_addr().unwrap().port()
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

/// Returns a socket that reserves the free TCP port of the same number against other tests.
#[must_use]
pub fn reserve_port() -> UdpSocket {
    // Each process and each call starts elsewhere, so that the clients of a stopped server do not
    // reach the next one.
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let skipped = std::process::id() as usize * 16 + CALLS.fetch_add(1, Ordering::Relaxed);
    PORTS
        .cycle()
        .skip(skipped % PORTS.len())
        .take(PORTS.len())
        .find_map(|port| {
            let address = SocketAddr::from(([127, 0, 0, 1], port));
            let reservation = UdpSocket::bind(address).ok()?;
            // The probe must not listen. A process that another thread starts has a copy of it
            // until `exec`, and that copy would accept connections and keep the server from binding.
            let probe = TcpSocket::new_v4().unwrap();
            probe.set_reuseaddr(true).unwrap();
            probe.bind(address).ok().map(|()| reservation)
        })
        .unwrap()
}

/// Returns an address on 127.0.0.1 that no other test takes until this process ends.
#[must_use]
pub fn reserved_address() -> SocketAddr {
    Box::leak(Box::new(reserve_port())).local_addr().unwrap()
}
