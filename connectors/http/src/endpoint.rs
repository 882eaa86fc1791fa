//! HTTP endpoint of the source: `POST /{topic}` returns when the events are in the log.

use crate::body::{self, Keys, Kind};
use crate::connection::LimitedListener;
use crate::settings::SourceSettings;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ORIGIN,
    RETRY_AFTER,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use millstream_connect::content_encoding;
use millstream_record::Columns;
use millstream_runtime::{Clock, Runtime, Tasks};
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// Difference between the idle timeout of a connection and the request timeout.
const IDLE_SLACK: Duration = Duration::from_secs(30);
/// Longest time for open requests to finish when the endpoint stops.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Result of a request: the number of appended events, and the reasons why others were rejected.
pub(crate) struct AppendResult {
    pub appended: usize,
    pub refused: Vec<String>,
}

/// Events of one request, on their way to the log.
pub(crate) struct PostedEvents {
    /// Index into the connector's topics.
    pub topic: usize,
    pub records: Columns,
    pub done: oneshot::Sender<AppendResult>,
}

/// A running endpoint, which stops on drop.
pub(crate) struct Endpoint {
    tasks: Tasks,
    posted: mpsc::Receiver<PostedEvents>,
}

struct Shared {
    settings: Arc<SourceSettings>,
    topics: Vec<String>,
    clock: Arc<dyn Clock>,
    permits: Semaphore,
    queue: mpsc::Sender<PostedEvents>,
}

impl Endpoint {
    /// Binds the listener and starts to serve.
    pub async fn start(
        settings: Arc<SourceSettings>,
        topics: Vec<String>,
        runtime: &Runtime,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(settings.listen).await?;
        let (queue, posted) = mpsc::channel(settings.requests_max);
        let limited = LimitedListener {
            listener,
            permits: Arc::new(Semaphore::new(settings.connections_max)),
            clock: runtime.clock.clone(),
            idle_max: Duration::from_millis(settings.timeout_ms) + IDLE_SLACK,
        };
        let permits = Semaphore::new(settings.requests_max);
        let shared = Arc::new(Shared {
            settings,
            topics,
            clock: runtime.clock.clone(),
            permits,
            queue,
        });
        let router = Router::new()
            .route("/{topic}", post(handle_post))
            .with_state(shared);
        let tasks = runtime.tasks.child();
        let shutdown = tasks.shutdown();
        tasks.spawn("http-source", async move {
            let stopped = async move { shutdown.requested().await };
            if let Err(error) = axum::serve(limited, router)
                .with_graceful_shutdown(stopped)
                .await
            {
                tracing::warn!(%error, "the endpoint of an http source ended");
            }
        });
        Ok(Self { tasks, posted })
    }

    /// Returns the events of the next request, or `None` after the endpoint has stopped.
    pub async fn next(&mut self) -> Option<PostedEvents> {
        self.posted.recv().await
    }

    /// Returns the events of the next request if one has already arrived.
    pub fn try_next(&mut self) -> Option<PostedEvents> {
        self.posted.try_recv().ok()
    }

