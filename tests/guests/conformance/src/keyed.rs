//! The modes with keyed state.

use crate::{Done, Guest};
use millstream::http::Request;
use millstream::{Output, Record, State};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use std::borrow::Cow;
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;

#[derive(Deserialize, Serialize)]
struct Window {
    start: i64,
    count: u64,
}

#[derive(Deserialize, Serialize)]
struct Session {
    start: i64,
    end: i64,
    count: u64,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Value>,
    next: i64,
}

#[derive(Serialize)]
struct Keyed<'a, T> {
    key: Cow<'a, str>,
    #[serde(flatten)]
    fields: T,
}

impl Guest {
    pub fn dedup(&mut self, record: &Record, out: &mut Output) -> Done {
        let state = record.state()?;
        if state.bytes().is_none() {
            state.set(&true)?;
            self.expire(state);
            out.keep();
        }
        Ok(())
    }

    pub fn count(&mut self, record: &Record, out: &mut Output) -> Done {
        let state = record.state()?;
        let count = state.get::<i64>()?.unwrap_or(0) + 1;
        state.set(&count)?;
        self.expire(state);
        write(state, json!({ "count": count }), out)
    }

    pub fn window(&mut self, record: &Record, out: &mut Output) -> Done {
        let state = record.state()?;
        let time = record.timestamp();
        let start = time - time % self.settings.size_ms.unwrap_or(MINUTE_MS);
        let open = state.get::<Window>()?.filter(|open| open.start == start);
        let count = open.map_or(1, |open| open.count + 1);
        let window = Window { start, count };
        state.set(&window)?;
        write(state, window, out)
    }

    pub fn sessions(&mut self, record: &Record, out: &mut Output) -> Done {
        let state = record.state()?;
        let time = record.timestamp();
        let gap = self.settings.gap_ms.unwrap_or(MINUTE_MS);
        let mut open: Option<Session> = state.get()?;
        if let Some(ended) = open.take_if(|open| record.is_timer() || time >= open.end + gap) {
            write(state, ended, out)?;
        }
        if record.is_timer() {
            state.delete();
            return Ok(());
        }
        let mut session = open.unwrap_or(Session {
            start: time,
            end: time,
            count: 0,
        });
        session.start = session.start.min(time);
        session.end = session.end.max(time);
        session.count += 1;
        state.set_timer(session.end + gap);
        state.set(&session)
    }

    /// Counts, and writes the count again when the key has been quiet. Keeps tombstones.
    pub fn quiet(&mut self, record: &Record, out: &mut Output) -> Done {
        if record.is_timer() {
            let state = record.state()?;
            return write(state, json!({ "quiet": state.get::<i64>()? }), out);
        }
        if record.value().is_none() {
            out.keep();
            return Ok(());
        }
        let gap = self.settings.gap_ms.unwrap_or(MINUTE_MS).unsigned_abs();
        record.state()?.set_timer_in(Duration::from_millis(gap));
        self.count(record, out)
    }

    pub fn http_count(&mut self, record: &Record, out: &mut Output) -> Done {
        self.post(record).send()?.error_for_status()?;
        self.count(record, out)
    }

    pub fn poll(&mut self, timer: &Record, out: &mut Output) -> Done {
        let state = timer.state()?;
        let after = state.get::<i64>()?.unwrap_or(0);
        let response = Request::get(format!("{}?after={after}", self.settings.url)).send()?;
        let page: Page = response.error_for_status()?.json()?;
        page.items.iter().try_for_each(|item| out.json(item))?;
        let interval = self.settings.interval_ms.unwrap_or(100);
        let delay = if page.items.is_empty() { interval } else { 0 };
        state.set_timer_in(Duration::from_millis(delay));
        state.set(&page.next)
    }

    fn expire(&self, state: State) {
        if let Some(delay) = self.settings.expire_ms {
            state.expire_in(Duration::from_millis(delay));
        }
    }
}

/// Writes `fields` after the key of the state.
fn write(state: State, fields: impl Serialize, out: &mut Output) -> Done {
    let key = String::from_utf8_lossy(state.key());
    out.json(&Keyed { key, fields })
}
