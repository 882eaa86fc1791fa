//! The stored statements as objects of a project, with the names that they read and write.

use crate::Statements;
use millstream_access::{Caller, Right};
use millstream_operations::{Export, ExportedObject};
use millstream_sql::{SavedViews, SqlFunction, SqlFunctions, StreamOutline, StreamSpec, quoted};
use millstream_task::object::{Flow, Graph, ObjectId};
use millstream_task::{Deployment, DeploymentSpec, Error};
use millstream_types::ErrorKind;

pub(crate) const TABLE: &str = "table";
pub(crate) const STREAM: &str = "stream";
/// Kind of both plain and materialized views.
pub(crate) const VIEW: &str = "view";
pub(crate) const INDEX: &str = "index";
pub(crate) const SQL_FUNCTION: &str = "sql-function";

impl Statements {
    /// Returns the streams, views, indexes and SQL functions that the caller may list.
    ///
    /// # Errors
    /// The engine cannot parse a stored statement now.
    pub async fn export(&self, caller: &Caller) -> Result<Export, Error> {
        let mut export = Export::default();
        let is_listed = |name: &str| caller.may(Right::Describe(name));
        for row in self.functions.rows() {
            if !is_listed(&row.name) {
                continue;
            }
            let mut reads = Vec::from_iter(row.function.as_deref().map(function_id));
            if let Some(query) = self
                .functions
                .get(&row.name)
                .as_ref()
                .and_then(SqlFunction::query)
            {
                reads = self.reads(query).await?;
            }
            export.objects.push(ExportedObject {
                owns: Vec::new(),
                flow: Flow::default(),
                kind: SQL_FUNCTION.to_owned(),
                spec: row.sql.into(),
                reads,
                writes: vec![format!("{SQL_FUNCTION}/{}", row.name)],
                name: row.name,
            });
        }
        for name in self.views.names() {
            let Some(query) = self.views.query(&name).filter(|_| is_listed(&name)) else {
                continue;
            };
            export.objects.push(ExportedObject {
                owns: Vec::new(),
                flow: Flow::default(),
                kind: VIEW.to_owned(),
                spec: format!("CREATE VIEW {} AS {query}", quoted(&name)).into(),
                reads: self.reads(&query).await?,
                writes: vec![topic_id(&name)],
                name,
            });
        }
        for spec in self.streams.specs() {
            if !is_listed(&spec.name) {
                continue;
            }
            if let Some(zone) = (spec.semantics.time_zone.as_ref()).filter(|zone| *zone != "UTC") {
                export.warnings.push(format!(
                    "the {} {:?} runs in the time zone {zone}, but a project's statements run in UTC: add AT TIME ZONE '{zone}' to its query",
                    spec.noun(),
                    spec.name
                ));
            }
            let outputs = StreamOutline::parse(&spec.sql)?.outputs;
            export.objects.push(ExportedObject {
                flow: spec.flow(),
                kind: kind_of(&spec).to_owned(),
                reads: stored_reads(&spec),
                owns: spec.view.iter().map(|_| topic_id(&spec.output)).collect(),
                writes: outputs.iter().map(topic_id).collect(),
                name: spec.name,
                spec: spec.sql.into(),
            });
        }
        export.objects.extend(self.exported_indexes(caller));
        Ok(export)
    }

    /// Sets the `query_names` of the objects that lack them.
    ///
    /// # Errors
    /// No worker is available.
    pub async fn find_query_names(&self, graph: &Graph) -> Result<(), Error> {
        for object in graph.objects() {
            if let (Some(query), None) = (&object.footprint.query, object.query_names.get()) {
                let names = match self.names_in(query).await {
                    // A query that can't be parsed reads nothing.
                    Err(error) if error.kind == ErrorKind::Invalid => Vec::new(),
                    names => names?,
                };
                object.query_names.get_or_init(|| names);
            }
        }
        Ok(())
    }

    /// Returns the objects that a query names.
    pub(crate) async fn reads(&self, query: &str) -> Result<Vec<String>, Error> {
        let names = self.names_in(query).await?;
        Ok(names.iter().map(ToString::to_string).collect())
    }

    async fn names_in(&self, query: &str) -> Result<Vec<ObjectId>, Error> {
        let names = self.engine.query_names(query.to_owned()).await?;
        let tables = names.tables.iter().map(|name| ObjectId::new("topic", name));
        let functions = names.functions.iter();
        let functions = functions.map(|name| ObjectId::new(SQL_FUNCTION, name));
        Ok(tables.chain(functions).collect())
    }
}

pub(crate) const fn kind_of(spec: &StreamSpec) -> &'static str {
    if spec.view.is_some() { VIEW } else { STREAM }
}

pub(crate) fn id_of(deployment: &Deployment) -> String {
    let stream = StreamSpec::of(deployment);
    let kind = stream
        .as_ref()
        .map_or(deployment.key.kind.as_str(), kind_of);
    format!("{kind}/{}", deployment.key.name)
}

pub(crate) fn function_id(name: &str) -> String {
    format!("function/{name}")
}

pub(crate) fn topic_id(name: impl AsRef<str>) -> String {
    format!("topic/{}", name.as_ref())
}

/// Returns the plain views and functions that a stream or view has copied, also indirectly.
pub(crate) fn copied_names(spec: &StreamSpec) -> Vec<String> {
    let mut names = Vec::from_iter(spec.copied_views().map(|(name, _)| topic_id(name)));
    for function in &spec.functions {
        names.push(format!("{SQL_FUNCTION}/{}", function.name));
        names.extend(function.deployed().map(function_id));
    }
    names
}

pub(crate) fn stored_reads(spec: &StreamSpec) -> Vec<String> {
    let topics = spec.inputs().iter().chain(spec.inlined());
    topics.map(topic_id).chain(copied_names(spec)).collect()
}
