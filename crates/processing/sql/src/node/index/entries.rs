//! The entries that an index has for one partition, and how a record changes them.
//!
//! | key | value |
//! |---|---|
//! | `r`, key columns, identity | the record of a row |
//! | `h`, identity | the [`Head`] of that record key |
//! | `b`, identity | nothing; the last record of the key does not fit the schema |
//! | `s` | the [`Summary`] |
//! | `v` | the [`Converter::version`] |

use crate::Error;
use crate::both::calls::message::{put, take};
use crate::both::index::internal;
use crate::both::index::key_column::{KeyColumn, VALUE_TAG};
use crate::both::view::spec::PinnedSchemas;
use arrow::array::AsArray;
use bytes::{Buf, BufMut};
use millstream_local_copy::Bytes;
use millstream_record::{BinaryColumn, Columns};
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{KEY, Layout, Rows};
use millstream_schema::rows::RowBuilder;
use millstream_schema::{FormerValues, Meaning, SchemaLookup, key_subject, value_subject};
use millstream_task::{Error as TaskError, partition_of};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const ROW: &[u8] = b"r";
pub(crate) const HEAD: &[u8] = b"h";
pub(crate) const BAD: &[u8] = b"b";
pub(crate) const SUMMARY: &[u8] = b"s";
pub(crate) const VERSION: &[u8] = b"v";
/// Capacity with which the parts of an entry begin, so that few must grow.
const PART_BYTES: usize = 120;

/// Everything besides the records on which the entries depend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(crate) value_schema: Option<i32>,
    pub(crate) key_schema: Option<i32>,
    /// See [`Layout::with_present_columns`].
    pub(crate) has_present_columns: bool,
    /// Positions of the key columns, each with a flag that is set for a descending one.
    pub(crate) columns: Vec<(usize, bool)>,
    pub(crate) partitions: i32,
    /// The keys of a view are equal by their bytes, and each has one partition.
    pub(crate) is_view: bool,
    #[serde(default)]
    pub(crate) meaning: Meaning,
}

/// The entries of one partition.
pub(crate) trait Entries {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TaskError>;

    /// Applies one of the edits of the record at `offset`.
    fn edit(&mut self, offset: i64, edit: Edit);
}

pub(crate) struct Edit {
    pub(crate) key: Bytes,
    pub(crate) old: Option<Bytes>,
    pub(crate) new: Option<Bytes>,
}

/// The last record of a key in a partition, without those that do not fit the schema.
pub(crate) struct Head {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// Key of the entry of its row; `None` for a tombstone.
    pub(crate) row: Option<Vec<u8>>,
}

/// Facts about a partition that save readers most lookups.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    /// Number of keys whose last record does not fit the schema.
    pub(crate) bad_keys: u64,
    /// Offset of the last record that did not fit the schema. Older files lack it.
    pub(crate) last_bad: Option<i64>,
    /// Set if the hash of a key names another partition.
    pub(crate) has_stray_keys: bool,
}

/// Converts the records of a topic to edits.
pub(crate) struct Converter {
    pub(crate) shape: Shape,
    layout: Layout,
    identity: KeyIdentity,
    schemas: Arc<dyn SchemaLookup>,
}

/// A record on its way into the index.
struct Change<'a> {
    records: &'a Columns,
    at: usize,
    identity: &'a [u8],
    /// The key of its row without the identity; `None` if it does not fit the schema.
    prefix: Option<&'a [u8]>,
}

impl Converter {
    pub(crate) fn new(
        topic: &str,
        shape: Shape,
        schemas: Arc<dyn SchemaLookup>,
    ) -> Result<Self, Error> {
        let pinned = PinnedSchemas {
            registry: schemas.clone(),
            ids: [
                (value_subject(topic), shape.value_schema),
                (key_subject(topic), shape.key_schema),
            ]
            .into(),
        };
        let mut layout = Layout::at(topic, Rows::Valid, &pinned, shape.meaning)?;
        let ids = [&layout.values, &layout.keys].map(|schema| schema.as_ref().map(|one| one.id()));
        if ids != [shape.value_schema, shape.key_schema] {
            let reason = "it was deleted during the query; run the query again".to_owned();
            return Err(Error::Schema {
                topic: topic.to_owned(),
                reason,
            });
        }
        if shape.has_present_columns {
            layout = layout.with_present_columns(FormerValues::Null);
        }
        Ok(Self {
            identity: KeyIdentity::new(&layout, &schemas),
            shape,
            layout,
            schemas,
        })
    }

