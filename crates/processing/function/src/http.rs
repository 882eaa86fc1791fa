//! Sends the HTTP requests of a function: within its grant and limits, and with retries.

mod session;

pub use session::Session;

use crate::Error;
use flate2::read::MultiGzDecoder;
use millstream_runtime::{Backoff, Clock, Runtime};
use millstream_sender::{Blame, Error as SendError, Grant, Method, Request, Response, Sender, Url};
use millstream_wasm::{HttpRequest, HttpResponse};
use parking_lot::Mutex;
use session::History;
use std::collections::HashMap;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of requests of a function in flight.
const IN_FLIGHT_MAX: usize = 64;
/// Time limit for a request with its response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the body of one response.
const BODY_BYTES_MAX: usize = 8 << 20;
/// Time without any response after which the batch is given up, and its task reports the error.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same after a status 429; it outlasts a quota per minute. A repeated batch can spend the next
/// quota on requests that were already answered, and never end.
const THROTTLED_PATIENCE: Duration = Duration::from_secs(70);
/// Pauses before failed requests are repeated, while none succeeds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_secs(10));
/// Maximum wait for a `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// Headers that only the client sets. With them a guest could reach another virtual host, or hide a
/// second request in a body.
const CLIENT_HEADERS: [&str; 5] = [
    "host",
    "connection",
    "content-length",
    "transfer-encoding",
    "upgrade",
];

/// Answers the allowed requests of functions in place of their servers.
pub type Answers = Arc<dyn Fn(&HttpRequest) -> HttpResponse + Send + Sync>;

/// HTTP client of one function.
pub struct HttpClient {
    sender: Sender,
    pub(crate) answers: Option<Answers>,
    in_flight: Semaphore,
    clock: Arc<dyn Clock>,
    /// Elapsed time of the clock at which the last `Retry-After` of each origin ends.
    resume_at: Mutex<HashMap<String, Duration>>,
    /// History of the call that was given up last, by topic and partition.
    given_up: Mutex<HashMap<(String, i32), History>>,
}

/// Failure of a request that another attempt may not have.
struct Retriable {
    reason: String,
    blame: Blame,
    /// Time without progress after which the batch is given up.
    patience: Duration,
}

impl HttpClient {
    /// Creates a client that reaches only these origins.
    ///
    /// # Errors
    /// `Invalid` for a malformed origin.
    pub fn new(runtime: &Runtime, function: &str, origins: &[String]) -> Result<Self, Error> {
        let grant = Grant::parse(origins).map_err(|origin| Error::Field {
            function: function.to_owned(),
            field: "http",
            found: format!("{origin:?}"),
            expected: "an origin without a path, such as https://api.example.com, https://*.example.com or http://127.0.0.1:8080".into(),
        })?;
        Ok(Self {
            sender: Sender::for_guest(runtime.clock.clone(), grant),
            answers: None,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            clock: runtime.clock.clone(),
            resume_at: Mutex::default(),
            given_up: Mutex::default(),
        })
    }

    /// Sends one request. An error means that another attempt may succeed.
    ///
    /// A request with a timeout is repeated here instead, so it never gives its batch up. Its time
    /// starts with its turn, or the last requests of a large batch would fail at a healthy server.
    async fn attempt(&self, request: &HttpRequest) -> Result<HttpResponse, Retriable> {
        // The semaphore is never closed.
        let _permit = self.in_flight.acquire().await.ok();
        let Some(timeout) = request.timeout else {
            return self.send(request).await;
        };
        let mut reason = "the server did not answer".to_owned();
        let attempts = async {
            let mut backoff = BACKOFF;
            loop {
                match self.send(request).await {
                    Ok(response) => return response,
                    Err(error) => reason = error.reason,
                }
                self.clock.sleep(backoff.next_delay()).await;
            }
        };
        let response = tokio::select! {
            biased;
            response = attempts, if !timeout.is_zero() => Some(response),
            () = self.clock.sleep(timeout) => None,
        };
        Ok(response.unwrap_or_else(|| HttpResponse::timed_out(timeout, &reason)))
    }

