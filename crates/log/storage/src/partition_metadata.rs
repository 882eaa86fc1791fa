//! Kafka's `partition.metadata`: the topic id of a folder.
//!
//! ```text
//! version: 0
//! topic_id: KIi5gVZMTOuxI9qTbIoNWA
//! ```

use crate::error::Error;
use bytes::Bytes;
use millstream_runtime::{Disk, OpenMode};
use millstream_types::TopicId;
use std::path::Path;

pub const NAME: &str = "partition.metadata";

/// Expected state of the file before it is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataState {
    /// The file does not exist.
    New,
    /// The file exists, but a power failure may have removed its content. In that case no other
    /// file of the folder was synced.
    MaybeTorn,
    /// The file exists and is complete.
    Complete,
}

/// Checks that `folder` belongs to `topic`, or writes the topic id if the folder has none. Call
/// [`sync`] to sync the file.
pub async fn check_or_write(
    disk: &dyn Disk,
    folder: &Path,
    topic: TopicId,
    state: MetadataState,
) -> Result<(), Error> {
    let path = folder.join(NAME);
    if state == MetadataState::New {
        return write(disk, &path, topic).await;
    }
    let content = disk.read(&path).await.map_err(Error::io("read", &path))?;
    if content.is_empty() {
        // The disk was full when the partition was created, so the file has a name but no content.
        return write(disk, &path, topic).await;
    }
    match parse(&content) {
        Ok(found) if found == topic => Ok(()),
        Ok(found) => Err(Error::WrongTopic {
            path: folder.to_owned(),
            found,
            expected: topic,
        }),
        Err(problem) if state == MetadataState::MaybeTorn => {
            tracing::warn!(file = %path.display(), problem, "the file is empty after a power failure; it is written again");
            write(disk, &path, topic).await
        }
        Err(problem) => Err(Error::format(&path, problem)),
    }
}

/// Returns the topic id of a partition's folder, or `None` if it has none.
///
/// # Errors
/// I/O errors and [`Error::Format`].
pub async fn topic_of(disk: &dyn Disk, folder: &Path) -> Result<Option<TopicId>, Error> {
    let path = folder.join(NAME);
    if !disk
        .exists(&path)
        .await
        .map_err(Error::io("look for", &path))?
    {
        return Ok(None);
    }
    let content = disk.read(&path).await.map_err(Error::io("read", &path))?;
    parse(&content)
        .map(Some)
        .map_err(|problem| Error::format(&path, problem))
}

async fn write(disk: &dyn Disk, path: &Path, topic: TopicId) -> Result<(), Error> {
    let file = disk
        .open(path, OpenMode::Append)
        .await
        .map_err(Error::io("open", path))?;
    let content = Bytes::from(format!("version: 0\ntopic_id: {topic}"));
    let written = async {
        if !file.is_empty() {
            file.truncate(0).await?;
        }
        file.append(&[content]).await
    };
    written.await.map_err(Error::io("write", path))?;
    Ok(())
}

pub async fn sync(disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
    let path = folder.join(NAME);
    let file = disk
        .open(&path, OpenMode::Read)
        .await
        .map_err(Error::io("open", &path))?;
    file.sync().await.map_err(Error::io("sync", &path))
}

fn parse(content: &[u8]) -> Result<TopicId, String> {
    let text = std::str::from_utf8(content).map_err(|error| error.to_string())?;
    let field = |name: &str| {
        text.lines()
            .find_map(|line| line.split_once(": ").filter(|(key, _)| *key == name))
            .map(|(_, value)| value.trim())
            .ok_or_else(|| format!("it has no {name}"))
    };
    match field("version")? {
        "0" => field("topic_id")?
            .parse()
            .map_err(|error| format!("{error}")),
        version => Err(format!("its version is {version}; expected 0")),
    }
}
