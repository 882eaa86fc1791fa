//! The topics, objects, addresses and secrets that a spec names.

use super::flow::Flow;
use super::{Keys, ObjectId, Repeats, TopicNeed};
use crate::{ErrorPolicy, FunctionReference};
use serde::Serialize;
use serde_json::Value;

/// All that an object can touch, besides internal topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Name of the topic whose ACLs cover the object itself.
    pub acl_name: String,
    /// Names and patterns of the topics that it reads.
    pub inputs: Vec<String>,
    /// Inputs of which only the newest record of each key counts.
    pub by_key: Vec<String>,
    /// Inputs that it reads both by key and as events.
    pub also_by_key: Vec<String>,
    /// Set if it reads every compacted input by key.
    pub by_key_if_compacted: bool,
    /// Effect of the rows that a snapshot repeats in the inputs that it does not read by key.
    pub repeats: Repeats,
    /// Inputs whose event times it follows.
    pub timed_inputs: Vec<String>,
    /// Inputs whose records it passes on at once, so that their results keep their origins.
    pub origin_inputs: Vec<String>,
    /// Inputs from which a function keeps a state by key, which tombstones can delete.
    pub state_inputs: Vec<String>,
    /// Set if it moves records to new keys, which a tombstone can lack the columns for.
    pub changes_keys: bool,
    /// Effect on the primary key of a table that it reads.
    pub keys: Keys,
    /// Set if it can give its results timestamps of its own choice, such as a time in the record.
    pub sets_timestamps: bool,
    /// Topics that get its results. A function can also have prefixes, such as `events.*`.
    pub outputs: Vec<String>,
    /// Patterns of the outputs that a source chooses while it runs.
    pub chosen: Vec<String>,
    /// Topics that get the records on which it fails.
    pub dead_letters: Vec<String>,
    /// Outputs that get records of other topics unchanged, such as late rows, each with the name or
    /// pattern of such a topic.
    pub copies: Vec<(String, String)>,
    /// Topics that are deleted with it. The name of the first one must be free for it.
    pub owned: Vec<String>,
    /// Properties that it needs in these topics. The node refuses options that take one away.
    pub needs: Vec<(String, &'static [TopicNeed])>,
    /// Objects that must exist first. The kind `topic` stands for an output that it cannot create.
    pub uses: Vec<ObjectId>,
    /// Functions that it calls, which are among `uses` too.
    pub functions: Vec<FunctionReference>,
    /// JSON pointers to the parts of the spec that choose hosts, ports or files.
    pub addresses: Vec<String>,
    /// JSON pointers to the parts of the spec that name credentials of the node.
    pub secrets: Vec<String>,
    /// Query whose tables are not among `inputs`, because only a worker may parse it.
    pub query: Option<String>,
    /// The ways to state a start in the inputs, if the spec could state one and does not.
    pub unstated_start: Option<&'static str>,
    /// The parts of [`Self::flow`] that no other field has.
    pub behavior: Flow,
    /// Set if the spec has an unknown form, so that it may touch anything.
    pub is_unknown: bool,
}

impl Footprint {
    /// Creates the footprint of an object that touches nothing.
    #[must_use]
    pub fn named(acl_name: &str) -> Self {
        Self {
            acl_name: acl_name.to_owned(),
            ..Self::default()
        }
    }

    /// Creates the footprint of a spec that can't be parsed.
    #[must_use]
    pub fn unknown(acl_name: &str) -> Self {
        Self {
            is_unknown: true,
            ..Self::named(acl_name)
        }
    }

    /// Returns the outputs and the dead-letter topics.
    pub fn writes(&self) -> impl Iterator<Item = &String> {
        self.outputs.iter().chain(&self.dead_letters)
    }

    /// Returns [`Self::copies`] with the dead-letter topics. The dead letters of a source are records
    /// of its outputs.
    #[must_use]
    pub fn all_copies(&self) -> Vec<(String, String)> {
        let origins = if self.inputs.is_empty() {
            self.all_outputs()
        } else {
            self.inputs.clone()
        };
        let mut all = self.copies.clone();
        for topic in &self.dead_letters {
            all.extend(origins.iter().map(|it| (topic.clone(), it.clone())));
        }
        all
    }

