//! Shared parts of the tests with invalid input: a raw connection for Kafka frames, and
//! observations of a node from outside.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use millstream_e2e::{Node, Record};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Timeout for any operation. Generous because the machine is shared.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// API keys.
pub mod api {
    pub const PRODUCE: i16 = 0;
    pub const FETCH: i16 = 1;
    pub const LIST_OFFSETS: i16 = 2;
    pub const METADATA: i16 = 3;
    pub const OFFSET_COMMIT: i16 = 8;
    pub const OFFSET_FETCH: i16 = 9;
    pub const FIND_COORDINATOR: i16 = 10;
    pub const JOIN_GROUP: i16 = 11;
    pub const API_VERSIONS: i16 = 18;
    pub const CREATE_TOPICS: i16 = 19;
    pub const DELETE_RECORDS: i16 = 21;
    pub const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
}

/// Encoder for the fields of a request or response.
#[derive(Debug, Default, Clone)]
pub struct Body(pub Vec<u8>);

impl Body {
    pub fn i8(mut self, value: i8) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub fn i16(mut self, value: i16) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub fn i32(mut self, value: i32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub fn i64(mut self, value: i64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub fn text(self, value: &str) -> Self {
        self.i16(i16::try_from(value.len()).unwrap())
            .raw(value.as_bytes())
    }

    pub fn bytes(self, value: &[u8]) -> Self {
        self.i32(i32::try_from(value.len()).unwrap()).raw(value)
    }

    pub fn raw(mut self, value: &[u8]) -> Self {
        self.0.extend(value);
        self
    }
}

/// Decoder for the fields of a response.
#[derive(Debug)]
pub struct Answer(Vec<u8>, usize);

impl Answer {
    fn take(&mut self, count: usize) -> &[u8] {
        self.1 += count;
        &self.0[self.1 - count..self.1]
    }

    pub fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.take(2).try_into().unwrap())
    }

    pub fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap())
    }

    pub fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.take(8).try_into().unwrap())
    }

    /// Reads a string. Null becomes an empty string.
    pub fn text(&mut self) -> String {
        let len = usize::try_from(self.i16()).unwrap_or(0);
        String::from_utf8(self.take(len).to_vec()).unwrap()
    }
}

/// Returns the header and body of a request, without the length prefix.
pub fn request(api: i16, version: i16, body: &Body) -> Vec<u8> {
    Body::default()
        .i16(api)
        .i16(version)
        .i32(7)
        .text("hostile")
        .raw(&body.0)
        .0
}

/// A raw connection to the Kafka listener.
pub struct Connection(TcpStream);

impl Connection {
    pub fn open(node: &Node) -> Self {
        let stream = TcpStream::connect(&node.kafka).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        Self(stream)
    }

    /// Sends raw bytes. The node may have closed the connection already.
    pub fn raw(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes);
    }

    /// Sends a frame with a correct length prefix.
    pub fn frame(&mut self, frame: &[u8]) {
        self.raw(&Body::default().bytes(frame).0);
    }

    /// Sends a request and returns its response after the correlation id.
    pub fn ask(&mut self, api: i16, version: i16, body: &Body) -> Answer {
        self.frame(&request(api, version, body));
        self.answer()
    }

    pub fn answer(&mut self) -> Answer {
        let mut len = [0; 4];
        self.0
            .read_exact(&mut len)
            .expect("an answer, not a closed connection");
        let mut frame = vec![0; u32::from_be_bytes(len) as usize];
        self.0.read_exact(&mut frame).unwrap();
        let mut answer = Answer(frame, 0);
        assert_eq!(answer.i32(), 7, "the correlation id");
        answer
    }

    /// Waits until the node closes the connection, and returns everything it sent before.
    pub fn closed(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        match self.0.read_to_end(&mut rest) {
            Ok(_) => rest,
            // The system resets a connection with unread data.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => rest,
            Err(error) => panic!("the connection is not closed: {error}"),
        }
    }

    /// Closes the sending direction of the connection.
    pub fn end_writing(&self) {
        self.0.shutdown(std::net::Shutdown::Write).unwrap();
    }
}

