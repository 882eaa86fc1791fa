//! Field lists, the arguments and results of the imports `http` and `tables`.

/// A field list of the guest is cut off or has an invalid length.
#[derive(Debug, thiserror::Error)]
#[error("it passed a malformed field list to the host")]
pub struct MalformedFields;

/// Removes the first field of a list.
pub fn take<'a>(list: &mut &'a [u8]) -> Result<Option<&'a [u8]>, MalformedFields> {
    let (len, rest) = list.split_first_chunk().ok_or(MalformedFields)?;
    let len = i32::from_le_bytes(*len);
    if len == -1 {
        *list = rest;
        return Ok(None);
    }
    let len = usize::try_from(len).map_err(|_| MalformedFields)?;
    let (field, rest) = rest.split_at_checked(len).ok_or(MalformedFields)?;
    *list = rest;
    Ok(Some(field))
}

/// Appends a field.
pub fn push(list: &mut Vec<u8>, field: &[u8]) {
    push_with(list, |list| {
        list.extend_from_slice(field);
        true
    });
}

/// Appends the field that `write` appends, or null if it returns false.
pub fn push_with(list: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> bool) {
    list.extend_from_slice(&(-1_i32).to_le_bytes());
    let start = list.len();
    if write(list) {
        let len = i32::try_from(list.len() - start).unwrap_or(i32::MAX);
        list[start - 4..start].copy_from_slice(&len.to_le_bytes());
    } else {
        list.truncate(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_fields_are_read() {
        let mut list = Vec::new();
        push(&mut list, b"ab");
        push_with(&mut list, |_| false);
        assert_eq!(list, b"\x02\0\0\0ab\xff\xff\xff\xff");
        let mut rest = &list[..];
        assert_eq!(take(&mut rest).unwrap(), Some(&b"ab"[..]));
        assert_eq!(take(&mut rest).unwrap(), None);
        for mut malformed in [rest, &list[..3], &list[..5], &b"\xfe\xff\xff\xff"[..]] {
            assert!(take(&mut malformed).is_err());
        }
    }
}
