//! The import `http`: its port, its format, and the wait for responses.

use crate::host::{Host, LimitExceeded};
use crate::packed::fields;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::Compute;
use std::sync::Arc;
use std::time::Duration;

/// Start of the message by which SDKs recognize a timeout.
const TIMED_OUT: &str = "timed out";

/// Request of a guest. Nothing in it is validated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpRequest {
    pub method: String,
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// Time limit of all attempts together.
    pub timeout: Option<Duration>,
    /// Set if the guest wants gzip unpacked.
    pub gunzip: bool,
}

/// Response for a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    /// Names are in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
}

impl HttpResponse {
    /// Creates the answer to a request that is invalid, not allowed or given up, which SDKs raise as
    /// an error.
    #[must_use]
    pub fn refused(message: impl Into<String>) -> Self {
        Self {
            status: 0,
            headers: Vec::new(),
            body: Bytes::from(message.into()),
        }
    }

    /// Creates the answer to a request that has reached its timeout.
    #[must_use]
    pub fn timed_out(timeout: Duration, reason: &str) -> Self {
        Self::refused(format!(
            "{TIMED_OUT} after {} ms: {reason}",
            timeout.as_millis()
        ))
    }

    #[must_use]
    pub fn is_timed_out(&self) -> bool {
        self.status == 0 && self.body.starts_with(TIMED_OUT.as_bytes())
    }
}

/// Port to the origins that a function may call.
#[async_trait]
pub trait Http: Send + Sync + 'static {
    /// Returns the responses in the order of the requests. An error ends the call as retriable.
    /// Fewer responses than requests mean that they are too large together, which ends the call
    /// like an exceeded limit.
    async fn send(&self, requests: Vec<HttpRequest>) -> Result<Vec<HttpResponse>, String>;
}

/// A server does not answer now, so the batch must be repeated later.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ServerUnavailable(pub String);

/// Maximum number of headers of a request.
const HEADERS_MAX: usize = 100;

/// Implements `send`.
pub(crate) async fn send(
    host: &mut Host,
    compute: &Compute,
    list: Vec<u8>,
) -> wasmtime::Result<Vec<u8>> {
    let requests = read_requests(&list, host.requests_left)?;
    drop(list);
    let count = requests.len();
    host.requests_left -= count;
    let responses = match granted(host) {
        Ok(http) => {
            // Other batches of the function may run meanwhile.
            let calls = host.permit.take().map(|permit| permit.semaphore().clone());
            host.meter.toggle_wait();
            // In a task of its own, the client's work does not count as CPU time of the guest.
            let sent = compute.run(async move { http.send(requests).await }).await;
            if let Some(calls) = calls {
                host.permit = calls.acquire_owned().await.ok();
            }
            host.meter.toggle_wait();
            sent.unwrap_or_else(|error| Err(error.to_string()))
                .map_err(ServerUnavailable)?
        }
        Err(message) => vec![HttpResponse::refused(message); count],
    };
    if responses.len() != count {
        return Err(LimitExceeded::Responses.into());
    }
    Ok(write_responses(responses))
}

fn granted(host: &Host) -> Result<Arc<dyn Http>, &'static str> {
    if !host.is_processing {
        return Err("HTTP is not allowed while the function is configured");
    }
    host.http.clone().ok_or(match host.config.context.used_for {
        Some("sql") => "HTTP is not allowed in an SQL function",
        Some("produce") => "HTTP is not allowed in a check on produce",
        _ => "HTTP is not allowed for this function; deploy it with --allow-http ORIGIN",
    })
}

fn read_requests(mut list: &[u8], count_max: usize) -> wasmtime::Result<Vec<HttpRequest>> {
    let mut requests = Vec::new();
    while !list.is_empty() {
        if requests.len() == count_max {
            return Err(LimitExceeded::Requests.into());
        }
        let method = take_text(&mut list)?;
        let url = take_text(&mut list)?;
        let lines = take_text(&mut list)?;
        if lines.lines().count() > HEADERS_MAX {
            return Err(LimitExceeded::Headers(HEADERS_MAX).into());
        }
        let mut request = HttpRequest {
            method,
            url,
            body: Bytes::copy_from_slice(fields::take(&mut list)?.unwrap_or_default()),
            ..HttpRequest::default()
        };
        for line in lines.lines() {
            match line.split_once(':').unwrap_or((line, "")) {
                // More than 49 days count as no limit.
                ("@timeout", ms) => {
                    request.timeout = ms
                        .parse()
                        .ok()
                        .map(|ms: u32| Duration::from_millis(ms.into()));
                }
                ("@gunzip", _) => request.gunzip = true,
                (name, value) => request.headers.push((name.into(), value.trim().into())),
            }
        }
        requests.push(request);
    }
    Ok(requests)
}

fn take_text(list: &mut &[u8]) -> Result<String, fields::MalformedFields> {
    Ok(String::from_utf8_lossy(fields::take(list)?.unwrap_or_default()).into_owned())
}

fn write_responses(responses: Vec<HttpResponse>) -> Vec<u8> {
    let mut list = Vec::new();
    for response in responses {
        let mut lines = String::new();
        for (name, value) in &response.headers {
            lines.extend([name.as_str(), ":", value.as_str(), "\n"]);
        }
        fields::push(&mut list, response.status.to_string().as_bytes());
        fields::push(&mut list, lines.as_bytes());
        fields::push(&mut list, &response.body);
    }
    list
}
