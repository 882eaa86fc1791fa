//! Writes parts of JSON text, for the JSON forms of Avro and Protobuf.

use serde::Serialize;

/// Maximum size of a decoded value. A single byte can stand for a long symbol or for the names of a
/// whole record.
pub(crate) const TEXT_BYTES_MAX: usize = 64 << 20;

/// Appends a string, an integer or a boolean.
pub(crate) fn scalar(out: &mut Vec<u8>, value: impl Serialize) {
    // Writing to a vector does not fail.
    let _ = serde_json::to_writer(out, &value);
}

/// Appends a float. JSON has no numbers for infinity and NaN, so they become strings.
pub(crate) fn float(out: &mut Vec<u8>, value: impl Serialize + Into<f64> + Copy) {
    let wide: f64 = value.into();
    if wide.is_finite() {
        scalar(out, value);
    } else if wide.is_nan() {
        scalar(out, "NaN");
    } else {
        scalar(out, if wide > 0.0 { "Infinity" } else { "-Infinity" });
    }
}

/// Ends an array or object in which a comma follows each member.
pub(crate) fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}
