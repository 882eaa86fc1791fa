//! Settings of a session, for `SET`, `SHOW` and `current_setting`.

use crate::error::{Error, code};
use crate::login::Client;
use arrow::array::timezone::Tz;
use std::collections::BTreeMap;
use std::time::Duration;

/// Version of PostgreSQL whose catalog clients may expect.
pub(crate) const VERSION: &str = "15.0";
/// Name of the only database. Clients may connect with any name.
pub(crate) const DATABASE: &str = "millstream";
const UTC_SPELLINGS: [&str; 6] = ["utc", "etc/utc", "gmt", "z", "0", "+00:00"];
const VALUE_BYTES_MAX: usize = 256;

#[derive(Clone, Copy)]
enum Rule {
    /// Any value is stored.
    Any,
    /// The setting cannot change. `SET` accepts only its current value, or a list that contains one
    /// of these alternative spellings.
    Fixed(&'static [&'static str]),
}

use Rule::{Any, Fixed};

/// Name, default and rule of each setting.
const DEFINITIONS: &[(&str, &str, Rule)] = &[
    ("application_name", "", Any),
    ("bytea_output", "hex", Fixed(&[])),
    ("client_encoding", "UTF8", Fixed(&["utf-8", "unicode"])),
    ("client_min_messages", "notice", Any),
    ("DateStyle", "ISO, MDY", Fixed(&["iso"])),
    ("default_table_access_method", "heap", Fixed(&[])),
    (
        "default_transaction_isolation",
        "read committed",
        Fixed(&[]),
    ),
    ("default_transaction_read_only", "off", Any),
    ("extra_float_digits", "1", Any),
    ("idle_in_transaction_session_timeout", "0", Any),
    ("in_hot_standby", "off", Fixed(&[])),
    ("integer_datetimes", "on", Fixed(&[])),
    ("IntervalStyle", "postgres", Fixed(&[])),
    ("jit", "off", Any),
    ("lc_collate", "C", Fixed(&[])),
    ("lock_timeout", "0", Any),
    ("max_identifier_length", "249", Fixed(&[])),
    ("max_index_keys", "32", Fixed(&[])),
    ("search_path", "public", Fixed(&["public"])),
    ("server_encoding", "UTF8", Fixed(&[])),
    ("server_version", VERSION, Fixed(&[])),
    ("server_version_num", "150000", Fixed(&[])),
    ("standard_conforming_strings", "on", Fixed(&["true"])),
    ("statement_timeout", "0", Any),
    ("TimeZone", "UTC", Any),
    ("transaction_isolation", "read committed", Fixed(&[])),
    ("transaction_read_only", "off", Any),
];

/// Settings that a client receives at the start and after every change.
const REPORTED: [&str; 11] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "server_encoding",
    "server_version",
    "standard_conforming_strings",
    "TimeZone",
];

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) user: String,
    pub(crate) process: i32,
    /// Values of the startup message.
    initial: BTreeMap<&'static str, String>,
    session: BTreeMap<&'static str, String>,
    /// Values that end with the transaction.
    local: BTreeMap<&'static str, String>,
    /// Values of `session` at the last commit.
    committed: BTreeMap<&'static str, String>,
}

/// Values that a rollback to a savepoint restores.
pub(crate) struct SavedSettings {
    session: BTreeMap<&'static str, String>,
    local: BTreeMap<&'static str, String>,
}

impl Settings {
    /// Returns the settings for an SQL worker.
    pub(crate) fn save(&self) -> serde_json::Value {
        serde_json::json!([
            self.user,
            self.process,
            [self.initial, self.session, self.local]
        ])
    }

    /// Reverses [`Self::save`].
    pub(crate) fn load(saved: serde_json::Value) -> serde_json::Result<Self> {
        let (user, process, layers): (_, _, [BTreeMap<String, String>; 3]) =
            serde_json::from_value(saved)?;
        let known = |(name, value): (String, String)| Some((definition(&name).ok()?.0, value));
        let [initial, session, local] =
            layers.map(|layer| layer.into_iter().filter_map(known).collect());
        Ok(Self {
            user,
            process,
            initial,
            session,
            local,
            committed: BTreeMap::new(),
        })
    }

    pub(crate) fn new(client: &Client, process: i32) -> Self {
        let user = client.connection.caller().name().to_owned();
        let mut settings = Self {
            user,
            process,
            initial: BTreeMap::new(),
            session: BTreeMap::new(),
            local: BTreeMap::new(),
            committed: BTreeMap::new(),
        };
        let options = client
            .parameters
            .get("options")
            .into_iter()
            .flat_map(|options| options.split_whitespace());
        let options = options.filter_map(|option| {
            option
                .trim_start_matches("-c")
                .trim_start_matches("--")
                .split_once('=')
        });
        for (name, value) in client
            .parameters
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .chain(options)
        {
            // Drivers send the time zone and encoding of their machine, and then follow the
            // reported values.
            let _ = settings.set(name, Some(value), false);
        }
        settings.initial = std::mem::take(&mut settings.session);
        settings
    }

