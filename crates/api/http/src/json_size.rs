//! The limit of the objects and arrays in a body of JSON. Once parsed, each takes up to a hundred
//! times its text, so the size of a body does not bound its memory.

use millstream_task::Error;
use millstream_types::ErrorKind;

const CONTAINERS_MAX: usize = 100_000;

/// Counts the objects and arrays of a text before it is parsed.
pub fn check_containers(json: &[u8]) -> Result<(), Error> {
    let mut count = 0;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b'{' | b'[' if !is_in_string => count += 1,
            _ => {}
        }
    }
    if count <= CONTAINERS_MAX {
        return Ok(());
    }
    let message = format!(
        "the body has {count} objects and arrays, and the limit is {CONTAINERS_MAX}: send less at once"
    );
    Err(Error::new(ErrorKind::Invalid, message))
}
