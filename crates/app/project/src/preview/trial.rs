//! One run of one side on a temporary node.

use super::Setup;
use super::difference::{Difference, REMARK};
use super::history::{Input, Record, each_line, lines};
use super::scope::{Content, Output};
use super::sides::{Part, Side, topics};
use crate::test_node::TestNode;
use crate::topics::own_options;
use crate::{Id, Kind, Object, Project};
use millstream_command::Error;
use millstream_command::http::segment;
use millstream_command::registry_copy;
use millstream_task::State;
use millstream_task::script::split_stack;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufWriter, Write};

/// Size from which records are sent. The steps process them before the next ones follow.
const REQUEST_BYTES: usize = 2 << 20;
/// Options of an input that its copy keeps. A check could refuse or change the stored records.
const INPUT_OPTIONS: [&str; 3] = ["cleanup.policy", "max.message.bytes", "primary.key"];
/// Prefix of the headers that tell the cause and the origin of a dead letter.
const OWN_HEADERS: &str = "millstream.";

pub struct Trial {
    pub node: TestNode,
    pub failed_steps: BTreeMap<Id, String>,
    /// Errors of the views that cannot be read, by their names.
    pub failed_outputs: BTreeMap<String, String>,
    /// The lines of each output.
    outputs: BTreeMap<String, File>,
}

