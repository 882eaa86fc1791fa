//! Projects: a folder that declares a pipeline, and the steps that make a cluster equal to it.
//!
//! `load` reads the folder, `survey` compares each object with the cluster, `plan` checks and orders
//! the changes, `compile` tries the SQL that depends on them, and `apply` makes them.
//! `export` goes the other way, and `preview` tries a plan on a copy of the history. `test` runs a
//! project's test files, each on a `test_node`.

#[macro_use(eprintln)]
extern crate millstream_command;

mod apply;
mod code;
mod compile;
mod document;
mod export;
pub mod function_build;
mod keys;
mod lake;
mod lease;
mod load;
mod needs;
mod plan;
mod preview;
mod report;
mod room;
mod statements;
mod survey;
mod test;
mod test_node;
mod topics;
mod variables;

pub use apply::{Options, apply, diff, find_problems};
pub use export::{component, export, write_files};
pub use preview::{Preview, preview};
pub use statements::{ends_statement, split as split_statements};
pub use survey::graph;
pub use test::{TestOptions, run_tests};
pub use topics::topic_losses;

use bytes::Bytes;
use millstream_command::Error;
use millstream_command::output::counted;
use millstream_events::AlertSpec;
use millstream_task::DeploymentSpec;
use millstream_task::function_spec::FunctionSpec;
use millstream_task::object::parse_spec;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// Name of the file that makes a folder a project.
pub const MANIFEST: &str = "project.toml";
/// Name of the JSON Schema of [`MANIFEST`], for editors.
pub const MANIFEST_SCHEMA: &str = "project.schema.json";
/// What `function deploy` and `apply` say about a function with `same_schema`.
pub const SAME_SCHEMA_NOTE: &str = "a column that the input gets later is passed on, also if it needs a mask; a rename stops the function";

/// Contents of files by their paths in a project's folder.
pub type Files = BTreeMap<String, Vec<u8>>;

/// The objects that a folder declares.
#[derive(Clone)]
pub struct Project {
    pub name: String,
    pub objects: Vec<Object>,
    /// Schemas of inputs that the project does not create, which only tests register.
    pub test_schemas: Vec<Object>,
}

/// A declared object.
#[derive(Clone)]
pub struct Object {
    pub id: Id,
    /// Spec of the HTTP API, or the text of a statement. A function's has no component.
    pub spec: Value,
    /// File and line of the declaration.
    pub origin: String,
    pub code: Option<Code>,
}

impl Object {
    #[must_use]
    pub fn new(kind: Kind, name: &str, spec: Value) -> Self {
        let id = Id::new(kind, name);
        Self {
            origin: id.to_string(),
            id,
            spec,
            code: None,
        }
    }

    fn spec_as<T: DeploymentSpec>(&self) -> Option<T> {
        spec_as(self.id.kind.as_str(), &self.spec)
    }

    /// Sets the component of a function. The other fields stay as they are written, because the node
    /// compares them with the stored ones.
    fn set_component(&mut self, hash: &str) {
        self.spec["component"] = json!(hash);
    }

    /// Removes the receivers of an alert, which a temporary node lacks.
    fn keep_only_query(&mut self) {
        if let Some(AlertSpec { sql, .. }) = self.spec_as() {
            let query = AlertSpec {
                sql,
                ..AlertSpec::default()
            };
            self.spec = json!(query);
        }
    }
}

/// Code of a function.
#[derive(Clone)]
pub enum Code {
    /// Sources that have to be built.
    Folder(PathBuf),
    /// A component or a script, as the node stores it.
    Stored(Bytes),
}

/// Kind of an object. Objects that do not depend on each other are applied in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    Acl,
    Topic,
    Bus,
    Schema,
    Connection,
    Destination,
    Queue,
    Delay,
    Function,
    /// A statement, until the node has told its kind and name.
    Sql,
    SqlFunction,
    /// A plain or materialized view.
    View,
    Stream,
    Index,
    Connector,
    Rule,
    Webhook,
    Schedule,
    Alert,
    /// The Iceberg table of a topic that another object makes.
    Lake,
}

impl Kind {
    /// Names of the kinds, in the order of their declaration.
    const NAMES: [(Self, &'static str); 20] = [
        (Self::Acl, "acl"),
        (Self::Topic, "topic"),
        (Self::Bus, "bus"),
        (Self::Schema, "schema"),
        (Self::Connection, "connection"),
        (Self::Destination, "destination"),
        (Self::Queue, "queue"),
        (Self::Delay, "delay"),
        (Self::Function, "function"),
        (Self::Sql, "sql"),
        (Self::SqlFunction, "sql-function"),
        (Self::View, "view"),
        (Self::Stream, "stream"),
        (Self::Index, "index"),
        (Self::Connector, "connector"),
        (Self::Rule, "rule"),
        (Self::Webhook, "webhook"),
        (Self::Schedule, "schedule"),
        (Self::Alert, "alert"),
        (Self::Lake, "lake"),
    ];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    fn named(name: &str) -> Option<Self> {
        let found = Self::NAMES.iter().find(|(_, known)| *known == name);
        found.map(|(kind, _)| *kind)
    }

    const fn is_sql(self) -> bool {
        matches!(
            self,
            Self::Sql | Self::SqlFunction | Self::View | Self::Stream | Self::Index
        )
    }

    /// Returns whether the kind holds or describes records, and processes none.
    const fn is_storage(self) -> bool {
        matches!(self, Self::Topic | Self::Bus | Self::Schema)
    }
}

/// Identity of an object in a cluster, written as `KIND/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id {
    pub kind: Kind,
    pub name: String,
}

impl Id {
    fn new(kind: Kind, name: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('/')?;
        Some(Self::new(Kind::named(kind)?, name))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.as_str(), self.name)
    }
}

/// Fails with all problems, if there are any.
pub fn refuse(problems: &[String]) -> Result<(), Error> {
    match problems {
        [] => Ok(()),
        [one] => Err(Error::Local(one.clone())),
        several => Err(Error::Local(format!(
            "the project has {}:\n  {}",
            counted(several.len(), "problem"),
            several.join("\n  ")
        ))),
    }
}

/// Checks the name of a project.
pub fn check_name(name: &str) -> Result<(), String> {
    const BYTES_MAX: usize = 64;
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() <= BYTES_MAX && name.bytes().all(fits) && !matches!(name, "" | "." | "..") {
        return Ok(());
    }
    Err(format!(
        "{name:?} can't be the name of a project: expected 1 to {BYTES_MAX} letters, digits, '.', '_' or '-'"
    ))
}

/// Parses the spec of an object of this kind. Returns `None` if `T` belongs to another kind, or if
/// the spec is malformed, which its dry run reports.
fn spec_as<T: DeploymentSpec>(kind: &str, spec: &Value) -> Option<T> {
    (kind == T::KIND.as_str()).then(|| parse_spec(spec).ok())?
}

/// Returns whether the settings of a function refer to a variable or a file of the nodes.
fn has_secrets(function: &FunctionSpec) -> bool {
    let text = function.settings.to_string();
    text.contains("${env:") || text.contains("${file:")
}

/// Removes the hash of a function's component, which an apply sets from its code.
fn take_component(spec: &mut Value) -> Option<String> {
    let hash = spec.as_object_mut()?.remove("component")?;
    hash.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_name() {
        for (kind, name) in Kind::NAMES {
            assert_eq!(kind.as_str(), name);
        }
    }
}
