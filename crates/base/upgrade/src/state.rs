//! The state of streams and views: to which statement it belongs, and the steps between its layouts.
//!
//! A *layout* is the text that `millstream-dataflow` writes for a plan. Each of its lines that start
//! with `table` ends with the version of an operator's entries, such as `v1`.

use crate::spec::origin;
use crc_fast::{CrcAlgorithm, checksum};
use serde_json::Value;

/// The key of an entry, and its value unless it is deleted.
pub type Entry = (Vec<u8>, Option<Vec<u8>>);

/// A change of the engine that gives some queries another layout.
pub struct Step {
    /// Returns the new form of a layout, or `None` if the change does not concern it.
    pub layout: fn(&str) -> Option<String>,
    /// Converts an entry of a state with the given old layout. Different keys must stay different.
    pub entry: fn(&str, Entry) -> Entry,
}

/// The steps in the order of their releases. No layout has changed since 0.4.
pub const STEPS: &[Step] = &[];

/// State format 3 made the expiry in the address of an entry sortable. It follows the table's 2 bytes.
const SORTABLE_EXPIRY: Step = Step {
    layout: |_| None,
    entry: |_, (mut address, value)| {
        if let Some(sign) = address.get_mut(2) {
            *sign ^= 0x80;
        }
        (address, value)
    },
};

/// The steps from one layout to another, each with the layout that it starts from.
pub struct Conversion(Vec<(&'static Step, String)>);

impl Conversion {
    /// Returns `None` unless `steps` lead from one layout to the other.
    #[must_use]
    pub fn find(steps: &'static [Step], from: &str, to: &str) -> Option<Self> {
        let mut layout = from.to_owned();
        let mut taken = Vec::new();
        for step in steps {
            if let Some(next) = (step.layout)(&layout) {
                taken.push((step, std::mem::replace(&mut layout, next)));
            }
        }
        (layout == to).then_some(Self(taken))
    }

    /// Returns the steps to a layout from a state of format 2, which 0.1 and 0.2 have written.
    #[must_use]
    pub fn from_format_2(to: &str) -> Option<Self> {
        let mut steps = Self::find(STEPS, &layout_in_0_4(to), to)?;
        steps.0.insert(0, (&SORTABLE_EXPIRY, String::new()));
        Some(steps)
    }

    #[must_use]
    pub fn entry(&self, entry: Entry) -> Entry {
        let steps = self.0.iter();
        steps.fold(entry, |entry, (step, layout)| (step.entry)(layout, entry))
    }
}

/// Returns the layout of a state that 0.4 has written for a plan with the same hash. That hash does
/// not cover the versions of operators, which were all 1.
#[must_use]
pub fn layout_in_0_4(layout: &str) -> String {
    let first = |line: &str| match line.rsplit_once(" v") {
        Some((table, _)) if line.starts_with("table ") => format!("{table} v1\n"),
        _ => format!("{line}\n"),
    };
    layout.lines().map(first).collect()
}

/// Returns a hash that is the same in every release.
#[must_use]
pub fn digest(text: &str) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, text.as_bytes())
}

/// The statement to which a stored state belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statement {
    Current,
    /// A user has replaced that statement by one that starts without state.
    Replaced,
    /// Nothing proves either, so the state must be kept and must not be read.
    Unknown,
}

/// Finds the statement of a state. `definition` is from the header of its changelog: the origin and
/// the schema ids of the spec that began it. `earlier` has the specs that `spec` has replaced.
#[must_use]
pub fn statement_of<'a>(
    definition: &str,
    spec: &Value,
    mut earlier: impl Iterator<Item = &'a Value>,
) -> Statement {
    let (Ok([stored, schema_ids]), Some(own)) =
        (serde_json::from_str::<[Value; 2]>(definition), origin(spec))
    else {
        return Statement::Unknown;
    };
    let state = &spec["state"];
    if own == stored {
        // In 0.4, the same text starts again over other schemas, unless its spec says otherwise.
        let has_its_schemas = |old: &Value| old["state"]["schema_ids"] == schema_ids;
        let starts_again =
            state["continues"].is_null() && !has_its_schemas(spec) && earlier.any(has_its_schemas);
        return if starts_again {
            Statement::Replaced
        } else {
            Statement::Current
        };
    }
    if own.is_number() || earlier.any(|old| origin(old).as_ref() == Some(&stored)) {
        Statement::Replaced
    } else {
        Statement::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::Statement::{Current, Replaced, Unknown};
    use super::*;
    use serde_json::json;

    fn spec(query: &str, continues: &Value, schema: i32) -> Value {
        json!({"query": query, "state": {"continues": continues, "schema_ids": {"t": schema}}})
    }

    #[test]
    fn only_a_statement_replaces_a_state() {
        let old = spec("a", &Value::Null, 1);
        let of_old = origin(&old).unwrap();
        let numbered = spec("a", &json!(7), 1);
        let mut renamed = old.clone();
        renamed["text"] = renamed["query"].take();
        for (began, now, has_history, expected) in [
            (&old, old.clone(), false, Current),
            (&old, spec("b", &of_old, 2), true, Current),
            (&numbered, spec("b", &json!(7), 2), true, Current),
            (&old, spec("b", &Value::Null, 1), true, Replaced),
            (&old, spec("a", &Value::Null, 2), true, Replaced),
            (&old, numbered.clone(), false, Replaced),
            (&numbered, spec("a", &json!(8), 1), false, Replaced),
            (&numbered, old.clone(), true, Replaced),
            (&old, renamed, false, Unknown),
            (&old, spec("b", &Value::Null, 1), false, Unknown),
            (&numbered, old.clone(), false, Unknown),
            (&old, json!({"query": "a"}), true, Unknown),
        ] {
            let header = json!([origin(began), began["state"]["schema_ids"]]).to_string();
            let earlier = has_history.then_some(began).into_iter();
            let found = statement_of(&header, &now, earlier);
            assert_eq!(found, expected, "{began} then {now}");
        }
        assert_eq!(statement_of("", &numbered, [].iter()), Unknown);
    }

    #[test]
    fn steps_are_chained_and_must_reach_the_layout() {
        const TWO: &[Step] = &[
            Step {
                layout: |old| (old == "a").then(|| "b".to_owned()),
                entry: |old, (key, value)| ([&key, old.as_bytes()].concat(), value),
            },
            Step {
                layout: |old| (old == "b").then(|| "c".to_owned()),
                entry: |old, (key, value)| ([&key, old.as_bytes()].concat(), value),
            },
        ];
        let key = |from, to| Some(Conversion::find(TWO, from, to)?.entry((Vec::new(), None)).0);
        assert_eq!(key("a", "c").unwrap(), b"ab");
        assert_eq!(key("b", "c").unwrap(), b"b");
        assert_eq!([key("a", "b"), key("c", "a")], [None, None]);
    }

    #[test]
    fn the_operators_of_0_4_have_version_1() {
        let layout = layout_in_0_4("table 2: join v3\n  key: 'a v2'\n");
        assert_eq!(layout, "table 2: join v1\n  key: 'a v2'\n");
    }

    #[test]
    fn the_digest_never_changes() {
        assert_eq!(digest("123456789"), 0xae8b_1486_0a79_9888);
    }
}
