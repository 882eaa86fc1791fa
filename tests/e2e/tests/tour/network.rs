//! A separate network for programs whose ports may be in use on this machine.

use millstream_e2e::clients_folder;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

/// Program that activates the loopback device (SIOCSIFFLAGS: up and running), prints a line, and
/// holds the namespace until its standard input is closed.
const HOLDER_SCRIPT: &str = "import fcntl, socket, struct, sys\n\
    fcntl.ioctl(socket.socket(), 0x8914, struct.pack('16sH14s', b'lo', 0x41, b''))\n\
    print('up', flush=True)\n\
    sys.stdin.read()\n";

/// Network in which programs listen and connect.
pub enum Network {
    /// A network namespace with only a loopback device. It disappears with this process, even after
    /// a failed test.
    Own {
        /// Process that holds the namespace.
        holder: Child,
        /// Set if a user namespace was needed to create it.
        user: bool,
    },
    /// The network of this machine.
    Host,
}

impl Network {
    /// Creates a network namespace, as root or through a user namespace. If the kernel does not
    /// allow that, uses the network of this machine, where `ports` must be free.
    #[must_use]
    pub fn with_free(ports: &[u16]) -> Self {
        if let Some(own) = Self::own(false).or_else(|| Self::own(true)) {
            return own;
        }
        for port in ports {
            let free = TcpListener::bind(("127.0.0.1", *port));
            assert!(
                free.is_ok(),
                "port {port} is taken ({free:?}), and this user may not make a network namespace: \
                 stop the program that listens there"
            );
        }
        Self::Host
    }

    fn own(user: bool) -> Option<Self> {
        let mut command = Command::new("unshare");
        command.arg("--net").args(user.then_some("--map-root-user"));
        let python = clients_folder().join("python/bin/python");
        command
            .arg(python)
            .args(["-c", HOLDER_SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut holder = command.spawn().ok()?;
        let mut line = String::new();
        BufReader::new(holder.stdout.take()?)
            .read_line(&mut line)
            .ok()?;
        if line != "up\n" {
            holder.wait().ok()?;
            return None;
        }
        Some(Self::Own { holder, user })
    }

    /// Returns the command for `program` in this network.
    #[must_use]
    pub fn command(&self, program: &str) -> Command {
        match self {
            Self::Host => Command::new(program),
            Self::Own { holder, user } => {
                let mut command = Command::new("nsenter");
                command.args(["--target", &holder.id().to_string(), "--net"]);
                command.args(
                    user.then_some(["--user", "--preserve-credentials"])
                        .into_iter()
                        .flatten(),
                );
                command.args(["--", program]);
                command
            }
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Self::Own { holder, .. } = self {
            // The process may have exited already.
            let _ = holder.kill();
            let _ = holder.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_in_use_on_the_host_is_free_in_a_namespace() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let Some(network) = Network::own(false).or_else(|| Network::own(true)) else {
            // Without namespaces, an occupied port must be an error.
            assert!(std::panic::catch_unwind(|| Network::with_free(&[port])).is_err());
            return;
        };
        let listen = format!("import socket; socket.create_server(('127.0.0.1', {port}))");
        let python = clients_folder().join("python/bin/python");
        assert!(
            network
                .command(python.to_str().unwrap())
                .args(["-c", &listen])
                .status()
                .unwrap()
                .success()
        );
    }
}
