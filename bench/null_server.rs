//! A broker that does nothing: it responds immediately to measure.py's probe and to Kafka's Java
//! producer. A run against it measures only the client, thread wake-ups and loopback. With FOLDER,
//! it writes the produced batches to one file per partition, which is the minimum work of a broker.
//!
//! `null_server PORT [FOLDER]` listens on 127.0.0.1. Requests: ApiVersions 0 (newer versions get an
//! error with the supported versions), Metadata 4, CreateTopics 4, InitProducerId 0, Produce 7,
//! Fetch 4 of a topic's only partition.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const CREATE_TOPICS: i16 = 19;
const INIT_PRODUCER_ID: i16 = 22;
/// Supported API keys, each with its only supported version.
const APIS: [(i16, i16); 6] = [
    (PRODUCE, 7),
    (FETCH, 4),
    (METADATA, 4),
    (API_VERSIONS, 0),
    (CREATE_TOPICS, 4),
    (INIT_PRODUCER_ID, 0),
];
const UNSUPPORTED_VERSION: i16 = 35;
/// Size of the read buffer. It holds a producer's largest request and the start of the following
/// requests.
const BUFFER_BYTES: usize = 8 << 20;

/// Batches of a single-partition topic, indexed by offset, and a condition variable for waiting
/// fetches.
#[derive(Default)]
struct Produced {
    batches: Mutex<Vec<Vec<u8>>>,
    more: Condvar,
    /// Partition count of the newest topic.
    partitions: AtomicI32,
    /// Folder for the records. `files` has one file per partition of the newest topic.
    folder: Option<PathBuf>,
    files: Mutex<Vec<File>>,
}

impl Produced {
    fn made(&self, partitions: i32) {
        self.partitions.store(partitions, Ordering::Relaxed);
        if let Some(folder) = &self.folder {
            let file = |partition: i32| File::create(folder.join(partition.to_string())).unwrap();
            *self.files.lock().unwrap() = (0..partitions).map(file).collect();
        }
    }
}

/// Unread bytes of a request.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len);
        self.0 = rest;
        taken
    }

    fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.take(2).try_into().unwrap())
    }

    fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap())
    }

    fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.take(8).try_into().unwrap())
    }

    /// Reads a length-prefixed string. Null is read as empty.
    fn text(&mut self) -> &'a [u8] {
        let len = self.i16().max(0) as usize;
        self.take(len)
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend((text.len() as i16).to_be_bytes());
    out.extend(text);
}

fn put_i32s(out: &mut Vec<u8>, values: &[i32]) {
    values
        .iter()
        .for_each(|value| out.extend(value.to_be_bytes()));
}

fn api_versions(version: i16) -> Vec<u8> {
    let mut out = if version == 0 { 0 } else { UNSUPPORTED_VERSION }
        .to_be_bytes()
        .to_vec();
    put_i32s(&mut out, &[APIS.len() as i32]);
    APIS.iter().for_each(|(api, only)| {
        out.extend(
            [api, only, only]
                .map(|number| number.to_be_bytes())
                .concat(),
        )
    });
    out
}

fn producer_id() -> Vec<u8> {
    let mut out = vec![0; 6];
    out.extend(1i64.to_be_bytes());
    out.extend(0i16.to_be_bytes());
    out
}

fn metadata(body: &mut Fields<'_>, port: u16, partitions: i32) -> Vec<u8> {
    let topics: Vec<&[u8]> = (0..body.i32()).map(|_| body.text()).collect();
    let mut out = Vec::new();
    // Throttle time 0, and one broker with id 1.
    put_i32s(&mut out, &[0, 1, 1]);
    put_text(&mut out, b"127.0.0.1");
    put_i32s(&mut out, &[i32::from(port)]);
    out.extend((-1i16).to_be_bytes());
    put_text(&mut out, b"null");
    // The controller is 1.
    put_i32s(&mut out, &[1, topics.len() as i32]);
    for topic in topics {
        out.extend(0i16.to_be_bytes());
        put_text(&mut out, topic);
        out.push(0);
        put_i32s(&mut out, &[partitions]);
        for partition in 0..partitions {
            out.extend(0i16.to_be_bytes());
            // Broker 1 is the leader, the only replica and the only member of the ISR.
            put_i32s(&mut out, &[partition, 1, 1, 1, 1, 1]);
        }
    }
    out
}

fn created(body: &mut Fields<'_>, kept: &Produced) -> Vec<u8> {
    body.i32();
    let topic = body.text();
    kept.made(body.i32());
    let mut out = Vec::new();
    put_i32s(&mut out, &[0, 1]);
    put_text(&mut out, topic);
    out.extend(0i16.to_be_bytes());
    out.extend((-1i16).to_be_bytes());
    out
}

