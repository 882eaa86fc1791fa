//! The functions that units import from `host`. Scripts cannot import them.

use crate::json::{self, Source, Target};
use crate::quickjs::{Arguments, Error, Native, Result, Value};
use crate::task::Task;
use crate::{crypto, intl, record, requests, script, timeouts, units, wasi};
use millstream::{Level, Table};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

thread_local! {
    /// The message of a call of `unsupported` while the script starts.
    pub static START_FAILURE: Cell<Option<String>> = const { Cell::new(None) };
}

pub const FUNCTIONS: &[(&str, Native)] = &[
    ("unit", |call| units::require(&call[0].to_text()?)),
    ("log", log),
    ("nowMs", |_| Ok((wasi::now().as_secs_f64() * 1e3).into())),
    ("random", |_| {
        Ok(((wasi::random() >> 11) as f64 / (1_u64 << 53) as f64).into())
    }),
    ("randomBytes", random_bytes),
    ("utf8", |call| Ok(call[0].to_bytes()?[..].into())),
    ("decode", |call| record::text(&call[0].to_bytes()?)),
    ("decodeLeniently", |call| {
        Ok(String::from_utf8_lossy(&call[0].to_bytes()?)[..].into())
    }),
    ("parse", |call| {
        parse(&call[0].to_bytes()?, &call[1].to_text()?)
    }),
    ("stringify", stringify),
    ("isRecord", |call| Ok(record::is_record(&call[0]).into())),
    ("checkTable", |call| {
        Ok(Table::open(&call[0].to_text()?).map(drop)?.into())
    }),
    ("lookUp", look_up),
    ("send", requests::queue),
    ("cancel", requests::cancel),
    ("digest", crypto::digest),
    ("hmac", crypto::hmac),
    ("areEqual", crypto::are_equal),
    ("aesGcm", crypto::aes_gcm),
    ("rsaKey", crypto::rsa_key),
    ("rsaVerify", crypto::rsa_verify),
    ("p256Key", crypto::p256_key),
    ("p256Verify", crypto::p256_verify),
    ("setTimeout", set_timeout),
    ("clearTimeout", |call| {
        call[0]
            .to_number()
            .map(|id| timeouts::clear(id as u64))
            .map(Value::from)
    }),
    ("unref", |call| {
        call[0]
            .to_number()
            .map(|id| timeouts::unref(id as u64))
            .map(Value::from)
    }),
    ("unsupported", unsupported),
    ("isStarting", |_| Ok(Task::running().is_none().into())),
    ("localeData", intl::locale_data),
    ("zoneName", intl::zone_name),
    ("zoneOffset", intl::zone_offset),
    ("scriptName", |_| Ok(script::name().into())),
    ("scriptText", |_| Ok(script::text().into())),
    ("sourceLine", |call| {
        Ok(
            script::source_line([call[0].to_number()? as u32, call[1].to_number()? as u32])
                .as_deref()
                .into(),
        )
    }),
];

/// Parses JSON for the running task.
pub fn parse(text: &[u8], subject: &str) -> Result<Value> {
    Task::with_digits(|digits| json::read(text, Source::Other, subject, &mut digits.borrow_mut()))
}

fn stringify(call: &Arguments) -> Result<Value> {
    let text = Task::with_digits(|digits| json::write(&call[0], Target::Output, digits))?;
    Ok(text.map_or(Value::UNDEFINED, |text| Value::wtf8(&text)))
}

/// `unsupported(message)` fails the record or the start, for a feature that Node.js has and we lack.
/// No `catch` block runs, because it could store a fallback that later records would use.
fn unsupported(call: &Arguments) -> Result<Value> {
    let error = Error::Plain(call[0].to_text()?).into_value();
    // The constructor of `Promise` swallows even an uncatchable error.
    let message = units::message_of(Error::Thrown(error.clone()));
    match Task::running() {
        Some(task) => task.fail(message),
        None => START_FAILURE.set(Some(message)),
    }
    Err(Error::uncatchable(error))
}

/// `log(level, text)`.
fn log(call: &Arguments) -> Result<Value> {
    let level = match call[0].to_text()?.as_str() {
        "debug" => Level::Debug,
        "info" => Level::Info,
        "warn" => Level::Warn,
        "error" => Level::Error,
        other => {
            return Err(Error::Type(format!(
                "the level is {other:?}; expected debug, info, warn or error"
            )));
        }
    };
    millstream::log(level, call[1].to_text()?);
    Ok(Value::UNDEFINED)
}

/// `randomBytes(length)`.
fn random_bytes(call: &Arguments) -> Result<Value> {
    let bytes = std::iter::repeat_with(|| wasi::random().to_le_bytes()).flatten();
    Ok(Vec::from_iter(bytes.take(call[0].to_number()? as usize))[..].into())
}

/// `lookUp(table, key, subject)`. With a subject for its errors, the row is parsed.
fn look_up(call: &Arguments) -> Result<Value> {
    running("a lookup")?;
    match Table::open(&call[0].to_text()?)?.bytes(call[1].to_bytes()?) {
        None => Ok(Value::UNDEFINED),
        Some(row) if call[2].is_undefined() => Ok(row[..].into()),
        Some(row) => parse(&row, &call[2].to_text()?),
    }
}

/// `setTimeout(callback, milliseconds, repeats)`.
fn set_timeout(call: &Arguments) -> Result<Value> {
    let delay = Duration::from_nanos((call[1].to_number()? * 1e6) as u64);
    Ok((timeouts::set(call[0].clone(), delay, call[2].is_true()) as f64).into())
}

pub fn running(feature: &str) -> Result<Rc<Task>, String> {
    Task::running().ok_or_else(|| {
        format!("{feature} is not available while the function starts; use it in process or timer")
    })
}
