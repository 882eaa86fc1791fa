//! Streams between nodes. Each begins with a [`Hello`]. A frame is a length and JSON.

use crate::Error;
use crate::both::calls::link::Channel;
use crate::both::calls::message::Message;
use bytes::BytesMut;
use millstream_types::{BrokerId, ErrorKind, TopicPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Size of the buffers of a stream.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;
const FRAME_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize, Deserialize)]
pub(crate) struct Hello {
    /// Plans and hashes can differ between versions, so only equal ones share a query.
    pub version: String,
    pub from: BrokerId,
    pub query: u64,
    /// The user for whom the memory of a part counts.
    pub user: Option<String>,
    pub purpose: Purpose,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Starts a part. The first frame has the session's options. Each frame is answered with the
    /// statistics of the part, or with its error.
    Control,
    Grpc,
}

pub(crate) fn unavailable(reason: impl std::fmt::Display) -> Error {
    Error::Service {
        kind: ErrorKind::Unavailable,
        message: reason.to_string(),
    }
}

pub(crate) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    value: &impl Serialize,
) -> Result<(), Error> {
    let json = serde_json::to_vec(value).map_err(unavailable)?;
    let length = u32::try_from(json.len()).map_err(unavailable)?;
    let frame = [&length.to_be_bytes()[..], &json[..]].concat();
    stream.write_all(&frame).await.map_err(unavailable)?;
    stream.flush().await.map_err(unavailable)
}

pub(crate) async fn read_frame<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<T, Error> {
    let length = stream.read_u32().await.map_err(unavailable)? as usize;
    if length > FRAME_BYTES_MAX {
        return Err(unavailable(format!("a frame has {length} bytes")));
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await.map_err(unavailable)?;
    serde_json::from_slice(&json).map_err(unavailable)
}

/// Copies bytes in both directions until either side closes.
pub(crate) async fn relay(
    stream: impl AsyncRead + AsyncWrite,
    channel: &Channel,
) -> Result<(), Error> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let inbound = async {
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        while reader.read_buf(&mut buffer).await.map_err(unavailable)? > 0 {
            channel
                .send(Message::default().with([buffer.split().freeze()]))
                .await?;
            buffer.reserve(BUFFER_BYTES / 2);
        }
        Ok::<_, Error>(())
    };
    let outbound = async {
        while let Some(message) = channel.recv().await? {
            let bytes = message.part(0)?;
            writer.write_all(&bytes).await.map_err(unavailable)?;
            writer.flush().await.map_err(unavailable)?;
        }
        Ok::<_, Error>(())
    };
    tokio::select! {
        ended = inbound => ended,
        ended = outbound => ended,
    }
}

/// The nodes of a query. Task `i` of each stage runs on `nodes[i]`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Placement {
    pub query: u64,
    pub nodes: Vec<BrokerId>,
    pub replicas: Vec<(TopicPartition, Vec<BrokerId>)>,
}
