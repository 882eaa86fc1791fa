//! Log levels that change at runtime, by logger: Kafka's resource type BROKER_LOGGER.
//!
//! A logger is a module path prefix. The logger `root` covers all modules without their own level.
//! Changes last until the process ends.

use crate::Error;
use crate::logs::parse;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use tracing_subscriber::EnvFilter;

/// Logger for all modules without their own level.
pub const ROOT: &str = "root";
/// Common prefix of Millstream's loggers.
const MILLSTREAM_PREFIX: &str = "millstream";
/// Logger of the Raft library.
const RAFT: &str = "openraft";
/// Kafka's levels with the equivalent tracing levels. Tracing has no level above `error`.
const LEVELS: [(&str, &str); 6] = [
    ("TRACE", "trace"),
    ("DEBUG", "debug"),
    ("INFO", "info"),
    ("WARN", "warn"),
    ("ERROR", "error"),
    ("FATAL", "error"),
];
/// Maximum number of loggers with their own level.
const LOGGERS_MAX: usize = 200;

/// Activates a filter. Returns false on failure.
pub(crate) type Reload = Box<dyn Fn(EnvFilter) -> bool + Send + Sync>;

struct Log {
    /// Filter at the start of the process.
    filter: String,
    reload: Reload,
    /// Levels set since the start, by logger, with Kafka's names.
    levels: Mutex<BTreeMap<String, &'static str>>,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// Stores the initial filter. Called by [`crate::logs::init`].
pub(crate) fn register(filter: &str, reload: Reload) {
    let levels = Mutex::default();
    let _ = LOG.set(Log {
        filter: filter.to_owned(),
        reload,
        levels,
    });
}

/// Checks that a logger exists.
///
/// # Errors
/// [`Error::UnknownLogger`].
pub fn check_logger(logger: &str) -> Result<(), Error> {
    let is_millstream = logger.strip_prefix(MILLSTREAM_PREFIX).is_some_and(|rest| {
        (rest.is_empty() || rest.starts_with(['_', ':']))
            && rest
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_' || byte == b':')
    });
    if is_millstream || logger == ROOT || logger == RAFT {
        Ok(())
    } else {
        Err(Error::UnknownLogger {
            logger: logger.to_owned(),
        })
    }
}

/// Validates a change without applying it. `None` removes the logger's own level.
///
/// # Errors
/// [`Error::UnknownLogger`], [`Error::UnknownLevel`], [`Error::RootLevel`].
pub fn check(logger: &str, level: Option<&str>) -> Result<(), Error> {
    check_logger(logger)?;
    match level {
        Some(level) => level_names(level).map(drop),
        None if logger == ROOT => Err(Error::RootLevel),
        None => Ok(()),
    }
}

/// Sets or removes several levels atomically.
///
/// # Errors
/// The error of [`check`] for the first invalid change, and [`Error::NotInitialized`].
pub fn set(changes: &[(String, Option<String>)]) -> Result<(), Error> {
    let log = LOG.get().ok_or(Error::NotInitialized)?;
    let mut levels = log.levels.lock();
    let mut after = levels.clone();
    for (logger, level) in changes {
        check(logger, level.as_deref())?;
        match level {
            Some(level) => after.insert(logger.clone(), level_names(level)?.0),
            None => after.remove(logger),
        };
    }
    if after.len() > LOGGERS_MAX {
        let logger = changes
            .last()
            .map(|(logger, _)| logger.clone())
            .unwrap_or_default();
        return Err(Error::UnknownLogger { logger });
    }
    if !(log.reload)(parse(&filter(&log.filter, &after))?) {
        return Err(Error::NotInitialized);
    }
    *levels = after;
    Ok(())
}

/// Returns the current levels by logger.
#[must_use]
pub fn levels() -> BTreeMap<String, &'static str> {
    match LOG.get() {
        Some(log) => effective_levels(&log.filter, &log.levels.lock()),
        None => BTreeMap::new(),
    }
}

/// Returns Kafka's name and the tracing name of a level.
fn level_names(level: &str) -> Result<(&'static str, &'static str), Error> {
    let found = LEVELS.iter().find(|(name, _)| *name == level);
    found.copied().ok_or_else(|| Error::UnknownLevel {
        level: level.to_owned(),
    })
}

/// Appends the changed levels to the initial filter. The last entry for a logger wins.
fn filter(initial: &str, set: &BTreeMap<String, &'static str>) -> String {
    let mut filter = initial.to_owned();
    for (logger, level) in set {
        let ours = LEVELS
            .iter()
            .find(|(name, _)| name == level)
            .map_or("info", |(_, ours)| ours);
        match logger.as_str() {
            ROOT => filter = format!("{filter},{ours}"),
            logger => filter = format!("{filter},{logger}={ours}"),
        }
    }
    filter
}

fn effective_levels(
    initial: &str,
    set: &BTreeMap<String, &'static str>,
) -> BTreeMap<String, &'static str> {
    let mut levels = BTreeMap::from([(ROOT.to_owned(), "INFO"), (RAFT.to_owned(), "WARN")]);
    for directive in initial.split(',').map(str::trim) {
        let (logger, level) = directive.split_once('=').unwrap_or((ROOT, directive));
        let found = LEVELS
            .iter()
            .find(|(_, ours)| ours.eq_ignore_ascii_case(level));
        levels.extend(found.map(|(name, _)| (logger.to_owned(), *name)));
    }
    levels.extend(set.iter().map(|(logger, level)| (logger.clone(), *level)));
    levels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_modules_are_loggers() {
        for known in [
            "root",
            "openraft",
            "millstream",
            "millstream_net",
            "millstream_broker::handlers",
        ] {
            assert!(check_logger(known).is_ok(), "{known}");
        }
        for unknown in [
            "",
            "Root",
            "kafka.server",
            "millstreams",
            "millstream_net=debug",
            "millstream,warn",
        ] {
            assert!(check_logger(unknown).is_err(), "{unknown}");
        }
    }

    #[test]
    fn levels_need_kafkas_exact_names() {
        assert!(check("root", Some("DEBUG")).is_ok() && check("root", Some("FATAL")).is_ok());
        for wrong in ["debug", "LOUD", ""] {
            assert!(
                matches!(check("root", Some(wrong)), Err(Error::UnknownLevel { .. })),
                "{wrong}"
            );
        }
        assert!(matches!(check("root", None), Err(Error::RootLevel)));
        assert!(check("millstream_net", None).is_ok());
    }

    #[test]
    fn runtime_levels_follow_the_startup_filter() {
        let set = BTreeMap::from([
            ("millstream_net".to_owned(), "DEBUG"),
            (ROOT.to_owned(), "FATAL"),
        ]);
        assert_eq!(
            filter("info,millstream_net=warn", &set),
            "info,millstream_net=warn,millstream_net=debug,error"
        );
        let levels = effective_levels("info,millstream_net=warn", &set);
        assert_eq!(levels[ROOT], "FATAL");
        assert_eq!((levels["millstream_net"], levels[RAFT]), ("DEBUG", "WARN"));
        let parsed = parse(&filter("info", &set)).expect("valid").to_string();
        assert!(
            parsed.contains("millstream_net=debug") && parsed.contains("error"),
            "{parsed}"
        );
    }

    #[test]
    fn setting_levels_before_init_fails() {
        assert!(matches!(
            set(&[(ROOT.to_owned(), Some("INFO".to_owned()))]),
            Err(Error::NotInitialized)
        ));
        assert_eq!(levels(), BTreeMap::new());
    }
}