    /// Returns a text that differs for files with other entries. Another release can decode records
    /// differently, and Arrow's row format is not stable.
    pub(crate) fn version(&self) -> String {
        format!(
            "{} {} {:?}",
            env!("CARGO_PKG_VERSION"),
            arrow::ARROW_VERSION,
            self.shape
        )
    }

    /// Applies the records of a partition below `end`. An error leaves no record half applied.
    pub(crate) fn apply(
        &self,
        entries: &mut dyn Entries,
        partition: i32,
        records: &Columns,
        end: i64,
    ) -> Result<(), Error> {
        let identities = self.identities(records)?;
        let mut summary = Summary::of(entries)?;
        let prefixes = self.prefixes(records)?;
        let all = identities.iter().zip(prefixes.iter()).enumerate();
        for (at, (identity, prefix)) in all.take_while(|(at, _)| records.offsets[*at] < end) {
            let Some(identity) = identity else { continue };
            let change = Change {
                records,
                at,
                identity,
                prefix,
            };
            let before = summary;
            let mut edits = self.row_edits(entries, &change)?;
            edits.extend(summary.count_bad_key(entries, &change)?);
            summary.has_stray_keys |= self.shape.spreads_keys()
                && partition_of(identity, self.shape.partitions) != partition;
            if summary != before {
                let [old, new] =
                    [before, summary].map(|one| serde_json::to_vec(&one).ok().map(Bytes::from));
                edits.push(Edit {
                    key: SUMMARY.into(),
                    old,
                    new,
                });
            }
            for edit in edits {
                entries.edit(records.offsets[at], edit);
            }
        }
        Ok(())
    }

    fn row_edits(&self, entries: &dyn Entries, change: &Change<'_>) -> Result<Vec<Edit>, Error> {
        let Change {
            records,
            at,
            identity,
            ..
        } = *change;
        let mut edits = Vec::new();
        // `latest()` skips such a record, and keeps the row before it.
        if change.prefix.is_none() && !self.shape.is_view {
            return Ok(edits);
        }
        let key = Bytes::from([HEAD, identity].concat());
        let old = entries.get(&key)?;
        if let Some(old) = &old
            && let Some(row) = Head::parse(old, identity)?.row
        {
            edits.push(Edit {
                old: entries.get(&row)?,
                key: row.into(),
                new: None,
            });
        }
        let mut head = Vec::with_capacity(PART_BYTES);
        head.put_i64(records.offsets[at]);
        head.put_i64(records.timestamps[at]);
        let prefix = change.prefix.filter(|_| records.values.get(at).is_some());
        if let Some(prefix) = prefix {
            let key = [prefix, identity].concat().into();
            edits.push(Edit {
                key,
                old: None,
                new: Some(change.encode().into()),
            });
            head.extend_from_slice(prefix);
        }
        let new = (prefix.is_some() || self.shape.spreads_keys()).then(|| head.into());
        edits.push(Edit { key, old, new });
        Ok(edits)
    }

    fn identities(&self, records: &Columns) -> Result<BinaryColumn, Error> {
        if self.shape.is_view {
            return Ok(records.keys.clone());
        }
        // Without a schema, every record is a row.
        let plain = Layout::with_schemas(&self.layout.topic, Rows::Valid, None, None);
        let key = plain.schema.index_of(KEY).map_err(internal)?;
        let keys = RowBuilder::new(&plain, &[key], self.schemas.clone()).build(records, 0)?;
        let texts = self.identity.identities(keys.batch.column(0));
        let texts = self.identity.with_headers(&texts, records).unwrap_or(texts);
        let mut identities = BinaryColumn::new();
        for text in texts.as_string::<i32>() {
            identities.push(text.map(str::as_bytes));
        }
        Ok(identities)
    }

    /// Returns [`Change::prefix`] for each record.
    fn prefixes(&self, records: &Columns) -> Result<BinaryColumn, Error> {
        let columns = Vec::from_iter(self.shape.columns.iter().map(|(index, _)| *index));
        let builder = RowBuilder::new(&self.layout, &columns, self.schemas.clone());
        // A row with a misfit in a key column has no place, where a lookup would find it.
        let mut builder = if self.layout.meaning < millstream_upgrade::Meaning::WHOLE_VALUES {
            builder.with_null_misfits(&[])
        } else {
            builder.with_whole_keys(self.layout.meaning)
        };
        let rows = builder.build(records, 0)?;
        let mut encoded = Vec::new();
        for (&(index, is_descending), values) in self.shape.columns.iter().zip(rows.batch.columns())
        {
            let column = KeyColumn::of(&self.layout, index, is_descending)
                .ok_or_else(|| internal("a key column has no order"))?;
            encoded.push(column.encode(values)?);
        }
        let mut bad = rows.bad.iter().map(|it| it.index as usize).peekable();
        let mut prefixes = BinaryColumn::new();
        let mut prefix = ROW.to_vec();
        let mut row = 0;
        for at in 0..records.len() {
            if bad.next_if_eq(&at).is_some() {
                prefixes.push(None);
                continue;
            }
            prefix.truncate(ROW.len());
            for values in &encoded {
                prefix.push(VALUE_TAG);
                prefix.extend_from_slice(values.row(row).data());
            }
            prefixes.push(Some(&prefix));
            row += 1;
        }
        Ok(prefixes)
    }
}

