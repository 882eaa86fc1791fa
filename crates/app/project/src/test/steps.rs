//! Runs the steps of one test on its node.

use super::datum::Datum;
use super::difference::{Difference, is_ordered};
use super::file::{Named, Placed, Step, TestFile};
use super::record::Record;
use crate::test_node::TestNode;
use crate::{Kind, Project};
use millstream_command::Error;
use millstream_command::http::segment;
use millstream_events::AlertSpec;
use millstream_task::{DeploymentKey, DeploymentStatus};
use reqwest::Method;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A failure with its place in the test.
type Failure = Placed<String>;

struct Run<'a> {
    node: &'a TestNode,
    /// Partition and offset of the records that were compared, by topic.
    compared: BTreeMap<String, BTreeSet<(String, String)>>,
    /// Numbers of failed records and of a view's failing rows after the last step, by deployment.
    failed: BTreeMap<DeploymentKey, (u64, u64)>,
    /// Errors that earlier steps have expected, with their deployment and time.
    errors: BTreeSet<(DeploymentKey, i64, String)>,
    events: usize,
}

/// Applies the project and runs the test. Returns the description of the first failure.
pub async fn run(node: &TestNode, project: &Project, file: &TestFile) -> Result<(), String> {
    node.outside().set_variables(&file.variables);
    node.outside().add_answers(&file.answers);
    let mut project = project.clone();
    for topic in &file.topics {
        if project.objects.iter().any(|one| one.id == topic.id) {
            return Err(format!(
                "{}: the project declares {} itself; remove it from the test",
                topic.origin, topic.id
            ));
        }
        project.objects.push(topic.clone());
    }
    let applied = node.apply(&project).await;
    applied.map_err(|error| format!("before the first step: {error}"))?;
    compile_alerts(node, project).await?;
    let mut run = Run {
        node,
        compared: BTreeMap::new(),
        failed: BTreeMap::new(),
        errors: BTreeSet::new(),
        events: 0,
    };
    for step in &file.steps {
        if let Err(Failure { place, item }) = run.step(step).await {
            return Err(format!("{place}: {}: {item}", step.title));
        }
    }
    Ok(())
}

/// Compiles the queries of the alerts, except those over topics that only the cluster has.
async fn compile_alerts(node: &TestNode, mut alerts: Project) -> Result<(), String> {
    let has_query = |alert: AlertSpec| alert.sql.is_some();
    (alerts.objects)
        .retain(|one| one.id.kind == Kind::Alert && one.spec_as().is_none_or(has_query));
    for alert in &mut alerts.objects {
        alert.keep_only_query();
    }
    let changes = crate::graph(node.client(), &alerts).await;
    let changes = changes.map_err(|error| error.to_string())?;
    for (alert, change) in alerts.objects.iter().zip(changes) {
        let mut missing = change
            .missing
            .iter()
            .filter_map(|id| id.strip_prefix("topic/"));
        if let Some(error) = &change.error
            && !missing.any(|topic| error.contains(topic))
        {
            return Err(format!("{}: {}: {error}", alert.origin, alert.id));
        }
    }
    Ok(())
}

