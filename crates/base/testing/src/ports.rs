//! Ports for servers whose address is needed before they start, or must outlast a restart. All other
//! servers bind port 0.
//!
//! A process claims a *block* of ports by binding the UDP port with the block's first number, and
//! holds it until it ends. No two processes can hold one block, whichever user or runner has started
//! them. Within a block, ports come from a counter, so that none is given out twice.

use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Below the ephemeral ports, so that no connection takes the port of a stopped server.
const PORTS: Range<u16> = 20_000..32_000;
const BLOCK_PORTS: u16 = 50;

/// Returns a TCP port that no other test gets until this process ends.
#[must_use]
pub fn own_port() -> u16 {
    static REMAINING: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut remaining = REMAINING.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match remaining.next() {
            Some(port) => return port,
            None => *remaining = own_ports(),
        }
    }
}

/// Returns [`own_port`] as an address on 127.0.0.1.
#[must_use]
pub fn own_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, own_port()).into()
}

/// Claims a whole block, for a program that starts servers itself.
#[must_use]
pub fn own_ports() -> Range<u16> {
    let starts = PORTS.step_by(BLOCK_PORTS.into());
    let count = starts.len();
    // Each process starts elsewhere, so that a block is rarely used again at once.
    let rotated = starts.cycle().skip(std::process::id() as usize % count);
    let block = rotated.take(count).find_map(claim);
    block.expect("the running tests leave a block of ports free")
}

fn claim(start: u16) -> Option<Range<u16>> {
    let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, start)).ok()?;
    let block = start..start + BLOCK_PORTS;
    // Programs other than tests know no blocks. The probe must not bind the port: a process that
    // another thread starts would hold a copy of that socket until `exec`.
    let listens = |port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok();
    if block.clone().any(listens) {
        return None;
    }
    std::mem::forget(claim);
    Some(block)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_port_is_given_out_twice() {
        let count = 2 * BLOCK_PORTS + 1;
        let ports = BTreeSet::from_iter((0..count).map(|_| own_port()).chain(own_ports()));
        assert_eq!(ports.len(), usize::from(count + BLOCK_PORTS));
    }

    #[test]
    fn a_block_with_a_foreign_listener_is_not_claimed() {
        let start = own_ports().start + 1;
        let _listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, start + 1)).unwrap();
        assert_eq!(claim(start), None);
    }
}
