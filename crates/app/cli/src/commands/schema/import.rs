//! `millstream schema import`: copies another registry with its ids and versions.

use crate::error::Error;
use crate::http::{Client, segment};
use crate::output::{Format, print_result};
use crate::profiles;
use clap::Args;
use millstream_schema_import::{Address, Source};
use millstream_tls::ClientTls;
use millstream_types::ErrorKind;
use reqwest::Method;
use serde_json::json;
use std::path::PathBuf;

/// Number of refused versions that the error describes.
const REFUSALS_SHOWN_MAX: usize = 20;

#[derive(Args)]
pub(super) struct Import {
    /// URL of the other registry.
    #[arg(long, value_name = "URL")]
    from: String,
    /// Certificates of the authorities to trust for it, in PEM format [default: the system's].
    #[arg(long, value_name = "FILE")]
    from_ca_file: Option<PathBuf>,
}

pub(super) async fn run(import: Import, node: &Client, output: Format) -> Result<(), Error> {
    let (subjects, count) = copy_from(&source(import)?, node).await?;
    print_result(
        output,
        &format!("imported with their ids: subjects {subjects}, versions {count}"),
        &json!({"subjects": subjects, "versions": count}),
    )
}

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

/// Returns the numbers of subjects and versions.
async fn copy_from(source: &Source, node: &Client) -> Result<(usize, usize), Error> {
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

/// Returns the other registry. It never gets the credentials of the node.
fn source(import: Import) -> Result<Source, Error> {
    if import.from.contains('@') {
        return Err(Error::Usage(
            "--from contains credentials; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD instead".to_owned(),
        ));
    }
    let address = Address {
        url: profiles::url(&import.from),
        user: profiles::variable("MILLSTREAM_FROM_USER"),
        password: profiles::variable("MILLSTREAM_FROM_PASSWORD"),
        token: profiles::variable("MILLSTREAM_FROM_TOKEN"),
        tls: ClientTls {
            ca_file: import.from_ca_file,
            ..ClientTls::default()
        },
    };
    Source::new(address).map_err(source_error)
}

fn source_error(error: millstream_task::Error) -> Error {
    let advice = match error.kind {
        ErrorKind::Unauthorized => {
            "; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD, or MILLSTREAM_FROM_TOKEN"
        }
        _ => "; check --from and --from-ca-file",
    };
    Error::Local(error.message + advice)
}