fn produced(body: &mut Fields<'_>, kept: &Produced) -> Vec<u8> {
    body.text();
    body.i16();
    body.i32();
    let topics = body.i32();
    let mut out = Vec::new();
    put_i32s(&mut out, &[topics]);
    for _ in 0..topics {
        put_text(&mut out, body.text());
        let partitions = body.i32();
        put_i32s(&mut out, &[partitions]);
        for _ in 0..partitions {
            let partition = body.i32();
            put_i32s(&mut out, &[partition]);
            let len = body.i32() as usize;
            let offset = keep(partition, body.take(len), kept);
            out.extend(0i16.to_be_bytes());
            [offset, -1, 0]
                .iter()
                .for_each(|value| out.extend(value.to_be_bytes()));
        }
    }
    put_i32s(&mut out, &[0]);
    out
}

/// Handles a produced batch and returns the offset for the response.
fn keep(partition: i32, batch: &[u8], kept: &Produced) -> i64 {
    if kept.folder.is_some() {
        kept.files.lock().unwrap()[partition as usize]
            .write_all(batch)
            .unwrap();
        return 0;
    }
    if kept.partitions.load(Ordering::Relaxed) > 1 {
        return 0;
    }
    let mut batch = batch.to_vec();
    let mut batches = kept.batches.lock().unwrap();
    let offset = batches.len() as i64;
    batch[..8].copy_from_slice(&offset.to_be_bytes());
    batches.push(batch);
    kept.more.notify_all();
    offset
}

fn fetched(body: &mut Fields<'_>, kept: &Produced) -> Vec<u8> {
    body.i32();
    let wait = Duration::from_millis(body.i32().max(0) as u64);
    // Skip min bytes, max bytes, isolation level and topic count.
    body.take(13);
    let topic = body.text();
    // Skip partition count and partition index.
    body.take(8);
    let from = body.i64() as usize;
    let batches = kept.batches.lock().unwrap();
    let (batches, _) = kept
        .more
        .wait_timeout_while(batches, wait, |batches| batches.len() <= from)
        .unwrap();
    let records = batches.get(from..).unwrap_or_default().concat();
    let end = batches.len() as i64;
    drop(batches);
    let mut out = Vec::new();
    put_i32s(&mut out, &[0, 1]);
    put_text(&mut out, topic);
    put_i32s(&mut out, &[1, 0]);
    out.extend(0i16.to_be_bytes());
    [end, end]
        .iter()
        .for_each(|value| out.extend(value.to_be_bytes()));
    put_i32s(&mut out, &[0, records.len() as i32]);
    out.extend(records);
    out
}

fn serve(mut stream: TcpStream, port: u16, kept: &Produced) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut filled = 0;
    loop {
        // One read usually returns a whole request, as in a real broker.
        while filled < 4 || filled < 4 + Fields(&buffer).i32() as usize {
            match stream.read(&mut buffer[filled..])? {
                0 => return Ok(()),
                read => filled += read,
            }
        }
        let len = 4 + Fields(&buffer).i32() as usize;
        let mut body = Fields(&buffer[4..len]);
        let api = body.i16();
        let version = body.i16();
        let correlation_id = body.i32();
        body.text();
        let answer = match (api, version) {
            (PRODUCE, 7) => produced(&mut body, kept),
            (FETCH, 4) => fetched(&mut body, kept),
            (METADATA, 4) => metadata(&mut body, port, kept.partitions.load(Ordering::Relaxed)),
            (API_VERSIONS, version) => api_versions(version),
            (CREATE_TOPICS, 4) => created(&mut body, kept),
            (INIT_PRODUCER_ID, 0) => producer_id(),
            _ => {
                return Err(io::Error::other(format!(
                    "API {api} version {version} is not answered here"
                )));
            }
        };
        buffer.copy_within(len..filled, 0);
        filled -= len;
        let mut frame = ((answer.len() + 4) as i32).to_be_bytes().to_vec();
        frame.extend(correlation_id.to_be_bytes());
        frame.extend(answer);
        stream.write_all(&frame)?;
    }
}

fn main() -> io::Result<()> {
    let mut args = std::env::args().skip(1);
    let port: u16 = args
        .next()
        .and_then(|port| port.parse().ok())
        .ok_or(io::ErrorKind::InvalidInput)?;
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let kept = Arc::new(Produced {
        folder: args.next().map(PathBuf::from),
        ..Produced::default()
    });
    for stream in listener.incoming() {
        let stream = stream?;
        let kept = kept.clone();
        std::thread::spawn(move || {
            if let Err(error) = serve(stream, port, &kept) {
                eprintln!("null_server: {error}");
            }
        });
    }
    Ok(())
}
