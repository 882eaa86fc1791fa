//! Tests of the calls outside of a connector's tasks: probe, cleanup and snapshot, and of secrets
//! in files.

use async_trait::async_trait;
use millstream_connect::testing::{TestNode, key, until, until_state};
use millstream_connect::{
    About, Connector, ConnectorTypes, Error, Finding, LocalPath, OperatorError, SetupContext,
    Source, SourceBatch, SourceContext, SourceOutput, SourceReader,
};
use millstream_task::{ResetTo, State};
use millstream_types::ErrorKind;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// Password of the system.
    password: String,
}

/// A source that writes its position as one record at each start.
#[derive(Clone, Default)]
struct System {
    is_down: Arc<AtomicBool>,
    cleanups: Arc<AtomicU32>,
}

#[async_trait]
impl Connector for System {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "system",
            version: "1.0.0",
            summary: "Writes its position.",
            one_topic: true,
            needs_admin: true,
            secret_fields: &["password"],
        }
    }

    fn local_paths(&self, _: &Settings) -> Vec<LocalPath> {
        Vec::new()
    }

    async fn probe(&self, settings: &Settings, _: &SetupContext) -> Vec<Finding> {
        if self.is_down.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        let password = &settings.password;
        let refused = format!("{password} with {} letters is wrong", password.len());
        vec![Finding::warning("a risk"), Finding::error(refused)]
    }

    async fn cleanup(&self, settings: &Settings, _: &SetupContext) -> Result<(), Error> {
        if self.is_down.load(Ordering::SeqCst) {
            let message = format!("down for {}: run DROP", settings.password);
            return Err(Error::external(ErrorKind::Unavailable, message));
        }
        self.cleanups.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

impl Source for System {
    fn snapshot(&self, _: &Settings, _: Value, tables: &[String]) -> Result<Value, Error> {
        Ok(json!(tables))
    }

    fn reader(
        &self,
        _: &Arc<Settings>,
        context: SourceContext,
    ) -> Result<Box<dyn SourceReader>, Error> {
        Ok(Box::new(Reader(context.position.unwrap_or_default())))
    }
}

struct Reader(Value);

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let mut output = SourceOutput::default();
        let value = self.0.to_string();
        output.records.push(-1, None, Some(value.as_bytes()), []);
        Ok(SourceBatch {
            outputs: vec![output],
            position: Some(json!("end")),
            finished: true,
            ..SourceBatch::default()
        })
    }
}

fn node(system: &System) -> TestNode {
    TestNode::new(ConnectorTypes::default().with_source(system.clone()))
}

fn spec(password: &str) -> Value {
    json!({"type": "system", "topics": ["t"], "settings": {"password": password}})
}

#[tokio::test]
async fn a_failed_cleanup_keeps_the_connector_unless_forced() {
    let system = System::default();
    let node = node(&system);
    let host = node.start();
    host.deploy(key(), spec("hush-hush")).await.unwrap();
    system.is_down.store(true, Ordering::SeqCst);
    let message = host.delete(&key()).await.unwrap_err().message;
    assert!(message.contains("down for ***: run DROP"), "{message}");
    assert!(message.contains("delete c --force"), "{message}");
    assert!(host.deployment(&key()).is_some());
    host.force_delete(&key()).await.unwrap();
    assert!(host.deployment(&key()).is_none());
}

#[tokio::test]
async fn reset_and_delete_clean_up() {
    let system = System::default();
    let node = node(&system);
    let host = node.start();
    host.deploy(key(), spec("hush")).await.unwrap();
    host.reset(&key(), ResetTo::Earliest).await.unwrap();
    assert_eq!(system.cleanups.load(Ordering::SeqCst), 1);
    host.delete(&key()).await.unwrap();
    assert_eq!(system.cleanups.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_snapshot_restarts_the_source_at_the_edited_position() {
    let types = ConnectorTypes::default().with_source(System::default());
    let node = TestNode::new(types.clone());
    let host = node.start();
    host.deploy(key(), spec("hush")).await.unwrap();
    until_state(&host, State::Finished).await;
    let edit = |position| Ok(types.snapshot(&spec("hush"), position, &["a".to_owned()])?);
    host.edit_positions(&key(), edit).await.unwrap();
    until("the second start", || node.values().len() == 2).await;
    assert_eq!(node.values(), ["null", r#"["a"]"#]);
}

#[tokio::test]
async fn a_probe_gets_the_secret_of_a_file_and_hides_it() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "hush-hush\n").unwrap();
    let spec = spec(&format!("${{file:{}}}", file.display()));
    let mut node = node(&System::default());
    node.folders = vec![folder.path().to_owned()];
    let expected = [
        Finding::error("*** with 9 letters is wrong"),
        Finding::warning("a risk"),
    ];
    assert_eq!(node.connectors().probe("c", &spec).await.unwrap(), expected);

    node.folders = vec![folder.path().join("other")];
    let refused = node.start().deploy(key(), spec).await.unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Unauthorized);
    assert!(refused.message.contains("connector.folders"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_probe_without_an_answer_ends() {
    let system = System::default();
    system.is_down.store(true, Ordering::SeqCst);
    let findings = node(&system).connectors().probe("c", &spec("hush")).await;
    assert!(findings.unwrap()[0].message.contains("did not answer"));
}
