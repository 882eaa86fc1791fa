//! The graph of objects. It is derived from the metadata and only cached, so it cannot differ from
//! the stored specs.

use crate::origins::{self, OriginsByTopic};
use crate::{Access, Caller, Intent, Right};
use millstream_events::Buses;
use millstream_metadata::access::Origins;
use millstream_metadata::deployments::DOCUMENT_PREFIX;
use millstream_metadata::{DeploymentKey as StoredKey, Image, TopicFilter};
use millstream_quorum::Handle as Quorum;
use millstream_task::object::{Graph, Object, ObjectId, Registry, texts};
use millstream_task::{Author, DeploymentKey, Held};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The kinds of a node, and the objects of its cluster.
pub struct Objects {
    pub kinds: Registry,
    quorum: Quorum,
    cache: Mutex<Cache>,
    buses: Mutex<TopicFilter>,
}

#[derive(Default)]
struct Cache {
    image: Option<Arc<Image>>,
    stored: BTreeMap<StoredKey, Arc<Object>>,
    graph: Arc<Graph>,
    /// Computed at the first use with this image.
    origins: Option<Arc<OriginsByTopic>>,
}

impl Objects {
    #[must_use]
    pub fn new(kinds: Registry, quorum: Quorum) -> Self {
        Self {
            kinds,
            quorum,
            cache: Mutex::default(),
            buses: Mutex::new(TopicFilter::new(|topic| {
                Buses::bus_of(&topic.name).is_some()
            })),
        }
    }

    /// Returns the graph of the current metadata. It parses only the records that have changed.
    pub fn graph(&self) -> Arc<Graph> {
        let mut cache = self.cache.lock();
        self.refresh(&mut cache, &self.quorum.image());
        cache.graph.clone()
    }

    pub(crate) fn origins(&self) -> Arc<OriginsByTopic> {
        let mut cache = self.cache.lock();
        let image = self.quorum.image();
        self.refresh(&mut cache, &image);
        let Cache { graph, origins, .. } = &mut *cache;
        let collect = || Arc::new(origins::collect(graph, &image));
        origins.get_or_insert_with(collect).clone()
    }

    fn refresh(&self, cache: &mut Cache, image: &Arc<Image>) {
        let known = cache.image.replace(image.clone());
        let changed = match &known {
            Some(known) if Arc::ptr_eq(known, image) => return,
            Some(known) => known.deployments().changed_keys(image.deployments()),
            None => image.deployments().keys().collect(),
        };
        for key in changed {
            cache.stored.remove(key);
            if let Some(stored) = image.deployments().get(key)
                && let Some(object) = self.object(key, stored.generation, &stored.value.to_value())
            {
                cache.stored.insert(key.clone(), object);
            }
        }
        let mut all = Vec::from_iter(cache.stored.values().cloned());
        // Without tasks to create it again, an object ends with its own topic.
        let exists = |topic: &String| image.topic_named(topic).is_some();
        all.retain(|one| one.key.is_some() || one.footprint.own_input().is_none_or(exists));
        let buses = self.buses.lock().apply(image);
        all.extend(buses.iter().filter_map(|topic| {
            let key = StoredKey {
                kind: String::new(),
                name: Buses::bus_of(&topic.name)?.to_owned(),
            };
            self.object(&key, 1, &json!({}))
        }));
        cache.graph = Arc::new(Graph::new(all, projects(image)));
        cache.origins = None;
    }

    fn object(&self, key: &StoredKey, generation: u32, value: &Value) -> Option<Arc<Object>> {
        let spec = value.get("spec").unwrap_or(value);
        let kind = self.kinds.of_stored(&key.kind, spec)?.clone();
        let name = key.name.clone();
        Some(Arc::new(Object {
            id: ObjectId::new(kind.about.noun, &name),
            footprint: self.kinds.footprint(&key.kind, &name, spec),
            key: (kind.about.deployment).map(|kind| DeploymentKey { kind, name }),
            kind,
            generation,
            author: Author::deserialize(&value["author"]).ok(),
            is_paused: value["state"] == "paused",
            has_lost_rights: value["pause_reason"].is_string(),
            query_names: OnceLock::new(),
        }))
    }
}

