//! Fuzzes name patterns: a pattern matches whole names only, and a quoted name matches itself.
//!
//! ```text
//! input = length u8 | bytes | bytes          the pattern, then the name
//! ```

use crate::input::{Input, piece};

/// Runs the target with `bytes` as input.
pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    let pattern = String::from_utf8_lossy(input.piece());
    let name = String::from_utf8_lossy(input.0);
    if let Some(found) = millstream_re2::compile(&pattern).and_then(|regex| regex.find(&name)) {
        assert_eq!(
            found.range(),
            0..name.len(),
            "{pattern:?} fits a part of {name:?}"
        );
    }
    if !name.contains(r"\E") && !name.ends_with('\\') {
        let quoted = millstream_re2::compile(&format!(r"\Q{name}\E"));
        assert!(
            quoted.is_some_and(|regex| regex.is_match(&name)),
            "{name:?} does not fit itself"
        );
    }
}

/// Returns patterns that cover RE2's syntax, with matching names.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let seed =
        |pattern: &str, name: &str| [&piece(pattern.as_bytes())[..], name.as_bytes()].concat();
    vec![
        seed("orders-.*|payments", "orders-eu"),
        seed(r"(?i:A)\Q.b\E+", "a.b"),
        seed(r"(?P<region>[[:alpha:]-]{2,5}?)\.\d+", "eu-w.12"),
        seed(r"[^\s\x{6c}\141-c]\pL\P{Greek}(?s).", "xyz\n"),
        seed(r"(?m)^a$|(?U)b{3}\z", "a\nb"),
    ]
}
