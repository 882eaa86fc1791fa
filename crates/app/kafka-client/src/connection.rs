//! One connection to a broker: frames, one request at a time, and the versions of the APIs.

use crate::{Error, Wording};
use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use millstream_protocol::{decode_response, encode_request, supported};
use millstream_types::ErrorKind;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Longest time in which no byte moves. On a slow network, a whole response can take much longer.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// Time that a request allows the broker. It is shorter than [`SILENCE_MAX`].
pub const BROKER_TIMEOUT_MS: i32 = 15_000;
const WRITE_BYTES_MAX: usize = 64 << 10;
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Size limit of the first response, which may come from any kind of server.
const FIRST_RESPONSE_BYTES_MAX: usize = 16 << 10;
const CLIENT_ID: &str = "millstream";

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub struct Connection {
    address: String,
    stream: Box<dyn Stream>,
    /// Lowest and highest version of the broker, by API key.
    versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
    wording: Wording,
    /// Time from which the broker may soon end the login session (KIP-368).
    session_end: Option<tokio::time::Instant>,
}

impl Connection {
    /// Asks for the broker's versions. Errors name the probable cause if the server is no Kafka
    /// listener of this kind.
    pub async fn open(
        address: &str,
        stream: Box<dyn Stream>,
        is_tls: bool,
        wording: Wording,
    ) -> Result<Self, Error> {
        let mut connection = Self {
            address: address.to_owned(),
            stream,
            versions: BTreeMap::new(),
            correlation_id: 0,
            wording,
            session_end: None,
        };
        let request = connection.encode(&ApiVersionsRequest::default(), 0)?;
        let frame = connection
            .exchange(&request, FIRST_RESPONSE_BYTES_MAX)
            .await;
        let frame = frame.map_err(|error| api_versions_failed(address, &error, is_tls, wording))?;
        let response = decode_response::<ApiVersionsRequest>(frame, 0).ok();
        let (_, response) = response.ok_or_else(|| {
            api_versions_failed(address, &wrong_protocol(&[], wording), is_tls, wording)
        })?;
        crate::codes::check(
            response.error_code,
            None,
            &format!("read the versions of {address}"),
        )?;
        let versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)));
        connection.versions = versions.collect();
        Ok(connection)
    }

    /// Notes the lifetime of the login. The last fifth is left for requests in flight.
    pub fn limit_session(&mut self, lifetime: Duration) {
        self.session_end = tokio::time::Instant::now().checked_add(lifetime / 5 * 4);
    }

    /// Returns whether the next request needs a new connection, because the login ends soon.
    pub fn is_expiring(&self) -> bool {
        self.session_end
            .is_some_and(|end| tokio::time::Instant::now() >= end)
    }

    /// Returns the highest version of a request that both sides know.
    fn version<R: Request>(&self) -> Option<i16> {
        let (broker_min, broker_max) = *self.versions.get(&R::KEY)?;
        let (used_min, used_max) = used_versions(R::KEY);
        // The responses of later versions have no shape, and would be refused.
        let known = supported(ApiKey::try_from(R::KEY).ok()?)?;
        let version = broker_max.min(used_max).min(*known.end());
        (version >= broker_min.max(used_min).max(*known.start())).then_some(version)
    }

    /// Sends a request and returns its response. After an error or a cancellation the connection is
    /// unusable.
    pub async fn call<R: Request + Sync>(&mut self, request: &R) -> Result<R::Response, Error> {
        let version = self
            .version::<R>()
            .ok_or_else(|| unsupported::<R>(&self.address))?;
        self.call_version(request, version).await
    }

    /// Returns whether the broker knows this version of a request.
    pub fn serves<R: Request>(&self, version: i16) -> bool {
        let range = self.versions.get(&R::KEY);
        range.is_some_and(|(min, max)| (*min..=*max).contains(&version))
    }

    /// Like [`Self::call`], with a version that the caller has chosen.
    pub async fn call_version<R: Request + Sync>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Error> {
        let request = self.encode(request, version)?;
        let frame = self.exchange(&request, RESPONSE_BYTES_MAX).await;
        let address = &self.address;
        // The kind `Timeout` says that the broker may have executed the request.
        let frame = frame.map_err(|error| {
            Error::new(
                ErrorKind::Timeout,
                format!(
                    "the broker at {address} did not answer ({})",
                    reason(&error)
                ),
            )
        })?;
        let decoded = decode_response::<R>(frame, version).map(|(_, response)| response);
        decoded.map_err(|error| {
            Error::new(
                ErrorKind::Corrupt,
                format!("the response of {address} is malformed: {error}"),
            )
        })
    }

    fn encode<R: Request>(&mut self, request: &R, version: i16) -> Result<Bytes, Error> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        encode_request(
            request,
            version,
            self.correlation_id,
            Some(&StrBytes::from_static_str(CLIENT_ID)),
        )
        .map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))
    }

    async fn exchange(&mut self, request: &[u8], bytes_max: usize) -> io::Result<Bytes> {
        for part in request.chunks(WRITE_BYTES_MAX) {
            unless_silent(self.stream.write_all(part)).await?;
        }
        unless_silent(self.stream.flush()).await?;
        let mut length = [0; 4];
        unless_silent(self.stream.read_exact(&mut length)).await?;
        let bytes = u32::from_be_bytes(length) as usize;
        if bytes > bytes_max {
            return Err(wrong_protocol(&length, self.wording));
        }
        // The buffer is not zeroed, because all records of a link pass through it.
        let mut frame = Vec::with_capacity(bytes);
        let mut body = (&mut self.stream).take(bytes as u64);
        while frame.len() < bytes {
            if unless_silent(body.read_buf(&mut frame)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if !frame.starts_with(&self.correlation_id.to_be_bytes()) {
            return Err(wrong_protocol(&[], self.wording));
        }
        Ok(Bytes::from(frame))
    }
}

async fn unless_silent<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(SILENCE_MAX, step).await?
}