    /// Returns the proper name and the value of a setting.
    pub(crate) fn get(&self, name: &str) -> Result<(&'static str, &str), Error> {
        let (name, default, _) = definition(name)?;
        match [&self.local, &self.session, &self.initial]
            .into_iter()
            .find_map(|values| values.get(name))
        {
            None if name == "transaction_read_only" => {
                Ok((name, self.get("default_transaction_read_only")?.1))
            }
            value => Ok((name, value.map_or(default, String::as_str))),
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        DEFINITIONS
            .iter()
            .filter_map(|(name, ..)| self.get(name).ok())
    }

    pub(crate) fn reported(&self) -> impl Iterator<Item = (&'static str, &str)> {
        REPORTED.iter().filter_map(|name| self.get(name).ok())
    }

    /// Sets a value. `None` restores the initial value.
    pub(crate) fn set(
        &mut self,
        name: &str,
        value: Option<&str>,
        is_local: bool,
    ) -> Result<(), Error> {
        let (name, default, rule) = definition(name)?;
        let value = value.unwrap_or(self.initial.get(name).map_or(default, String::as_str));
        if let Fixed(spellings) = rule {
            let is_same = value.eq_ignore_ascii_case(default)
                || value
                    .to_lowercase()
                    .split(',')
                    .map(str::trim)
                    .take_while(|item| name != "search_path" || !hides_public(item))
                    .any(|item| spellings.contains(&item));
            let message = format!("{name} is always {default:?} and can't be set to {value:?}");
            return if is_same {
                Ok(())
            } else {
                Err(Error::new(code::NOT_SUPPORTED, message))
            };
        }
        let value = check_value(name, value)
            .map_err(|expected| {
                Error::new(
                    code::INVALID_PARAMETER_VALUE,
                    format!("{name} can't be set to {value:?}: expected {expected}"),
                )
            })?
            .to_owned();
        self.local.remove(name);
        let values = if is_local || name == "transaction_read_only" {
            &mut self.local
        } else {
            &mut self.session
        };
        values.insert(name, value);
        Ok(())
    }

    pub(crate) fn reset(&mut self) {
        self.session.clear();
    }

    pub(crate) fn commit(&mut self) {
        self.committed.clone_from(&self.session);
    }

    /// Discards the local values, and the changes since [`Self::commit`].
    pub(crate) fn end_transaction(&mut self) {
        self.session.clone_from(&self.committed);
        self.local.clear();
    }

    pub(crate) fn savepoint(&self) -> SavedSettings {
        SavedSettings {
            session: self.session.clone(),
            local: self.local.clone(),
        }
    }

    pub(crate) fn roll_back_to(&mut self, saved: &SavedSettings) {
        self.session.clone_from(&saved.session);
        self.local.clone_from(&saved.local);
    }

    /// Returns the name of the time zone, or `None` for UTC.
    pub(crate) fn time_zone(&self) -> Option<&str> {
        Some(self.get("TimeZone").ok()?.1).filter(|name| *name != "UTC")
    }

    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.get("transaction_read_only"), Ok((_, "on")))
    }

    pub(crate) fn statement_timeout(&self) -> Option<Duration> {
        duration(self.get("statement_timeout").ok()?.1).filter(|timeout| !timeout.is_zero())
    }
}

/// Returns whether a schema of the search path would get the names that `public` gets here.
fn hides_public(schema: &str) -> bool {
    !["public", "$user", "pg_catalog", "pg_temp"].contains(&schema.trim_matches(['"', '\'']))
}

fn definition(name: &str) -> Result<(&'static str, &'static str, Rule), Error> {
    DEFINITIONS
        .iter()
        .copied()
        .find(|(known, ..)| known.eq_ignore_ascii_case(name))
        .ok_or_else(|| {
            Error::new(
                code::UNDEFINED_OBJECT,
                format!("the setting {name:?} does not exist; SHOW ALL lists the settings"),
            )
        })
}

/// Returns the value to store, or the expected form.
fn check_value<'a>(name: &str, value: &'a str) -> Result<&'a str, &'static str> {
    match name {
        _ if value.len() > VALUE_BYTES_MAX || value.contains('\0') => Err("a short text"),
        "TimeZone" if UTC_SPELLINGS.contains(&value.to_ascii_lowercase().as_str()) => Ok("UTC"),
        // PostgreSQL and Arrow give the sign of an offset opposite meanings.
        "TimeZone" if value.starts_with(['+', '-']) || value.parse::<Tz>().is_err() => {
            Err("a name such as 'Europe/Oslo'")
        }
        "statement_timeout" => duration(value)
            .map(|_| value)
            .ok_or("a duration such as 500ms, 30s or 5min"),
        "transaction_read_only" | "default_transaction_read_only" => {
            match value.to_ascii_lowercase().as_str() {
                "on" | "true" | "yes" | "1" => Ok("on"),
                "off" | "false" | "no" | "0" => Ok("off"),
                _ => Err("on or off"),
            }
        }
        _ => Ok(value),
    }
}

fn duration(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at(
        text.find(|character: char| !character.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let units = [
        ("", 1),
        ("ms", 1),
        ("s", 1_000),
        ("min", 60_000),
        ("h", 3_600_000),
    ];
    let (_, unit_ms) = units.into_iter().find(|(name, _)| *name == unit.trim())?;
    Some(Duration::from_millis(
        u64::from(count.parse::<u32>().ok()?) * unit_ms,
    ))
}
