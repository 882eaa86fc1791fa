//! Finds the components that need a new build, and the states of functions that are converted.

use super::stored::Stored;
use super::{Finding, Verdict};
use millstream_metadata::DeploymentKey;
use millstream_record::{Batch, Columns, Limits};
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{DeploymentSpec, Error, StoredState};
use millstream_types::internal_topics::{COMPONENTS_TOPIC, changelog_topic};
use millstream_types::{ErrorKind, Offset, PartitionIndex};
use millstream_upgrade::task::{FUNCTION_OF_OLD_SDK, is_old_function};
use serde_json::Value;
use std::collections::BTreeSet;

/// The export of a component whose interface no longer runs.
const OLD_EXPORT: &[u8] = b"millstream:transform/transform@1.0.0";

pub struct Functions<'a> {
    stored: &'a Stored,
    /// Hashes of the components with [`OLD_EXPORT`].
    old: Result<BTreeSet<String>, Error>,
}

impl<'a> Functions<'a> {
    pub async fn new(stored: &'a Stored) -> Self {
        let mut old = BTreeSet::new();
        // The name can begin in the previous chunk.
        let mut bytes: Vec<u8> = Vec::new();
        let read = read(stored, COMPONENTS_TOPIC, |chunks| {
            for (key, chunk) in chunks.keys.iter().zip(chunks.values.iter()) {
                bytes.drain(..bytes.len().saturating_sub(OLD_EXPORT.len() - 1));
                bytes.extend(chunk.unwrap_or_default());
                if bytes.windows(OLD_EXPORT.len()).any(|it| it == OLD_EXPORT) {
                    let key = String::from_utf8_lossy(key.unwrap_or_default());
                    old.extend(key.split('/').next().map(str::to_owned));
                }
            }
            Ok(())
        });
        let old = read.await.map(|()| old);
        Self { stored, old }
    }

    /// Checks the stored value of an object. Returns `None` if its code and state go on as they are.
    pub async fn check(&self, key: &DeploymentKey, value: &Value) -> Option<Finding> {
        let spec = &value["spec"];
        let called = spec["functions"].as_array().into_iter().flatten();
        for hash in called
            .chain([spec])
            .filter_map(|it| it["component"].as_str())
        {
            match &self.old {
                Ok(old) if !old.contains(hash) => {}
                Ok(_) => return Some(needs_build("the interface 1.0.0")),
                Err(error) => return Some((Verdict::NotChecked, error.message.clone())),
            }
        }
        if key.kind != FunctionSpec::KIND.as_str() {
            return None;
        }
        let has_state = FunctionSpec::from_stored(spec).ok()?.has_state();
        let mut state = StoredState::default();
        let changelog = changelog_topic(&key.kind, &key.name);
        match read(self.stored, &changelog, |records| state.read(records)).await {
            Err(error) if error.kind == ErrorKind::Corrupt => {
                Some((Verdict::Stops, format!("its state can't be read: {error}")))
            }
            Err(error) => Some((Verdict::NotChecked, error.message)),
            Ok(()) if has_state && state.fingerprint == FUNCTION_OF_OLD_SDK => {
                Some(needs_build("an SDK from before 0.1.0"))
            }
            Ok(()) => is_old_function(&state.fingerprint).then(|| {
                let reason = "its state has an older form";
                (Verdict::StateConverted, reason.to_owned())
            }),
        }
    }
}

fn needs_build(cause: &str) -> Finding {
    let reason =
        format!("its component has {cause}; a new build goes on with its state and positions");
    (Verdict::Stops, reason)
}

/// Visits the records in the first partition of a topic, if that exists.
async fn read(
    stored: &Stored,
    name: &str,
    mut visit: impl FnMut(&Columns) -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(topic) = stored.image.topic_named(name) else {
        return Ok(());
    };
    let mut decode = |batch: &Batch| {
        let mut records = Columns::default();
        let decoded = records.append_batch(batch, Offset::ZERO, &Limits::default());
        decoded.map_err(|error| Error::new(ErrorKind::Corrupt, error.to_string()))?;
        visit(&records)
    };
    stored.read(topic, PartitionIndex(0), &mut decode).await
}