    /// Rejects the waiting requests and closes the port.
    pub async fn stop(mut self) {
        self.posted.close();
        while self.posted.try_recv().is_ok() {}
        self.tasks.stop_and_wait(STOP_MAX).await;
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

async fn handle_post(
    State(shared): State<Arc<Shared>>,
    Path(topic): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match accept(&shared, &topic, &headers, body).await {
        Ok(done) if done.refused.is_empty() => (
            StatusCode::OK,
            axum::Json(json!({ "appended": done.appended })),
        )
            .into_response(),
        Ok(done) => {
            let answer = json!({"appended": done.appended, "refused": done.refused, "error": "some events were rejected by the log"});
            (StatusCode::UNPROCESSABLE_ENTITY, axum::Json(answer)).into_response()
        }
        Err((status, message)) => {
            let mut response = (status, axum::Json(json!({ "error": message }))).into_response();
            if matches!(
                status,
                StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
            ) {
                response
                    .headers_mut()
                    .insert(RETRY_AFTER, axum::http::HeaderValue::from_static("1"));
            }
            if status == StatusCode::UNSUPPORTED_MEDIA_TYPE {
                let accepted = axum::http::HeaderValue::from_static(content_encoding::ACCEPTED);
                response.headers_mut().insert(ACCEPT_ENCODING, accepted);
            }
            response
        }
    }
}

type Refusal = (StatusCode, String);

async fn accept(
    shared: &Shared,
    topic: &str,
    headers: &HeaderMap,
    body: Body,
) -> Result<AppendResult, Refusal> {
    authorize(shared, headers)?;
    let place = shared
        .topics
        .iter()
        .position(|known| known == topic)
        .ok_or_else(|| {
            let message = format!(
                "the connector has no topic {topic:?}; its topics are {}",
                shared.topics.join(", ")
            );
            (StatusCode::NOT_FOUND, message)
        })?;
    let busy = || {
        let message = format!(
            "{} requests are in progress, which is the limit: retry later",
            shared.settings.requests_max
        );
        (StatusCode::TOO_MANY_REQUESTS, message)
    };
    let _permit = shared.permits.try_acquire().map_err(|_| busy())?;
    let limit = Duration::from_millis(shared.settings.timeout_ms);
    let body = tokio::select! {
        body = read(shared, headers, body) => body?,
        () = shared.clock.sleep(limit) => {
            return Err((StatusCode::REQUEST_TIMEOUT, format!("the request body did not arrive within {} ms: send the request again", shared.settings.timeout_ms)));
        }
    };
    let key = headers
        .get("millstream-key")
        .map(axum::http::HeaderValue::as_bytes);
    let kind = Kind::of(
        headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok()),
    );
    let keys = Keys {
        given: key,
        field: shared.settings.key.as_deref(),
    };
    let records =
        body::records(kind, &body, &keys).map_err(|message| (StatusCode::BAD_REQUEST, message))?;
    if records.is_empty() {
        return Ok(AppendResult {
            appended: 0,
            refused: Vec::new(),
        });
    }
    let (done, wait) = oneshot::channel();
    shared
        .queue
        .try_send(PostedEvents {
            topic: place,
            records,
            done,
        })
        .map_err(|_| stopping())?;
    tokio::select! {
        done = wait => done.map_err(|_| stopping()),
        () = shared.clock.sleep(limit) => {
            let message = format!("the events were not acknowledged within {} ms; they may be written later", shared.settings.timeout_ms);
            Err((StatusCode::GATEWAY_TIMEOUT, message))
        }
    }
}

fn stopping() -> Refusal {
    (
        StatusCode::SERVICE_UNAVAILABLE,
        "the connector is stopping or restarting: send the request again".to_owned(),
    )
}

fn authorize(shared: &Shared, headers: &HeaderMap) -> Result<(), Refusal> {
    let Some(token) = &shared.settings.bearer_token else {
        // Browsers send this header, and let any web page post to localhost.
        if headers.contains_key(ORIGIN) {
            let message = "the request has an Origin header, as from a web page: set a `bearer_token` and send it";
            return Err((StatusCode::FORBIDDEN, message.to_owned()));
        }
        return Ok(());
    };
    let given = headers
        .get(AUTHORIZATION)
        .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    if given.is_some_and(|given| constant_time_eq(given, token.as_bytes())) {
        return Ok(());
    }
    Err((
        StatusCode::UNAUTHORIZED,
        "send the connector's token as `authorization: Bearer ...`".to_owned(),
    ))
}

/// Compares in constant time, so that the duration does not reveal the first difference.
fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len()
        && left
            .iter()
            .zip(right)
            .fold(0, |differ, (left, right)| differ | (left ^ right))
            == 0
}

async fn read(shared: &Shared, headers: &HeaderMap, body: Body) -> Result<bytes::Bytes, Refusal> {
    let most = shared.settings.body_bytes_max;
    let too_large = || {
        (
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body is larger than {most} bytes: send fewer events per request"),
        )
    };
    let announced = headers
        .get(CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if announced.is_some_and(|length| length > most) {
        return Err(too_large());
    }
    let body = to_bytes(body, most).await.map_err(|error| {
        use std::error::Error as _;
        let limit = error
            .source()
            .is_some_and(|source| source.to_string().contains("length limit"));
        if limit {
            too_large()
        } else {
            (
                StatusCode::BAD_REQUEST,
                format!("the body could not be read: {error}"),
            )
        }
    })?;
    content_encoding::decode(headers.get_all(CONTENT_ENCODING), &body, most).map_err(|error| {
        let status = StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST);
        (status, error.to_string())
    })
}
