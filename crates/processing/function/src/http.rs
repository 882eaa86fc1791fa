//! Sends the HTTP requests of a function: within its grant and limits, and with retries.

mod grant;

use crate::Error;
use async_trait::async_trait;
use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use grant::{ForbiddenAddress, Grant};
use millstream_runtime::{Clock, Runtime};
use millstream_types::ErrorKind;
use millstream_wasm::{Http, HttpRequest, HttpResponse};
use parking_lot::Mutex;
use reqwest::{Client, Method, Response, Url, redirect};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of requests of a function in flight.
const IN_FLIGHT_MAX: usize = 64;
/// Time limits for a connection, and for a request with its response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the body of one response, and of all responses to one list of requests.
const BODY_BYTES_MAX: usize = 8 << 20;
const RESPONSES_BYTES_MAX: usize = 32 << 20;
/// Pause before failed requests are repeated. It doubles while none succeeds.
const RETRY_PAUSE: Duration = Duration::from_millis(25);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Time without any response after which the batch is given up, and its task reports the error.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same after a status 429; it outlasts a quota per minute. A repeated batch would spend the next
/// quota on the requests that were already answered, and never end.
const THROTTLED_PATIENCE: Duration = Duration::from_secs(70);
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

/// HTTP client of one function.
pub struct HttpClient {
    client: Client,
    grant: Grant,
    in_flight: Semaphore,
    clock: Arc<dyn Clock>,
    /// Elapsed time of the clock at which the last `Retry-After` ends.
    resume_at: Mutex<Duration>,
}

/// Progress of one list of requests.
struct Exchange {
    responses: Vec<Option<HttpResponse>>,
    /// Indexes of the requests without a response.
    waiting: VecDeque<usize>,
    bytes: usize,
    last_error: Retriable,
}

/// Failure of a request that another attempt may not have.
#[derive(Default)]
struct Retriable {
    reason: String,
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
        // A redirect or a proxy would bypass the checks of the grant.
        let client = Client::builder()
            .redirect(redirect::Policy::none())
            .no_proxy()
            .dns_resolver(Arc::new(grant.clone()))
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .pool_max_idle_per_host(IN_FLIGHT_MAX)
            .user_agent(concat!("millstream/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| {
                let message = format!("function {function}: no HTTP client can be made: {error}");
                millstream_task::Error::new(ErrorKind::Internal, message)
            })?;
        Ok(Self {
            client,
            grant,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            clock: runtime.clock.clone(),
            resume_at: Mutex::default(),
        })
    }

    /// Sends each waiting request once. A failure narrows the window, so that a server in trouble
    /// gets at most [`IN_FLIGHT_MAX`] failing requests before the next pause.
    async fn round(&self, requests: &[HttpRequest], exchange: &mut Exchange) {
        let mut running = FuturesUnordered::new();
        let mut failed = Vec::new();
        while exchange.bytes <= RESPONSES_BYTES_MAX {
            while running.len() + failed.len() < IN_FLIGHT_MAX
                && let Some(index) = exchange.waiting.pop_front()
            {
                running.push(async move { (index, self.attempt(&requests[index]).await) });
            }
            match running.next().await {
                Some((index, Ok(response))) => {
                    exchange.bytes += size(&response);
                    exchange.responses[index] = Some(response);
                }
                Some((index, Err(reason))) => {
                    failed.push(index);
                    exchange.last_error = reason;
                }
                None => break,
            }
        }
        exchange.waiting.extend(failed);
    }

    /// Sends one request. An error means that another attempt may succeed. Messages name only the
    /// origin, because path and query may be secret.
    async fn attempt(&self, request: &HttpRequest) -> Result<HttpResponse, Retriable> {
        let request = match self.build(request) {
            Ok(request) => request,
            Err(message) => return Ok(HttpResponse::refused(message)),
        };
        let origin = request.url().origin().ascii_serialization();
        // The semaphore is never closed.
        let _permit = self.in_flight.acquire().await.ok();
        let pause = self.resume_at.lock().saturating_sub(self.clock.elapsed());
        if !pause.is_zero() {
            self.clock.sleep(pause).await;
        }
        let response = match self.client.execute(request).await {
            Ok(response) => response,
            Err(error) => return explain(&origin, error),
        };
        let status = response.status();
        if status.is_server_error() || matches!(status.as_u16(), 408 | 429) {
            if let Some(pause) = retry_after(&response) {
                *self.resume_at.lock() = self.clock.elapsed() + pause;
            }
            return Err(Retriable {
                reason: format!("{origin} answered {status}"),
                patience: if status.as_u16() == 429 {
                    THROTTLED_PATIENCE
                } else {
                    PATIENCE
                },
            });
        }
        read(&origin, response)
            .await
            .or_else(|error| explain(&origin, error))
    }

    fn build(&self, request: &HttpRequest) -> Result<reqwest::Request, String> {
        let url =
            Url::parse(&request.url).map_err(|error| format!("the URL is invalid: {error}"))?;
        if !self.grant.allows(&url) {
            let origin = url.origin().ascii_serialization();
            return Err(format!(
                "HTTP to {origin} is not allowed; deploy the function with --allow-http {origin}"
            ));
        }
        let method = Method::from_bytes(request.method.as_bytes())
            .ok()
            .filter(|method| *method != Method::CONNECT)
            .ok_or_else(|| format!("the HTTP method {:?} is not supported", request.method))?;
        let needs_length = [Method::POST, Method::PUT, Method::PATCH].contains(&method);
        let mut builder = self.client.request(method, url).body(request.body.clone());
        if needs_length {
            builder = builder.header("content-length", request.body.len());
        }
        for (name, value) in &request.headers {
            if !CLIENT_HEADERS
                .iter()
                .any(|own| own.eq_ignore_ascii_case(name))
            {
                builder = builder.header(name.as_str(), value.as_str());
            }
        }
        builder.build().map_err(|error| {
            format!(
                "the request is invalid: {}",
                root_cause(&error.without_url())
            )
        })
    }
}

