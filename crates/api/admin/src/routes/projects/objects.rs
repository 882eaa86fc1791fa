//! The kinds of objects that a project holds besides SQL: their stored specs, their secrets, and
//! the names that they read and write.

use crate::ports::Node;
use crate::response::ApiResult;
use crate::routes::{DEPLOYMENT_PATHS, connections};
use millstream_access::{DocumentKind, reads_and_writes};
use millstream_bus::{Buses, Connection, Destination, Webhook};
use millstream_metadata::deployments::{SAVED_VIEW, SQL_FUNCTION};
use millstream_operations::{Export, ExportedObject};
use millstream_secret::mask_field;
use millstream_task::{DeploymentKey, DeploymentKind, is_pattern};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Bus,
    Connection,
    Destination,
    Webhook,
    Deployment(DeploymentKind),
}

impl ObjectKind {
    pub fn all() -> impl Iterator<Item = Self> {
        let deployments = DEPLOYMENT_PATHS.into_iter().map(|(_, kind)| kind);
        let deployments = deployments.filter(|kind| *kind != DeploymentKind::Stream);
        [
            Self::Bus,
            Self::Connection,
            Self::Destination,
            Self::Webhook,
        ]
        .into_iter()
        .chain(deployments.map(Self::Deployment))
    }

    pub fn parse(noun: &str) -> Option<Self> {
        Self::all().find(|kind| kind.noun() == noun)
    }

    pub const fn noun(self) -> &'static str {
        match self {
            Self::Bus => "bus",
            Self::Connection => Connection::NOUN,
            Self::Destination => Destination::NOUN,
            Self::Webhook => Webhook::NOUN,
            Self::Deployment(kind) => kind.as_str(),
        }
    }

    /// Returns the spec of an object with its secrets.
    pub fn stored(self, node: &Node, name: &str) -> Option<Value> {
        let access = &node.access;
        Some(match self {
            Self::Bus => json!({"partitions": node.topics.topic(&Buses::topic(name))?.partitions}),
            Self::Connection => json!(access.document::<Connection>(name).ok()?.spec),
            Self::Destination => json!(access.document::<Destination>(name).ok()?.spec),
            Self::Webhook => json!(access.document::<Webhook>(name).ok()?.spec),
            Self::Deployment(kind) => node.host.deployment(&key(kind, name))?.spec,
        })
    }

    pub fn masked(self, node: &Node, spec: &Value) -> Value {
        match self {
            Self::Deployment(kind) => node.host.masked_spec(kind, spec),
            Self::Connection => connections::masked(spec),
            Self::Bus | Self::Destination | Self::Webhook => mask_field(self.noun(), spec),
        }
    }

    /// Returns an object with the names in its spec, which need not be valid.
    pub fn object(self, node: &Node, name: &str, spec: Value) -> ExportedObject {
        let own = vec![format!("{}/{name}", self.noun())];
        let (reads, writes) = match self {
            Self::Bus => (Vec::new(), vec![topic_id(Buses::topic(name))]),
            Self::Connection => (Vec::new(), own),
            Self::Destination => (Vec::from_iter(id("connection", &spec["connection"])), own),
            Self::Webhook => {
                let bus = spec["bus"].as_str().map(Buses::topic);
                (Vec::from_iter(bus.map(topic_id)), Vec::new())
            }
            Self::Deployment(kind) => deployment_names(node, &key(kind, name), &spec),
        };
        ExportedObject {
            kind: self.noun().to_owned(),
            name: name.to_owned(),
            spec,
            reads,
            writes,
        }
    }

    fn names(self, node: &Node) -> Vec<String> {
        match self {
            Self::Bus => {
                let topics = node.topics.topics();
                let buses = topics.iter().filter_map(|one| Buses::bus_of(&one.name));
                buses.map(str::to_owned).collect()
            }
            Self::Connection => node.access.document_names::<Connection>(),
            Self::Destination => node.access.document_names::<Destination>(),
            Self::Webhook => node.access.document_names::<Webhook>(),
            Self::Deployment(kind) => {
                let watch = node.host.watch();
                let all = watch.borrow();
                let of_kind = all.iter().filter(|one| one.key.kind == kind);
                of_kind.map(|one| one.key.name.clone()).collect()
            }
        }
    }
}

/// Returns all stored objects, also those of SQL, with their secrets.
pub async fn inventory(node: &Node) -> ApiResult<Export> {
    let mut all = match &node.sql {
        Some(sql) => sql.export().await?,
        None => Export::default(),
    };
    for kind in ObjectKind::all() {
        for name in kind.names(node) {
            let object = (kind.stored(node, &name)).map(|spec| kind.object(node, &name, spec));
            all.objects.extend(object);
        }
    }
    Ok(all)
}

/// Returns whether an entry of `reads` exists. A pattern needs no match.
pub fn exists(node: &Node, id: &str) -> bool {
    let is_stored = |kind, name| node.access.image().deployment(kind, name).is_some();
    match id.split_once('/').unwrap_or_default() {
        ("topic", name) => {
            is_pattern(name) || node.topics.topic(name).is_some() || is_stored(SAVED_VIEW, name)
        }
        (SQL_FUNCTION, name) => is_stored(SQL_FUNCTION, name),
        (kind, name) => {
            ObjectKind::parse(kind).is_some_and(|kind| kind.stored(node, name).is_some())
        }
    }
}

pub fn key(kind: DeploymentKind, name: &str) -> DeploymentKey {
    let name = name.to_owned();
    DeploymentKey { kind, name }
}

pub fn topic_id(topic: impl AsRef<str>) -> String {
    format!("topic/{}", topic.as_ref())
}

fn id(kind: &str, name: &Value) -> Option<String> {
    Some(format!("{kind}/{}", name.as_str()?))
}

fn deployment_names(node: &Node, key: &DeploymentKey, spec: &Value) -> (Vec<String>, Vec<String>) {
    let (mut inputs, mut outputs) = reads_and_writes(key, spec, &node.connector_types);
    if matches!(key.kind, DeploymentKind::Rule | DeploymentKind::Schedule) {
        // They create missing topics, but no buses.
        inputs.extend(outputs.extract_if(.., |topic| Buses::bus_of(topic).is_some()));
    }
    if key.kind == DeploymentKind::Delay {
        // It needs its target, and creates its input.
        std::mem::swap(&mut inputs[0], &mut outputs[0]);
    }
    let mut reads = Vec::from_iter(inputs.iter().map(topic_id));
    let mut writes = Vec::from_iter(outputs.iter().map(topic_id));
    match key.kind {
        DeploymentKind::Function => writes.push(format!("function/{}", key.name)),
        DeploymentKind::Connector => {
            reads.extend(id("function", &spec["transform"]));
            reads.extend(id("connection", &spec["settings"]["connection"]));
        }
        _ => {
            let targets = spec["targets"].as_array().into_iter().flatten();
            for target in targets.chain([&spec["target"]]) {
                reads.extend(id("function", &target["function"]));
                reads.extend(id("connection", &target["http"]["connection"]));
                reads.extend(id("destination", &target["destination"]["name"]));
            }
        }
    }
    (reads, writes)
}
