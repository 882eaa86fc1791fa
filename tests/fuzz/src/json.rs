//! Fuzzes the JSON parser of scripts. It accepts the same texts as serde_json, and finds the same
//! values.

#[path = "../../../functions/sdk/js/engine/src/json/parser.rs"]
mod parser;

use parser::{Builder, DEPTH_MAX, Number};
use serde_json::Value;
use serde_json::value::RawValue;

/// Runs the target with `bytes` as input.
pub fn run(bytes: &[u8]) {
    let mut copy = Rewriter::default();
    let parsed = parser::parse(bytes, &mut copy);
    if copy.brackets.len() == DEPTH_MAX {
        return;
    }
    let is_json = serde_json::from_slice::<&RawValue>(bytes).is_ok();
    assert_eq!(parsed.is_ok(), is_json, "{parsed:?}");
    // A `Value` holds no unpaired surrogate, no infinite number, and few levels.
    if let Ok(expected) = serde_json::from_slice::<Value>(bytes) {
        let text = copy.text.trim_end_matches(',');
        assert_eq!(serde_json::from_str::<Value>(text).ok(), Some(expected));
    }
}

/// Returns texts that cover the grammar.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let texts = [
        r#"{"id":7,"a":[true,false,null,{},[]],"a":{"":"more than eight bytes"}}"#,
        " [0 ,-0,\t12.50,\r\n0.000001,1E+21,-5e-324,999999999999.999,9007199254740993] ",
        r#"{"é\u00e9" : "☃\"\\\/\b\f\n\r\t\ud83d\ude00"}"#,
        r#"["\ud800\u0041\udc00",1e400]"#,
        &"[".repeat(DEPTH_MAX + 1),
    ];
    texts.map(Vec::from).into()
}

/// Writes the parts as JSON again, with a comma after each value.
#[derive(Default)]
struct Rewriter {
    text: String,
    brackets: Vec<&'static str>,
}

impl Builder for Rewriter {
    fn literal(&mut self, value: Option<bool>) {
        self.text += &format!("{},", Value::from(value));
    }

    fn number(&mut self, number: Number<'_>) {
        let text = String::from_utf8_lossy(number.text);
        assert_eq!(text.parse().map(f64::to_bits), Ok(number.value.to_bits()));
        assert_eq!(number.is_integer, !text.contains(['.', 'e', 'E']));
        assert!(!number.is_usual || number.value.to_string() == text);
        self.text += &format!("{text},");
    }

    fn string(&mut self, wtf8: &[u8], is_ascii: bool) {
        assert_eq!(is_ascii, wtf8.is_ascii());
        self.text += &format!("{},", Value::from(String::from_utf8_lossy(wtf8)));
    }

    fn name(&mut self, wtf8: &[u8]) {
        self.text += &format!("{}:", Value::from(String::from_utf8_lossy(wtf8)));
    }

    fn open(&mut self, is_array: bool) {
        self.text += if is_array { "[" } else { "{" };
        self.brackets.push(if is_array { "]," } else { "}," });
    }

    fn close(&mut self) {
        self.text.truncate(self.text.trim_end_matches(',').len());
        self.text.extend(self.brackets.pop());
    }
}