    /// Returns whether a topic is among [`Self::writes`], or has one of its prefixes.
    #[must_use]
    pub fn writes_to(&self, topic: &str) -> bool {
        self.writes()
            .any(|output| crate::matches_pattern(output, topic))
    }

    /// Returns the outputs that are prefixes, each with its `*`.
    pub fn prefixes(&self) -> impl Iterator<Item = &String> {
        self.outputs.iter().filter(|output| output.ends_with('*'))
    }

    /// Returns one of its prefixes that can match a topic of `owner`, and the name or pattern of
    /// that topic.
    #[must_use]
    pub fn intrusion<'a>(&'a self, owner: &'a Self) -> Option<(&'a String, &'a String)> {
        self.prefixes().find_map(|prefix| {
            let mut owned = owner.owned.iter().chain(&owner.chosen);
            let found = owned.find(|topic| super::effects::overlaps(prefix, topic))?;
            Some((prefix, found))
        })
    }

    /// Returns the names and patterns of all outputs.
    #[must_use]
    pub fn all_outputs(&self) -> Vec<String> {
        [self.outputs.as_slice(), &self.chosen].concat()
    }

    /// Returns the way of records through the object.
    #[must_use]
    pub fn flow(&self) -> Flow {
        Flow {
            inputs: self.inputs.clone(),
            by_key: self.by_key.clone(),
            outputs: self.all_outputs(),
            ..self.behavior.clone()
        }
    }

    /// Returns whether a topic is among its inputs. A pattern leaves out the topics that it writes.
    #[must_use]
    pub fn reads(&self, topic: &str) -> bool {
        (self.inputs.iter()).any(|input| crate::matches_pattern(input, topic))
            && self.writes().all(|output| output != topic)
    }

    /// Returns whether only the newest record of each key counts in one of its inputs.
    #[must_use]
    pub fn reads_by_key(&self, topic: &str, is_compacted: bool) -> bool {
        self.by_key_if_compacted && is_compacted
            || (self.by_key.iter()).any(|input| crate::matches_pattern(input, topic))
    }

    /// Returns the input that exists only for this object.
    #[must_use]
    pub fn own_input(&self) -> Option<&String> {
        self.owned.iter().find(|topic| self.inputs.contains(topic))
    }

    /// Returns whether the spec can reach the node's network, files or secrets.
    #[must_use]
    pub fn needs_admin(&self) -> bool {
        self.is_unknown || !self.addresses.is_empty() || !self.secrets.is_empty()
    }

    /// Adds the dead-letter topic of the object `name`, if its error policy uses one.
    pub fn add_error_policy(&mut self, name: &str, policy: ErrorPolicy, topic: Option<&str>) {
        if policy == ErrorPolicy::DeadLetter {
            let topic = topic.map_or_else(|| format!("{name}-dead-letters"), str::to_owned);
            self.dead_letters.push(topic);
        }
    }

    /// Adds a called function, with the hash of its component if the object keeps that.
    pub fn add_function(&mut self, name: &str, component: Option<String>) {
        self.uses.push(ObjectId::new("function", name));
        let name = name.to_owned();
        self.functions.push(FunctionReference {
            name,
            component,
            script: None,
        });
    }

    /// Adds a connection, whose name is in the part of the spec at `pointer`.
    pub fn add_connection(&mut self, name: Option<&str>, pointer: &str) {
        if let Some(name) = name {
            self.uses.push(ObjectId::new("connection", name));
            self.secrets.push(pointer.to_owned());
        }
    }

    /// Adds `pointer` if that `part` of the spec refers to a variable or a file of the node.
    pub fn add_references(&mut self, part: &impl Serialize, pointer: &str) {
        let text = serde_json::to_string(part).ok();
        if text.is_none_or(|text| millstream_secret::has_reference(&text)) {
            self.secrets.push(pointer.to_owned());
        }
    }
}

/// Returns the texts that are not empty in a field that has one text or a list of them.
#[must_use]
pub fn texts(field: &Value) -> Vec<String> {
    let list = field.as_array();
    let values = list.map_or(std::slice::from_ref(field), Vec::as_slice);
    let all = values.iter().filter_map(Value::as_str);
    all.filter(|text| !text.is_empty())
        .map(str::to_owned)
        .collect()
}
