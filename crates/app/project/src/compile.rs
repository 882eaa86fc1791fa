//! Compiles the statements and alerts whose inputs a plan changes, on a temporary node. The cluster
//! could only check them after these changes, when readers may be deleted already.

use super::plan::{Plan, Step, is_same, meet};
use super::survey::Survey;
use super::topics::own_options;
use super::{Id, Kind};
use crate::test_node::TestNode;
use millstream_command::Error;
use millstream_command::http::segment;
use millstream_operations::{Action, Change, ExportedObject};
use millstream_runtime::{Clock, SystemClock};
use millstream_task::function_spec::{FunctionSpec, Values};
use millstream_task::object::Effect;
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CLEANUP_POLICY: &str = "cleanup.policy";

/// Adds the errors of queries to the plan's problems. A query whose inputs the temporary node can't
/// have is no problem, and becomes pending.
pub async fn check(
    cluster: &Survey<'_>,
    plan: &mut Plan,
    stored: &[ExportedObject],
) -> Result<(), Error> {
    let doubts = doubts(&plan.steps);
    if doubts.is_empty() {
        return Ok(());
    }
    let mut verdicts = BTreeMap::new();
    match TestNode::start(SystemClock::new().now()).await {
        Ok(node) => {
            let mut compiler = Compiler {
                cluster,
                stored,
                steps: &plan.steps,
                node: &node,
                inputs: BTreeMap::new(),
            };
            let compiled = compiler.run(&doubts).await;
            node.stop().await?;
            verdicts = compiled?;
        }
        Err(error) => plan.warnings.push(format!(
            "the statements with `?` are not compiled, because no temporary node starts: {error}"
        )),
    }
    for (at, causes) in doubts {
        let step = &mut plan.steps[at];
        match verdicts.remove(&at) {
            Some(Change {
                error: Some(error), ..
            }) => plan.problems.push(step.problem(&error)),
            Some(Change { flow, .. }) if step.id.kind.is_sql() => {
                let known = &step.change.flow;
                if (flow.columns != known.columns || flow.retypes(known)) && step.pending.is_empty()
                {
                    step.pending.extend(causes);
                    step.expect_replacement();
                    step.change
                        .effects
                        .push("takes over the columns of its input".to_owned());
                }
                if step.is_change() {
                    step.change.flow = flow;
                }
            }
            None if step.pending.is_empty() => step.pending.extend(causes),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the positions of the queries to compile, each with the steps that can change its columns.
fn doubts(steps: &[Step]) -> BTreeMap<usize, BTreeSet<Id>> {
    let mut reshaped: BTreeSet<Id> = BTreeSet::new();
    let mut doubts = BTreeMap::new();
    for (at, step) in steps.iter().enumerate() {
        let kind = step.id.kind;
        let mut causes = BTreeSet::from_iter(step.follows.iter().cloned());
        causes.retain(|id| reshaped.contains(id) && *id != step.id);
        let has_columns = kind.is_sql() || kind == Kind::Schema;
        if has_columns && (step.is_change() || !causes.is_empty()) {
            reshaped.insert(step.id.clone());
        }
        let is_query = matches!(kind, Kind::View | Kind::Stream | Kind::Alert);
        let is_certain = causes.is_empty() && step.pending.is_empty();
        if is_query && !step.is_deletion() && !is_certain {
            doubts.insert(at, causes);
        }
    }
    doubts
}

/// Returns whether a step's statement decides the columns of its output, instead of the registry.
fn defines_output(step: &Step) -> bool {
    match step.id.kind {
        _ if step.is_deletion() => false,
        Kind::View => true,
        Kind::Stream => step.is_change() || !step.follows.is_empty(),
        _ => false,
    }
}

/// Returns whether a step can give its outputs schemas that the cluster does not have yet.
fn may_register(step: &Step) -> bool {
    let Some(object) = &step.object else {
        return false;
    };
    let function = object.spec_as::<FunctionSpec>();
    match step.id.kind {
        Kind::Connector => step.is_change(),
        Kind::Function if function.is_some_and(|spec| spec.values == Values::Decoded) => {
            let mut fields = step.change.fields.iter();
            let starts = ["input", "output", "values"];
            step.change.action == Action::Create
                || !step.follows.is_empty()
                || fields.any(|field| starts.iter().any(|one| field.path.starts_with(one)))
        }
        _ => defines_output(step),
    }
}

struct Compiler<'a> {
    cluster: &'a Survey<'a>,
    stored: &'a [ExportedObject],
    steps: &'a [Step],
    node: &'a TestNode,
    /// For each name that was needed, whether the node has it as the cluster will.
    inputs: BTreeMap<String, bool>,
}

impl Compiler<'_> {
    /// Returns the dry run of each query that could be compiled, by its position.
    async fn run(
        &mut self,
        doubts: &BTreeMap<usize, BTreeSet<Id>>,
    ) -> Result<BTreeMap<usize, Change>, Error> {
        let (steps, node) = (self.steps, self.node);
        let mut needed = Vec::new();
        let mut read: Vec<String> = Vec::new();
        for (at, step) in steps.iter().enumerate().rev() {
            let is_read = defines_output(step) && meet(&step.change.writes, &read);
            if is_read || doubts.contains_key(&at) {
                read.extend(step.change.reads.iter().cloned());
                needed.push((at, is_read));
            }
        }
        let survey = Survey::new(node.client()).await?;
        let mut verdicts = BTreeMap::new();
        for (at, is_read) in needed.into_iter().rev() {
            let step = &steps[at];
            let Some(mut object) = step.object.clone() else {
                continue;
            };
            if !self.prepare(step).await {
                continue;
            }
            object.keep_only_query();
            let mut change = survey.change(&object).await?;
            // An edited query may read a column that only the stored records of a stream have.
            if change.error.is_some() && step.change.action != Action::None {
                for writer in steps
                    .iter()
                    .filter(|one| meet(&one.change.writes, &step.change.reads))
                {
                    self.add_former_columns(&survey, writer, true).await?;
                }
                change = survey.change(&object).await?;
            }
            if is_read && change.error.is_none() && self.create(&change.statements).await.is_ok() {
                self.add_former_columns(&survey, step, false).await?;
                for name in &step.change.writes {
                    let is_only_writer = self.registrars(name) == 1;
                    self.inputs.insert(name.clone(), is_only_writer);
                }
            }
            verdicts.insert(at, change);
        }
        Ok(verdicts)
    }

    /// Creates the topics that a query reads, and the declared ones that it writes. Returns whether
    /// the node has them all.
    async fn prepare(&mut self, step: &Step) -> bool {
        for name in &step.change.reads {
            if !self.inputs.contains_key(name) {
                let is_copied = self.registrars(name) == 0 && self.copy(name, true).await;
                self.inputs.insert(name.clone(), is_copied);
            }
            if !self.inputs[name] {
                return false;
            }
        }
        for name in &step.change.writes {
            let topic = name.trim_start_matches("topic/");
            let is_declared = self.declared(Kind::Topic, topic).is_some();
            if is_declared && !self.node.has_topic(topic).await && !self.copy(name, false).await {
                return false;
            }
        }
        true
    }

    /// Adds the columns of earlier generations to the schema of a stream, as the cluster will.
    /// Without `includes_stored`, those that this plan removes stay out, so that their readers fail.
    async fn add_former_columns(
        &self,
        node: &Survey<'_>,
        stream: &Step,
        includes_stored: bool,
    ) -> Result<(), Error> {
        let output = stream.change.flow.outputs.first();
        let mut effects = self.steps.iter().flat_map(|one| &one.change.impact);
        let stays =
            !effects.any(|one| matches!(one, Effect::NewTopic(name) if Some(name) == output));
        let mut streams = self
            .stored
            .iter()
            .filter(|one| stays && one.kind == "stream");
        let (Some(old), Some(topic)) = (
            streams.find(|one| one.flow.outputs.first() == output),
            output,
        ) else {
            return Ok(());
        };
        let subject = format!("{topic}-value");
        let both = [
            self.cluster.latest_schema(&subject).await?,
            node.latest_schema(&subject).await?,
        ];
        let parse =
            |one: Option<Value>| serde_json::from_str::<Value>(one?["schema"].as_str()?).ok();
        let [Some(former), Some(planned)] = both.map(parse) else {
            return Ok(());
        };
        let mut merged = planned.clone();
        for (name, column) in former["properties"].as_object().into_iter().flatten() {
            if planned["properties"][name].is_null()
                && (includes_stored || !old.flow.columns.contains(name))
            {
                merged["properties"][name] = column.clone();
            }
        }
        if merged != planned {
            node.client
                .call(Method::PUT, "/config", &json!({"compatibility": "NONE"}))
                .await?;
            let path = format!("/subjects/{}/versions", segment(&subject));
            let schema = json!({"schemaType": "JSON", "schema": merged.to_string()});
            node.client.call(Method::POST, &path, &schema).await?;
        }
        Ok(())
    }

    /// Counts the steps that can change the schemas of a topic.
    fn registrars(&self, name: &str) -> usize {
        let writes = |step: &Step| step.change.writes.iter().any(|one| is_same(one, name));
        let steps = self.steps.iter();
        steps.filter(|one| writes(one) && may_register(one)).count()
    }

    fn declared(&self, kind: Kind, name: &str) -> Option<&Value> {
        let id = Id::new(kind, name);
        let mut objects = self.steps.iter().filter_map(|step| step.object.as_ref());
        objects.find(|one| one.id == id).map(|one| &one.spec)
    }

    /// Returns whether `name` is a plain topic, which the node now has with its schemas. An output
    /// gets only declared schemas, because its stream registers the others.
    async fn copy(&self, name: &str, is_input: bool) -> bool {
        let Some(topic) = name.strip_prefix("topic/") else {
            return false;
        };
        let is_view = |one: &ExportedObject| one.kind == "view" && one.name == topic;
        !self.stored.iter().any(is_view) && self.copy_topic(topic, is_input).await.unwrap_or(false)
    }

    async fn copy_topic(&self, name: &str, is_input: bool) -> Result<bool, Error> {
        let client = self.node.client();
        let stored = self.cluster.stored_topic(name).await?;
        let versions = [self.declared(Kind::Topic, name), stored.as_ref()];
        let Some(topic) = versions[0].or(versions[1]) else {
            return Ok(false);
        };
        let mut known = versions.into_iter().flatten();
        let partitions = known.find_map(|one| one["partitions"].as_i64());
        let mut configs = own_options(topic);
        configs.retain(|option, _| {
            option == CLEANUP_POLICY || option == millstream_types::PRIMARY_KEY
        });
        let (path, body) = match name.strip_prefix("bus.") {
            Some(bus) => ("/v1/buses", json!({"name": bus, "partitions": partitions})),
            None => (
                "/v1/topics",
                json!({"name": name, "partitions": partitions, "configs": configs}),
            ),
        };
        client.call(Method::POST, path, &body).await?;
        for subject in [format!("{name}-key"), format!("{name}-value")] {
            let schema = match self.declared(Kind::Schema, &subject) {
                Some(spec) => Some(spec.clone()),
                None if is_input => self.cluster.latest_schema(&subject).await?,
                None => None,
            };
            if let Some(Value::Object(mut schema)) = schema {
                schema.retain(|field, _| field.starts_with("schema") || field == "references");
                let path = format!("/subjects/{}/versions", segment(&subject));
                client.call(Method::POST, &path, &json!(schema)).await?;
            }
        }
        Ok(true)
    }

    /// Runs statements, and waits until their topics and schemas exist.
    async fn create(&self, statements: &[String]) -> Result<(), Error> {
        let client = self.node.client();
        for sql in statements {
            let request = client.request(Method::POST, "/v1/sql");
            client.send(request.json(&json!({"query": sql}))).await?;
        }
        self.node.settle().await
    }
}
