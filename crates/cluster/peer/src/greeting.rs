//! First messages of a connection: the client names the channel and itself, and both sides prove
//! that they know the cluster's secret.
//!
//! ```text
//! greeting  "MSTP" version:u8 channel:u8 instance:u128 cluster:u128 node:i32 proof:[u8; 32]
//! response  "MSTP" status:u8 length:u16 content
//!           accepted: cluster:u128 node:i32 credential:[u8; 32]    refused: text    all others: nothing
//! ```
//!
//! A proof is the HMAC of the role, the exporter value of the TLS session and the greeting before
//! its proof. Without TLS the exporter value is zero, and the credential is the secret itself if
//! the client has none.

use crate::secret::SECRET_BYTES;
use crate::tls::{self, EXPORTER_BYTES};
use crate::{Identity, Secret, Stream, Token};
use bytes::{Buf, BufMut};
use millstream_types::{BrokerId, ClusterId};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

/// Kind of traffic on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Channel {
    /// Calls of this crate.
    Rpc,
    /// Kafka's protocol.
    Kafka,
    /// HTTP/1.1.
    Http,
    /// A part of a distributed query.
    Sql,
}

const MAGIC: &[u8; 4] = b"MSTP";
/// Nodes with different numbers refuse each other. Raise it with the format of the data folder.
const VERSION: u8 = 4;
const SIGNED_BYTES: usize = 4 + 1 + 1 + 16 + 16 + 4;
const GREETING_BYTES: usize = SIGNED_BYTES + SECRET_BYTES;
const ACCEPTED_BYTES: usize = 16 + 4 + SECRET_BYTES;
/// Maximum length of the content of a response.
const CONTENT_BYTES_MAX: usize = 4_096;

const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;
const TLS_REQUIRED: u8 = 2;
const ITSELF: u8 = 3;
const JOINING: u8 = 4;
/// This status is not sent: the connection is closed, and the client tries again.
const UNDECIDED: u8 = u8::MAX;

impl Channel {
    const fn code(self) -> u8 {
        match self {
            Self::Rpc => 1,
            Self::Kafka => 2,
            Self::Http => 3,
            Self::Sql => 4,
        }
    }

    const fn from_code(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Rpc),
            2 => Some(Self::Kafka),
            3 => Some(Self::Http),
            4 => Some(Self::Sql),
            _ => None,
        }
    }
}

/// Response to a greeting, as the client sees it.
#[derive(Debug, PartialEq, Eq)]
pub enum Response {
    Accepted,
    /// The listener wants a new connection with TLS.
    TlsRequired,
    /// The address leads back to this node.
    Itself,
    /// The other node has not joined a cluster yet.
    Joining,
    Refused(String),
}

/// Greets the listener at the other end of `stream`.
pub async fn greet(
    stream: &mut Stream,
    channel: Channel,
    identity: &Identity,
) -> io::Result<Response> {
    let token = identity.token();
    let cluster = token
        .as_ref()
        .map_or(ClusterId::ZERO, |token| token.cluster);
    let mut greeting = Vec::with_capacity(GREETING_BYTES);
    greeting.put_slice(MAGIC);
    greeting.put_u8(VERSION);
    greeting.put_u8(channel.code());
    greeting.put_u128(identity.instance().as_u128());
    greeting.put_u128(cluster.0.as_u128());
    greeting.put_i32(identity.node().0);
    let session = Session {
        exporter_value: exporter_value(stream)?,
        signed: greeting.clone(),
    };
    let proof = token.as_ref().map_or([0; SECRET_BYTES], |token| {
        session.prove(&token.secret, b"client")
    });
    greeting.put_slice(&proof);
    stream.write_all(&greeting).await?;
    stream.flush().await?;
    let (status, content) = read_response(stream).await?;
    match status {
        ACCEPTED if content.len() == ACCEPTED_BYTES => {
            Ok(session.accept(&content, token.as_ref(), stream, identity))
        }
        REFUSED => Ok(Response::Refused(
            String::from_utf8_lossy(&content).into_owned(),
        )),
        TLS_REQUIRED => Ok(Response::TlsRequired),
        ITSELF => Ok(Response::Itself),
        JOINING => Ok(Response::Joining),
        _ => Err(io::Error::other(
            "it speaks another version of the protocol between nodes",
        )),
    }
}

