//! Compares objects with the cluster, and changes nothing. The node compares most kinds, because
//! only it sees their secrets. Topics, schemas and ACLs are compared here.

use super::plan::Step;
use super::topics::Declared;
use super::{Id, Kind, Object, Project, lake};
use futures::{StreamExt as _, TryStreamExt as _};
use millstream_command::Error;
use millstream_command::http::{Client, segment};
use millstream_metadata::access::Acl;
use millstream_operations::{Action, Change, Export, ExportedObject};
use millstream_schema::keyword::view_types;
use millstream_schema::{MemorySchemas, Schema, SchemaType};
use millstream_task::object::Effect;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Number of objects that are compared at a time.
const PARALLEL_REQUESTS: usize = 8;
/// Keywords of a table's schema that decide which records are the same row.
const KEY_KEYWORDS: [&str; 2] = ["millstream.primaryKey", "millstream.keyPartitions"];
/// Stands for a component that is not built.
pub const NO_COMPONENT: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Returns the names that each object reads and writes, in the order of the objects. Builds no
/// function, so the other fields of a function's answer mean nothing.
pub async fn graph(client: &Client, project: &Project) -> Result<Vec<Change>, Error> {
    let mut objects = project.objects.clone();
    for function in objects.iter_mut().filter(|one| one.code.is_some()) {
        function.set_component(NO_COMPONENT);
    }
    Survey::new(client).await?.changes(&objects).await
}

/// Runs requests, several at a time, and returns their answers in order.
pub async fn in_parallel<T>(
    requests: Vec<impl Future<Output = Result<T, Error>>>,
) -> Result<Vec<T>, Error> {
    let answers = futures::stream::iter(requests).buffered(PARALLEL_REQUESTS);
    answers.try_collect().await
}

/// Converts an answer of the node.
pub fn typed<T: DeserializeOwned>(answer: Value) -> Result<T, Error> {
    serde_json::from_value(answer).map_err(|error| {
        Error::Node(format!(
            "the node's answer has another form ({error}): use the same version as the node"
        ))
    })
}

/// Returns the topic whose keys or values a subject describes, as `topic/NAME`.
pub fn topic_of_subject(subject: &str) -> Option<String> {
    let topic = subject.strip_suffix("-value");
    Some(format!("topic/{}", topic.or(subject.strip_suffix("-key"))?))
}

pub struct Survey<'a> {
    pub client: &'a Client,
    /// Options of a topic that sets none.
    topic_defaults: Value,
}

impl<'a> Survey<'a> {
    pub async fn new(client: &'a Client) -> Result<Self, Error> {
        Ok(Self {
            client,
            topic_defaults: client.get("/v1/topic-options").await?,
        })
    }

    /// Compares all objects. A statement gets its kind and name, and a table becomes its topic and
    /// its schema.
    pub async fn steps(&self, objects: Vec<Object>) -> Result<Vec<Step>, Error> {
        let changes = self.changes(&objects).await?;
        let mut steps = Vec::new();
        for (mut object, change) in objects.into_iter().zip(changes) {
            let Some(table) = &change.table else {
                if object.id.kind == Kind::Sql && !change.name.is_empty() {
                    let kind = Kind::named(&change.kind).unwrap_or(Kind::Sql);
                    object.id = Id::new(kind, &change.name);
                }
                if object.id.kind != Kind::Sql || change.error.is_some() {
                    steps.push(Step::declared(object, change));
                }
                continue;
            };
            let topic = json!({"partitions": table.partitions, "configs": table.configs});
            let schema = table.schema.as_ref().map(|text| {
                let spec = json!({"schemaType": "JSON", "schema": text});
                Object::new(Kind::Schema, &format!("{}-value", change.name), spec)
            });
            let topic = Object::new(Kind::Topic, &change.name, topic);
            for mut part in std::iter::once(topic).chain(schema) {
                part.origin.clone_from(&object.origin);
                let mut compared = self.compare(&part, true).await?;
                if part.id.kind == Kind::Topic {
                    compared.effects.extend_from_slice(&change.effects);
                }
                steps.push(Step::declared(part, compared));
            }
        }
        Ok(steps)
    }

    async fn changes(&self, objects: &[Object]) -> Result<Vec<Change>, Error> {
        in_parallel(objects.iter().map(|one| self.change(one)).collect()).await
    }

    /// Returns the change that makes the cluster's object equal to the declared one.
    pub async fn change(&self, object: &Object) -> Result<Change, Error> {
        self.compare(object, false).await
    }

