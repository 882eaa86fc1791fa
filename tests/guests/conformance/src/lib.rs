//! The Rust guest of the conformance suite. The setting `mode` selects one capability of the SDK,
//! and the guests in the other languages behave alike.

mod exact;
mod keyed;

use millstream::http::{Request, TIMED_OUT};
use millstream::{Level, Output, Record, Table, Transform, context, log};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::hint::black_box;
use std::time::Duration;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    mode: Option<String>,
    /// Lets markers such as `!trap` in a value cause a fault.
    faults: bool,
    field: Option<String>,
    set: Map<String, Value>,
    expire_ms: Option<u64>,
    size_ms: Option<i64>,
    gap_ms: Option<i64>,
    interval_ms: Option<u64>,
    timeout_ms: Option<u64>,
    table: Option<String>,
    url: String,
    token: Option<String>,
    sink: bool,
}

type Done = Result<(), String>;
type Mode = fn(&mut Guest, &Record, &mut Output) -> Done;

struct Guest {
    mode: Mode,
    settings: Settings,
    all_settings: Value,
    counter: i64,
}

impl Transform for Guest {
    fn configure(text: &str) -> Result<Self, String> {
        let settings: Settings = millstream::settings(text)?;
        let mode: Mode = match settings.mode.as_deref().unwrap_or("keep") {
            "keep" => Self::keep,
            "context" => Self::context,
            "route" => Self::route,
            "row" => Self::row,
            "mask" => Self::mask,
            "json" => Self::json,
            "split" => Self::split,
            "upper" => Self::upper,
            "random" => Self::random,
            "filter" => Self::filter,
            "lookup" => Self::lookup,
            "join" => Self::join,
            "http" => Self::http,
            "dedup" => Self::dedup,
            "count" => Self::count,
            "window" => Self::window,
            "sessions" => Self::sessions,
            "quiet" => Self::quiet,
            "http-count" => Self::http_count,
            "poll" => Self::poll,
            "move" => Self::moves,
            "http-json" => Self::http_json,
            "store" => Self::store,
            other => return Err(format!("unknown mode {other:?}")),
        };
        Ok(Self {
            mode,
            settings,
            all_settings: millstream::settings(text)?,
            counter: 0,
        })
    }

    fn request(&mut self, record: &Record) -> Result<Option<Request>, String> {
        let sends = self.settings.mode.as_deref() == Some("http") && !self.has(record, "!drop");
        Ok(sends.then(|| self.post(record)))
    }

    fn process(&mut self, record: &Record, out: &mut Output) -> Done {
        if self.has(record, "!drop") {
            return Ok(());
        }
        let result = (self.mode)(self, record, out);
        if self.settings.faults {
            self.fault(record)?;
        }
        result
    }

    fn timer(&mut self, timer: &Record, out: &mut Output) -> Done {
        match self.settings.mode.as_deref() {
            Some("sessions" | "quiet" | "poll") => (self.mode)(self, timer, out),
            _ => Ok(()),
        }
    }
}

millstream::export!(Guest);

#[derive(Deserialize, Serialize)]
struct Event<'a> {
    id: i64,
    #[serde(borrow)]
    user: Cow<'a, str>,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    amount: f64,
    #[serde(skip_deserializing)]
    fee: f64,
}

#[derive(Deserialize, Serialize)]
struct Joined<'a> {
    id: i64,
    #[serde(borrow)]
    user: Cow<'a, str>,
    #[serde(borrow)]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    region: Cow<'a, str>,
    amount: f64,
    ts: i64,
    ok: bool,
    found: Option<User>,
}

#[derive(Deserialize, Serialize)]
struct User {
    name: String,
}

impl Guest {
    fn keep(&mut self, _: &Record, out: &mut Output) -> Done {
        out.keep();
        Ok(())
    }

    fn context(&mut self, record: &Record, out: &mut Output) -> Done {
        log(Level::Info, format!("settings: {}", self.all_settings));
        let context = context();
        let headers: Vec<_> = record
            .headers()
            .map(|(name, value)| (name, value.map(String::from_utf8_lossy)))
            .collect();
        out.json(&json!({
            "function": context.function,
            "use": context.used_for,
            "inputs": context.inputs,
            "outputs": context.outputs,
            "tables": context.tables,
            "settings": self.all_settings,
            "topic": record.topic(),
            "partition": record.partition(),
            "offset": record.offset(),
            "timestamp": record.timestamp(),
            "key": record.key().map(String::from_utf8_lossy),
            "headers": headers,
            "idempotency_key": record.idempotency_key(),
        }))
    }