async fn read_response(stream: &mut Stream) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 7];
    stream.read_exact(&mut head).await?;
    let len = usize::from(u16::from_be_bytes([head[5], head[6]]));
    if &head[..4] != MAGIC || len > CONTENT_BYTES_MAX {
        return Err(io::Error::other(
            "it does not speak the protocol between nodes",
        ));
    }
    let mut content = vec![0; len];
    stream.read_exact(&mut content).await?;
    Ok((head[4], content))
}

fn exporter_value(stream: &Stream) -> io::Result<[u8; EXPORTER_BYTES]> {
    match stream {
        Stream::Plain(_) => Ok([0; EXPORTER_BYTES]),
        Stream::Tls(stream) => tls::exporter_value(stream),
    }
}

/// Values that a proof covers.
struct Session {
    exporter_value: [u8; EXPORTER_BYTES],
    /// The greeting before its proof.
    signed: Vec<u8>,
}

impl Session {
    fn message(&self, role: &[u8]) -> Vec<u8> {
        [role, &self.exporter_value, &self.signed].concat()
    }

    fn prove(&self, secret: &Secret, role: &[u8]) -> [u8; SECRET_BYTES] {
        secret.prove(&self.message(role))
    }

    /// Checks the listener's proof, or learns the secret from a listener on loopback.
    fn accept(
        &self,
        mut content: &[u8],
        token: Option<&Token>,
        stream: &Stream,
        identity: &Identity,
    ) -> Response {
        let cluster = ClusterId(Uuid::from_u128(content.get_u128()));
        let node = BrokerId(content.get_i32());
        match (token, stream) {
            (Some(token), _) if token.secret.verify(&self.message(b"server"), content) => {
                Response::Accepted
            }
            (None, Stream::Plain(_)) => {
                let mut secret = [0; SECRET_BYTES];
                content.copy_to_slice(&mut secret);
                identity.set_token(cluster, Secret::new(secret));
                Response::Accepted
            }
            _ => Response::Refused(format!(
                "it calls itself node {node} of cluster {cluster}, but can't prove that it knows the cluster's secret"
            )),
        }
    }
}

/// Conditions of a listener for its clients.
#[derive(Debug, Clone, Copy)]
pub struct Requirements {
    pub needs_tls: bool,
    /// Set if clients on loopback need the token too; `None` while that is not known.
    pub needs_token: Option<bool>,
}

/// Reason why a listener has not accepted a connection.
#[derive(Debug)]
pub enum Declined {
    /// A regular step of connecting or of forming a cluster.
    Expected(String),
    Refused(String),
}

/// Reads the greeting of a client and responds. Returns the channel and the node id that the
/// client claims, or the reason for declining the connection.
pub async fn receive(
    stream: &mut Stream,
    identity: &Identity,
    requirements: Requirements,
) -> io::Result<Result<(Channel, BrokerId), Declined>> {
    let mut greeting = [0; GREETING_BYTES];
    // Kafka and HTTP clients send less than a greeting and wait, so the first bytes are checked
    // alone.
    stream.read_exact(&mut greeting[..4]).await?;
    if &greeting[..4] != MAGIC {
        return Ok(Err(Declined::Refused(
            "the client does not speak the protocol between nodes; Kafka and HTTP clients have listeners of their own"
                .to_owned(),
        )));
    }
    stream.read_exact(&mut greeting[4..]).await?;
    if requirements.needs_tls && matches!(stream, Stream::Plain(_)) {
        respond(stream, TLS_REQUIRED, &[]).await?;
        return Ok(Err(Declined::Expected(
            "the client will connect again with TLS".to_owned(),
        )));
    }
    let session = Session {
        exporter_value: exporter_value(stream)?,
        signed: greeting[..SIGNED_BYTES].to_vec(),
    };
    match check(&greeting, &session, stream, identity, requirements) {
        Ok((channel, node, content)) => {
            respond(stream, ACCEPTED, &content).await?;
            Ok(Ok((channel, node)))
        }
        Err((UNDECIDED, reason)) => Ok(Err(Declined::Expected(reason))),
        Err((status, reason)) => {
            respond(
                stream,
                status,
                if status == REFUSED {
                    reason.as_bytes()
                } else {
                    &[]
                },
            )
            .await?;
            Ok(Err(if status == REFUSED {
                Declined::Refused(reason)
            } else {
                Declined::Expected(reason)
            }))
        }
    }
}

