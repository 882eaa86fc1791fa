//! An HTTP server for guests.

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Barrier, Mutex};

/// Bodies for `/ordered`: a key and its version.
pub const VERSIONS: [&str; 5] = ["a1", "a2", "b1", "a3", "b2"];

/// Starts the server and returns its origin. It answers the body `missing` with 404, `down` and
/// `paused` with 503, `silent` never, and `gzip N` with N packed bytes. Otherwise it answers:
///
/// - `/echo` with the body;
/// - `/three` with the body, but only when three such requests wait;
/// - `/ordered` with the body; the first request of a key gets 503, and one out of order 409;
/// - `/headers` with the authorization, and whether there is an idempotency key;
/// - `/items?after=N` with pages of the numbers 1 to 3.
pub fn start() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let three = Arc::new(Barrier::new(3));
    let versions = Arc::new(Versions::default());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let three = three.clone();
            let versions = versions.clone();
            std::thread::spawn(move || answer(&stream, &three, &versions));
        }
    });
    origin
}

/// Latest version of each key that has had a request.
type Versions = Mutex<BTreeMap<u8, u8>>;

fn ordered(versions: &Versions, key: u8, version: u8) -> &'static str {
    let mut versions = versions.lock().unwrap();
    let (latest, status) = match versions.get(&key).copied() {
        None => (b'0', "503 Service Unavailable"),
        Some(latest) if version == latest + 1 => (version, "200 OK"),
        Some(latest) => (latest, "409 Conflict"),
    };
    versions.insert(key, latest);
    status
}

fn answer(mut stream: &TcpStream, three: &Barrier, versions: &Versions) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let headers: BTreeMap<&str, &str> = head
        .iter()
        .filter_map(|line| line.split_once(": "))
        .collect();
    let length: u64 = headers.get("content-length").unwrap_or(&"0").parse().ok()?;
    let body = std::io::read_to_string(reader.by_ref().take(length)).ok()?;
    let path = head.first()?.split(' ').nth(1)?;
    let status = match (path, body.as_bytes()) {
        (_, b"missing") => "404 Not Found",
        (_, b"down") => "503 Service Unavailable",
        (_, b"paused") => "503 Service Unavailable\r\nretry-after: 60",
        (_, b"silent") => return reader.fill_buf().ok().map(drop),
        _ if body.starts_with("gzip") => "200 OK\r\ncontent-encoding: gzip",
        ("/ordered", &[key, version]) => ordered(versions, key, version),
        _ => "200 OK",
    };
    let body = match path {
        "/three" => {
            three.wait();
            body
        }
        "/headers" => json!([
            headers.get("authorization"),
            headers.contains_key("idempotency-key")
        ])
        .to_string(),
        "/items?after=0" => json!({"items": [1, 2], "next": 2}).to_string(),
        "/items?after=2" => json!({"items": [3], "next": 3}).to_string(),
        "/items?after=3" => json!({"items": [], "next": 3}).to_string(),
        _ => body,
    };
    let body = match body.strip_prefix("gzip ") {
        Some(bytes) => {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(&vec![b'z'; bytes.parse().ok()?]).ok()?;
            packed.finish().ok()?
        }
        None => body.into_bytes(),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.into_bytes(), body].concat()).ok()
}
