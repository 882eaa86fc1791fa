//! The JSON of a stored deployment, kept as text: its tree takes about twenty times the memory.

use millstream_types::BrokerId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// Content of a deployment. Clones share it.
///
/// The first dereference parses the text and keeps the tree. Code that reads each of thousands of
/// rules uses [`Self::to_value`] instead.
#[derive(Debug, Clone)]
pub struct Content(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    text: Box<str>,
    tree: OnceLock<Value>,
    // The placement reads these two members of all deployments several times a second.
    input: Option<Box<str>>,
    preferred_node: Option<BrokerId>,
    counted_bytes: u64,
}

impl Content {
    /// Returns a tree that is not kept.
    #[must_use]
    pub fn to_value(&self) -> Value {
        self.0.tree.get().cloned().unwrap_or_else(|| self.parse())
    }

    pub(crate) fn text(&self) -> &str {
        &self.0.text
    }

    /// Returns the name of the bus or topic in `spec.input`.
    pub(crate) fn input(&self) -> Option<&str> {
        self.0.input.as_deref()
    }

    pub(crate) fn preferred_node(&self) -> Option<BrokerId> {
        self.0.preferred_node
    }

    /// Returns the member `counted_bytes`, which the kind of the deployment states for admission.
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.0.counted_bytes
    }

    fn parse(&self) -> Value {
        serde_json::from_str(self.text()).expect("content with an unreadable text keeps its tree")
    }
}

impl From<Value> for Content {
    fn from(value: Value) -> Self {
        let text = value.to_string();
        let input = value["spec"]["input"].as_object();
        let input = input.and_then(|input| input.values().next()?.as_str());
        // The parser limits the depth, unlike the writer.
        let is_readable = serde_json::from_str::<Value>(&text).is_ok_and(|read| read == value);
        Self(Arc::new(Shared {
            text: text.as_str().into(),
            input: input.map(Box::from),
            preferred_node: BrokerId::deserialize(&value["preferred_node"]).ok(),
            counted_bytes: value["counted_bytes"].as_u64().unwrap_or(0),
            tree: if is_readable {
                OnceLock::new()
            } else {
                OnceLock::from(value)
            },
        }))
    }
}

impl Deref for Content {
    type Target = Value;

    fn deref(&self) -> &Value {
        self.0.tree.get_or_init(|| self.parse())
    }
}

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.text() == other.text()
    }
}

impl Eq for Content {}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_value().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::from)
    }
}
