//! Tests of the registry: errors for invalid specs, conversion of valid specs, and both directions
//! on the task host.

#![cfg(test)]

#[path = "connectors/description.rs"]
mod description;
#[path = "connectors/folder_sink.rs"]
mod folder_sink;
#[path = "connectors/patterns.rs"]
mod patterns;
#[path = "connectors/setup.rs"]
mod setup;
#[path = "connectors/sources.rs"]
mod sources;
#[path = "connectors/walkthrough.rs"]
mod walkthrough;

use async_trait::async_trait;
use millstream_connect::testing::{TestNode, until};
use millstream_connect::{
    About, Connector, ConnectorTypes, Error, LocalPath, Operator, OperatorError, Outcome, Sink,
    SinkContext, Source, SourceBatch, SourceContext, SourceOutput, SourceReader,
};
use millstream_record::Columns;
use millstream_task::object::ObjectKind;
use millstream_task::{DeploymentKey, DeploymentKind, State};
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// Settings of both test types.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// How many.
    #[schemars(range(min = 1, max = 100))]
    count: u64,
    /// Text to write.
    #[serde(default)]
    text: String,
    /// Tone of the text.
    #[serde(default)]
    #[expect(dead_code, reason = "it is only parsed")]
    mood: Mood,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Mood {
    /// Everyone hears it.
    #[default]
    Loud,
    /// Some people hear it.
    Quiet,
}

struct Echo;

struct EchoReader(Arc<Settings>);

impl Connector for Echo {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "echo",
            version: "1.0.0",
            summary: "Says its text.",
            one_topic: true,
            needs_admin: false,
            secret_fields: &[],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }
}

impl Source for Echo {
    fn reader(
        &self,
        settings: &Arc<Settings>,
        _: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        Ok(Box::new(EchoReader(settings.clone())))
    }
}

#[async_trait]
impl SourceReader for EchoReader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut output = SourceOutput::default();
        (0..self.0.count).for_each(|_| {
            output
                .records
                .push(-1, None, Some(self.0.text.as_bytes()), [])
        });
        Ok(SourceBatch {
            outputs: vec![output],
            position: Some(json!(self.0.count)),
            finished: true,
            ..SourceBatch::default()
        })
    }
}

#[derive(Default, Clone)]
struct RecordingSink(Arc<Mutex<Vec<String>>>);

struct RecordingWriter(RecordingSink, String);

impl Connector for RecordingSink {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "ear",
            version: "1.0.0",
            summary: "Hears values.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &[],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }
}

impl Sink for RecordingSink {
    fn writer(&self, _: &Arc<Settings>, context: SinkContext) -> Result<Box<dyn Operator>, Error> {
        Ok(Box::new(RecordingWriter(
            self.clone(),
            format!("{}-{}", context.topic, context.partition),
        )))
    }
}

#[async_trait]
impl Operator for RecordingWriter {
    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let heard = input.values.iter().map(|value| {
            format!(
                "{}: {}",
                self.1,
                String::from_utf8_lossy(value.unwrap_or_default())
            )
        });
        self.0.0.lock().extend(heard);
        Ok(Outcome::default())
    }
}

fn connectors(ear: &RecordingSink) -> ConnectorTypes {
    ConnectorTypes::default()
        .with_source(Echo)
        .with_sink(ear.clone())
}

fn error_message(spec: Value) -> String {
    connectors(&RecordingSink::default())
        .check(&spec)
        .unwrap_err()
        .to_string()
}

