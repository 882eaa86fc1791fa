//! The keys of a configuration that are not translated yet, and the remarks about the others.

use std::collections::BTreeMap;

/// Parts of the names of keys whose values no message shows.
const SECRET_WORDS: [&str; 8] = [
    "pass", "secret", "token", "jaas", "cred", "auth", "url", "ssl.key",
];

/// Treatment of a key that no setting takes.
#[derive(Clone, Copy)]
pub enum Rule {
    /// It does not change the data. A note names it with this reason.
    Dropped(&'static str),
    /// These values are the connector's only behaviour. Others are refused with this reason.
    Only(&'static [&'static str], &'static str),
}

#[derive(Clone)]
pub struct Key {
    pub name: String,
    pub value: String,
}

pub struct Config {
    /// Name of the connector.
    pub name: String,
    keys: BTreeMap<String, String>,
    /// Keys without an equivalent, by reason.
    dropped: BTreeMap<&'static str, Vec<String>>,
    notes: Vec<String>,
    refusals: Vec<String>,
}

impl Config {
    pub fn new(mut keys: BTreeMap<String, String>, default_name: &str) -> Self {
        keys.retain(|_, value| !value.is_empty());
        Self {
            name: keys.remove("name").unwrap_or(default_name.to_owned()),
            keys,
            dropped: BTreeMap::new(),
            notes: Vec::new(),
            refusals: Vec::new(),
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.keys.contains_key(name)
    }

    pub fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// Takes a key whose value goes into the spec. `names` are its names in the versions of the
    /// plugin, the newest first.
    pub fn take(&mut self, names: &[&str]) -> Option<Key> {
        let key = self.take_secret(names)?;
        let opening = key.value.split("${").skip(1);
        let mut references = opening.filter_map(|rest| rest.split_once('}'));
        if references.any(|(inner, _)| inner.contains(':')) {
            self.refuse(&key, "it refers to a config provider; write the value");
        }
        Some(key)
    }

    /// Like [`Self::take`], for a value that the spec does not repeat.
    pub fn take_secret(&mut self, names: &[&str]) -> Option<Key> {
        let found = names.iter().filter_map(|it| self.keys.remove_entry(*it));
        let found: Vec<Key> = found.map(|(name, value)| Key { name, value }).collect();
        let (first, others) = found.split_first()?;
        for other in others.iter().filter(|other| other.value != first.value) {
            self.refuse(other, &format!("{} has another value", first.name));
        }
        Some(first.clone())
    }

    /// Like [`Self::take`], for a key that must be there.
    pub fn require(&mut self, names: &[&str]) -> String {
        let key = self.take(names);
        if key.is_none() {
            self.refuse_default(names[0], "it is required");
        }
        key.map(|key| key.value).unwrap_or_default()
    }

    /// Takes a key that must have one of `values`. The first one is the default.
    pub fn choose(&mut self, names: &[&str], values: &[&'static str]) -> &'static str {
        let Some(key) = self.take(names) else {
            return values[0];
        };
        let found = values.iter().find(|it| it.eq_ignore_ascii_case(&key.value));
        if found.is_none() {
            let reason = format!("only {} can be imported", values.join(", "));
            self.refuse(&key, &reason);
        }
        found.copied().unwrap_or(values[0])
    }

    /// Takes all keys that match one of the rules. A `*` at either end of a name matches any text.
    pub fn apply(&mut self, rules: &[(&str, Rule)]) {
        for (name, value) in std::mem::take(&mut self.keys) {
            let rule = rules.iter().find(|(pattern, _)| is_match(pattern, &name));
            match rule.map(|(_, rule)| *rule) {
                None => {
                    self.keys.insert(name, value);
                }
                Some(Rule::Dropped(reason)) => self.dropped.entry(reason).or_default().push(name),
                Some(Rule::Only(values, reason)) => {
                    if !values.iter().any(|it| it.eq_ignore_ascii_case(&value)) {
                        self.refuse(&Key { name, value }, reason);
                    }
                }
            }
        }
    }

    /// Refuses a transform or a converter. Its own keys need no further line.
    pub fn refuse_with_keys(&mut self, key: &Key, prefix: &str, reason: &str) {
        self.keys.retain(|name, _| !name.starts_with(prefix));
        self.refuse(key, reason);
    }

    pub fn refuse(&mut self, Key { name, value }: &Key, reason: &str) {
        let lower = name.to_ascii_lowercase();
        let is_secret = SECRET_WORDS.iter().any(|word| lower.contains(word));
        self.refusals.push(if is_secret {
            format!("{name}: {reason}")
        } else {
            format!("{name}={value}: {reason}")
        });
    }

    /// Refuses the absence of a key, or a value that no message shows.
    pub fn refuse_default(&mut self, name: &str, reason: &str) {
        self.refusals.push(format!("{name}: {reason}"));
    }

    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Takes the transforms. Returns the prefix of the keys of each, and its `type`.
    pub fn transforms(&mut self) -> Vec<(String, Key)> {
        let list = self.take(&["transforms"]).map(|key| key.value);
        let mut found = Vec::new();
        for alias in super::names::list(&list.unwrap_or_default()) {
            let prefix = format!("transforms.{alias}.");
            let name = format!("{prefix}type");
            let value = self.require(&[&name]);
            found.extend((!value.is_empty()).then_some((prefix, Key { name, value })));
        }
        found
    }

    /// Returns the notes, or the refusals if there is one.
    pub fn finish(mut self) -> Result<Vec<String>, Vec<String>> {
        for name in std::mem::take(&mut self.keys).keys() {
            self.refuse_default(name, "it has no equivalent, and could change the data");
        }
        if self.has_refusals() {
            return Err(self.refusals);
        }
        let dropped = self.dropped.iter();
        let dropped = dropped
            .map(|(reason, names)| format!("no equivalent of {}: {reason}", names.join(", ")));
        Ok(dropped.chain(self.notes).collect())
    }
}

fn is_match(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(end), _) => name.ends_with(end),
        (_, Some(start)) => name.starts_with(start),
        _ => name == pattern,
    }
}
