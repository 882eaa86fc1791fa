//! The start of a connection: TLS and the first packet.

use crate::error::{Error, code};
use crate::wire::{self, Io, LOGIN_BYTES_MAX, LOGIN_TIME_MAX, body_length};
use std::io;
use std::net::IpAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Codes that stand in the place of a protocol version.
pub(crate) const CANCEL_REQUEST: u32 = 80_877_102;
const TLS_REQUEST: u32 = 80_877_103;
const GSS_REQUEST: u32 = 80_877_104;

/// A connection after its first packet.
pub struct Negotiated {
    pub stream: Box<dyn Io>,
    /// Startup message or cancel request.
    pub packet: Vec<u8>,
    /// Verified certificates of the client.
    pub certificates: Vec<CertificateDer<'static>>,
}

/// The first packet of a client, and its origin.
#[derive(Debug)]
pub struct Hello {
    pub packet: Vec<u8>,
    pub from: IpAddr,
    /// Principal of the client's certificate.
    pub principal: Option<String>,
}

/// Answers the requests for encryption and reads the first packet. With `tls`, sessions must use
/// it. Returns `None` if the connection has ended.
pub async fn negotiate(stream: Box<dyn Io>, tls: Option<TlsAcceptor>) -> Option<Negotiated> {
    let negotiated = tokio::time::timeout(LOGIN_TIME_MAX, first_packet(stream, tls))
        .await
        .ok()?;
    negotiated
        .inspect_err(
            |error| tracing::debug!(%error, "a PostgreSQL connection ended before its login"),
        )
        .ok()?
}

async fn first_packet(
    mut stream: Box<dyn Io>,
    mut tls: Option<TlsAcceptor>,
) -> io::Result<Option<Negotiated>> {
    let mut certificates = Vec::new();
    let error = loop {
        // The reads have no buffer, so that no plain text is taken for a part of the TLS session
        // (CVE-2021-23214).
        let mut packet = match body_length(stream.read_u32().await?, LOGIN_BYTES_MAX) {
            Ok(length) => vec![0; length],
            Err(error) => break error,
        };
        stream.read_exact(&mut packet).await?;
        let request = packet
            .first_chunk()
            .map_or(0, |bytes| u32::from_be_bytes(*bytes));
        if let Some(acceptor) = tls.take_if(|_| request == TLS_REQUEST) {
            stream.write_all(b"S").await?;
            let secured = acceptor.accept(stream).await?;
            certificates = secured
                .get_ref()
                .1
                .peer_certificates()
                .unwrap_or_default()
                .to_vec();
            stream = Box::new(secured);
        } else if matches!(request, TLS_REQUEST | GSS_REQUEST) {
            stream.write_all(b"N").await?;
        } else if tls.is_none() || request == CANCEL_REQUEST {
            // Most clients send cancel requests without TLS.
            return Ok(Some(Negotiated {
                stream,
                packet,
                certificates,
            }));
        } else {
            break Error::new(
                code::INVALID_AUTHORIZATION,
                "this listener needs TLS; connect with sslmode=verify-full",
            );
        }
    };
    wire::split(stream).1.close(error).await;
    Ok(None)
}
