//! The records of the inputs in temporary files, so that all nodes get the same ones.

use millstream_command::Error;
use millstream_command::http::{Client, segment};
use reqwest::{Method, RequestBuilder};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Lines, Seek, Write};

/// Maximum size of the keys, values and headers of all inputs.
const BYTES_MAX: usize = 1 << 30;

pub struct History {
    /// Tables come first, so that a join finds their rows.
    pub inputs: Vec<Input>,
}

pub struct Input {
    pub topic: String,
    pub is_whole: bool,
    pub records: u64,
    /// One [`Record`] per line.
    pub file: File,
}

/// A record, as the API returns and takes it.
#[derive(Serialize, Deserialize)]
pub struct Record {
    partition: i32,
    timestamp: i64,
    pub key: Box<RawValue>,
    pub value: Box<RawValue>,
    pub headers: Vec<(String, Box<RawValue>)>,
}

impl Record {
    pub fn parse(line: &[u8]) -> Result<Self, Error> {
        serde_json::from_slice(line)
            .map_err(|error| Error::Node(format!("a record has another form: {error}")))
    }

    fn bytes(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| name.len() + value.get().len());
        self.key.get().len() + self.value.get().len() + headers.sum::<usize>()
    }
}

impl History {
    /// Copies each topic from `since` on, or whole if its entry is true.
    pub async fn copy(
        cluster: &Client,
        topics: BTreeMap<String, bool>,
        since: &str,
    ) -> Result<Self, Error> {
        let mut inputs = Vec::new();
        let mut bytes = 0;
        for (topic, is_whole) in topics {
            let query = if is_whole {
                String::new()
            } else {
                format!("?since={}", segment(since))
            };
            let path = format!("/v1/topics/{}/records{query}", segment(&topic));
            let file = tempfile::tempfile()?;
            let mut writer = BufWriter::new(&file);
            let mut records = 0;
            let copy = |line: &[u8]| {
                let record = Record::parse(line)?;
                bytes += record.bytes();
                if bytes > BYTES_MAX {
                    let advice = if is_whole {
                        "it is a table, which a preview needs whole"
                    } else {
                        "choose a later start with --since"
                    };
                    return Err(Error::Local(format!(
                        "the inputs since {since} exceed the 1 GiB of a preview, at topic/{topic}: {advice}"
                    )));
                }
                records += 1;
                serde_json::to_writer(&mut writer, &record).map_err(std::io::Error::from)?;
                Ok(writeln!(writer)?)
            };
            each_line(cluster, cluster.request(Method::GET, &path), copy).await?;
            writer.flush()?;
            drop(writer);
            inputs.push(Input {
                topic,
                is_whole,
                records,
                file,
            });
        }
        inputs.sort_by_key(|input| !input.is_whole);
        Ok(Self { inputs })
    }
}

/// Returns the lines of a file from its start.
pub fn lines(mut file: &File) -> Result<Lines<BufReader<&File>>, Error> {
    file.rewind()?;
    Ok(BufReader::new(file).lines())
}

/// Passes the JSON lines of a response to `visit`. The last one can be the error that has ended it.
pub async fn each_line(
    client: &Client,
    request: RequestBuilder,
    mut visit: impl FnMut(&[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut response = client.send(request).await?;
    let cut_off = |error| Error::Unavailable(format!("the node's answer was cut off: {error}"));
    let mut unread = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(cut_off)? {
        unread.extend_from_slice(&chunk);
        let last = unread.iter().rposition(|byte| *byte == b'\n');
        let rest = unread.split_off(last.map_or(0, |last| last + 1));
        for line in unread.split_inclusive(|byte| *byte == b'\n') {
            if line.starts_with(br#"{"error":{"#) {
                let answer: Value = serde_json::from_slice(line).unwrap_or_default();
                if let Some(message) = answer["error"]["message"].as_str()
                    && answer["error"]["kind"].is_string()
                {
                    return Err(Error::Node(message.to_owned()));
                }
            }
            visit(line.trim_ascii_end())?;
        }
        unread = rest;
    }
    Ok(())
}