/// Returns the versions whose fields this client fills. It names topics by name and one group per
/// request.
fn used_versions(key: i16) -> (i16, i16) {
    match ApiKey::try_from(key) {
        Ok(ApiKey::Produce | ApiKey::Fetch) => (0, 12),
        // Earlier versions create missing topics.
        Ok(ApiKey::Metadata) => (4, 12),
        Ok(ApiKey::ListOffsets | ApiKey::OffsetFetch) => (2, 7),
        Ok(ApiKey::OffsetCommit) => (0, 9),
        Ok(ApiKey::FindCoordinator) => (0, 3),
        Ok(ApiKey::DeleteTopics | ApiKey::DescribeGroups) => (0, 5),
        // Earlier versions have no default for the replication factor.
        Ok(ApiKey::CreateTopics) => (4, i16::MAX),
        Ok(ApiKey::SaslHandshake) => (1, i16::MAX),
        _ => (0, i16::MAX),
    }
}

fn unsupported<R: Request>(address: &str) -> Error {
    let api =
        ApiKey::try_from(R::KEY).map_or_else(|_| R::KEY.to_string(), |api| format!("{api:?}"));
    let message = format!(
        "{address} serves no known version of the request {api}: expected a broker of Kafka 2.4 or later, not a controller"
    );
    Error::new(ErrorKind::Invalid, message)
}

/// Error for a response in another protocol, which starts with these bytes.
fn wrong_protocol(start: &[u8], wording: Wording) -> io::Error {
    let reason = match start {
        b"HTTP" => wording.pick("it speaks HTTP; name the port of a Kafka listener, or use --http for a Millstream node", "it speaks HTTP; name the port of a Kafka listener"),
        [0x15 | 0x16, 3, ..] => wording.pick("it speaks TLS; add --tls, or --ca-file FILE for a private authority", "it speaks TLS; set `tls`, or `ca_file` for a private authority"),
        _ => "its answer is not in Kafka's protocol, or is too large; check the port",
    };
    io::Error::new(io::ErrorKind::Unsupported, reason)
}