#[test]
fn invalid_fields_are_reported_with_value_and_expectation() {
    let cases = [
        (
            json!({"type": "echo", "topics": ["t"], "settings": {"count": "many"}}),
            "settings.count is \"many\": expected a value of type integer",
        ),
        (
            json!({"type": "echo", "topics": ["t"], "settings": {"count": 0}}),
            "settings.count is 0: expected at least 1",
        ),
        (
            json!({"type": "echo", "topics": ["t"], "settings": {}}),
            "settings.count: expected a value; it is required",
        ),
        (
            json!({"type": "echo", "topics": ["t"], "settings": {"count": 1, "cuont": 2}}),
            "settings.cuont is 2: expected no such field (did you mean \"count\"?); the fields are count, mood, text",
        ),
        (
            json!({"type": "echo", "topics": ["t"], "settings": {"count": 1, "mood": "sad"}}),
            "settings.mood is \"sad\": expected one of [loud,quiet]",
        ),
        (
            json!({"type": "echo", "topics": ["t", "u"], "settings": {"count": 1}}),
            "connector type \"echo\" (a source) takes exactly one topic, not 2: name one in `topics`",
        ),
        (
            json!({"type": "ehco", "topics": ["t"]}),
            "connector type \"ehco\" does not exist; the types are ear, echo: `millstream connector types` describes them",
        ),
        (
            json!({"topics": ["t"]}),
            "type: expected a value; it is required",
        ),
        (
            json!({"type": "echo", "topics": "t", "on_error": "explode", "settings": {"count": true}}),
            "on_error is \"explode\": expected one of [fail,skip,dead-letter]; topics is \"t\": expected a value of type array; settings.count is true: expected a value of type integer",
        ),
    ];
    for (spec, expected) in cases {
        assert_eq!(error_message(spec.clone()), expected, "{spec}");
    }
}

#[test]
fn types_are_listed_with_the_schema_and_docs_of_their_settings() {
    let types = connectors(&RecordingSink::default()).list();
    assert_eq!(
        types
            .iter()
            .map(|known| known.name.as_str())
            .collect::<Vec<_>>(),
        ["ear", "echo"]
    );
    assert_eq!(
        types[1].settings.pointer("/properties/count/description"),
        Some(&json!("How many."))
    );
    assert_eq!(
        types[1].settings.pointer("/additionalProperties"),
        Some(&json!(false))
    );
}

#[test]
fn resources_follow_from_the_type() {
    let types = connectors(&RecordingSink::default());
    let source = |needs_admin| (vec![], vec!["t".to_owned()], needs_admin);
    let sink = (vec!["t".to_owned()], vec![], true);
    for (kind, text, expected) in [
        ("echo", "", source(false)),
        ("echo", "${env:MILLSTREAM_SECRET_WORD}", source(true)),
        ("unknown", "", source(true)),
        ("ear", "", sink),
    ] {
        let spec = json!({"type": kind, "topics": ["t"], "settings": {"text": text}});
        let found = types.footprint_of("x", &spec);
        let needs_admin = found.needs_admin();
        assert_eq!(
            (found.inputs, found.outputs, needs_admin),
            expected,
            "{spec}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_and_a_sink_run_in_the_task_host() {
    let ear = RecordingSink::default();
    let mut node = TestNode::simulated(connectors(&ear));
    node.environment.insert("MILLSTREAM_SECRET_WORD", "hush");
    let host = node.start();
    let key = |name: &str| DeploymentKey {
        kind: DeploymentKind::Connector,
        name: name.into(),
    };
    let settings = json!({"count": 2, "text": "say ${env:MILLSTREAM_SECRET_WORD}"});
    host.deploy(
        key("in"),
        json!({"type": "echo", "topics": ["t"], "settings": settings}),
    )
    .await
    .unwrap();
    host.deploy(
        key("out"),
        json!({"type": "ear", "topics": ["t"], "settings": {"count": 1}}),
    )
    .await
    .unwrap();
    until("the sink has both records", || ear.0.lock().len() == 2).await;
    assert_eq!(*ear.0.lock(), ["t-0: say hush", "t-0: say hush"]);
    assert_eq!(
        host.deployment_status(&key("in")).unwrap().state,
        State::Finished
    );
    assert!(
        !serde_json::to_string(&host.deployments())
            .unwrap()
            .contains("hush"),
        "a secret is not stored"
    );
    let error = host
        .deploy(key("bad"), json!({"type": "echo", "topics": []}))
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid);
    assert!(host.stop().await);
}
