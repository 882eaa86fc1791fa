//! Determines whether an append was in flight when the node was killed: its unanswered produce
//! requests, and their batches in the log.
//!
//! ```text
//! a batch of format 2:  0 base offset  8 length  16 magic=2  17 CRC  43 producer id  53 base sequence  57 count
//! ```

use std::collections::BTreeSet;
use std::path::Path;

const HEADER: usize = 61;

/// Unique id of a batch: producer id, base sequence, CRC.
type BatchId = ([u8; 8], [u8; 4], [u8; 4]);

/// Evidence left by one kill.
#[derive(Debug, Default, Clone, Copy)]
pub struct Kill {
    /// Number of produce requests that were completely sent to the node and never answered.
    pub unanswered: usize,
    /// Number of their batches that are in the log anyway.
    pub logged: usize,
    /// Number of logs that end within a batch.
    pub torn: usize,
}

/// Examines the unanswered requests and the data folder of a killed node.
pub fn of(unanswered: &[Vec<u8>], data: &Path, topic: &str) -> Kill {
    let sent: BTreeSet<BatchId> = unanswered
        .iter()
        .flat_map(|frame| batches_within(frame))
        .collect();
    let mut there = BTreeSet::new();
    let mut torn = 0;
    let folders = std::fs::read_dir(data)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    for folder in folders.filter(|path| path.is_dir() && is_of(path, topic)) {
        let files = std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        for file in files.filter(|path| path.extension().is_some_and(|ending| ending == "log")) {
            let content = std::fs::read(file).unwrap();
            let (batches, end) = batches_of(&content);
            there.extend(batches);
            torn += usize::from(end < content.len());
        }
    }
    Kill {
        unanswered: unanswered.len(),
        logged: sent.intersection(&there).count(),
        torn,
    }
}

fn is_of(path: &Path, topic: &str) -> bool {
    let name = path.file_name().unwrap().to_string_lossy();
    name.rsplit_once('-')
        .is_some_and(|(of, partition)| of == topic && partition.parse::<u32>().is_ok())
}

fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().unwrap()
}

/// Returns the length of the batch at the start of `bytes`, or `None` if it is incomplete.
fn batch_len(bytes: &[u8]) -> Option<usize> {
    if bytes.len() < HEADER || bytes[16] != 2 {
        return None;
    }
    let len = 12 + usize::try_from(i32::from_be_bytes(array(bytes, 8))).ok()?;
    (HEADER..=bytes.len()).contains(&len).then_some(len)
}

fn id(batch: &[u8]) -> BatchId {
    (array(batch, 43), array(batch, 53), array(batch, 17))
}

/// Returns the batches of a log and their total length.
fn batches_of(log: &[u8]) -> (Vec<BatchId>, usize) {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(len) = batch_len(&log[at..]) {
        found.push(id(&log[at..]));
        at += len;
    }
    (found, at)
}

/// Finds the batches in a request. They start with offset 0, which distinguishes them from other
/// bytes that look like a batch.
fn batches_within(frame: &[u8]) -> Vec<BatchId> {
    let mut found = Vec::new();
    let mut at = 0;
    while at + HEADER <= frame.len() {
        match batch_len(&frame[at..]).filter(|_| frame[at..at + 8] == [0; 8]) {
            Some(len) => {
                found.push(id(&frame[at..]));
                at += len;
            }
            None => at += 1,
        }
    }
    found
}
