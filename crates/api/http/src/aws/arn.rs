//! Amazon Resource Names. Requests may name any region and account; responses have fixed ones.

use super::{Answer, AwsError};
use millstream_events::envelope::{ACCOUNT, REGION};

/// The bus of a request that names none.
pub const DEFAULT_BUS: &str = "default";
/// Last part of the ARNs of connections and API destinations. Their names alone identify them.
const ID: &str = "00000000-0000-0000-0000-000000000000";

/// A resource that an ARN can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arn<'a> {
    Bus(&'a str),
    Rule { bus: &'a str, name: &'a str },
    Connection(&'a str),
    Destination(&'a str),
    Topic(&'a str),
    Queue(&'a str),
}

impl<'a> Arn<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let ["arn", _, service, _, _, resource] = parts[..] else {
            return None;
        };
        if service == "sqs" {
            return Some(Self::Queue(resource));
        }
        let (kind, path) = resource.split_once('/')?;
        match (service, kind) {
            ("events", "event-bus") => Some(Self::Bus(path)),
            ("events", "rule") => {
                let (bus, name) = path.split_once('/').unwrap_or((DEFAULT_BUS, path));
                Some(Self::Rule { bus, name })
            }
            ("events", "connection") => path.split('/').next().map(Self::Connection),
            ("events", "api-destination") => path.split('/').next().map(Self::Destination),
            // Amazon MSK has the cluster before the name.
            ("kafka", "topic") => path.rsplit('/').next().map(Self::Topic),
            _ => None,
        }
    }

    pub fn format(self) -> String {
        match self {
            Self::Bus(name) => format!("arn:aws:events:{REGION}:{ACCOUNT}:event-bus/{name}"),
            Self::Rule {
                bus: DEFAULT_BUS,
                name,
            } => format!("arn:aws:events:{REGION}:{ACCOUNT}:rule/{name}"),
            Self::Rule { bus, name } => {
                format!("arn:aws:events:{REGION}:{ACCOUNT}:rule/{bus}/{name}")
            }
            Self::Connection(name) => {
                format!("arn:aws:events:{REGION}:{ACCOUNT}:connection/{name}/{ID}")
            }
            Self::Destination(name) => {
                format!("arn:aws:events:{REGION}:{ACCOUNT}:api-destination/{name}/{ID}")
            }
            Self::Topic(name) => format!("arn:aws:kafka:{REGION}:{ACCOUNT}:topic/{name}"),
            Self::Queue(name) => format!("arn:aws:sqs:{REGION}:{ACCOUNT}:{name}"),
        }
    }
}

/// Returns the bus in a field that is a name, an ARN or missing.
pub fn bus_name(field: Option<&str>) -> &str {
    let text = field.unwrap_or(DEFAULT_BUS);
    match Arn::parse(text) {
        Some(Arn::Bus(name)) => name,
        _ => text,
    }
}

pub fn connection_name(arn: &str) -> Answer<String> {
    match Arn::parse(arn) {
        Some(Arn::Connection(name)) => Ok(name.to_owned()),
        _ => Err(unsupported(arn, &[Arn::Connection("NAME")])),
    }
}

/// Returns the error for an ARN that is none of the `expected` kinds.
pub fn unsupported(arn: &str, expected: &[Arn<'_>]) -> AwsError {
    let expected: Vec<String> = expected.iter().map(|one| one.format()).collect();
    AwsError::invalid(format!(
        "Millstream does not support the ARN {arn:?} here: expected {}",
        expected.join(" or ")
    ))
}