async fn respond(stream: &mut Stream, status: u8, content: &[u8]) -> io::Result<()> {
    let len = u16::try_from(content.len()).map_err(io::Error::other)?;
    let response = [&MAGIC[..], &[status], &len.to_be_bytes(), content].concat();
    stream.write_all(&response).await?;
    stream.flush().await
}

/// Checks a greeting and returns its channel, its node and the content of the response, or the
/// status and the reason of a refusal.
fn check(
    greeting: &[u8; GREETING_BYTES],
    session: &Session,
    stream: &Stream,
    identity: &Identity,
    requirements: Requirements,
) -> Result<(Channel, BrokerId, Vec<u8>), (u8, String)> {
    let mut fields = &greeting[MAGIC.len()..];
    let version = fields.get_u8();
    let channel = fields.get_u8();
    let instance = Uuid::from_u128(fields.get_u128());
    let cluster = ClusterId(Uuid::from_u128(fields.get_u128()));
    let node = BrokerId(fields.get_i32());
    let refused = |reason: String| (REFUSED, reason);
    let channel = Channel::from_code(channel).filter(|_| version == VERSION).ok_or_else(|| {
        refused(format!(
            "it speaks version {VERSION} of the protocol between nodes, not version {version}; all nodes need the same minor release, see docs/operating/upgrade.md"
        ))
    })?;
    if instance == identity.instance() {
        return Err((ITSELF, "this node connected to itself".to_owned()));
    }
    identity.note_caller(node, cluster);
    let Some(own) = identity
        .token()
        .filter(|_| identity.node() != BrokerId::NONE)
    else {
        return Err((JOINING, "this node has not joined a cluster yet".to_owned()));
    };
    let credential = if cluster == ClusterId::ZERO {
        let undecided = || (UNDECIDED, "this node has not read its users yet".to_owned());
        let needs_token = requirements.needs_token.ok_or_else(undecided)?;
        secret_for_new_node(&own, stream, needs_token).map_err(refused)?
    } else if cluster != own.cluster {
        return Err(refused(wrong_cluster_message(own.cluster, node, cluster)));
    } else if own.secret.verify(&session.message(b"client"), fields) {
        session.prove(&own.secret, b"server")
    } else {
        return Err(refused(
            "the secret in the token is wrong; run `millstream cluster join-token --data-dir FOLDER` on a member for the right one"
                .to_owned(),
        ));
    };
    let mut content = Vec::with_capacity(ACCEPTED_BYTES);
    content.put_u128(own.cluster.0.as_u128());
    content.put_i32(identity.node().0);
    content.put_slice(&credential);
    Ok((channel, node, content))
}

fn wrong_cluster_message(own: ClusterId, node: BrokerId, cluster: ClusterId) -> String {
    if node == BrokerId::NONE {
        return format!("it belongs to cluster {own}, but the token belongs to cluster {cluster}");
    }
    format!(
        "it belongs to cluster {own}, but node {node} belongs to cluster {cluster}. If the node at this address has lost its disk and was started without --join, stop it: cluster {cluster} does not get its records"
    )
}

/// Returns the secret for a node without a token. Only processes on this machine get it.
fn secret_for_new_node(
    own: &Token,
    stream: &Stream,
    needs_token: bool,
) -> Result<[u8; SECRET_BYTES], String> {
    match stream {
        Stream::Plain(_) if needs_token => Err("it has users, so a node needs a token to join: run `millstream cluster join-token --data-dir FOLDER` on a member, and start this node with --join-token".to_owned()),
        Stream::Plain(_) => Ok(*own.secret.bytes()),
        Stream::Tls(_) => Err("beyond localhost a node needs a token to join: run `millstream cluster join-token --data-dir FOLDER` on a member, and start this node with --join-token".to_owned()),
    }
}
