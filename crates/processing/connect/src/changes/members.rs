//! Splits JSON objects and arrays into the texts of their members, without building a tree.

use jiter::{Jiter, JiterError, Peek};

/// Calls `each` for every member of an object, with the result of `find` for its name, and the JSON
/// text of its value.
pub(super) fn for_each_member<'a, T>(
    json: &'a [u8],
    mut find: impl FnMut(&str) -> T,
    mut each: impl FnMut(T, &'a [u8]) -> Result<(), String>,
) -> Result<(), String> {
    let mut parser = Jiter::new(json);
    if parser.peek().ok() != Some(Peek::Object) {
        return Err("expected a JSON object".to_owned());
    }
    let mut next = parser.known_object().map_err(malformed)?.map(&mut find);
    while let Some(found) = next {
        let first = parser.peek().map_err(malformed)?;
        each(found, skip(&mut parser, first)?)?;
        next = parser.next_key().map_err(malformed)?.map(&mut find);
    }
    parser.finish().map_err(malformed)
}

/// Returns the JSON texts of the members with these names.
pub(super) fn members<'a, const N: usize>(
    json: &'a [u8],
    names: [&str; N],
) -> Result<[Option<&'a [u8]>; N], String> {
    let mut texts = [None; N];
    let find = |name: &str| names.iter().position(|wanted| *wanted == name);
    for_each_member(json, find, |at, text| {
        if let Some(at) = at {
            texts[at] = Some(text);
        }
        Ok(())
    })?;
    Ok(texts)
}

/// Calls `each` with the JSON text of every item of an array.
pub(super) fn for_each_item<'a>(
    json: &'a [u8],
    mut each: impl FnMut(&'a [u8]) -> Result<(), String>,
) -> Result<(), String> {
    let mut parser = Jiter::new(json);
    let mut next = parser.next_array().map_err(malformed)?;
    while let Some(first) = next {
        each(skip(&mut parser, first)?)?;
        next = parser.array_step().map_err(malformed)?;
    }
    Ok(())
}

/// Appends the content of a JSON string. Any other JSON value is appended as it is.
pub(super) fn unquote(json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
    match json {
        [b'"', plain @ .., b'"'] if !plain.contains(&b'\\') => out.extend_from_slice(plain),
        [b'"', ..] => {
            out.extend_from_slice(Jiter::new(json).next_str().map_err(malformed)?.as_bytes())
        }
        _ => out.extend_from_slice(json),
    }
    Ok(())
}

/// Returns whether a text is exactly one JSON value.
pub(super) fn is_json(text: &[u8]) -> bool {
    let mut parser = Jiter::new(text);
    parser.next_skip().is_ok() && parser.finish().is_ok()
}

fn skip<'a>(parser: &mut Jiter<'a>, first: Peek) -> Result<&'a [u8], String> {
    let start = parser.current_index();
    parser.known_skip(first).map_err(malformed)?;
    Ok(parser.slice_to_current(start))
}

fn malformed(error: JiterError) -> String {
    format!("the JSON is malformed: {error}")
}
