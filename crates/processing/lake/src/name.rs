//! Names of a table's immutable objects. Iceberg has no field for checksums, so the name holds one.

use millstream_record::crc32c;
use std::fmt;
use uuid::Uuid;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    Data,
    Deletes,
    /// A manifest, or a list of them.
    Manifest,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Data, Self::Deletes, Self::Manifest];

    pub const fn folder(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Deletes => "deletes",
            Self::Manifest => "manifests",
        }
    }

    const fn extension(self) -> &'static str {
        match self {
            Self::Data | Self::Deletes => ".parquet",
            Self::Manifest => ".avro",
        }
    }
}

/// `<folder>/<order>-<id>-<tail bytes>-<checksum of the tail>.<extension>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Name {
    pub kind: Kind,
    /// Each new data file gets the next number. A delete file has the number of its data file.
    pub order: u64,
    pub id: Uuid,
    /// The tail of a manifest is all of it.
    pub tail_bytes: u64,
    crc: u32,
}

impl Name {
    pub fn new(kind: Kind, order: u64, id: u128, tail: &[u8]) -> Self {
        Self {
            kind,
            order,
            id: Uuid::from_u128(id),
            tail_bytes: tail.len() as u64,
            crc: crc32c(&[tail]),
        }
    }

    /// Parses the last two parts of a path or URL.
    pub fn parse(path: &str) -> Option<Self> {
        let mut parts = path.rsplit('/');
        let file = parts.next()?;
        let folder = parts.next()?;
        let kind = Kind::ALL.into_iter().find(|kind| kind.folder() == folder)?;
        let mut fields = file.strip_suffix(kind.extension())?.splitn(4, '-');
        Some(Self {
            kind,
            order: fields.next()?.parse().ok()?,
            id: Uuid::try_parse(fields.next()?).ok()?,
            tail_bytes: fields.next()?.parse().ok()?,
            crc: u32::from_str_radix(fields.next()?, 16).ok()?,
        })
    }

    pub fn matches(&self, tail: &[u8]) -> bool {
        tail.len() as u64 == self.tail_bytes && crc32c(&[tail]) == self.crc
    }

    pub fn file(&self) -> String {
        format!(
            "{:08}-{}-{}-{:08x}{}",
            self.order,
            self.id.simple(),
            self.tail_bytes,
            self.crc,
            self.kind.extension()
        )
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.folder(), self.file())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_golden() {
        let name = Name::new(Kind::Data, 7, 2, b"123456789");
        let text = "data/00000007-00000000000000000000000000000002-9-e3069283.parquet";
        assert_eq!(name.to_string(), text);
        assert_eq!(Name::parse(&format!("s3://b/t/{text}")), Some(name));
        assert!(name.matches(b"123456789") && !name.matches(b"123456780"));
        for other in ["data/../x.parquet", "metadata/v1.metadata.json", &text[5..]] {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }
}