    /// Sends a request once. Messages name only the origin, because path and query may be secret.
    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, Retriable> {
        let url = match Url::parse(&request.url) {
            Ok(url) => url,
            Err(error) => {
                return Ok(HttpResponse::refused(format!(
                    "the URL is invalid: {error}"
                )));
            }
        };
        let origin = url.origin().ascii_serialization();
        let built = match self.build(request, url) {
            Ok(built) => built,
            Err(error) => return explain(&origin, error),
        };
        if let Some(answers) = &self.answers {
            return Ok(answers(request));
        }
        let resume_at = self.resume_at.lock().get(&origin).copied();
        let pause = resume_at
            .unwrap_or_default()
            .saturating_sub(self.clock.elapsed());
        if !pause.is_zero() {
            self.clock.sleep(pause).await;
        }
        let response = match self.sender.send(built).await {
            Ok(response) => response,
            Err(error) => return explain(&origin, error),
        };
        let status = response.status();
        if response.is_temporary() {
            if let Some(pause) = response.retry_after(RETRY_AFTER_MAX) {
                let now = self.clock.elapsed();
                let mut origins = self.resume_at.lock();
                origins.retain(|_, at| *at > now);
                origins.insert(origin.clone(), now + pause);
            }
            return Err(Retriable {
                reason: format!("{origin} answered {status}"),
                blame: response.blame(),
                patience: if status.as_u16() == 429 {
                    THROTTLED_PATIENCE
                } else {
                    PATIENCE
                },
            });
        }
        read(&origin, response)
            .await
            .map(|read| {
                if request.gunzip {
                    gunzip(&origin, read)
                } else {
                    read
                }
            })
            .or_else(|error| explain(&origin, error))
    }

    fn build(&self, request: &HttpRequest, url: Url) -> Result<Request, SendError> {
        let method = Method::from_bytes(request.method.as_bytes())
            .ok()
            .filter(|method| *method != Method::CONNECT)
            .ok_or_else(|| {
                let message = format!("the HTTP method {:?} is not supported", request.method);
                SendError::Refused(message)
            })?;
        let needs_length = [Method::POST, Method::PUT, Method::PATCH].contains(&method);
        let mut built = self.sender.request(method, url, REQUEST_TIMEOUT)?;
        built.set_body(request.body.clone());
        if needs_length {
            built.set_header("content-length", &request.body.len().to_string())?;
        }
        for (name, value) in &request.headers {
            if !CLIENT_HEADERS
                .iter()
                .any(|own| own.eq_ignore_ascii_case(name))
            {
                built.append_header(name, value)?;
            }
        }
        Ok(built)
    }
}

async fn read(origin: &str, mut response: Response) -> Result<HttpResponse, SendError> {
    let Some(body) = response.body(BODY_BYTES_MAX).await? else {
        return Ok(too_large(origin));
    };
    let headers = response.headers().iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    Ok(HttpResponse {
        status: response.status().as_u16(),
        headers: headers.collect(),
        body,
    })
}

/// Unpacks a body in gzip, and removes the headers that describe the packed one.
fn gunzip(origin: &str, mut response: HttpResponse) -> HttpResponse {
    let is_gzip = |(name, value): &(String, String)| {
        name == "content-encoding" && matches!(&*value.to_ascii_lowercase(), "gzip" | "x-gzip")
    };
    if response.body.is_empty() || !response.headers.iter().any(is_gzip) {
        return response;
    }
    let mut body = Vec::new();
    let limit = BODY_BYTES_MAX as u64 + 1;
    let unpacked = MultiGzDecoder::new(&response.body[..])
        .take(limit)
        .read_to_end(&mut body);
    match unpacked {
        Ok(bytes) if bytes > BODY_BYTES_MAX => too_large(origin),
        Ok(_) => {
            response
                .headers
                .retain(|one| !is_gzip(one) && one.0 != "content-length");
            response.body = body.into();
            response
        }
        Err(error) => HttpResponse::refused(format!(
            "the response of {origin} is not valid gzip: {error}"
        )),
    }
}

fn too_large(origin: &str) -> HttpResponse {
    HttpResponse::refused(format!(
        "the response of {origin} is larger than {BODY_BYTES_MAX} bytes; ask for smaller pages"
    ))
}

fn size(response: &HttpResponse) -> usize {
    let headers = response
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len());
    response.body.len() + headers.sum::<usize>()
}

/// Separates the errors that no retry can fix from the others.
fn explain(origin: &str, error: SendError) -> Result<HttpResponse, Retriable> {
    if let SendError::Refused(message) = error {
        return Ok(HttpResponse::refused(message));
    }
    Err(Retriable {
        reason: format!("{origin} did not answer: {error}"),
        blame: error.blame(),
        patience: PATIENCE,
    })
}