impl Run<'_> {
    async fn step(&mut self, step: &Step) -> Result<(), Failure> {
        self.node.outside().add_answers(&step.answers);
        for (topic, records) in step.send.iter().map(|one| &one.item) {
            for record in records {
                at(&record.place, self.send(topic, &record.item).await)?;
            }
        }
        for (bus, events) in step.put.iter().map(|one| &one.item) {
            for event in events {
                at(&event.place, self.put(bus, &event.item).await)?;
            }
        }
        if let Some(by) = &step.advance {
            at(&by.place, self.node.advance(by.item).await)?;
        }
        // A failed record is the likely cause of a missing row, so it is reported first.
        at(&step.place, self.check_failures(&step.failed))?;
        for expected in &step.expect {
            at(&expected.place, self.check_records(expected).await)?;
        }
        if let Some(query) = &step.query {
            at(&query.place, self.check_rows(query).await)?;
        }
        Ok(())
    }

    async fn send(&self, topic: &str, record: &Record) -> Result<(), Error> {
        if !self.node.has_topic(topic).await {
            return Err(no_topic(topic));
        }
        let path = format!("/v1/topics/{}/records", segment(topic));
        let body = format!(r#"{{"schema":"json","records":[{}]}}"#, record.request());
        let sent = self.post(&path, "application/json", body).await;
        match (&record.refused, sent) {
            (None, sent) => sent?,
            (Some(text), Err(error)) if error.to_string().contains(text) => {}
            (Some(text), sent) => {
                let found = sent.map_or_else(|error| error.to_string(), |()| "it took it".into());
                return Err(Error::Node(format!(
                    "{topic} should refuse the record with {text:?}, but: {found}"
                )));
            }
        }
        self.node.settle().await
    }

    async fn put(&mut self, bus: &str, event: &Datum) -> Result<(), Error> {
        self.events += 1;
        let mut event = event.clone();
        if let Datum::Object(fields) = &mut event {
            for (name, default) in [
                ("specversion", "1.0".to_owned()),
                ("id", format!("test-{}", self.events)),
                ("source", "test".to_owned()),
            ] {
                fields
                    .entry(name.to_owned())
                    .or_insert(Datum::Text(default));
            }
        }
        let path = format!("/v1/buses/{}/events", segment(bus));
        self.post(&path, "application/cloudevents+json", event.to_string())
            .await?;
        self.node.settle().await
    }

    async fn post(&self, path: &str, content_type: &str, body: String) -> Result<(), Error> {
        let client = self.node.client();
        let request = client.request(Method::POST, path);
        let request = request.header("content-type", content_type).body(body);
        client.send(request).await.map(drop)
    }

    /// Compares the records that have failed since the last step.
    fn check_failures(&mut self, expected: &BTreeMap<String, Vec<String>>) -> Result<(), String> {
        let deployments = self.node.deployments();
        let exists = |name: &&String| deployments.iter().any(|one| one.key.name == **name);
        if let Some(name) = expected.keys().find(|name| !exists(name)) {
            return Err(format!(
                "`failed` names {name:?}, which is no function, stream, view or rule of the project"
            ));
        }
        let mut found: BTreeMap<&str, (usize, Vec<String>)> = BTreeMap::new();
        for status in &deployments {
            let (count, errors) = self.new_failures(status);
            let of_name = found.entry(&status.key.name).or_default();
            of_name.0 += count;
            of_name.1.extend(errors);
        }
        for (name, (count, errors)) in found {
            let texts = expected.get(name).map_or(&[][..], Vec::as_slice);
            let difference =
                Difference::in_any_order(texts, &errors, |text, error| error.contains(text));
            // The node logs only the first failure of a batch.
            let is_explained =
                difference.unexpected.is_empty() && errors.is_empty() == (count == 0);
            if count != texts.len() || !is_explained {
                let what = format!(
                    "failed records in {name}: found {count}, and `failed.{name}` lists {}",
                    texts.len()
                );
                difference.check(&format!("{what}; the errors"))?;
                return Err(what);
            }
        }
        Ok(())
    }

    /// Returns the number of records that have failed since the last call, and their known errors.
    fn new_failures(&mut self, status: &DeploymentStatus) -> (usize, Vec<String>) {
        let query = status.query.clone().unwrap_or_default();
        let now = (status.counts.records_failed, query.failed_rows);
        let before = self
            .failed
            .insert(status.key.clone(), now)
            .unwrap_or_default();
        let records = now.0.saturating_sub(before.0);
        // A later record can repair a row.
        let rows = now.1.saturating_sub(before.1);
        let logged = self.node.host().errors(&status.key).into_iter();
        let mut errors: Vec<String> = logged
            .filter(|logged| logged.is_skipped)
            .map(|logged| (status.key.clone(), logged.error.at.0, logged.error.message))
            .filter(|error| self.errors.insert(error.clone()))
            .map(|(.., message)| message)
            .collect();
        errors.extend(query.row_error.filter(|_| rows > 0));
        ((records + rows) as usize, errors)
    }

    /// Compares the records that a topic has got since the last comparison.
    async fn check_records(&mut self, expected: &Named<Record>) -> Result<(), String> {
        let (topic, records) = &expected.item;
        let mut expected: Vec<Record> = records.iter().map(|one| one.item.clone()).collect();
        // A record with few conditions must not take the partner of one with more.
        expected.sort_by_key(|record| Reverse(record.conditions()));
        let mut found = Vec::new();
        for line in self.read(topic).await.map_err(|error| error.to_string())? {
            let field = |name: &str| line.get(name).map(Datum::to_string).unwrap_or_default();
            let compared = self.compared.entry(topic.clone()).or_default();
            if compared.insert((field("partition"), field("offset"))) {
                let mut record = Record::parse(Datum::Object(line))?;
                record.narrow_to(&expected);
                found.push(record);
            }
        }
        Difference::in_any_order(&expected, &found, Record::matches)
            .check(&format!("the new records of {topic}"))
            .map_err(|text| text + &self.describe_time())
    }

    async fn read(&self, topic: &str) -> Result<Vec<BTreeMap<String, Datum>>, Error> {
        if !self.node.has_topic(topic).await {
            // A task creates some of its topics only with their first record.
            let writes = |one: &DeploymentStatus| {
                let mut outputs = one.outputs.iter().chain(&one.dead_letter_topic);
                outputs.any(|output| millstream_task::matches_pattern(output, topic))
            };
            let is_output = self.node.deployments().iter().any(writes);
            return is_output.then(Vec::new).ok_or_else(|| no_topic(topic));
        }
        let path = format!(
            "/v1/topics/{}/records?from=earliest&decode=json",
            segment(topic)
        );
        let request = self.node.client().request(Method::GET, &path);
        self.node.lines(request).await
    }

    async fn check_rows(&self, query: &Named<Datum>) -> Result<(), String> {
        let (sql, rows) = &query.item;
        let expected: Vec<Datum> = rows.iter().map(|row| row.item.clone()).collect();
        let found = self.node.query::<Datum>(sql).await;
        let found = found.map_err(|error| format!("the query failed: {error}"))?;
        let checked = if is_ordered(sql) {
            Difference::in_order(&expected, &found, Datum::matches).check("the ordered rows")
        } else {
            Difference::in_any_order(&expected, &found, Datum::matches).check("the rows")
        };
        checked.map_err(|text| text + &self.describe_time())
    }

    /// Returns lines with the clock, and with the watermark of each view that has one.
    fn describe_time(&self) -> String {
        let now = Datum::of_time_ms(self.node.now().0).to_string();
        let mut text = format!("\nthe clock is at {}", now.trim_matches('"'));
        for status in self.node.deployments() {
            let query = status.query.unwrap_or_default();
            if let Some(late) = query.late_rows {
                let name = status.key.name;
                let watermark = query.watermark.as_deref().unwrap_or("not set yet");
                text += &format!("\nthe watermark of {name} is {watermark}; late rows: {late}");
            }
        }
        text
    }
}

fn at<E: ToString>(place: &str, result: Result<(), E>) -> Result<(), Failure> {
    result.map_err(|error| Placed {
        place: place.to_owned(),
        item: error.to_string(),
    })
}

fn no_topic(topic: &str) -> Error {
    Error::Node(format!(
        "the project has no topic {topic:?}; if another system creates it, add [topic.{topic:?}] to the test"
    ))
}
