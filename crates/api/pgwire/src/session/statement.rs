//! Separates the statements about the session from those for the engine.

use super::declared::{Declare, Fetch};
use crate::catalog::quote_ident;
use crate::copy::{self, Options, Transfer};
use crate::error::Error;
use crate::settings::ISOLATION_LEVELS;
use millstream_sql::{Command, Returning, Words, Write, parameter_count};

/// Objects of the `SHOW` statements that the engine answers.
const SHOWN_BY_ENGINE: [&str; 12] = [
    "TABLES",
    "COLUMNS",
    "FULL",
    "EXTENDED",
    "FUNCTIONS",
    "USER FUNCTIONS",
    "TOPICS",
    "STREAMS",
    "VIEWS",
    "MATERIALIZED",
    "QUERIES",
    "CREATE",
];

/// Settings that a statement can also name by a phrase of keywords.
const PHRASES: [(&str, &str); 4] = [
    ("TIME ZONE", "TimeZone"),
    ("NAMES", "client_encoding"),
    ("SCHEMA", "search_path"),
    ("TRANSACTION ISOLATION LEVEL", "transaction_isolation"),
];

pub(super) enum Statement {
    Empty,
    /// Returns rows from the engine.
    Query(String),
    /// Changes topics, views or streams.
    Change(String),
    /// Changes rows and returns them.
    Returning(String, Box<Returning>),
    /// `SELECT set_config(name, value, is_local)`.
    SetConfig([Argument; 3]),
    /// Returns a setting.
    Show(String),
    Control(Control),
    Copy(Transfer, Options),
    Declare(Declare),
    Fetch(Fetch),
}

pub(super) enum Argument {
    /// `None` for NULL.
    Constant(Option<String>),
    /// Index of a parameter.
    Parameter(usize),
}

