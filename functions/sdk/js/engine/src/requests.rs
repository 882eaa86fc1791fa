//! The queue of `fetch`. No JavaScript runs while the host has the requests, so one with a signal
//! gets a time limit: the moment at which the signal may abort. For an `AbortController`, that is the
//! next timeout of its record. A request whose signal has not aborted by then is sent again.

use crate::quickjs::{Arguments, Result, Value};
use crate::task::Hold;
use crate::{host, timeouts, wasi};
use millstream::http::{self, Request, Response};
use std::cell::RefCell;
use std::time::Duration;

/// First value of [`Receiver::patience`] after a timeout that has aborted nothing.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

thread_local! {
    static QUEUE: RefCell<Vec<(Request, Receiver)>> = const { RefCell::new(Vec::new()) };
}

/// The end of a `fetch`.
struct Receiver {
    hold: Hold,
    /// Gets status, body and headers, or 0 and the message of an error.
    callback: Value,
    queued_at: Duration,
    /// Time of an `AbortSignal.timeout`.
    due: Option<Duration>,
    has_controller: bool,
    /// Time for which the record's timeouts do not interrupt the request. It doubles, so that a slow
    /// response gets past a short interval.
    patience: Duration,
}

/// `send([method, url, headers, body], callback, dueMs, hasController)`, with the headers as an array
/// of pairs.
pub fn queue(call: &Arguments) -> Result<Value> {
    let receiver = Receiver {
        hold: Hold::new(host::running("fetch")?),
        callback: call[1].clone(),
        queued_at: wasi::now(),
        due: Duration::try_from_secs_f64(call[2].to_number()? / 1e3).ok(),
        has_controller: call[3].is_true(),
        patience: Duration::ZERO,
    };
    let part = |index| call[0].element(index);
    let mut request =
        Request::new(&part(0)?.to_text()?, part(1)?.to_text()?).body(part(3)?.to_bytes()?);
    let headers = part(2)?;
    for index in 0..headers.length()? {
        let pair = headers.element(index)?;
        request = request.header(&pair.element(0)?.to_text()?, pair.element(1)?.to_text()?);
    }
    QUEUE.with_borrow_mut(|queue| queue.push((request, receiver)));
    Ok(Value::UNDEFINED)
}

/// `cancel(callback)`.
pub fn cancel(call: &Arguments) -> Result<Value> {
    let id = call[0].identity();
    QUEUE.with_borrow_mut(|queue| queue.retain(|(_, other)| other.callback.identity() != id));
    Ok(Value::UNDEFINED)
}

pub fn count() -> usize {
    QUEUE.with_borrow(Vec::len)
}

/// Sends the queued requests together, and continues their tasks. Returns the timeouts that must
/// run before the next exchange.
pub fn exchange() -> Vec<u64> {
    let limited = QUEUE
        .take()
        .into_iter()
        .map(|(request, receiver)| (request.timeout(receiver.limit()), receiver));
    let (requests, receivers): (Vec<_>, Vec<_>) = limited.unzip();
    let responses = http::send_all(&requests);
    let mut answered = Vec::new();
    for ((request, mut receiver), response) in requests.into_iter().zip(receivers).zip(responses) {
        if response
            .as_ref()
            .is_err_and(|error| error.starts_with(http::TIMED_OUT))
        {
            receiver.queued_at = wasi::now();
            receiver.patience = PATIENCE_MIN.max(receiver.patience * 2);
            QUEUE.with_borrow_mut(|queue| queue.push((request, receiver)));
        } else {
            answered.push((receiver, response));
        }
    }
    let due = if count() > 0 {
        timeouts::due()
    } else {
        Vec::new()
    };
    for (receiver, response) in answered {
        let task = receiver.hold.task();
        task.resume(|| receiver.callback.call(&arguments(response)));
    }
    due
}

impl Receiver {
    fn limit(&self) -> Option<Duration> {
        let next = self
            .has_controller
            .then(|| timeouts::next_of(self.hold.task()));
        let next = next
            .flatten()
            .map(|at| at.max(self.queued_at + self.patience));
        let first = next.into_iter().chain(self.due).min()?;
        Some(first.saturating_sub(self.queued_at))
    }
}

fn arguments(response: Result<Response, String>) -> [Value; 3] {
    match response {
        Ok(Response {
            status,
            headers,
            body,
        }) => {
            let lines = headers
                .iter()
                .flat_map(|(name, value)| [name, ":", value, "\n"]);
            [
                f64::from(status).into(),
                body[..].into(),
                String::from_iter(lines)[..].into(),
            ]
        }
        Err(message) => [0.0.into(), message[..].into(), Value::UNDEFINED],
    }
}
