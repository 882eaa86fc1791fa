//! Congestion control of connections. If the default algorithm paces packets (BBR), local peers use
//! one that does not.
//!
//! A local connection has no network to share, and pacing timers cost more than sending the
//! packets. A connection that was paced once keeps its timers after a change of algorithm. The
//! algorithm is therefore set on the listening socket, from which connections inherit it.
//! Connections from remote peers are set back to the default.

use std::net::SocketAddr;
use std::os::fd::AsFd;

/// Congestion control without pacing that every Linux kernel has.
const UNPACED: &str = "reno";

/// Congestion control of the connections of a listener.
#[derive(Debug)]
pub struct Pacing {
    /// The default algorithm of the system, or `None` if it cannot be read or changed. Every
    /// connection uses the default then.
    system_default: Option<String>,
}

impl Pacing {
    /// Disables pacing for new connections of `listener`.
    pub fn off(listener: impl AsFd) -> Self {
        let system_default = millstream_os::tcp_congestion(&listener).ok();
        Self {
            system_default: system_default
                .filter(|_| millstream_os::set_tcp_congestion(&listener, UNPACED).is_ok()),
        }
    }

    /// Restores the system's default for a connection from a remote peer.
    pub fn accepted(&self, stream: impl AsFd, peer: SocketAddr) {
        if let Some(system_default) = &self.system_default
            && !peer.ip().is_loopback()
        {
            // A failure is harmless: the connection may only be slower on networks that benefit
            // from the default.
            let _ = millstream_os::set_tcp_congestion(stream, system_default);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    fn congestion_control(socket: impl AsFd) -> Option<String> {
        millstream_os::tcp_congestion(socket).ok()
    }

    #[test]
    fn only_remote_peers_are_paced() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let system_default = congestion_control(&listener);
        let pacing = Pacing::off(&listener);
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (stream, peer) = listener.accept().unwrap();
        pacing.accepted(&stream, peer);
        let unpaced = (!millstream_os::IS_PORTABLE).then_some(UNPACED);
        assert_eq!(congestion_control(&stream).as_deref(), unpaced);
        pacing.accepted(&stream, "192.0.2.1:9".parse().unwrap());
        assert_eq!(congestion_control(&stream), system_default);
    }
}