/// A statement that changes only the session.
pub(super) enum Control {
    Begin(Modes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// `SET TRANSACTION`, or `SET SESSION CHARACTERISTICS` for the default.
    SetModes {
        modes: Modes,
        is_default: bool,
    },
    Set {
        name: String,
        value: Option<String>,
        is_local: bool,
    },
    Reset(String),
    Deallocate(String),
    Close(String),
    CloseAll,
    DiscardAll,
    /// Has a command tag and no effect.
    Ignored(&'static str),
}

/// Modes of a transaction.
#[derive(Default)]
pub(super) struct Modes {
    pub(super) is_read_only: Option<bool>,
    pub(super) isolation: Option<&'static str>,
}

impl Statement {
    pub(super) fn parse(sql: String) -> Result<Self, Error> {
        let words = &mut Words::new(&sql)?;
        let statement = match words
            .next()
            .map(|word| word.to_string().to_ascii_uppercase())
            .as_deref()
        {
            None => Self::Empty,
            Some("SHOW") if !SHOWN_BY_ENGINE.iter().any(|object| words.follows(object)) => {
                Self::Show(name(words)?)
            }
            Some("SELECT")
                if words.skip_over("SET_CONFIG (")
                    || words.skip_over("PG_CATALOG . SET_CONFIG (") =>
            {
                set_config(words)?
            }
            Some("COPY") => {
                copy::parse(words).map(|(transfer, options)| Self::Copy(transfer, options))?
            }
            Some("DECLARE") => return Declare::parse(words).map(Self::Declare),
            Some(verb @ ("FETCH" | "MOVE")) => Self::Fetch(Fetch::parse(words, verb == "MOVE")?),
            Some(verb) => match control(verb, words)? {
                Some(control) => Self::Control(control),
                None => {
                    return Ok(match Command::parse(&sql)? {
                        Command::Query => Self::Query(sql.clone()),
                        Command::Write(Write::Returning(rows)) => {
                            Self::Returning(sql.clone(), rows)
                        }
                        _ => Self::Change(sql.clone()),
                    });
                }
            },
        };
        words.end()?;
        Ok(statement)
    }

    /// Returns whether the statement may run in a failed transaction.
    pub(super) const fn ends_failed_transaction(&self) -> bool {
        matches!(
            self,
            Self::Empty
                | Self::Control(Control::Commit | Control::Rollback | Control::RollbackTo(_))
        )
    }
}

fn control(verb: &str, words: &mut Words<'_>) -> Result<Option<Control>, Error> {
    if ["BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT"].contains(&verb)
        && !words.skip_over("TRANSACTION")
    {
        words.skip_over("WORK");
    }
    let object = |words: &mut Words<'_>, noise: &str| {
        words.skip_over(noise);
        words.value()
    };
    Ok(Some(match verb {
        "BEGIN" | "START" => Control::Begin(modes(words)),
        "COMMIT" | "END" => Control::Commit,
        "ROLLBACK" if words.skip_over("TO") => {
            object(words, "SAVEPOINT").map(Control::RollbackTo)?
        }
        "ROLLBACK" | "ABORT" => Control::Rollback,
        "SAVEPOINT" => words.value().map(Control::Savepoint)?,
        "RELEASE" => object(words, "SAVEPOINT").map(Control::Release)?,
        "UNLISTEN" if words.skip_over("*") => Control::Ignored("UNLISTEN"),
        "SET" => set(words)?,
        "RESET" => Control::Reset(name(words)?),
        "DEALLOCATE" => Control::Deallocate(object(words, "PREPARE")?),
        "CLOSE" if words.skip_over("ALL") => Control::CloseAll,
        "CLOSE" => Control::Close(words.name()?),
        "DISCARD" if words.skip_over("ALL") => Control::DiscardAll,
        _ => return Ok(None),
    }))
}

fn set(words: &mut Words<'_>) -> Result<Control, Error> {
    let is_local = !words.skip_over("SESSION") && words.skip_over("LOCAL");
    let is_default = words.skip_over("CHARACTERISTICS AS");
    if words.skip_over("TRANSACTION") {
        return Ok(Control::SetModes {
            modes: modes(words),
            is_default,
        });
    }
    let name = name(words)?;
    if !words.skip_over("TO") {
        words.skip_over("=");
    }
    if words.skip_over("DEFAULT") || words.skip_over("LOCAL") {
        return Ok(Control::Set {
            name,
            value: None,
            is_local,
        });
    }
    let is_interval = name.eq_ignore_ascii_case("TimeZone") && words.skip_over("INTERVAL");
    let mut values = vec![words.value()?];
    while words.skip_over(",") {
        values.push(words.value()?);
    }
    if is_interval {
        words.skip_over("HOUR");
        words.skip_over("TO MINUTE");
        // An interval has the sign of a number of hours.
        values[0] = values[0].trim_end_matches(":00").to_owned();
    } else if name.eq_ignore_ascii_case("search_path") {
        values = values.iter().map(|schema| quote_ident(schema)).collect();
    }
    Ok(Control::Set {
        name,
        value: Some(values.join(", ")),
        is_local,
    })
}

fn set_config(words: &mut Words<'_>) -> Result<Statement, Error> {
    let mut argument = |end: &str| -> Result<Argument, Error> {
        let argument = if words.skip_over("NULL") {
            Argument::Constant(None)
        } else if let Ok(value) = words.value() {
            Argument::Constant(Some(value))
        } else {
            let error = words.expected("a constant or a parameter in set_config");
            let token = words.next().map(|token| token.to_string());
            let number = parameter_count(&token.unwrap_or_default())?;
            Argument::Parameter(number.checked_sub(1).ok_or(error)?)
        };
        words.require(end)?;
        Ok(argument)
    };
    Ok(Statement::SetConfig([
        argument(",")?,
        argument(",")?,
        argument(")")?,
    ]))
}

fn name(words: &mut Words<'_>) -> Result<String, Error> {
    match PHRASES
        .into_iter()
        .find(|(phrase, _)| words.skip_over(phrase))
    {
        Some((_, name)) => Ok(name.to_owned()),
        None => Ok(words.path()?.join(".")),
    }
}

fn modes(words: &mut Words<'_>) -> Modes {
    const WITHOUT_EFFECT: [&str; 4] = [",", "ISOLATION LEVEL", "NOT DEFERRABLE", "DEFERRABLE"];
    let mut modes = Modes::default();
    loop {
        if words.skip_over("READ ONLY") {
            modes.is_read_only = Some(true);
        } else if words.skip_over("READ WRITE") {
            modes.is_read_only = Some(false);
        } else if let Some((level, _)) = ISOLATION_LEVELS
            .into_iter()
            .find(|(level, _)| words.skip_over(level))
        {
            modes.isolation = Some(level);
        } else if !WITHOUT_EFFECT.iter().any(|phrase| words.skip_over(phrase)) {
            return modes;
        }
    }
}
