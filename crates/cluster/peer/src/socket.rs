//! Socket options of connections between nodes.

use millstream_runtime::{ListenSocket, Socket};
use rustix::net::sockopt;
use std::time::Duration;

/// Time after which the kernel gives up a connection whose peer acknowledges nothing. A stopped
/// process still acknowledges, so this finds dead machines and cut links, not slow answers.
const UNREACHABLE_MS: u32 = 3_000;
const KEEPALIVE: Duration = Duration::from_secs(1);
const KEEPALIVE_PROBES: u32 = 3;

/// Sets the socket options. Errors are ignored, because they only delay the detection of a dead
/// peer.
pub fn configure(socket: &Socket) {
    let Socket::Tcp(stream) = socket else { return };
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE);
    let _ = sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES);
    let _ = millstream_os::set_tcp_user_timeout(stream, UNREACHABLE_MS);
}

/// Gives the connections of a listener on loopback a congestion control without pacing timers,
/// which cost more there than sending does. An error is ignored, because it only costs CPU time.
pub fn disable_pacing(listener: &ListenSocket) {
    if let ListenSocket::Tcp(listener) = listener {
        let _ = millstream_os::set_tcp_congestion(listener, "reno");
    }
}
