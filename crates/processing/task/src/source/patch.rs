//! Patches, with which a commit stores only the changed part of a large position or cut.
//!
//! The base is the last record with the whole value. A patch has all changes since then, so
//! compaction may keep only the last one. Its key is `+` and the key of the base, and its value is
//! `[offset of the base, change]`. A change is `[new value]`, `[]` for a removed field, or an object
//! with the changes of fields. Stored: never change.

use serde_json::{Value, json};

pub(super) const PREFIX: &str = "+";

/// A base that this run of a task has committed.
pub(super) struct Base {
    offset: i64,
    value: Value,
    /// The value of the last commit.
    pub last: Value,
    /// Bytes that patches may still spend on repeating changes, before a new base is cheaper.
    spare_bytes: usize,
}

impl Base {
    pub fn new(offset: i64, value: &Value) -> Self {
        Self {
            offset,
            value: value.clone(),
            last: value.clone(),
            spare_bytes: size(value),
        }
    }

    /// Returns the patch for the next value, or `None` if that value must become the base.
    pub fn patch(&mut self, next: &Value) -> Option<Value> {
        let change = difference(&self.value, next);
        let repeated = size(&change).saturating_sub(size(&difference(&self.last, next)));
        self.spare_bytes = self.spare_bytes.checked_sub(repeated)?;
        self.last.clone_from(next);
        Some(json!([self.offset, change])).filter(|patch| size(patch) < size(next))
    }
}

pub(super) fn apply(value: &mut Value, change: &Value) {
    let (Some(fields), Some(changes)) = (value.as_object_mut(), change.as_object()) else {
        return value.clone_from(&change[0]);
    };
    for (name, change) in changes {
        if change.as_array().is_some_and(Vec::is_empty) {
            fields.remove(name);
        } else {
            apply(fields.entry(name.as_str()).or_insert(Value::Null), change);
        }
    }
}

fn difference(old: &Value, new: &Value) -> Value {
    let (Some(before), Some(after)) = (old.as_object(), new.as_object()) else {
        return json!([new]);
    };
    let names = before
        .keys()
        .chain(after.keys().filter(|name| !before.contains_key(*name)));
    let changed = names.filter(|name| before.get(*name) != after.get(*name));
    let change = |name: &String| {
        after
            .get(name)
            .map_or(json!([]), |new| difference(&old[name], new))
    };
    Value::Object(changed.map(|name| (name.clone(), change(name))).collect())
}

fn size(value: &Value) -> usize {
    value.to_string().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_turns_each_value_into_each_other() {
        let mut values = vec![json!(null), json!(1), json!([]), json!([[]]), json!({})];
        for _ in 0..2 {
            for inner in values.clone() {
                values.extend([json!({"a": inner}), json!({"a": 1, "b": inner})]);
            }
        }
        for old in &values {
            for new in &values {
                let mut patched = old.clone();
                apply(&mut patched, &difference(old, new));
                assert_eq!(&patched, new, "from {old}");
            }
        }
    }

    #[test]
    fn a_large_change_is_not_repeated_for_long() {
        let mut base = Base::new(7, &json!({"fixed": "x".repeat(1000)}));
        let next = |at: u32| json!({"fixed": "x".repeat(1000), "new": "y".repeat(400), "at": at});
        assert_eq!((0..9).map_while(|at| base.patch(&next(at))).count(), 3);
    }
}