pub fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe => "it closed the connection".to_owned(),
        _ => error.to_string(),
    }
}

fn api_versions_failed(address: &str, error: &io::Error, is_tls: bool, wording: Wording) -> Error {
    let advice = match error.kind() {
        io::ErrorKind::Unsupported => "",
        // TLS 1.3 reports a refused client certificate at the first read.
        _ if is_tls => wording.pick("; check the port, and name a client certificate with --certificate if the listener needs one", "; check the port, and set `certificate` if the listener needs one"),
        _ => wording.pick("; check that this is the port of a Kafka listener, and add --tls if it uses TLS", "; check that this is the port of a Kafka listener, and set `tls` if it uses TLS"),
    };
    Error::new(
        ErrorKind::Unavailable,
        format!("can't use {address} as a broker: {}{advice}", reason(error)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::{
        DeleteGroupsRequest, FetchRequest, MetadataRequest, OffsetCommitRequest, ProduceRequest,
    };

    async fn open(response: &[u8]) -> Result<Connection, Error> {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(response).await.unwrap();
        server.shutdown().await.unwrap();
        Connection::open("host:1", Box::new(client), false, Wording::Flags).await
    }

    #[tokio::test]
    async fn other_protocols_are_named() {
        for (response, words) in [
            (&b"HTTP/1.1 400 Bad Request\r\n"[..], "it speaks HTTP"),
            (&[0x15, 3, 3, 0, 2, 2, 50], "it speaks TLS"),
            (b"SSH-2.0\r\n", "not in Kafka's protocol"),
            (
                &[0, 0, 0, 10, 0, 0, 0, 1, 0, 0, 0x7f, 0xff, 0xff, 0xff],
                "not in Kafka's protocol",
            ),
            (&[], "it closed the connection"),
        ] {
            let error = open(response).await.err().unwrap();
            assert!(error.message.contains(words), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_silence_times_out() {
        for (pause_seconds, is_answered) in [(19, true), (21, false)] {
            let (client, mut server) = tokio::io::duplex(1024);
            let trickle = async {
                server.write_all(&[0, 0, 0, 10]).await?;
                for byte in [0, 0, 0, 1, 0, 0, 0, 0, 0, 0] {
                    tokio::time::sleep(Duration::from_secs(pause_seconds)).await;
                    server.write_all(&[byte]).await?;
                }
                io::Result::Ok(())
            };
            let open = Connection::open("host:1", Box::new(client), false, Wording::Flags);
            let (opened, _) = tokio::join!(open, trickle);
            assert_eq!(opened.is_ok(), is_answered);
        }
    }

    #[tokio::test]
    async fn the_highest_common_version_is_used() {
        let apis = [[0, 0, 0, 0, 0, 8], [0, 1, 0, 4, 0, 99], [0, 3, 0, 0, 0, 3]].concat();
        let connection = open(&[&[0, 0, 0, 28, 0, 0, 0, 1, 0, 0, 0, 0, 0, 3], &apis[..]].concat())
            .await
            .unwrap();
        assert_eq!(connection.version::<ProduceRequest>(), Some(8));
        assert_eq!(connection.version::<FetchRequest>(), Some(12));
        assert_eq!(connection.version::<MetadataRequest>(), None);
    }

    #[tokio::test]
    async fn versions_with_topic_ids_or_without_a_shape_are_not_used() {
        let apis = [[0, 8, 0, 2, 0, 99], [0, 42, 0, 0, 0, 99]].concat();
        let connection = open(&[&[0, 0, 0, 22, 0, 0, 0, 1, 0, 0, 0, 0, 0, 2], &apis[..]].concat())
            .await
            .unwrap();
        assert_eq!(connection.version::<OffsetCommitRequest>(), Some(9));
        assert_eq!(connection.version::<DeleteGroupsRequest>(), Some(2));
    }
}
