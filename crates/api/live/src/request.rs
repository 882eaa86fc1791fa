//! The query string of a request.

use crate::condition::{self, Condition};
use crate::error::Error;
use millstream_types::{LeaderEpoch, Offset};
use std::collections::HashMap;
use std::fmt;

/// The offset of a page's next change, with a leader epoch in which the log had reached it. The epoch
/// reveals a page that has records which a later leader lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) offset: Offset,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) view: String,
    /// `None` asks for a snapshot.
    pub(crate) position: Option<Position>,
    pub(crate) handle: Option<String>,
    /// Set if the page waits for a change.
    pub(crate) is_live: bool,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) columns: Option<Vec<String>>,
}

impl Request {
    /// Ignores unknown parameters, with which clients avoid caches and instruct proxies.
    pub(crate) fn parse(query: &str) -> Result<Self, Error> {
        let pairs = url::form_urlencoded::parse(query.as_bytes());
        let all: HashMap<String, String> = pairs.into_owned().collect();
        if let Some((name, value)) = all.iter().find(|(name, value)| is_unsupported(name, value)) {
            return Err(Error::Invalid(format!(
                "{name}={value} is not supported: this server sends all rows of a shape and then its changes, by long polling; remove that option of the client"
            )));
        }
        let get = |name: &str| all.get(name).map(String::as_str);
        let required = |name: &str| {
            get(name).ok_or_else(|| {
                Error::Invalid(format!(
                    "the parameter {name} is missing; a first request is /v1/shape?table=VIEW&offset=-1"
                ))
            })
        };
        let view = view_name(required("table")?).to_owned();
        let position = match required("offset")? {
            "-1" => None,
            text => {
                required("handle")?;
                Some(Position::parse(text).ok_or_else(|| {
                    Error::Invalid(format!(
                        "offset is {text:?}: expected -1, or the header electric-offset of the last answer"
                    ))
                })?)
            }
        };
        let conditions = get("where").map(|text| condition::parse_where(text, &all));
        Ok(Self {
            view,
            position,
            handle: get("handle").map(str::to_owned),
            is_live: get("live") == Some("true"),
            conditions: conditions.transpose()?.unwrap_or_default(),
            columns: get("columns").map(condition::parse_columns).transpose()?,
        })
    }
}

impl Position {
    fn parse(text: &str) -> Option<Self> {
        let (offset, epoch) = text.split_once('_')?;
        Some(Self {
            epoch: LeaderEpoch(epoch.parse().ok().filter(|epoch| *epoch >= 0)?),
            offset: Offset(offset.parse().ok().filter(|offset| *offset >= 0)?),
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.offset.0, self.epoch.0)
    }
}

/// A client would lose rows if the node ignored one of these.
fn is_unsupported(name: &str, value: &str) -> bool {
    match name {
        "live_sse" | "experimental_live_sse" => value != "false",
        "log" => value != "full",
        _ => name.starts_with("subset__"),
    }
}

fn view_name(table: &str) -> &str {
    let mut schemas = ["public.", "\"public\"."].into_iter();
    let name = schemas.find_map(|schema| table.strip_prefix(schema));
    name.unwrap_or(table).trim_matches('"')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_of_clients_are_read() {
        for table in ["a.b", "public.a.b", "%22public%22.%22a.b%22"] {
            let request = Request::parse(&format!("table={table}&offset=-1&log=full&cursor="));
            let expected = Request {
                view: "a.b".to_owned(),
                ..Request::default()
            };
            assert_eq!(request, Ok(expected), "{table}");
        }
        let query = "table=v&offset=17_2&handle=h&live=true&where=id+%3D+%241&params%5B1%5D=7";
        let request = Request::parse(query).unwrap();
        assert_eq!(request.position.unwrap().to_string(), "17_2");
        assert!(request.is_live);
        assert_eq!(request.conditions[0].values, ["7"]);
    }

    #[test]
    fn unsupported_requests_are_refused() {
        for (query, expected) in [
            ("offset=-1", "table is missing"),
            ("table=v", "offset is missing"),
            ("table=v&offset=3_0", "handle is missing"),
            ("table=v&handle=h&offset=now", "offset is \"now\""),
            ("table=v&handle=h&offset=3", "offset is"),
            ("table=v&handle=h&offset=-2_0", "offset is"),
            ("table=v&handle=h&offset=2_-1", "offset is"),
            ("table=v&offset=-1&live_sse=true", "live_sse=true"),
            ("table=v&offset=-1&log=changes_only", "log=changes_only"),
            ("table=v&offset=-1&subset__limit=1", "subset__limit"),
        ] {
            let message = Request::parse(query).unwrap_err().to_string();
            assert!(message.contains(expected), "{query}: {message}");
        }
    }
}
