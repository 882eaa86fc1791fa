//! Steps for the objects of a bucket before format 5, the format of release 0.4.
//!
//! Up to format 3, a manifest is a list of *flat* segments. Such a segment has no `.meta`, but a
//! `.chunks`, and Kafka's own files. Its objects are named `<base>-<id>`, without its end. They stay
//! as they are, and its entry in a converted manifest says so.

use crc_fast::{CrcAlgorithm, checksum};
use serde::Deserialize;
use serde_json::{Value, json};

/// Start of a `.chunks`: its magic bytes, version 1, and two spare bytes.
const CHUNKS_START: &[u8] = b"MSCI\0\x01\0\0";

#[derive(Deserialize)]
struct Segment {
    id: String,
    base: i64,
    end: i64,
    max_timestamp: i64,
    #[serde(default)]
    min_timestamps: Vec<(i64, i64)>,
    records: u64,
    uploaded: i64,
    objects: Objects,
}

#[derive(Deserialize)]
struct Objects {
    log: Object,
    chunks: Object,
    #[serde(default)]
    txnindex: Object,
    #[serde(default)]
    snapshot: Object,
}

#[derive(Default, Deserialize)]
struct Object {
    name: String,
    bytes: u64,
    crc32c: u32,
}

/// Converts a manifest, page or checkpoint of the formats 1 to 4. A checkpoint keeps the number of
/// its format, and its metadata records.
///
/// # Errors
/// The object is malformed.
pub fn object(content: &[u8]) -> serde_json::Result<Value> {
    let mut object: serde_json::Map<String, Value> = serde_json::from_slice(content)?;
    if object.contains_key("records") {
        // At first, the id of the cluster stood for the owner.
        if let Some(cluster) = object.remove("cluster") {
            object.insert("owner".to_owned(), cluster);
        }
        object.entry("old").or_insert(json!([]));
        return Ok(object.into());
    }
    let segments = object.remove("segments");
    let mut object = Value::from(object);
    object["format"] = json!(5);
    if let Some(segments) = segments {
        add_entries(&mut object, &Vec::deserialize(segments)?);
    }
    Ok(object)
}

/// Returns the `.meta` of a flat segment from its `.chunks` and `.txnindex`, without the producer
/// snapshot. Each chunk gets the segment's `min_timestamp`. Returns `None` if `chunks` is damaged.
#[must_use]
pub fn meta(chunks: &[u8], aborted: &[u8], min_timestamp: i64) -> Option<Vec<u8>> {
    let (body, sum) = chunks.split_last_chunk()?;
    let (count, entries) = body.strip_prefix(CHUNKS_START)?.split_first_chunk()?;
    let (entries, rest) = entries.as_chunks::<32>();
    let is_whole = rest.is_empty() && entries.len() == u32::from_be_bytes(*count) as usize;
    let mut meta = [*count, u32::try_from(aborted.len()).ok()?.to_be_bytes()].concat();
    for entry in entries {
        // First offset i64 | position u64 | bytes u32 | largest timestamp i64 | CRC-32C u32
        let min_timestamp = min_timestamp.to_be_bytes();
        meta.extend([&entry[..8], &entry[16..20], &min_timestamp, &entry[20..]].concat());
    }
    meta.extend(aborted);
    meta.extend(crc32c(&meta)?);
    (is_whole && crc32c(body)? == *sum).then_some(meta)
}

fn add_entries(manifest: &mut Value, segments: &[Segment]) {
    let log_start = manifest["log_start"].as_i64().unwrap_or_default();
    let mut entries = Vec::new();
    let mut live = Vec::new();
    for (index, segment) in segments.iter().enumerate() {
        // Replicas roll at different offsets, so flat segments can overlap. Entries must not.
        let next = segments.get(index + 1);
        let end = next.map_or(segment.end, |next| next.base.min(segment.end));
        entries.push(entry(segment, end));
        live.extend((end > log_start).then_some(index));
    }
    let sizes = live.iter().map(|index| segments[*index].objects.log.bytes);
    manifest["live"] = json!({
        "segments": live.len(),
        "bytes": sizes.sum::<u64>(),
        "oldest": live.first().map(|index| &entries[*index]),
    });
    manifest["entries"] = entries.into();
    manifest["swept_to"] = json!(0);
    manifest["vacant_to"] = json!(manifest["vacant_to"].as_i64().unwrap_or_default());
}

/// Returns the entry for the records of a segment below `end`.
fn entry(segment: &Segment, end: i64) -> Value {
    let objects = &segment.objects;
    let min_timestamp = segment.min_timestamps.iter().map(|(_, time)| *time).min();
    json!({
        "id": segment.id,
        "base": segment.base,
        "end": end,
        "is_backup": objects.log.name.starts_with("backup/"),
        "segments": 1,
        "records": segment.records.min(end.abs_diff(segment.base)),
        "bytes": objects.log.bytes,
        "index_bytes": objects.chunks.bytes,
        "crc32c": objects.log.crc32c,
        "min_timestamp": min_timestamp.unwrap_or(i64::MIN),
        "max_timestamp": segment.max_timestamp,
        "uploaded": segment.uploaded,
        "is_undated": segment.max_timestamp < 0 && segment.records > 0,
        // Only the `.txnindex` knows where its transactions begin.
        "aborts_from": (objects.txnindex.bytes > 0).then_some(0),
        "has_snapshot": objects.snapshot.bytes > 0 && end == segment.end,
        "flat": {"aborts_bytes": objects.txnindex.bytes, "aborts_crc32c": objects.txnindex.crc32c},
    })
}

fn crc32c(bytes: &[u8]) -> Option<[u8; 4]> {
    let sum = u32::try_from(checksum(CrcAlgorithm::Crc32Iscsi, bytes));
    sum.ok().map(u32::to_be_bytes)
}