impl Shape {
    pub(crate) const fn noun(&self) -> &'static str {
        if self.is_view {
            "materialized view"
        } else {
            "table"
        }
    }

    /// Returns whether a key can have records in several partitions.
    pub(crate) const fn spreads_keys(&self) -> bool {
        !self.is_view && self.partitions > 1
    }
}

impl Head {
    pub(crate) fn of(entries: &dyn Entries, identity: &[u8]) -> Result<Option<Self>, Error> {
        let value = entries.get(&[HEAD, identity].concat())?;
        value.map(|value| Self::parse(&value, identity)).transpose()
    }

    fn parse(mut value: &[u8], identity: &[u8]) -> Result<Self, Error> {
        Ok(Self {
            offset: value.try_get_i64().map_err(internal)?,
            timestamp: value.try_get_i64().map_err(internal)?,
            row: (!value.is_empty()).then(|| [value, identity].concat()),
        })
    }
}

impl Summary {
    pub(crate) fn of(entries: &dyn Entries) -> Result<Self, Error> {
        let parse = |value: Bytes| serde_json::from_slice(&value).map_err(internal);
        entries.get(SUMMARY)?.map_or(Ok(Self::default()), parse)
    }

    fn count_bad_key(
        &mut self,
        entries: &dyn Entries,
        change: &Change<'_>,
    ) -> Result<Option<Edit>, Error> {
        let new = change.prefix.is_none().then(Bytes::empty);
        if new.is_none() && self.bad_keys == 0 {
            return Ok(None);
        }
        if new.is_some() {
            self.last_bad = Some(change.records.offsets[change.at]);
        }
        let key = Bytes::from([BAD, change.identity].concat());
        let old = entries.get(&key)?;
        self.bad_keys = self.bad_keys + u64::from(new.is_some()) - u64::from(old.is_some());
        Ok((old != new).then_some(Edit { key, old, new }))
    }
}

impl Change<'_> {
    /// Returns the value of the entry of a row. It omits a key that equals its identity.
    fn encode(&self) -> Vec<u8> {
        let Self {
            records,
            at,
            identity,
            ..
        } = *self;
        let value = records.values.get(at);
        let mut out = Vec::with_capacity(PART_BYTES + value.map_or(0, <[u8]>::len));
        out.put_u32(identity.len() as u32);
        out.put_i64(records.offsets[at]);
        out.put_i64(records.timestamps[at]);
        put(
            &mut out,
            records.keys.get(at).filter(|key| *key != identity),
        );
        put(&mut out, value);
        for (name, value) in records.headers.get(at) {
            put(&mut out, Some(name.as_bytes()));
            put(&mut out, value);
        }
        out
    }
}

/// The entry of a row.
pub(crate) struct Row<'a> {
    pub(crate) identity: &'a [u8],
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// Key, value and headers.
    rest: &'a [u8],
}

impl<'a> Row<'a> {
    pub(crate) fn parse(key: &'a [u8], mut value: &'a [u8]) -> Result<Self, Error> {
        let length = value.try_get_u32().map_err(internal)? as usize;
        Ok(Self {
            identity: &key[key.len().saturating_sub(length)..],
            offset: value.try_get_i64().map_err(internal)?,
            timestamp: value.try_get_i64().map_err(internal)?,
            rest: value,
        })
    }

    pub(crate) fn append_to(mut self, records: &mut Columns) -> Result<(), Error> {
        records.offsets.push(self.offset);
        records.timestamps.push(self.timestamp);
        records
            .keys
            .push(take(&mut self.rest)?.or(Some(self.identity)));
        records.values.push(take(&mut self.rest)?);
        let mut headers = Vec::new();
        while !self.rest.is_empty() {
            let name = str::from_utf8(take(&mut self.rest)?.unwrap_or_default());
            headers.push((name.map_err(internal)?, take(&mut self.rest)?));
        }
        records.headers.push(headers);
        Ok(())
    }
}