#[async_trait]
impl Http for HttpClient {
    /// Repeats only the failed requests. Otherwise a large batch would never get through to a
    /// server that fails now and then.
    async fn send(&self, requests: Vec<HttpRequest>) -> Result<Vec<HttpResponse>, String> {
        let mut exchange = Exchange {
            responses: vec![None; requests.len()],
            waiting: (0..requests.len()).collect(),
            bytes: 0,
            last_error: Retriable::default(),
        };
        let mut pause = RETRY_PAUSE;
        let mut advanced_at = self.clock.elapsed();
        loop {
            let before = exchange.waiting.len();
            self.round(&requests, &mut exchange).await;
            if exchange.waiting.is_empty() || exchange.bytes > RESPONSES_BYTES_MAX {
                return Ok(exchange.responses.into_iter().flatten().collect());
            }
            if exchange.waiting.len() < before {
                pause = RETRY_PAUSE;
                advanced_at = self.clock.elapsed();
            } else if self.clock.elapsed() >= advanced_at + exchange.last_error.patience {
                return Err(format!(
                    "{}. The records wait until the server answers",
                    exchange.last_error.reason
                ));
            }
            self.clock.sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }
}

async fn read(origin: &str, mut response: Response) -> Result<HttpResponse, reqwest::Error> {
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BODY_BYTES_MAX {
            let message = format!(
                "the response of {origin} is larger than {BODY_BYTES_MAX} bytes; ask for smaller pages"
            );
            return Ok(HttpResponse::refused(message));
        }
        body.extend_from_slice(&chunk);
    }
    let headers = response.headers().iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8_lossy(value.as_bytes()).into_owned(),
        )
    });
    Ok(HttpResponse {
        status: response.status().as_u16(),
        headers: headers.collect(),
        body: body.freeze(),
    })
}

fn size(response: &HttpResponse) -> usize {
    let headers = response
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len());
    response.body.len() + headers.sum::<usize>()
}

fn retry_after(response: &Response) -> Option<Duration> {
    let seconds = response.headers().get("retry-after")?.to_str().ok()?;
    Some(Duration::from_secs(seconds.parse().ok()?).min(RETRY_AFTER_MAX))
}

/// Separates the errors that no retry can fix from the others.
fn explain(origin: &str, error: reqwest::Error) -> Result<HttpResponse, Retriable> {
    let error = error.without_url();
    let cause = root_cause(&error);
    if cause.is::<ForbiddenAddress>() || error.is_builder() {
        return Ok(HttpResponse::refused(format!(
            "HTTP to {origin} is not allowed: {cause}"
        )));
    }
    Err(Retriable {
        reason: format!("{origin} did not answer: {cause}"),
        patience: PATIENCE,
    })
}

fn root_cause(error: &reqwest::Error) -> &(dyn std::error::Error + 'static) {
    let mut cause: &(dyn std::error::Error + 'static) = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}
