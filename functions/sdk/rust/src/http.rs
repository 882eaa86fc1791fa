//! HTTP requests to the origins that the deployment allows.
//!
//! [`crate::Transform::request`] sends the requests of all records of a batch concurrently, and
//! [`Request::send`] sends one and waits. The host repeats a request after a failed connection or a
//! status 408, 429 or 5xx, until its [`Request::timeout`]. A server can get a request more than once;
//! see [`crate::Record::idempotency_key`].

use crate::abi;
use crate::layout::{push_field, take_field};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Start of the error of a request that has reached its [`Request::timeout`].
pub const TIMED_OUT: &str = "timed out";

/// An HTTP request.
#[derive(Debug, Clone)]
#[must_use = "a request does nothing until it is sent"]
pub struct Request {
    method: String,
    url: String,
    headers: String,
    body: Vec<u8>,
    timeout: Option<Duration>,
}

impl Request {
    /// Creates a request without headers and body.
    pub fn new(method: &str, url: impl Into<String>) -> Self {
        Self {
            method: method.to_owned(),
            url: url.into(),
            headers: String::new(),
            body: Vec::new(),
            timeout: None,
        }
    }

    /// Creates a GET request.
    pub fn get(url: impl Into<String>) -> Self {
        Self::new("GET", url)
    }

    /// Creates a POST request.
    pub fn post(url: impl Into<String>) -> Self {
        Self::new("POST", url)
    }

    /// Adds a header. A line break in it makes the request invalid.
    pub fn header(mut self, name: &str, value: impl AsRef<str>) -> Self {
        // A line break would start another header. The host refuses a NUL.
        self.headers += &format!("{name}:{}", value.as_ref()).replace('\n', "\0");
        self.headers.push('\n');
        self
    }

    /// Limits the time for all attempts together. By default, a request waits as long as its server
    /// is down.
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Self {
        self.timeout = timeout.into();
        self
    }

    /// Sets the body.
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets a JSON body and its content type.
    ///
    /// # Errors
    /// Returns an error if the value has no JSON form.
    pub fn json<T: Serialize + ?Sized>(self, value: &T) -> Result<Self, String> {
        let body = serde_json::to_vec(value)
            .and_then(|body| crate::storable::check_finite(value, &body).map(|()| body))
            .map_err(|error| format!("the request can't be written as JSON: {error}"))?;
        Ok(self.header("content-type", "application/json").body(body))
    }

    /// Sends the request and waits for its response.
    ///
    /// # Errors
    /// Returns an error if the request is invalid, not allowed or timed out, or the response is too large.
    pub fn send(self) -> Result<Response, String> {
        send_all(&[self]).remove(0)
    }
}

/// Sends requests concurrently, and returns their results in the same order.
#[must_use]
pub fn send_all(requests: &[Request]) -> Vec<Result<Response, String>> {
    if requests.is_empty() {
        return Vec::new();
    }
    let mut list = Vec::new();
    for request in requests {
        let mut lines = format!("{}@gunzip:\n", request.headers);
        if let Some(timeout) = request.timeout {
            lines += &format!("@timeout:{}\n", timeout.as_nanos().div_ceil(1_000_000));
        }
        for text in [&request.method, &request.url, &lines] {
            push_field(&mut list, text.as_bytes());
        }
        push_field(&mut list, &request.body);
    }
    let responses = abi::send(&list);
    let mut rest = &responses[..];
    requests.iter().map(|_| Response::take(&mut rest)).collect()
}

/// An HTTP response. Redirects are not followed, and gzip is unpacked.
#[derive(Debug, Clone)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// Body.
    pub body: Vec<u8>,
}

impl Response {
    /// Returns the value of the first header with this name.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self
            .headers
            .iter()
            .find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the body as text.
    ///
    /// # Errors
    /// Returns an error if it is not UTF-8.
    pub fn text(&self) -> Result<&str, String> {
        std::str::from_utf8(&self.body)
            .map_err(|error| format!("the response is not UTF-8: {error}"))
    }

    /// Parses the body as JSON.
    ///
    /// # Errors
    /// Returns an error if it does not fit `T`.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T, String> {
        crate::from_json(&self.body).map_err(|error| {
            format!(
                "the response with status {} can't be read: {error}",
                self.status
            )
        })
    }

    /// Returns the response if its status is 2xx.
    ///
    /// # Errors
    /// Returns any other status.
    pub fn error_for_status(self) -> Result<Self, String> {
        match self.status {
            200..=299 => Ok(self),
            status => Err(format!("the server answered with status {status}")),
        }
    }

    fn take(list: &mut &[u8]) -> Result<Self, String> {
        let status = take_field(list).ok_or("HTTP needs a host; use `millstream function test`")?;
        let status = String::from_utf8_lossy(status).parse().unwrap_or(0);
        let lines = String::from_utf8_lossy(take_field(list).unwrap_or_default());
        let body = take_field(list).unwrap_or_default();
        if status == 0 {
            return Err(String::from_utf8_lossy(body).into_owned());
        }
        let pairs = lines.lines().filter_map(|line| line.split_once(':'));
        Ok(Self {
            status,
            headers: pairs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            body: body.to_vec(),
        })
    }
}