    fn route(&mut self, record: &Record, out: &mut Output) -> Done {
        let value: Value = record.json()?;
        out.to(value["to"].as_str().unwrap_or_default())?.send();
        Ok(())
    }

    fn row(&mut self, _: &Record, out: &mut Output) -> Done {
        let row = out.row().key(Some(b"k")).value(None).timestamp(5);
        row.header("h", Some(b"1")).header("h", None).send();
        Ok(())
    }

    fn mask(&mut self, record: &Record, out: &mut Output) -> Done {
        if record.value().is_some() {
            let mut value: Value = record.json()?;
            if let Some(field) = value.get_mut(self.settings.field.as_deref().unwrap_or("email")) {
                *field = json!("***");
                return out.json(&value);
            }
        }
        self.keep(record, out)
    }

    fn json(&mut self, record: &Record, out: &mut Output) -> Done {
        let mut object: Map<String, Value> = record.json()?;
        object.extend(self.settings.set.clone());
        out.json(&object)
    }

    fn split(&mut self, record: &Record, out: &mut Output) -> Done {
        let elements: Vec<Value> = record.json()?;
        elements.iter().try_for_each(|element| out.json(element))
    }

    fn upper(&mut self, record: &Record, out: &mut Output) -> Done {
        match record.value() {
            Some(_) => out.value(record.text()?.to_uppercase()),
            None => out.keep(),
        }
        Ok(())
    }

    /// The target has no random numbers, so this writes a number that never repeats in an instance.
    fn random(&mut self, record: &Record, out: &mut Output) -> Done {
        self.counter += 1;
        out.json(&(record.now() * 1000 + self.counter))
    }

    fn filter(&mut self, record: &Record, out: &mut Output) -> Done {
        let mut event: Event = record.json()?;
        if event.amount < 500.0 {
            return Ok(());
        }
        event.fee = event.amount * 0.029 + 0.3;
        out.json(&event)
    }

    fn lookup(&mut self, record: &Record, out: &mut Output) -> Done {
        let name = self.settings.table.as_ref().or(context().tables.first());
        let table = Table::open(name.map_or("", String::as_str))?;
        let mut object: Map<String, Value> = record.json()?;
        let found = match object.get(self.settings.field.as_deref().unwrap_or("user")) {
            Some(Value::String(key)) => table.get(key)?,
            other => table.get(other.unwrap_or(&Value::Null).to_string())?,
        };
        object.insert("found".into(), found.unwrap_or(Value::Null));
        out.json(&object)
    }

    /// The lookup of the benchmark, by data binding. The other languages do not have it.
    fn join(&mut self, record: &Record, out: &mut Output) -> Done {
        let mut event: Joined = record.json()?;
        event.found = Table::open("users")?.get(&*event.user)?;
        out.json(&event)
    }

    fn http(&mut self, record: &Record, out: &mut Output) -> Done {
        let response = match record.response() {
            Err(error) if error.starts_with(TIMED_OUT) => {
                out.value("fallback");
                return Ok(());
            }
            other => other?,
        };
        if response.status >= 400 {
            return Err(format!("status {}", response.status));
        }
        if !self.settings.sink {
            out.value(response.body);
        }
        Ok(())
    }

    fn post(&self, record: &Record) -> Request {
        let mut request =
            Request::post(&self.settings.url).body(record.value().unwrap_or_default());
        if let Some(key) = record.idempotency_key() {
            request = request.header("idempotency-key", key);
        }
        if let Some(token) = &self.settings.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        request.timeout(self.settings.timeout_ms.map(Duration::from_millis))
    }

    fn has(&self, record: &Record, marker: &str) -> bool {
        self.settings.faults
            && String::from_utf8_lossy(record.value().unwrap_or_default()).contains(marker)
    }

    fn fault(&self, record: &Record) -> Done {
        if self.has(record, "!reject") {
            return Err("rejected on request".into());
        }
        assert!(!self.has(record, "!trap"), "trapped on request");
        while black_box(self.has(record, "!loop")) {}
        while self.has(record, "!oom") {
            black_box(Vec::<u8>::with_capacity(1 << 20)).leak();
        }
        if self.has(record, "!big") {
            record.state()?.set(&"x".repeat(2 << 20))?;
        }
        Ok(())
    }
}
