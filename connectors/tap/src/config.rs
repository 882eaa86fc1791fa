//! The config file of a program, with the tokens that the program has rotated.
//!
//! A *rotation* is a config that the program has changed, with a message or in its file. The old
//! token is then often void, so a reader commits a rotation at once. A probe or a discovery has no
//! reader, and leaves its rotation in the node's memory for the next run.

use crate::settings::Settings;
use millstream_runtime::Runtime;
use millstream_secret::{Secrets, inline_secrets};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of rotations in the memory of a node, and of former tokens that a reader masks.
const REMEMBERED_MAX: usize = 256;

/// Stored.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rotation {
    /// Hash of the settings that it replaces.
    digest: String,
    /// Orders the rotations of different nodes. It is 0 for the settings themselves.
    at_ms: i64,
    config: Value,
}

/// The last rotations on this node, at most one for each digest.
pub type Rotations = Arc<Mutex<VecDeque<Rotation>>>;

pub struct Config {
    /// Set once a program with this config has changed it.
    pub has_rotated: bool,
    settings: Value,
    runtime: Runtime,
    rotations: Rotations,
    current: Rotation,
    /// The program's file as it was last written or read.
    file: Value,
    /// Texts that rotations have added, all of which count as secrets.
    tokens: VecDeque<String>,
    secrets: Secrets,
}

impl Config {
    pub fn new(settings: &Settings, rotations: &Rotations, runtime: &Runtime) -> Self {
        let config = settings.whole_config();
        let digest = Sha256::digest(format!("{} {config}", settings.program));
        let settings = json!({"config": settings.config, "secrets": settings.secrets});
        Self {
            has_rotated: false,
            secrets: inline_secrets(&settings, &["secrets"]),
            settings,
            runtime: runtime.clone(),
            rotations: rotations.clone(),
            file: Value::Null,
            current: Rotation {
                digest: format!("{digest:x}"),
                at_ms: 0,
                config,
            },
            tokens: VecDeque::new(),
        }
    }

    /// Returns the text of the file for the next start of the program.
    pub fn write(&mut self) -> Vec<u8> {
        let rotations = self.rotations.lock();
        let known = rotations
            .iter()
            .find(|it| it.digest == self.current.digest)
            .cloned();
        drop(rotations);
        if let Some(known) = known {
            self.adopt(known);
        }
        self.file.clone_from(&self.current.config);
        self.file.to_string().into_bytes()
    }

    /// Takes over the changes of the program's file. A file that is half written has none.
    pub fn read(&mut self, file: &[u8]) {
        let Ok(Value::Object(fields)) = serde_json::from_slice(file) else {
            return;
        };
        let mut changed = fields.clone();
        changed.retain(|name, value| self.file.get(name) != Some(&*value));
        self.rotate(&Value::Object(changed));
        self.file = Value::Object(fields);
    }

    /// Replaces the fields that the object `changed` has.
    pub fn rotate(&mut self, changed: &Value) {
        let mut next = self.current.clone();
        for (name, value) in changed.as_object().into_iter().flatten() {
            next.config[name].clone_from(value);
        }
        if next.config != self.current.config {
            next.at_ms = self.runtime.clock.now().0.max(next.at_ms + 1);
            self.has_rotated = true;
            self.adopt(next);
        }
    }

    /// Continues with a rotation if it belongs to these settings and is the newest.
    pub fn adopt(&mut self, rotation: Rotation) {
        if rotation.digest != self.current.digest || rotation.at_ms <= self.current.at_ms {
            return;
        }
        let known = strings(&self.current.config);
        let added = strings(&rotation.config)
            .into_iter()
            .filter(|it| !known.contains(it));
        self.tokens.extend(added.map(str::to_owned));
        self.tokens
            .drain(..self.tokens.len().saturating_sub(REMEMBERED_MAX));
        self.settings["tokens"] = json!(self.tokens);
        self.secrets = inline_secrets(&self.settings, &["secrets", "tokens"]);
        let mut rotations = self.rotations.lock();
        if rotations
            .iter()
            .all(|it| it.digest != rotation.digest || it.at_ms < rotation.at_ms)
        {
            rotations.retain(|it| it.digest != rotation.digest);
            rotations.push_front(rotation.clone());
            rotations.truncate(REMEMBERED_MAX);
        }
        self.current = rotation;
    }

    /// Returns the rotation in the form that is stored, unless the settings still apply.
    pub fn rotation(&self) -> Option<String> {
        (self.current.at_ms > 0).then(|| json!(self.current).to_string())
    }

    pub fn mask(&self, text: &str) -> String {
        self.secrets.mask_in(text)
    }
}

fn strings(value: &Value) -> BTreeSet<&str> {
    match value {
        Value::String(text) => BTreeSet::from([text.as_str()]),
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => BTreeSet::new(),
    }
}
