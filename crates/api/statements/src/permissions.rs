//! Permissions of a caller inside SQL.

use millstream_access::{Caller, Intent, Right};
use millstream_operations::ProblemKind;
use millstream_runtime::Claimant;
use millstream_sql::{Access, Error, Right as TableRight, Session, StreamSpec, SystemTable};
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{Deployment, DeploymentKey, DeploymentKind, DeploymentSpec, Host};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A caller with its view of the engine.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) caller: Caller,
    pub(crate) session: Session,
    /// Warnings of the statements, such as about the views that they have read.
    pub(crate) warnings: Arc<Mutex<BTreeSet<String>>>,
    /// Set when a commit begins to write, which a cancel does not stop.
    pub(crate) has_begun_commit: Arc<AtomicBool>,
}

impl Client {
    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.lock())
            .into_iter()
            .collect()
    }

    /// Checks that the caller may deploy a stream or materialized view in the place of `stored`.
    pub(crate) fn require_new_stream(
        &self,
        spec: &StreamSpec,
        stored: Option<&Deployment>,
    ) -> Result<(), Error> {
        self.caller
            .require_for(Intent::Store(&json!(spec)), &StreamSpec::key(&spec.name))?;
        // If an empty topic with the view's name exists, the materialized view deletes and
        // recreates that topic.
        if spec.view.is_some() {
            self.caller.require(Right::Create(&spec.output))?;
        }
        match stored {
            Some(stored) => self.require_stored_stream(stored),
            None => self.check_no_view(&spec.output),
        }
    }

    /// Checks that the caller may give a function a signature, which lets others call it with its
    /// settings and secrets.
    pub(crate) fn require_function(&self, name: &str) -> Result<(), Error> {
        let target = self.caller.target(Intent::Control, "function", name);
        Ok(self.caller.check(&target)?)
    }

    /// Checks that the caller may delete the topics of a materialized view, as replacing or dropping
    /// it does.
    pub(crate) fn require_stored_stream(&self, stored: &Deployment) -> Result<(), Error> {
        let Some(view) = StreamSpec::of(stored).filter(|spec| spec.view.is_some()) else {
            return Ok(());
        };
        Ok(view
            .late_topic
            .iter()
            .chain([&view.output])
            .try_for_each(|topic| self.caller.require(Right::Delete(topic)))?)
    }

    /// Checks that a new topic would not hide a view.
    pub(crate) fn check_no_view(&self, name: &str) -> Result<(), Error> {
        let reason =
            format!("a view has the name {name:?}; choose another name, or DROP VIEW first");
        self.session
            .views
            .query(name)
            .map_or(Ok(()), |_| Err(Error::AlreadyExists { reason }))
    }
}

/// Implements the SQL engine's `Access` port for one caller.
pub(crate) struct CallerAccess {
    pub(crate) caller: Caller,
    pub(crate) host: Host,
}

impl Access for CallerAccess {
    fn may(&self, right: TableRight, topic: &str) -> bool {
        self.caller.may(on_topic(right, topic))
    }

    fn may_change_function(&self, name: &str) -> bool {
        let deployed = self.host.deployment(&FunctionSpec::key(name));
        deployed.is_some_and(|function| self.caller.may_change(&function))
    }

    fn require(&self, right: TableRight, topic: &str) -> Result<(), Error> {
        Ok(self.caller.require(on_topic(right, topic))?)
    }

    fn claimant(&self) -> Option<Claimant> {
        self.caller.claimant()
    }

    fn visible(
        &self,
        table: SystemTable,
        mut row: Map<String, Value>,
    ) -> Option<Map<String, Value>> {
        let text = |column: &str| row.get(column).and_then(Value::as_str).unwrap_or_default();
        let name = text("name");
        let topic = text("topic");
        let caller = &self.caller;
        let inspects = |kind| {
            self.host
                .deployment(&DeploymentKey {
                    kind,
                    name: name.to_owned(),
                })
                .is_some_and(|stored| caller.may_see(&stored))
        };
        let mut shows_errors = true;
        let mut sees = |kind| {
            shows_errors = inspects(kind);
            caller.may(Right::Describe(name))
        };
        let is_visible = match table {
            SystemTable::Problems => {
                let kind = serde_json::from_value(json!(text("kind")));
                let quotes_records = kind.is_ok_and(ProblemKind::quotes_records);
                if quotes_records || !caller.may(Right::DescribeCluster) {
                    let message =
                        caller.problem_message(text("subject"), text("message").to_owned())?;
                    row.insert("message".to_owned(), message.into());
                }
                return Some(row);
            }
            SystemTable::Objects => caller.may_list(caller.graph().find(text("kind"), name)?),
            SystemTable::Topics | SystemTable::Views | SystemTable::SqlFunctions => {
                caller.may(Right::Describe(name))
            }
            SystemTable::Partitions
            | SystemTable::Replicas
            | SystemTable::Moves
            | SystemTable::Segments => caller.may(Right::Describe(topic)),
            SystemTable::Nodes => caller.may(Right::DescribeCluster),
            SystemTable::Groups => {
                caller.may(Right::DescribeGroup(name)) && caller.may(Right::Describe(topic))
            }
            SystemTable::Functions => sees(DeploymentKind::Function),
            SystemTable::Connectors => sees(DeploymentKind::Connector),
            SystemTable::Streams | SystemTable::MaterializedViews => sees(DeploymentKind::Stream),
            SystemTable::Rules => sees(DeploymentKind::Rule),
            SystemTable::Queries => caller.is_only(text("user_name")) || caller.may(Right::Admin),
        };
        if table == SystemTable::Topics && !caller.may(Right::DescribeConfigs(name)) {
            row.remove("configs");
        }
        row.retain(|column, _| shows_errors || !column.ends_with("_error"));
        is_visible.then_some(row)
    }
}

const fn on_topic(right: TableRight, topic: &str) -> Right<'_> {
    match right {
        TableRight::Describe => Right::Describe(topic),
        TableRight::Read => Right::Read(topic),
        TableRight::Write => Right::Write(topic),
    }
}