impl Trial {
    /// Adds a trial to `trials` and runs it.
    pub async fn run<'t>(
        setup: &Setup<'_>,
        side: Side,
        trials: &'t mut Vec<Self>,
    ) -> Result<&'t Self, Error> {
        let at = trials.len();
        let again = if at > 1 { " again" } else { "" };
        eprintln!("preview: running the pipeline {side}{again}");
        trials.push(Self {
            node: TestNode::start_private(setup.now).await?,
            failed_steps: BTreeMap::new(),
            failed_outputs: BTreeMap::new(),
            outputs: BTreeMap::new(),
        });
        let computed = trials[at].compute(setup, side).await;
        computed.map_err(|error| {
            Error::Local(format!("the preview of the pipeline {side} fails: {error}"))
        })?;
        Ok(&trials[at])
    }

    pub fn difference(&self, after: &Self, output: &str) -> Result<Difference, Error> {
        Difference::of(self.outputs.get(output), after.outputs.get(output))
    }

    /// The steps start before the records arrive, so that their start position does not matter.
    async fn compute(&mut self, setup: &Setup<'_>, side: Side) -> Result<(), Error> {
        let steps = setup.scope.steps(side);
        let client = self.node.client();
        registry_copy::copy(setup.cluster, client).await?;
        for subject in own_subjects(setup, &steps) {
            let path = format!("/subjects/{}", segment(&subject));
            client.find(client.request(Method::DELETE, &path)).await?;
        }
        let mut objects = storage(setup, side, &steps);
        objects.extend(steps.iter().map(|step| step.object.clone()));
        let project = Project {
            name: "preview".to_owned(),
            objects,
            test_schemas: Vec::new(),
        };
        self.node.apply(&project).await?;
        for input in &setup.history.inputs {
            if self.node.has_topic(&input.topic).await {
                self.load(input, &steps).await?;
            }
        }
        let mut scope = setup.scope.clone();
        for id in self.failed_steps.keys() {
            scope.skip(id, String::new());
        }
        for output in scope.outputs(&[side]) {
            match self.read(&output).await {
                Ok(file) => drop(self.outputs.insert(output.name, file)),
                Err(Error::Node(error)) if output.content == Content::Rows => {
                    self.failed_outputs.insert(output.name, error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn load(&mut self, input: &Input, steps: &[&Part]) -> Result<(), Error> {
        let path = format!("/v1/topics/{}/records", segment(&input.topic));
        let mut unsent = lines(&input.file)?.peekable();
        while unsent.peek().is_some() {
            let mut records = String::new();
            while records.len() < REQUEST_BYTES
                && let Some(line) = unsent.next()
            {
                records += &line?;
                records.push(',');
            }
            records.pop();
            let client = self.node.client();
            let request = client.request(Method::POST, &path);
            let request = request.header("content-type", "application/json");
            let body = format!(r#"{{"records":[{records}]}}"#);
            client.send(request.body(body)).await?;
            self.settle(steps).await?;
        }
        Ok(())
    }

    /// Waits for the steps. One that has failed is deleted, so that the others can go on.
    async fn settle(&mut self, steps: &[&Part]) -> Result<(), Error> {
        while let Err(error) = self.node.settle().await {
            let mut all = self.node.deployments().into_iter();
            let Some(failed) = all.find(|one| one.state == State::Failed) else {
                return Err(error);
            };
            let is_failed = |step: &&&Part| {
                let Id { kind, name } = step.id();
                let kind = if *kind == Kind::View {
                    Kind::Stream
                } else {
                    *kind
                };
                kind.as_str() == failed.key.kind.as_str() && *name == failed.key.name
            };
            let step = steps.iter().find(is_failed);
            let deleted = self.node.host().force_delete(&failed.key).await;
            let (Some(step), Some(cause), Ok(())) = (step, failed.error, deleted) else {
                return Err(error);
            };
            let cause = self.explain(&cause.message).await;
            self.failed_steps.insert(step.id().clone(), cause);
        }
        Ok(())
    }

    /// Returns a step's error with the record that it names, and without the advice for a deployment.
    async fn explain(&self, message: &str) -> String {
        let (message, stack) = split_stack(message);
        let cause = message.split("; no later record").next().unwrap_or(message);
        match self.named_record(cause).await {
            Some(record) => format!("{cause}{stack}\nThat record of the copy is {record:.400}"),
            None => format!("{cause} (offsets are those of the copy){stack}"),
        }
    }

    async fn named_record(&self, cause: &str) -> Option<String> {
        let (_, place) = cause.split_once("the record at offset ")?;
        let (offset, place) = place.split_once(" of ")?;
        let (topic, partition) = place.split(' ').next()?.rsplit_once('-')?;
        let wanted = [partition, offset].map(|number| number.parse::<i64>().ok());
        let client = self.node.client();
        let path = format!("/v1/topics/{}/records?decode=json", segment(topic));
        let mut found = None;
        let find = |line: &[u8]| {
            let record: Value = serde_json::from_slice(line).unwrap_or_default();
            if ["partition", "offset"].map(|field| record[field].as_i64()) == wanted {
                found = Some(shown(Record::parse(line)?, Content::Records));
            }
            Ok(())
        };
        let request = client.request(Method::GET, &path);
        each_line(client, request, find).await.ok()?;
        found
    }

    /// Writes the rows or records of an output to a file, one per line.
    async fn read(&self, output: &Output) -> Result<File, Error> {
        let Output { name, content, .. } = output;
        let client = self.node.client();
        let file = tempfile::tempfile()?;
        let request = if *content == Content::Rows {
            let query = format!("SELECT * FROM \"{}\"", name.replace('"', "\"\""));
            (client.request(Method::POST, "/v1/sql")).json(&json!({"query": query}))
        } else if self.node.has_topic(name).await {
            let path = format!("/v1/topics/{}/records?decode=json", segment(name));
            client.request(Method::GET, &path)
        } else {
            return Ok(file);
        };
        let mut writer = BufWriter::new(&file);
        let write = |line: &[u8]| {
            match content {
                Content::Rows => writer.write_all(line)?,
                _ => writer.write_all(shown(Record::parse(line)?, *content).as_bytes())?,
            }
            Ok(writeln!(writer)?)
        };
        each_line(client, request, write).await?;
        writer.flush()?;
        drop(writer);
        Ok(file)
    }
}

/// Returns the compared parts of a record as one line.
fn shown(mut record: Record, content: Content) -> String {
    let mut line = record.value.get().to_owned();
    if content == Content::Requests {
        return line;
    }
    if record.key.get() != "null" {
        line += &format!(" key={}", record.key);
    }
    let mut remark = String::new();
    if content == Content::DeadLetters {
        let mut headers = record.headers.iter();
        let cause = headers.rfind(|(name, _)| name.strip_prefix(OWN_HEADERS) == Some("error"));
        remark.extend(cause.map(|(_, cause)| format!("{REMARK}{cause}")));
        (record.headers).retain(|(name, _)| !name.starts_with(OWN_HEADERS));
    }
    for (name, value) in &record.headers {
        line += &format!(" {name:?}={value}");
    }
    line + &remark
}

/// Returns the subjects that the statements register for their own topics.
fn own_subjects(setup: &Setup<'_>, steps: &[&Part]) -> Vec<String> {
    let owners = steps.iter().filter(|step| owns_topic(step));
    let subjects = |step: &&Part| ["key", "value"].map(|end| format!("{}-{end}", step.id().name));
    let mut subjects = Vec::from_iter(owners.flat_map(subjects));
    let declared = &setup.sides.storage;
    subjects.retain(|name| (declared.iter()).all(|one| *one.id() != Id::new(Kind::Schema, name)));
    subjects
}

fn owns_topic(step: &Part) -> bool {
    let Id { kind, name } = step.id();
    matches!(kind, Kind::View | Kind::Stream) && topics(&step.writes).any(|topic| topic == name)
}

/// Returns the topics of the steps as the cluster has them on this side, and the new schemas.
fn storage(setup: &Setup<'_>, side: Side, steps: &[&Part]) -> Vec<Object> {
    let sides = setup.sides;
    let used = steps
        .iter()
        .flat_map(|step| topics(&step.reads).chain(topics(&step.writes)));
    let used = BTreeSet::from_iter(used);
    let mut objects = Vec::new();
    for name in &used {
        let stored = sides.topics.get(*name);
        let declared = sides.declared(name);
        let owner = steps
            .iter()
            .find(|step| owns_topic(step) && step.id().name == *name);
        if owner.is_some_and(|step| step.id().kind == Kind::View || declared.is_none()) {
            continue;
        }
        let is_input = setup.scope.writer(name).is_none();
        let declared = declared.filter(|_| stored.is_none() || side == Side::After && !is_input);
        let Some(mut configs) = declared.or(stored).map(own_options) else {
            continue;
        };
        configs.retain(|option, _| !is_input || INPUT_OPTIONS.contains(&option.as_str()));
        let mut counts = [declared, stored].into_iter().flatten();
        let partitions = counts.find_map(|spec| spec["partitions"].as_i64());
        if let Some(topic) = stored.filter(|_| is_input) {
            configs.insert("cleanup.policy".to_owned(), topic["cleanup_policy"].clone());
        }
        let spec =
            json!({"partitions": partitions.unwrap_or(1), "configs": Value::Object(configs)});
        objects.push(Object::new(Kind::Topic, name, spec));
    }
    let schemas = sides.storage.iter().filter(|one| {
        one.id().kind == Kind::Schema && side == Side::After && sides.changed.contains(one.id())
    });
    objects.extend(schemas.map(|one| one.object.clone()));
    objects
}
