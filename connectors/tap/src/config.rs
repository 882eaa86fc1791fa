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
    /// Hash of the program's name and its config in the settings.
    digest: String,
    /// Orders the rotations of different nodes. It is 0 for the settings themselves.
    at_ms: i64,
    /// The fields that differ from the settings. The others can have secrets that must not be stored.
    changes: Value,
}

/// The last rotations on this node, at most one for each digest.
pub type Rotations = Arc<Mutex<VecDeque<Rotation>>>;

pub struct Config {
    /// Set once a program with this config has changed it.
    pub has_rotated: bool,
    /// The settings that can have secrets, and the tokens.
    settings: Value,
    /// The config of the settings.
    original: Value,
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
                digest: hex::encode(digest),
                at_ms: 0,
                changes: json!({}),
            },
            original: config,
            tokens: VecDeque::new(),
        }
    }

    /// Returns the text of the file for the next start of the program.
    pub fn write(&mut self) -> Vec<u8> {
        let rotations = self.rotations.lock();
        let known = rotations.iter().find(|it| self.owns(it)).cloned();
        drop(rotations);
        if let Some(known) = known {
            self.adopt(known);
        }
        self.file = self.whole();
        self.file.to_string().into_bytes()
    }

    /// Takes over the changes of the program's file. A file that is half written has none.
    pub fn read(&mut self, file: &[u8]) {
        if let Ok(file @ Value::Object(_)) = serde_json::from_slice(file) {
            self.rotate(&difference(&self.file, &file));
            self.file = file;
        }
    }

    /// Replaces the fields that `changed` has, if it is an object.
    pub fn rotate(&mut self, changed: &Value) {
        let mut next = self.whole();
        merge(&mut next, changed);
        let changes = difference(&self.original, &next);
        if changed.is_object() && changes != self.current.changes {
            self.has_rotated = true;
            self.adopt(Rotation {
                digest: self.current.digest.clone(),
                at_ms: self.runtime.clock.now().0.max(self.current.at_ms + 1),
                changes,
            });
        }
    }

    /// Returns whether a rotation belongs to these settings.
    pub fn owns(&self, rotation: &Rotation) -> bool {
        rotation.digest == self.current.digest
    }

    /// Continues with a rotation if it belongs to these settings and is the newest.
    pub fn adopt(&mut self, rotation: Rotation) {
        if !self.owns(&rotation) || rotation.at_ms <= self.current.at_ms {
            return;
        }
        let before = self.whole();
        let known = strings(&before);
        let added = strings(&rotation.changes)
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

    /// Returns the rotation in the form that is stored. Before the first one it has no changes.
    pub fn rotation(&self) -> String {
        json!(self.current).to_string()
    }

    pub fn mask(&self, text: &str) -> String {
        self.secrets.mask_in(text)
    }

    fn whole(&self) -> Value {
        let mut config = self.original.clone();
        merge(&mut config, &self.current.changes);
        config
    }
}

/// Returns the fields of `new`, at any depth, for which `old` has other values.
fn difference(old: &Value, new: &Value) -> Value {
    let (Value::Object(_), Value::Object(fields)) = (old, new) else {
        return new.clone();
    };
    let changed = fields.iter().filter(|(name, it)| old[*name] != **it);
    Value::from_iter(changed.map(|(name, it)| (name.clone(), difference(&old[name], it))))
}

fn merge(config: &mut Value, changes: &Value) {
    match changes {
        Value::Object(fields) if config.is_object() => {
            for (name, value) in fields {
                merge(&mut config[name], value);
            }
        }
        _ => config.clone_from(changes),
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
