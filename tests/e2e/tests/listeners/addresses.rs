//! Limits of connections per address on the HTTP and PostgreSQL listeners.

use crate::listeners::TIMEOUT;
use millstream_e2e::{Node, eventually, run_program};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

pub const HEALTH: &[u8] = b"GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
const STARTUP: &[u8] = b"\0\0\0\x10\0\x03\0\0user\0a\0\0";
const READY_FOR_QUERY: &str = "Z\0\0\0\x05I";

/// Sends a request on a new connection, and reads until the response has `end` or the connection is
/// closed.
pub fn ask(address: &str, request: &[u8], end: &str) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The node may have closed the connection already.
    let _ = stream.write_all(request);
    let mut buffer = [0; 4096];
    while !response.contains(end)
        && let Ok(count @ 1..) = stream.read(&mut buffer)
    {
        response += &String::from_utf8_lossy(&buffer[..count]);
    }
    (stream, response)
}

fn served(address: &str, request: &[u8], end: &str) -> TcpStream {
    eventually("a connection is served", TIMEOUT, || {
        Some(ask(address, request, end))
            .filter(|(_, response)| response.contains(end))
            .map(|(stream, _)| stream)
    })
}

#[test]
fn one_address_cannot_take_all_connections() {
    let node = Node::start(&[
        "http.max.connections.per.ip=3",
        "postgres.max.connections.per.ip=1",
    ]);
    let held = [(); 3].map(|()| served(&node.http, HEALTH, "ok\n"));
    assert_eq!(ask(&node.http, HEALTH, "ok\n").1, "");
    let other = [
        "-sS",
        "--noproxy",
        "*",
        "--interface",
        "127.0.0.2",
        &format!("http://{}/healthz", node.http),
    ];
    assert_eq!(run_program(Command::new("curl").args(other), ""), "ok\n");
    drop(held);
    served(&node.http, HEALTH, "ok\n");

    let session = served(&node.postgres, STARTUP, READY_FOR_QUERY);
    assert!(
        ask(&node.postgres, STARTUP, READY_FOR_QUERY)
            .1
            .contains("raise postgres.max.connections.per.ip")
    );
    let silent = [(); 8].map(|()| TcpStream::connect(&node.postgres).unwrap());
    assert_eq!(ask(&node.postgres, STARTUP, READY_FOR_QUERY).1, "");
    drop((session, silent));
    served(&node.postgres, STARTUP, READY_FOR_QUERY);
    assert!(node.log().contains("raise http.max.connections.per.ip"));
}
