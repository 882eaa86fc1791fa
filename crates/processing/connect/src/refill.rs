//! A *refill*, which is `connector snapshot` for a sink: it deletes all rows of a target and writes
//! its topics again. The host chooses the targets, and refuses if the topics no longer have all
//! their records. The sink does the deleting.

use crate::OperatorError;
use crate::changes::{Changes, Field};
use millstream_sender::Url;
use millstream_types::ErrorKind;

/// The place of a topic's rows in an external system.
#[derive(Debug, Clone, Default)]
pub struct SinkTarget {
    /// Host and port, unless the URL hides them.
    pub server: Option<(String, u16)>,
    /// Database on the server.
    pub database: String,
    /// Schema of a table, or `None` for the user's default.
    pub schema: Option<String>,
    /// Name of the table or index, or the prefix of the keys.
    pub name: String,
    /// Set if the target also has all names that begin with `name`.
    pub is_prefix: bool,
    /// Set if the target keeps every record even of a compacted topic.
    pub appends: bool,
    /// Set if the target keeps one row for each key even of a topic that is not compacted.
    pub upserts: bool,
}

/// The targets that a sink must empty.
pub struct Refill {
    /// Their topics.
    pub topics: Vec<SinkTopic>,
    /// Set if the call must change nothing. Such a call precedes the real one, so that a refusal
    /// leaves all targets as they are.
    pub is_dry_run: bool,
    /// Key columns that the topics will have, if a dry run precedes their change.
    pub key: Vec<String>,
    pub(crate) may_drop: bool,
    /// Targets that are not written again, each with a description of its writer.
    pub(crate) others: Vec<(SinkTarget, String)>,
}

/// A topic that is written again.
pub struct SinkTopic {
    /// Name of the topic.
    pub name: String,
    /// Place of its rows.
    pub target: SinkTarget,
    /// Fields of its latest registered schemas.
    pub declared: Option<Changes<'static>>,
}

impl SinkTopic {
    /// Returns the declared fields of its rows.
    pub fn fields(&self) -> impl Iterator<Item = &Field> {
        let fields = self.declared.iter().flat_map(|it| &it.value.fields);
        fields.filter(|field| field.needs_column)
    }
}

impl SinkTarget {
    /// Creates a target in the database that the path of a URL names.
    #[must_use]
    pub fn new(url: &str, default_port: u16, name: String) -> Self {
        let url = Url::parse(url).ok();
        let server = |url: &Url| {
            let host = match url.host_str()? {
                "127.0.0.1" | "[::1]" => "localhost",
                host => host,
            };
            let port = url.port_or_known_default().unwrap_or(default_port);
            Some((host.to_lowercase(), port))
        };
        let path = url.as_ref().map_or("", Url::path);
        Self {
            server: url.as_ref().and_then(server),
            database: path.trim_matches('/').to_owned(),
            name,
            ..Self::default()
        }
    }

    pub(crate) fn full_name(&self) -> String {
        Vec::from_iter(self.schema.iter().chain([&self.name]).map(String::as_str)).join(".")
    }

    /// Returns the name with the server and the database. Facts store this text.
    #[must_use]
    pub fn place(&self) -> String {
        let (host, port) = self.server.clone().unwrap_or_default();
        format!("{:?} at {host}:{port}/{}", self.full_name(), self.database)
    }

    /// An unknown server or schema may be the same one.
    fn overlaps(&self, other: &Self) -> bool {
        let covers = |a: &Self, b: &Self| a.is_prefix && b.name.starts_with(&a.name);
        let servers = self.server.as_ref().zip(other.server.as_ref());
        let schemas = self.schema.as_ref().zip(other.schema.as_ref());
        servers.is_none_or(|(a, b)| a == b && self.database == other.database)
            && schemas.is_none_or(|(a, b)| a == b)
            && (self.name == other.name || covers(self, other) || covers(other, self))
    }
}

impl Refill {
    /// Checks that no other rows are in a target. The host has done so for those of `topics`.
    ///
    /// # Errors
    /// Another sink writes there, or a topic that is not written again.
    pub fn check_unshared(&self, target: &SinkTarget) -> Result<(), OperatorError> {
        let Some((other, writer)) = self.others.iter().find(|it| it.0.overlaps(target)) else {
            return Ok(());
        };
        Err(Self::refusal(&format!(
            "emptying {:?} could delete the rows that {writer} writes to {:?}; give each a target of its own, and name the schemas of tables",
            target.full_name(),
            other.full_name()
        )))
    }

    /// Returns whether a target that the sink has created must be dropped, which is the case if it
    /// has `misfits`: keys or types that cannot change in place. `lost` names what goes with it.
    ///
    /// # Errors
    /// The user has not accepted that loss.
    pub fn drops(
        &self,
        target: &str,
        misfits: &[String],
        lost: &str,
    ) -> Result<bool, OperatorError> {
        if misfits.is_empty() || self.may_drop {
            return Ok(!misfits.is_empty());
        }
        Err(Self::refusal(&format!(
            "{target} must be dropped and created again, because {}. That loses {lost}; add --yes (\"may_drop\": true) to accept it",
            misfits.join(", and ")
        )))
    }

    /// Returns the error of a check that precedes all changes.
    #[must_use]
    pub fn refusal(reason: &str) -> OperatorError {
        OperatorError::new(ErrorKind::Invalid, format!("nothing was changed: {reason}"))
    }
}