impl Origins for Objects {
    fn of(&self, topic: &str) -> Vec<String> {
        let origins = self.origins();
        origins.get(topic).into_iter().flatten().cloned().collect()
    }
}

impl Access {
    pub fn kinds(&self) -> &Registry {
        &self.config.objects.kinds
    }

    pub fn graph(&self) -> Arc<Graph> {
        self.config.objects.graph()
    }
}

impl Caller {
    /// Returns all objects, also those that the caller may not list.
    #[must_use]
    pub fn graph(&self) -> Arc<Graph> {
        self.access.graph()
    }

    /// Returns whether the caller may see the name and the footprint of an object.
    #[must_use]
    pub fn may_list(&self, object: &Object) -> bool {
        self.may(Right::Describe(&object.footprint.acl_name))
    }

    /// Like [`Self::may_list`], for the object `KIND/NAME`.
    #[must_use]
    pub fn may_list_id(&self, id: &str) -> bool {
        let (kind, name) = id.split_once('/').unwrap_or_default();
        self.graph()
            .find(kind, name)
            .is_some_and(|it| self.may_list(it))
    }

    /// Returns whether the caller may see the problems of an object, which can quote its records.
    #[must_use]
    pub fn may_see_errors(&self, object: &Object) -> bool {
        match &object.key {
            Some(key) => self.allows(&self.target_of(Intent::Inspect, key)),
            None => self.may_list(object),
        }
    }

    /// Returns whether an object protects its inputs from deletion. One whose author has lost the
    /// rights does not, also if a user has paused it before. A queue works without its author, so
    /// it still counts for those who can see it.
    #[must_use]
    pub fn must_respect(&self, object: &Object) -> bool {
        let runs = object.key.is_some() || object.footprint.query.is_some();
        (!runs && self.may_list(object)) || self.access.lost_right(object).is_none()
    }

    /// Returns the message of a problem as the caller may see it, or `None` if the caller may not
    /// list the object, topic or group that the problem is about.
    #[must_use]
    pub fn problem_message(&self, subject: &str, message: String) -> Option<String> {
        match subject.split_once(' ').unwrap_or_default() {
            ("topic", name) => self.may(Right::Describe(name)).then_some(message),
            ("group", name) => self.may(Right::DescribeGroup(name)).then_some(message),
            (kind, name) => {
                let graph = self.graph();
                let object = graph.find(kind, name).filter(|one| self.may_list(one))?;
                Some(if self.may_see_errors(object) {
                    Held::hide_writer(message, |writer| self.may_list_id(writer))
                } else {
                    format!(
                        "{subject} has a problem, whose details need the permission to read its inputs"
                    )
                })
            }
        }
    }

    /// Names an object in a message, unless the caller may not list it.
    #[must_use]
    pub fn mention(&self, object: &Object) -> String {
        let ObjectId { kind, name } = &object.id;
        let is_materialized = *kind == "view" && object.key.is_some();
        let adjective = if is_materialized { "materialized " } else { "" };
        if self.may_list(object) {
            format!("{adjective}{kind} {name:?}")
        } else {
            format!("{adjective}{kind} of another user")
        }
    }
}

/// Returns the project of each member.
fn projects(image: &Image) -> BTreeMap<String, String> {
    let first = StoredKey {
        kind: format!("{DOCUMENT_PREFIX}project"),
        name: String::new(),
    };
    let mut projects = BTreeMap::new();
    let all = image.deployments().iter_from(&first);
    for (key, stored) in all.take_while(|(key, _)| key.kind == first.kind) {
        let members = texts(&stored.value["spec"]["members"]).into_iter();
        projects.extend(members.map(|member| (member, key.name.clone())));
    }
    projects
}
