//! A throw-away Mosquitto for tests, which `cargo xtask test` installs. All calls block.
#![expect(
    clippy::unwrap_used,
    reason = "a failure here is a failure of the test"
)]

use millstream_connect::testing::{Queue, Relay, Server};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// A broker that keeps nothing on disk, so a restart loses its sessions.
pub struct Mosquitto {
    /// The process.
    pub server: Server,
    relay: Relay,
}

impl Mosquitto {
    /// Starts a broker with further lines in its configuration.
    #[must_use]
    pub fn start(lines: &str) -> Self {
        Self::start_with_files(lines, &[])
    }

    /// Like [`Self::start`], with the names and contents of files that the lines refer to.
    #[must_use]
    pub fn start_with_files(lines: &str, files: &[(&str, &str)]) -> Self {
        let lines = lines.to_owned();
        let own = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        let files: Vec<(String, String)> = files.iter().map(own).collect();
        let server = Server::start(move |folder, port| {
            for (name, text) in &files {
                std::fs::write(folder.join(name), text).unwrap();
            }
            // `user` applies only to root.
            let config = format!(
                "user root\nmax_queued_messages 0\nallow_anonymous true\nlistener {port} 127.0.0.1\n{lines}\n"
            );
            std::fs::write(folder.join("mosquitto.conf"), config).unwrap();
            let in_sbin = Some("/usr/sbin/mosquitto").filter(|path| Path::new(path).exists());
            let mut command = Command::new(in_sbin.unwrap_or("mosquitto"));
            command.args(["-c", "mosquitto.conf"]);
            command
        });
        let relay = Relay::to(server.port());
        Self { server, relay }
    }

    /// Returns the URL for a source.
    #[must_use]
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.relay.port())
    }

    /// Returns `mosquitto_pub` or `mosquitto_sub` for this broker.
    #[must_use]
    pub fn client(&self, program: &str) -> Command {
        let mut client = Command::new(program);
        client.args(["-h", "127.0.0.1", "-p", &self.server.port().to_string()]);
        client
    }

    /// Runs `mosquitto_pub` with arguments that spaces separate, and with this input.
    pub fn publish(&self, arguments: &str, input: &str) {
        let mut client = self.client("mosquitto_pub");
        client.args(arguments.split(' ')).stdin(Stdio::piped());
        let mut client = client.spawn().unwrap();
        let mut stdin = client.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        drop(stdin);
        assert!(client.wait().unwrap().success(), "{}", self.server.log());
    }
}

impl Queue for Mosquitto {
    fn spec(&self) -> Value {
        json!({"type": "mqtt", "settings": {"url": self.url(), "filters": "sensors/#"}})
    }

    fn send(&self, values: &[&str]) {
        for value in values {
            self.publish("-q 1 -t sensors/a -s", value);
        }
    }

    fn set_available(&mut self, is_available: bool) {
        self.relay.set_open(is_available);
    }
}