    /// `is_table` is set for the topic and the schema of a `CREATE TABLE`.
    async fn compare(&self, object: &Object, is_table: bool) -> Result<Change, Error> {
        let Object { id, spec, .. } = object;
        let compared = match id.kind {
            Kind::Topic => self.topic(&id.name, spec).await?,
            Kind::Lake => self.lake(&id.name, Some(spec)).await?,
            Kind::Schema => self.schema(&id.name, spec, is_table).await?,
            Kind::Acl if self.acl(&id.name).await?.is_some() => Ok(with_action(Action::None)),
            Kind::Acl => {
                let proposal = json!({"kind": "acl", "spec": spec});
                Ok(self.dry_run(&proposal).await?)
            }
            kind if kind.is_sql() => {
                return self.dry_run(&json!({"kind": "sql", "spec": spec})).await;
            }
            kind => {
                let proposal = json!({"kind": kind.as_str(), "name": id.name, "spec": spec});
                return self.dry_run(&proposal).await;
            }
        };
        let change = compared.unwrap_or_else(|error| Change {
            error: Some(error),
            ..Change::default()
        });
        Ok(named(id, change))
    }

    /// Returns the change that deletes an object.
    pub async fn deletion(&self, id: &Id) -> Result<Change, Error> {
        let exists = match id.kind {
            Kind::Topic => self.stored_topic(&id.name).await?.is_some(),
            Kind::Schema => self.latest_schema(&id.name).await?.is_some(),
            Kind::Acl => self.acl(&id.name).await?.is_some(),
            Kind::Lake => {
                let change = self.lake(&id.name, None).await?;
                return Ok(named(id, change.map_err(Error::Node)?));
            }
            kind => {
                let proposal = json!({"kind": kind.as_str(), "name": id.name});
                return self.dry_run(&proposal).await;
            }
        };
        let mut change = with_action(if exists { Action::Delete } else { Action::None });
        match id.kind {
            Kind::Topic if exists => {
                change.losses.push("its records".to_owned());
                let name = id.to_string();
                let mut users = self.stored_objects().await?;
                users.retain(|one| {
                    one.reads.contains(&name)
                        || crate::plan::writes_topic(&one.kind, &one.writes, &name)
                });
                // The indexes go with their topic.
                users.retain(|one| one.kind != Kind::Index.as_str());
                let users = users.iter().map(ExportedObject::id);
                change.blockers.extend(users);
                let all = self.client.get("/v1/objects?health=false").await?;
                let is_hidden_reader = |one: &Value| {
                    let mut inputs = one["inputs"].as_array().into_iter().flatten();
                    one["name"].is_null()
                        && one["paused"] == false
                        && inputs.any(|topic| *topic == id.name)
                };
                if all["objects"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .any(is_hidden_reader)
                {
                    change.blockers.push("an object of another user".to_owned());
                }
            }
            Kind::Schema if exists => change.losses.push("all its versions".to_owned()),
            _ => {}
        }
        Ok(named(id, change))
    }

    /// Returns the cluster's objects, except topics, schemas and ACLs.
    pub async fn stored_objects(&self) -> Result<Vec<ExportedObject>, Error> {
        let export: Export = typed(self.client.get("/v1/export").await?)?;
        Ok(export.objects)
    }

    /// Returns the stored ACL that has this text.
    pub async fn acl(&self, name: &str) -> Result<Option<Acl>, Error> {
        let all: Vec<Acl> = typed(self.client.get("/v1/acls").await?)?;
        Ok(all.into_iter().find(|acl| acl.to_string() == name))
    }

    pub async fn stored_topic(&self, name: &str) -> Result<Option<Value>, Error> {
        let path = format!("/v1/topics/{}", segment(name));
        self.client
            .find(self.client.request(Method::GET, &path))
            .await
    }

    pub async fn latest_schema(&self, subject: &str) -> Result<Option<Value>, Error> {
        let path = format!("/subjects/{}/versions/latest", segment(subject));
        self.client
            .find(self.client.request(Method::GET, &path))
            .await
    }

    pub async fn dry_run(&self, proposal: &Value) -> Result<Change, Error> {
        typed(
            self.client
                .call(Method::POST, "/v1/dry-run", proposal)
                .await?,
        )
    }

    /// The inner error is a problem of the object, and the outer one a failed request.
    async fn topic(&self, name: &str, spec: &Value) -> Result<Result<Change, String>, Error> {
        if let Err(error) = millstream_metadata::topics::check_name(name) {
            return Ok(Err(error.to_string()));
        }
        if let Err(error) = millstream_task::check_not_internal(name) {
            return Ok(Err(error.to_string()));
        }
        let stored = self.stored_topic(name).await?;
        let present = stored
            .as_ref()
            .and_then(|one| one["partition_details"][0]["replicas"].as_array());
        let declared = Declared::parse(spec);
        if let Ok(topic) = &declared
            && let Some(Ok(replicas)) = topic.replicas.map(usize::try_from)
            && replicas > present.map_or(1, Vec::len)
        {
            let nodes = millstream_command::http::rows(self.client.get("/v1/cluster").await?).len();
            if replicas > nodes {
                let nodes = millstream_command::output::counted(nodes, "node");
                return Ok(Err(format!(
                    "it has replicas = {replicas}, but the cluster has {nodes}: write fewer, or -1 for up to three"
                )));
            }
        }
        Ok(declared.and_then(|topic| topic.compare(stored.as_ref(), &self.topic_defaults)))
    }

    async fn lake(
        &self,
        name: &str,
        spec: Option<&Value>,
    ) -> Result<Result<Change, String>, Error> {
        let stored = self.stored_topic(name).await?;
        Ok(lake::compare(
            name,
            spec,
            stored.as_ref(),
            &self.topic_defaults,
        ))
    }

    /// The registry's lookup compares, because equal schemas can differ as text.
    async fn schema(
        &self,
        subject: &str,
        spec: &Value,
        is_table: bool,
    ) -> Result<Result<Change, String>, Error> {
        let [kind, text] =
            ["schemaType", "schema"].map(|key| spec[key].as_str().unwrap_or_default());
        let parsed = kind
            .parse::<SchemaType>()
            .and_then(|kind| Schema::parse(kind, text, &[], &MemorySchemas::new()).map(drop));
        if let Err(error) = parsed {
            return Ok(Err(error.to_string()));
        }
        let Some(latest) = self.latest_schema(subject).await? else {
            return Ok(Ok(with_action(Action::Create)));
        };
        let path = format!("/subjects/{}", segment(subject));
        let lookup = self.client.request(Method::POST, &path).json(spec);
        if let Some(found) = self.client.find(lookup).await? {
            let [version, newest] = [&found["version"], &latest["version"]];
            if found["id"] == latest["id"] {
                return Ok(Ok(with_action(Action::None)));
            }
            if is_table {
                return Ok(Err(format!(
                    "the table had these columns before, and the registry never goes back: keep their later types and order in CREATE TABLE; `millstream schema show {subject}` has them"
                )));
            }
            return Ok(Err(format!(
                "it equals version {version}, but the latest is {newest}, and the registry never goes back: take the latest from `millstream schema show {subject}`, or delete the later versions with `millstream schema delete {subject} --version N`"
            )));
        }
        if has_other_key(latest["schema"].as_str().unwrap_or_default(), text) {
            let error = "the primary key of a table and its partitions can't change, because the stored rows keep theirs: declare a new table";
            return Ok(Err(error.to_owned()));
        }
        let path = format!("/compatibility{path}/versions?verbose=true");
        let answer = self.client.call(Method::POST, &path, spec).await?;
        if answer["is_compatible"] != true {
            let reasons: Vec<String> = typed(answer["messages"].clone())?;
            return Ok(Err(format!(
                "it is not compatible with the registered versions: {}",
                reasons.join("; ")
            )));
        }
        let mut change = with_action(Action::Update);
        change.effects.push("a new version".to_owned());
        let kept = view_types(text);
        for column in view_types(latest["schema"].as_str().unwrap_or_default()).into_keys() {
            if let Some(topic) = subject
                .strip_suffix("-value")
                .filter(|_| !kept.contains_key(&column))
            {
                let topic = topic.to_owned();
                change.impact.push(Effect::RemovedColumn { topic, column });
            }
        }
        Ok(Ok(change))
    }
}

fn with_action(action: Action) -> Change {
    Change {
        action,
        ..Change::default()
    }
}

/// Completes a change like those of the node.
fn named(id: &Id, mut change: Change) -> Change {
    change.kind = id.kind.as_str().to_owned();
    change.name.clone_from(&id.name);
    change.writes.extend(match id.kind {
        Kind::Topic => Some(id.to_string()),
        Kind::Schema => topic_of_subject(&id.name),
        _ => None,
    });
    change
}

fn has_other_key(old: &str, new: &str) -> bool {
    let [old, new] = [old, new].map(|text| serde_json::from_str::<Value>(text).unwrap_or_default());
    let are_tables = [&old, &new]
        .iter()
        .all(|one| one.get(KEY_KEYWORDS[0]).is_some());
    are_tables && KEY_KEYWORDS.iter().any(|key| old[key] != new[key])
}
