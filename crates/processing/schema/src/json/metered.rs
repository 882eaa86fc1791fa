//! Limits the work of the validator. With `$ref` and `anyOf`, its time and the size of its errors
//! can double with each level of a schema or of a value. It has no limit of its own, so it gets
//! values that count each access and unwind the stack when the limit is reached.

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson};
use serde_json::{Map, Number, Value};
use std::borrow::Cow;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

thread_local! {
    static STEPS_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Payload of the unwinding.
struct Exhausted;

/// Runs `work`. Returns `None` if it accesses [`MeteredNode`] values more than `steps` times.
pub(crate) fn within<T>(steps: usize, work: impl FnOnce() -> T) -> Option<T> {
    STEPS_LEFT.set(steps);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    STEPS_LEFT.set(usize::MAX);
    match outcome {
        Ok(done) => Some(done),
        Err(payload) if payload.is::<Exhausted>() => None,
        Err(payload) => resume_unwind(payload),
    }
}

/// Representation of JSON whose nodes are [`MeteredNode`] values.
pub(crate) struct Metered;

/// A value, an object or an array that counts each access.
#[derive(Clone, Copy)]
pub(crate) struct MeteredNode<T>(pub(crate) T);

type Entry<'a> = (&'a String, &'a Value);
type Member<'a> = (&'a str, MeteredNode<&'a Value>);

impl<T: Copy> MeteredNode<T> {
    fn step(&self) -> T {
        match STEPS_LEFT.get().checked_sub(1) {
            Some(left) => STEPS_LEFT.set(left),
            None => resume_unwind(Box::new(Exhausted)),
        }
        self.0
    }
}

impl Json for Metered {
    type Node<'a> = MeteredNode<&'a Value>;
    type PreparedKey = String;
    type StringBuffer = ();

    const KEYS_PER_LOOKUP: usize = SerdeJson::KEYS_PER_LOOKUP;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>(
        buffer: &mut (),
        string: &str,
        f: impl FnOnce(MeteredNode<&Value>) -> T,
    ) -> T {
        SerdeJson::with_string_node(buffer, string, |value| f(MeteredNode(value)))
    }
}

impl<'a> Node<'a, Metered> for MeteredNode<&'a Value> {
    type Object = MeteredNode<&'a Map<String, Value>>;
    type Array = MeteredNode<&'a [Value]>;
    type Number = &'a Number;

    fn as_object(&self) -> Option<Self::Object> {
        Value::as_object(self.step()).map(MeteredNode)
    }

    fn as_array(&self) -> Option<Self::Array> {
        Value::as_array(self.step()).map(|items| MeteredNode(items.as_slice()))
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        Value::as_str(self.step()).map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<&'a Number> {
        Value::as_number(self.step())
    }

    fn as_boolean(&self) -> Option<bool> {
        Value::as_bool(self.step())
    }

    fn is_null(&self) -> bool {
        Value::is_null(self.step())
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.step())
    }

    fn to_value(&self) -> Cow<'a, Value> {
        Cow::Borrowed(self.step())
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.step())
    }
}

impl<'a> Object<'a, Metered> for MeteredNode<&'a Map<String, Value>> {
    type Node = MeteredNode<&'a Value>;
    type MemberName = &'a str;
    type MembersIter = std::iter::Map<serde_json::map::Iter<'a>, fn(Entry<'a>) -> Member<'a>>;

    fn len(&self) -> usize {
        Map::len(self.0)
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        Map::get(self.0, key).map(MeteredNode)
    }

    fn members(&self) -> Self::MembersIter {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), MeteredNode(value)))
    }
}

impl<'a> Array<'a, Metered> for MeteredNode<&'a [Value]> {
    type Node = MeteredNode<&'a Value>;
    type ElementsIter =
        std::iter::Map<std::slice::Iter<'a, Value>, fn(&'a Value) -> MeteredNode<&'a Value>>;

    fn len(&self) -> usize {
        <[Value]>::len(self.0)
    }

    fn elements(&self) -> Self::ElementsIter {
        self.0.iter().map(MeteredNode)
    }
}
