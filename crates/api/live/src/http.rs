//! The route `/v1/shape`: its headers, its errors, and CORS. It reads no cookie and no client
//! certificate, so a page of another site gains nothing from the browser of a user.

use crate::body::Body;
use crate::error::Error;
use crate::quota::{Admitted, Connection};
use crate::request::Request;
use crate::service::{Answer, Config, Service};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use bytes::Bytes;
use millstream_telemetry::catalogue;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const EXPOSED_HEADERS: &str = "electric-cursor, electric-handle, electric-offset, electric-schema, electric-up-to-date, retry-after";
/// Minimum time between two warnings about views that can't be read.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

struct Route {
    service: Service,
    next_warning: Mutex<Duration>,
}

/// A body whose request counts until the connection has written it.
struct Unsent {
    body: Body,
    _admitted: Admitted,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        self.body.as_ref()
    }
}

/// Creates all routes of the listener for web pages.
pub fn router(config: Config) -> Router {
    let route = Route {
        service: Service::new(config),
        next_warning: Mutex::default(),
    };
    Router::new().fallback(respond).with_state(Arc::new(route))
}

async fn respond(
    State(route): State<Arc<Route>>,
    Extension(connection): Extension<Arc<dyn Connection>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let config = &route.service.config;
    let mut response = match (method, uri.path()) {
        (Method::OPTIONS, "/v1/shape") => preflight(),
        (Method::GET, "/v1/shape") => {
            let query = uri.query().unwrap_or_default();
            let response = route.shape(query, bearer(&headers), connection).await;
            let response = response.unwrap_or_else(|error| refusal(&error));
            let status = response.status();
            let requests = config
                .metrics
                .counter(&catalogue::LIVE_REQUESTS, &[status.as_str()]);
            requests.inc();
            response
        }
        _ => refusal(&Error::NoRoute),
    };
    set(&mut response, "cache-control", "no-store");
    set(&mut response, "vary", "origin");
    if let Some(origin) = headers.get(header::ORIGIN).and_then(|it| it.to_str().ok())
        && config.origins.iter().any(|one| one == origin || one == "*")
    {
        set(&mut response, "access-control-allow-origin", origin);
        set(
            &mut response,
            "access-control-expose-headers",
            EXPOSED_HEADERS,
        );
    }
    response
}

impl Route {
    async fn shape(
        &self,
        query: &str,
        bearer: Option<&str>,
        connection: Arc<dyn Connection>,
    ) -> Result<Response, Error> {
        let request = Request::parse(query)?;
        let served = self.service.serve(&request, bearer, connection).await;
        let (Answer { shape, rows }, admitted) =
            served.inspect_err(|error| self.log(&request, error))?;
        let random = self.service.config.runtime.random.next_u64();
        let Some((body, position)) = rows else {
            let control = json!([{"headers": {"control": "must-refetch"}}]);
            let mut response = (StatusCode::CONFLICT, Json(control)).into_response();
            set(&mut response, "electric-handle", &shape.new_handle(random));
            return Ok(response);
        };
        let handle = request.handle.filter(|handle| shape.has_handle(handle));
        let handle = handle.unwrap_or_else(|| shape.new_handle(random));
        let mut response = Response::new(axum::body::Body::from(Bytes::from_owner(Unsent {
            body,
            _admitted: admitted,
        })));
        set(&mut response, "content-type", "application/json");
        set(&mut response, "electric-handle", &handle);
        set(&mut response, "electric-offset", &position.to_string());
        set(&mut response, "electric-up-to-date", "true");
        if request.is_live {
            set(&mut response, "electric-cursor", &random.to_string());
        } else {
            set(&mut response, "electric-schema", &shape.schema());
        }
        Ok(response)
    }

    fn log(&self, request: &Request, error: &Error) {
        let Error::Unavailable { cause } = error else {
            return;
        };
        let runtime = &self.service.config.runtime;
        let now = runtime.clock.elapsed();
        let mut next_warning = self.next_warning.lock();
        if now >= *next_warning && !runtime.tasks.shutdown().is_requested() {
            *next_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                view = request.view,
                cause,
                "web pages can't read a live view; they try again"
            );
        }
    }
}

fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn preflight() -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    set(&mut response, "access-control-allow-methods", "GET");
    set(
        &mut response,
        "access-control-allow-headers",
        "authorization",
    );
    response
}

fn refusal(error: &Error) -> Response {
    let status = error.status();
    let mut response = (status, Json(json!({"message": error.to_string()}))).into_response();
    match status {
        StatusCode::UNAUTHORIZED => set(&mut response, "www-authenticate", "Bearer"),
        StatusCode::TOO_MANY_REQUESTS => set(&mut response, "retry-after", "1"),
        _ => {}
    }
    response
}

/// All callers pass printable ASCII.
fn set(response: &mut Response, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}
