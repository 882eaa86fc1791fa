//! Copies a schema registry to a node, with its ids and versions.

use crate::Error;
use crate::http::{Client, segment};
use millstream_schema_import::{Address, Source};
use millstream_types::ErrorKind;
use reqwest::Method;
use serde_json::json;

/// Number of refused versions that the error describes.
const REFUSALS_SHOWN_MAX: usize = 20;

/// Copies the registry of one node to another.
pub async fn copy(from: &Client, to: &Client) -> Result<(), Error> {
    let profile = from.current_profile();
    let address = Address {
        url: profile.url,
        user: profile.user,
        password: profile.password,
        token: profile.token,
        ..Address::default()
    };
    let source = Source::new(address).map_err(source_error)?;
    copy_from(&source.with_client(from.transport()), to)
        .await
        .map(drop)
}

/// Copies a registry to a node, and returns the numbers of subjects and versions.
pub async fn copy_from(source: &Source, node: &Client) -> Result<(usize, usize), Error> {
    let subjects = source.subjects().await.map_err(source_error)?;
    let versions = source.versions(&subjects).await.map_err(source_error)?;
    let count = versions.len();
    let mut refusals = Vec::new();
    for version in versions {
        let path = format!(
            "/subjects/{}/versions?force=true",
            segment(&version.subject)
        );
        match node
            .send_retriable(node.request(Method::POST, &path).json(&version))
            .await
        {
            Ok(_) => {}
            Err(Error::Node(reason)) => refusals.push(format!(
                "  version {} of {:?}: {reason}",
                version.version, version.subject
            )),
            Err(other) => return Err(other),
        }
    }
    let refused = refusals.len();
    let levels = copy_levels(source, node, &subjects).await;
    if refused > 0 {
        refusals.truncate(REFUSALS_SHOWN_MAX);
        return Err(Error::Node(format!(
            "{} of {count} versions are imported, and {refused} refused:\n{}",
            count - refused,
            refusals.join("\n")
        )));
    }
    levels.map(|()| (subjects.len(), count))
}

async fn copy_levels(source: &Source, node: &Client, subjects: &[String]) -> Result<(), Error> {
    for (subject, level) in source.levels(subjects).await.map_err(source_error)? {
        let path = match subject {
            Some(subject) => format!("/config/{}", segment(&subject)),
            None => "/config".to_owned(),
        };
        node.call(Method::PUT, &path, &json!({"compatibility": level}))
            .await?;
    }
    Ok(())
}

/// Adds advice on the options of `schema import` to an error of the other registry.
pub fn source_error(error: millstream_task::Error) -> Error {
    let advice = match error.kind {
        ErrorKind::Unauthorized => {
            "; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD, or MILLSTREAM_FROM_TOKEN"
        }
        _ => "; check --from and --from-ca-file",
    };
    Error::Local(error.message + advice)
}
