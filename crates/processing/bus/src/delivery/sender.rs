//! State that the HTTP targets of a node share: the client, rate limits and OAuth tokens.

use super::{body_start, root_cause};
use crate::connection::Authorization;
use millstream_runtime::Clock;
use parking_lot::Mutex;
use reqwest::{Client, Method, redirect};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex as AsyncMutex;

const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Lifetime of a token whose response names none, and the longest one.
const TOKEN_SECONDS_MAX: u64 = 3_600;
/// Time for which all deliveries share the error of a token endpoint.
const TOKEN_ERROR_TIME: Duration = Duration::from_secs(1);
/// Number of entries at which the unused ones are dropped.
const ENTRIES_MAX: usize = 20_000;

/// Values by name, each with its own fair lock.
type Slots<T> = Mutex<HashMap<String, Arc<AsyncMutex<T>>>>;

#[derive(Default)]
pub struct Sender {
    client: OnceLock<Result<Client, String>>,
    /// Earliest time of the next request, by rate limit.
    rates: Slots<Duration>,
    /// Token by connection.
    tokens: Slots<Option<Token>>,
}

struct Token {
    of: Authorization,
    value: Result<String, String>,
    until: Duration,
}

impl Sender {
    pub fn client(&self) -> Result<Client, String> {
        // Following a redirect of a POST would drop the event or send it to an endpoint that nobody
        // configured.
        let build = || Client::builder().redirect(redirect::Policy::none()).build();
        let build = || build().map_err(|error| format!("no HTTP client can be made: {error}"));
        self.client.get_or_init(build).clone()
    }

    /// Waits until a rate limit allows the next request. Requests are evenly spaced.
    pub async fn pace(&self, limit: &str, per_second: u32, clock: &dyn Clock) {
        let slot = slot(&self.rates, limit);
        let mut next = slot.lock().await;
        if let Some(wait) = next.checked_sub(clock.elapsed()) {
            clock.sleep(wait).await;
        }
        // Timers end late by up to 2 ms, which must not lower a high rate.
        let start = (*next).max(clock.elapsed().saturating_sub(Duration::from_millis(2)));
        *next = start + Duration::from_secs(1) / per_second.max(1);
    }

    /// Returns the access token of a connection. Concurrent callers share one request for it.
    pub async fn token(
        &self,
        connection: &str,
        of: &Authorization,
        clock: &dyn Clock,
    ) -> Result<String, String> {
        let slot = slot(&self.tokens, connection);
        let mut known = slot.lock().await;
        if let Some(token) = known
            .as_ref()
            .filter(|token| token.of == *of && clock.elapsed() < token.until)
        {
            return token.value.clone();
        }
        let (value, lifetime) = match self.request_token(of).await {
            Ok((value, seconds)) => (Ok(value), Duration::from_secs(seconds) * 9 / 10),
            Err(problem) => (
                Err(format!(
                    "the token endpoint of connection {connection:?} {problem}"
                )),
                TOKEN_ERROR_TIME,
            ),
        };
        let until = clock.elapsed() + lifetime;
        known
            .insert(Token {
                of: of.clone(),
                value,
                until,
            })
            .value
            .clone()
    }

    /// Drops a token that an endpoint has refused, unless it is replaced already.
    pub async fn revoke(&self, connection: &str, refused: &str) {
        let slot = slot(&self.tokens, connection);
        slot.lock()
            .await
            .take_if(|token| token.value.as_deref() == Ok(refused));
    }

    async fn request_token(&self, of: &Authorization) -> Result<(String, u64), String> {
        let Authorization::Oauth {
            token_url,
            method,
            client_id,
            client_secret,
            parameters,
        } = of
        else {
            return Err("is not set".to_owned());
        };
        let method = method
            .as_ref()
            .and_then(|method| method.parse().ok())
            .unwrap_or(Method::POST);
        let mut form = parameters.body.clone();
        if !parameters.query.contains_key("grant_type") {
            form.entry("grant_type".to_owned())
                .or_insert_with(|| "client_credentials".to_owned());
        }
        let mut request = self
            .client()?
            .request(method.clone(), token_url)
            .timeout(TOKEN_TIMEOUT)
            .query(&parameters.query);
        // A client must not use two ways of authentication (RFC 6749, 2.3).
        if !form.contains_key("client_secret") {
            request = request.basic_auth(client_id, Some(client_secret));
        }
        request = if method == Method::GET {
            request.query(&form)
        } else {
            request.form(&form)
        };
        let unreachable = |error: reqwest::Error| {
            format!("can't be reached: {}", root_cause(&error.without_url()))
        };
        let mut request = request.build().map_err(unreachable)?;
        for (name, value) in &parameters.headers {
            super::endpoint::set_header(&mut request, name, value)?;
        }
        let response = self.client()?.execute(request).await.map_err(unreachable)?;
        let status = response.status();
        let answer: Value = serde_json::from_slice(&body_start(response).await).unwrap_or_default();
        let Some(token) = answer["access_token"]
            .as_str()
            .filter(|_| status.is_success())
        else {
            let error = answer["error"].as_str().unwrap_or("no access_token");
            return Err(format!(
                "responded with {status}: {}",
                super::shown(error.as_bytes())
            ));
        };
        let seconds = answer["expires_in"].as_u64().unwrap_or(TOKEN_SECONDS_MAX);
        Ok((token.to_owned(), seconds.min(TOKEN_SECONDS_MAX)))
    }
}

fn slot<T: Default>(slots: &Slots<T>, name: &str) -> Arc<AsyncMutex<T>> {
    let mut slots = slots.lock();
    if slots.len() >= ENTRIES_MAX {
        slots.retain(|_, slot| Arc::strong_count(slot) > 1);
    }
    slots.entry(name.to_owned()).or_default().clone()
}
