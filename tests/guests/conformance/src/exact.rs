//! The modes that show whether numbers and states stay as they are.

use crate::{Done, Guest};
use millstream::{Output, Record, Table};
use serde::{Deserialize, Serialize};
use serde_json::{json, Value};
use std::collections::BTreeMap;

/// Serde buffers the fields of such a type, which must not keep it from reading an `f64`.
#[derive(Deserialize)]
struct Moved {
    #[serde(flatten)]
    price: Price,
    from: Value,
}

#[derive(Deserialize)]
struct Price {
    price: f64,
}

#[derive(PartialEq, Deserialize, Serialize)]
#[serde(tag = "kind")]
enum Stored {
    Numbers { list: Vec<f64>, none: Option<f64> },
}

impl Guest {
    pub fn moves(&mut self, record: &Record, out: &mut Output) -> Done {
        let Moved { price, from } = record.json()?;
        let state = record.state()?;
        let previous: Option<Value> = state.get()?;
        state.set(&json!({"last": from}))?;
        let row: Value = Table::open("rates")?.get("r")?.unwrap_or_default();
        out.json(&json!({
            "to": [from],
            "twice": price.price * 2.0,
            "count": 1,
            "previous": previous,
            "found": row["rate"],
        }))
    }

    pub fn http_json(&mut self, record: &Record, out: &mut Output) -> Done {
        out.json(&self.post(record).send()?.json::<Value>()?)
    }

    pub fn store(&mut self, record: &Record, out: &mut Output) -> Done {
        let state = record.state()?;
        let storable = Stored::Numbers {
            list: vec![0.1 + 0.2, 1e20, 1e300, 5e-324, -0.0, 1.0],
            none: None,
        };
        match record.text()? {
            "set" => state.set(&storable),
            "get" => out.json(&(state.get()? == Some(storable))),
            "out" => out.json(&(Some(None::<i64>), [f64::NAN])),
            "0" => state.set(&f64::NAN),
            "1" => state.set(&BTreeMap::from([("a", [Some(f32::INFINITY)])])),
            "2" => state.set(&[Some(None::<i64>)]),
            "3" => state.set(&Some(Value::Null)),
            "4" => state.set(&(1, Some(()))),
            "5" => state.set(&BTreeMap::from([((1, 2), 3)])),
            "6" => state.set(&Ok::<_, ()>(f64::NEG_INFINITY)),
            _ => state.set(&Stored::Numbers {
                list: Vec::new(),
                none: Some(f64::NAN),
            }),
        }
    }
}
