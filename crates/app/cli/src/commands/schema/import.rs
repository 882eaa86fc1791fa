//! `millstream schema import`: copies another registry with its ids and versions.

use crate::error::Error;
use crate::http::{Client, segment};
use crate::output::{Format, print_result};
use crate::profiles::{self, Profile};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use millstream_schema::Reference;
use millstream_types::with_causes;
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Number of subjects that are read at a time.
const PARALLEL_SUBJECTS: usize = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Attempts for a request that the other registry throttles, a second apart.
const ATTEMPTS_MAX: usize = 30;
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

/// A version of a subject, as one registry returns it and the other takes it.
#[derive(Serialize, Deserialize)]
struct Version {
    subject: String,
    version: i32,
    id: i32,
    references: Option<Vec<Reference>>,
    #[serde(default)]
    deleted: bool,
    #[serde(flatten)]
    content: BTreeMap<String, Value>,
}

pub(super) async fn run(import: Import, node: &Client, output: Format) -> Result<(), Error> {
    let source = Source::new(import)?;
    let subjects: Vec<String> = source.get("/subjects?deleted=true").await?;
    let reads = Vec::from_iter(subjects.iter().map(|subject| source.versions(subject)));
    let versions: Vec<Version> = futures::stream::iter(reads)
        .buffered(PARALLEL_SUBJECTS)
        .try_concat()
        .await?;
    let count = versions.len();
    let mut refusals = Vec::new();
    for version in in_order(versions) {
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
    let levels = copy_levels(&source, node, &subjects).await;
    if refused > 0 {
        refusals.truncate(REFUSALS_SHOWN_MAX);
        return Err(Error::Node(format!(
            "{} of {count} versions are imported, and {refused} refused:\n{}",
            count - refused,
            refusals.join("\n")
        )));
    }
    levels?;
    print_result(
        output,
        &format!(
            "imported with their ids: subjects {}, versions {count}",
            subjects.len()
        ),
        &json!({"subjects": subjects.len(), "versions": count}),
    )
}

async fn copy_levels(source: &Source, node: &Client, subjects: &[String]) -> Result<(), Error> {
    let mut paths = vec!["/config".to_owned()];
    paths.extend(
        subjects
            .iter()
            .map(|subject| format!("/config/{}", segment(subject))),
    );
    for path in paths {
        let config: Value = source.find(&path).await?.unwrap_or_default();
        if let Some(level) = config["compatibilityLevel"].as_str() {
            node.call(Method::PUT, &path, &json!({"compatibility": level}))
                .await?;
        }
    }
    Ok(())
}

/// Orders each version after those that it references. Otherwise the highest id comes first, so that
/// a client that registers meanwhile gets an id above all imported ones.
fn in_order(mut versions: Vec<Version>) -> Vec<Version> {
    enum Step {
        Visit((String, i32)),
        Emit(Version),
    }
    versions.sort_by_key(|version| version.id);
    let key = |version: &Version| (version.subject.clone(), version.version);
    let mut steps = Vec::from_iter(versions.iter().map(|version| Step::Visit(key(version))));
    let mut waiting = BTreeMap::from_iter(versions.into_iter().map(|one| (key(&one), one)));
    let mut ordered = Vec::new();
    while let Some(step) = steps.pop() {
        match step {
            Step::Emit(version) => ordered.push(version),
            Step::Visit(key) => {
                if let Some(version) = waiting.remove(&key) {
                    let references = version.references.clone().into_iter().flatten();
                    steps.push(Step::Emit(version));
                    steps.extend(references.map(|one| Step::Visit((one.subject, one.version))));
                }
            }
        }
    }
    ordered
}

/// The other registry. It never gets the credentials of the node.
struct Source {
    url: String,
    client: Client,
}

impl Source {
    fn new(import: Import) -> Result<Self, Error> {
        if import.from.contains('@') {
            return Err(Error::Usage(
                "--from contains credentials; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD instead".to_owned(),
            ));
        }
        let url = profiles::url(&import.from);
        let client = Client::with_profile(Profile {
            url: url.clone(),
            user: profiles::variable("MILLSTREAM_FROM_USER"),
            password: profiles::variable("MILLSTREAM_FROM_PASSWORD"),
            token: profiles::variable("MILLSTREAM_FROM_TOKEN"),
            ca_file: import.from_ca_file,
            ..Profile::default()
        })?;
        Ok(Self { url, client })
    }

    /// Reads all versions of a subject. Deleted ones count, because records still use them.
    async fn versions(&self, subject: &str) -> Result<Vec<Version>, Error> {
        let path = format!("/subjects/{}/versions", segment(subject));
        let all: Vec<i32> = self.get(&format!("{path}?deleted=true")).await?;
        let live: Vec<i32> = self.find(&path).await?.unwrap_or_default();
        let mut versions = Vec::new();
        for number in all {
            let mut version: Version = self.get(&format!("{path}/{number}?deleted=true")).await?;
            version.deleted = !live.contains(&number);
            versions.push(version);
        }
        Ok(versions)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        let found = self.find(path).await?;
        found.ok_or_else(|| {
            self.error(
                path,
                "it is not found; check that --from is a schema registry",
            )
        })
    }

    async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        let failed = |error: reqwest::Error| {
            let reason = with_causes(&error.without_url());
            self.error(path, &format!("{reason}; check --from and --from-ca-file"))
        };
        for _ in 0..ATTEMPTS_MAX {
            let request = self
                .client
                .request(Method::GET, path)
                .timeout(REQUEST_TIMEOUT);
            let response = request.send().await.map_err(failed)?;
            match response.status() {
                StatusCode::NOT_FOUND => return Ok(None),
                StatusCode::TOO_MANY_REQUESTS => tokio::time::sleep(Duration::from_secs(1)).await,
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                    let reason = "access is denied; set MILLSTREAM_FROM_USER and MILLSTREAM_FROM_PASSWORD, or MILLSTREAM_FROM_TOKEN";
                    return Err(self.error(path, reason));
                }
                _ => {
                    return response
                        .error_for_status()
                        .map_err(failed)?
                        .json()
                        .await
                        .map_err(failed);
                }
            }
        }
        Err(self.error(path, "the registry throttles requests; try again later"))
    }

    fn error(&self, path: &str, reason: &str) -> Error {
        Error::Local(format!("can't read {}{path}: {reason}", self.url))
    }
}
