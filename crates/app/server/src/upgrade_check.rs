//! Says what this binary would do with the objects in a data folder or in a backup. It reads their
//! specs and states with the code of a node, but writes nothing and runs no task.

mod functions;
#[cfg(feature = "sql")]
mod ports;
#[cfg(feature = "sql")]
mod queries;
mod stored;

use millstream_metadata::DeploymentKey;
use millstream_metadata::deployments::{DOCUMENT_PREFIX, has_tasks};
use millstream_runtime::Runtime;
use millstream_task::object::Registry;
use millstream_task::{Deployment, Error};
use millstream_types::ErrorKind;
use millstream_upgrade::LEVEL_SUPPORTED;
use millstream_upgrade::spec::convert_stored;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use stored::Stored;

/// The effect of an upgrade on an object. Of two effects, the later one is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Verdict {
    #[serde(rename = "continues")]
    Continues,
    #[serde(rename = "spec rewritten")]
    SpecRewritten,
    #[serde(rename = "state converted")]
    StateConverted,
    #[serde(rename = "computed again")]
    ComputedAgain,
    #[serde(rename = "starts again")]
    StartsAgain,
    #[serde(rename = "not checked")]
    NotChecked,
    #[serde(rename = "stops")]
    Stops,
}

#[derive(Debug, Serialize)]
pub struct CheckedObject {
    pub kind: String,
    pub name: String,
    pub verdict: Verdict,
    pub reason: String,
}

#[derive(Debug)]
pub struct Report {
    /// Feature level of the data.
    pub level: i16,
    pub new_level: i16,
    pub objects: Vec<CheckedObject>,
    pub warnings: Vec<String>,
}

impl Report {
    #[must_use]
    pub fn count(&self, verdict: Verdict) -> usize {
        let objects = self.objects.iter();
        objects.filter(|one| one.verdict == verdict).count()
    }
}

/// A verdict with its reason.
type Finding = (Verdict, String);

/// Checks the folders of a stopped node. The first one has the metadata.
///
/// # Errors
/// A node runs in them, or they are no data folders, damaged, or of a format that this binary refuses.
pub async fn of_folders(runtime: &Runtime, folders: &[PathBuf]) -> Result<Report, Error> {
    Box::pin(check(Stored::of_folders(runtime, folders).await?)).await
}

/// Checks the newest backup in a bucket. `options` are those of `tier.store`.
///
/// # Errors
/// The bucket can't be read, has no backup, or is damaged or of a format that this binary refuses.
pub async fn of_bucket(
    runtime: &Runtime,
    url: &str,
    options: &BTreeMap<String, String>,
) -> Result<Report, Error> {
    Box::pin(check(Stored::of_bucket(runtime, url, options).await?)).await
}

async fn check(stored: Stored) -> Result<Report, Error> {
    let stored = std::sync::Arc::new(stored);
    let kinds = crate::kinds::registry();
    #[cfg(feature = "sql")]
    let queries = queries::Queries::new(&stored)?;
    let functions = functions::Functions::new(&stored).await;
    let mut objects = Vec::new();
    for (key, object) in stored.image.deployments().iter() {
        let converted = convert_stored(&key.kind, &object.value);
        let value = converted.as_ref().unwrap_or(&*object.value);
        let Some((kind, found)) = check_spec(&kinds, key, value) else {
            continue;
        };
        #[cfg(feature = "sql")]
        let found = match found {
            (Verdict::Stops, _) => found,
            _ => queries.check(key, value).await.unwrap_or(found),
        };
        let of_code = functions.check(key, value).await;
        let (mut verdict, reason) = of_code.filter(|it| it.0 > found.0).unwrap_or(found);
        if converted.is_some() {
            verdict = verdict.max(Verdict::SpecRewritten);
        }
        objects.push(CheckedObject {
            kind,
            name: key.name.clone(),
            verdict,
            reason,
        });
    }
    objects.sort_by(|a, b| (&a.kind, &a.name).cmp(&(&b.kind, &b.name)));
    Ok(Report {
        level: stored.level,
        new_level: LEVEL_SUPPORTED,
        objects,
        warnings: stored.warnings.clone(),
    })
}

/// Parses the stored value of an object. Also returns the noun of its kind. Returns `None` for
/// the node's own notes, such as the members of a project, which are no objects.
fn check_spec(kinds: &Registry, key: &DeploymentKey, value: &Value) -> Option<(String, Finding)> {
    let spec = value.get("spec").unwrap_or(value);
    let Some(kind) = kinds.of_stored(&key.kind, spec) else {
        if key.kind.starts_with(DOCUMENT_PREFIX) {
            return None;
        }
        let reason = "this build has no objects of this kind".to_owned();
        return Some((key.kind.clone(), (Verdict::Stops, reason)));
    };
    let mut parsed = kind.kind.check(spec);
    if has_tasks(&key.kind)
        && let Err(error) = Deployment::deserialize(value)
    {
        parsed = Err(error.to_string());
    }
    let (verdict, reason) = match parsed {
        Ok(()) => (Verdict::Continues, "its spec parses".to_owned()),
        Err(error) if error.starts_with("unknown field") || error.starts_with("missing field") => {
            (Verdict::Stops, format!("its spec does not parse: {error}"))
        }
        // The other messages of the parser quote the value, which can be a secret.
        Err(_) => {
            let reason = "its spec does not parse: a field has an invalid value";
            (Verdict::Stops, reason.to_owned())
        }
    };
    Some((kind.about.noun.to_owned(), (verdict, reason)))
}

fn refused(message: impl ToString) -> Error {
    Error::new(ErrorKind::Invalid, message.to_string())
}
