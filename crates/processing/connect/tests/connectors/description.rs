//! A type that exists only in this test gets the protection that follows from its description.

use millstream_connect::testing::{TestNode, key, until_state};
use millstream_connect::{
    About, Connector, ConnectorTypes, Error, LocalPath, Source, SourceContext, SourceReader,
};
use millstream_task::{DeploymentKind, State};
use millstream_types::ErrorKind;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// A source with a path and a secret. It fails as soon as it is allowed to run.
struct Vault;

#[derive(Deserialize, JsonSchema)]
struct Settings {
    database: PathBuf,
    pin: String,
}

impl Connector for Vault {
    type Settings = Settings;

    fn about(&self) -> About {
        About {
            name: "vault",
            version: "1.0.0",
            summary: "",
            one_topic: true,
            needs_admin: true,
            secret_fields: &["pin"],
        }
    }

    fn local_paths(&self, settings: &Settings) -> Vec<LocalPath> {
        vec![LocalPath {
            field: "database",
            path: settings.database.clone(),
        }]
    }

    fn check(&self, settings: &Settings) -> Result<(), Error> {
        match settings.pin.parse::<u32>() {
            Ok(_) => Ok(()),
            Err(_) => Err(Error::external(
                ErrorKind::Invalid,
                format!("{} is not a number", settings.pin),
            )),
        }
    }
}

impl Source for Vault {
    fn reader(&self, _: &Arc<Settings>, _: SourceContext) -> Result<Box<dyn SourceReader>, Error> {
        Err(Error::external(
            ErrorKind::Invalid,
            "the reader was created",
        ))
    }
}

fn types() -> ConnectorTypes {
    ConnectorTypes::default().with_source(Vault)
}

fn spec(database: impl AsRef<Path>, pin: &str) -> Value {
    json!({"type": "vault", "topics": ["t"], "settings": {"database": database.as_ref(), "pin": pin}})
}

#[tokio::test]
async fn a_new_type_is_confined_to_the_allowed_folders() {
    let folder = TempDir::new().unwrap();
    let allowed = folder.path();
    std::os::unix::fs::symlink("/etc", allowed.join("link")).unwrap();
    let mut node = TestNode::new(types());
    node.folders = vec![allowed.to_owned()];
    node.environment.insert("MILLSTREAM_SECRET_UP", "..");
    let host = node.start();
    for path in [
        "/etc/passwd",
        "../a",
        "link/passwd",
        "new/../../a",
        "${env:MILLSTREAM_SECRET_UP}/a",
    ] {
        let error = host
            .deploy(key(), spec(allowed.join(path), "1234"))
            .await
            .unwrap_err();
        assert_eq!(error.kind, ErrorKind::Unauthorized, "{path}");
        assert!(
            error.message.contains("settings.database is")
                && error.message.contains("connector.folders"),
            "{error}"
        );
    }
    host.deploy(key(), spec(allowed.join("new/a"), "1234"))
        .await
        .unwrap();
    let error = until_state(&host, State::Failed).await.error.unwrap();
    assert!(
        error.message.contains("the reader was created"),
        "{}",
        error.message
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn a_stored_connector_is_confined_once_the_node_has_users() {
    let mut node = TestNode::new(types());
    let host = node.start();
    host.deploy(key(), spec("/etc/passwd", "1234"))
        .await
        .unwrap();
    assert!(host.stop().await);
    node.has_users = true;
    let host = node.start();
    let error = until_state(&host, State::Failed).await.error.unwrap();
    assert!(
        error
            .message
            .contains("no files by default; add its folder"),
        "{}",
        error.message
    );
    assert!(host.stop().await);
}

#[tokio::test]
async fn declared_secrets_are_masked_and_restored() {
    let host = TestNode::new(types()).start();
    let error = host.deploy(key(), spec("/a", "hush")).await.unwrap_err();
    assert_eq!(error.message, "*** is not a number");
    let mut numeric = spec("/a", "");
    numeric["settings"]["pin"] = 987_654.into();
    let error = host.deploy(key(), numeric).await.unwrap_err();
    assert!(
        error.message.contains("settings.pin") && !error.message.contains("987654"),
        "{}",
        error.message
    );
    let stored = host.deploy(key(), spec("/a", "1234")).await.unwrap().spec;
    let shown = host.masked_spec(DeploymentKind::Connector, &stored);
    assert_eq!(shown, spec("/a", "***"));
    assert_eq!(host.deploy(key(), shown).await.unwrap().spec, stored);
    assert_eq!(
        types().describe("vault").unwrap().settings["properties"]["pin"]["writeOnly"],
        true
    );
    assert!(host.stop().await);
}