/// Returns the resident memory of the node's process in bytes.
pub fn resident_bytes(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .unwrap();
    line.split_whitespace()
        .nth(1)
        .unwrap()
        .parse::<u64>()
        .unwrap()
        * 1024
}

/// Parses JSON lines.
pub fn rows(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Asserts that `text` contains all `parts`.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

/// Runs a command that must fail with this exit code and an error that contains all `parts`.
#[track_caller]
pub fn assert_refused(node: &Node, args: &[&str], code: i32, parts: &[&str]) {
    let output = node.run(args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
    assert!(error.starts_with("error: "), "{error}");
    assert_contains(&error, parts);
}

/// Sends a POST request and returns the status and body of the response.
pub fn post(
    node: &Node,
    path: &str,
    headers: &[(&str, &str)],
    body: impl Into<Vec<u8>>,
) -> (u16, String) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut request = reqwest::Client::new()
        .post(format!("http://{}{path}", node.http))
        .body(body.into());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    runtime.block_on(async {
        let answer = request.send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    })
}

/// Waits until `wanted` accepts the row of a deployment, and returns the row. `command` is
/// `functions`, `streams`, `connectors` or `rules`.
pub fn deployment(
    node: &Node,
    command: &str,
    name: &str,
    wanted: impl Fn(&Value) -> bool,
) -> Value {
    let mut last = Value::Null;
    // A guest with an endless loop needs 2 s of CPU time at low priority, which takes minutes on a
    // busy machine.
    for _ in 0..3_000 {
        let listed = rows(&node.ok(&[command, "list", "-o", "json"]));
        last = listed
            .into_iter()
            .find(|row| row["name"] == name)
            .unwrap_or_default();
        if wanted(&last) {
            return last;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!(
        "{command} {name} does not become what is awaited, but is {last}\nthe node's log:\n{}",
        node.log()
    )
}

/// Waits until a deployment has failed, and checks its error.
#[track_caller]
pub fn fails_with(node: &Node, command: &str, name: &str, parts: &[&str]) {
    let row = deployment(node, command, name, |row| row["state"] == "failed");
    assert_contains(row["error"].as_str().unwrap_or_default(), parts);
}

/// Writes a file into the folder of the test.
pub fn file(node: &Node, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = node.folder().join(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Returns a Produce request (version 8) with acks=all for one partition.
pub fn produce(topic: &str, partition: i32, records: &[u8]) -> Body {
    Body::default()
        .i16(-1)
        .i16(-1)
        .i32(30_000)
        .i32(1)
        .text(topic)
        .i32(1)
        .i32(partition)
        .bytes(records)
}

/// Returns the error code, offset and error message of a Produce response.
pub fn produced(answer: &mut Answer) -> (i16, i64, String) {
    assert_eq!(answer.i32(), 1, "one topic");
    answer.text();
    assert_eq!(answer.i32(), 1, "one partition");
    answer.i32();
    let code = answer.i16();
    let offset = answer.i64();
    // Log append time and log start offset.
    let _ = (answer.i64(), answer.i64());
    for _ in 0..answer.i32() {
        let _ = (answer.i32(), answer.text());
    }
    (code, offset, answer.text())
}

/// Returns records for partition 0 with this value, in the format of the client programs. Their
/// timestamp is the current time, because retention deletes old records.
pub fn records(count: usize, value: &str) -> Vec<Record> {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    let timestamp = u64::try_from(now.as_millis()).unwrap();
    let value = STANDARD.encode(value);
    let one = || json!({"partition": 0, "key": null, "value": value, "headers": [], "timestamp": timestamp});
    (0..count).map(|_| one()).collect()
}
