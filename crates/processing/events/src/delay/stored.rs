//! A waiting record as the value of a state: key, value, and the name and value of each header.
//! Each has its length before it.

use super::Delay;
use millstream_record::Columns;
use millstream_task::Error;
use millstream_task::keyed::unreadable;

/// Length of a null.
const NULL: u32 = u32::MAX;

type Field<'a> = Option<&'a [u8]>;

/// A record without the headers of its time.
#[derive(Debug, PartialEq, Eq)]
pub struct Stored<'a> {
    pub key: Field<'a>,
    pub value: Field<'a>,
    pub headers: Vec<(&'a str, Field<'a>)>,
}

impl<'a> Stored<'a> {
    pub fn of(records: &'a Columns, index: usize) -> Self {
        let headers = records.headers.get(index);
        let kept = headers.filter(|(name, _)| ![Delay::AT, Delay::AFTER].contains(name));
        Self {
            key: records.keys.get(index),
            value: records.values.get(index),
            headers: kept.collect(),
        }
    }

    pub fn id(&self) -> Field<'a> {
        self.headers.iter().rfind(|(name, _)| *name == Delay::ID)?.1
    }

    /// Returns the headers that the target gets.
    pub fn own_headers(&self) -> impl Iterator<Item = (&'a str, Field<'a>)> {
        let headers = self.headers.iter().copied();
        headers.filter(|(name, _)| *name != Delay::ID)
    }

    pub fn encode(&self) -> Vec<u8> {
        let headers = self.headers.iter();
        let headers = headers.flat_map(|(name, value)| [Some(name.as_bytes()), *value]);
        let fields = [self.key, self.value].into_iter().chain(headers);
        let size = fields.clone().map(|field| 4 + field.map_or(0, <[u8]>::len));
        let mut bytes = Vec::with_capacity(size.sum());
        for field in fields {
            let len = field.map_or(NULL, |field| field.len() as u32);
            bytes.extend_from_slice(&len.to_le_bytes());
            bytes.extend_from_slice(field.unwrap_or_default());
        }
        bytes
    }

    pub fn decode(mut bytes: &'a [u8]) -> Result<Self, Error> {
        let key = take(&mut bytes)?;
        let value = take(&mut bytes)?;
        let mut headers = Vec::new();
        while !bytes.is_empty() {
            let name = take(&mut bytes)?.and_then(|name| std::str::from_utf8(name).ok());
            headers.push((name.ok_or_else(unreadable)?, take(&mut bytes)?));
        }
        Ok(Self {
            key,
            value,
            headers,
        })
    }
}

fn take<'a>(bytes: &mut &'a [u8]) -> Result<Field<'a>, Error> {
    let all = *bytes;
    let (len, rest) = all.split_first_chunk::<4>().ok_or_else(unreadable)?;
    let len = Some(u32::from_le_bytes(*len)).filter(|len| *len != NULL);
    let split = rest.split_at_checked(len.unwrap_or(0) as usize);
    let (field, rest) = split.ok_or_else(unreadable)?;
    *bytes = rest;
    Ok(len.map(|_| field))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_empty_fields_survive() {
        let stored = Stored {
            key: None,
            value: Some(b""),
            headers: vec![("a", None), ("", Some(&b"x"[..]))],
        };
        let bytes = stored.encode();
        assert_eq!(
            bytes[..13],
            [255, 255, 255, 255, 0, 0, 0, 0, 1, 0, 0, 0, b'a']
        );
        assert_eq!(Stored::decode(&bytes), Ok(stored));
        assert!(Stored::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}
