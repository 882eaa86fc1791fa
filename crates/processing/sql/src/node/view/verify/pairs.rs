//! Sorts the stored and the computed rows of a view in a local copy, so that those which must be
//! equal are neighbours.
//!
//! They have the same *identity*: the key without the number of a copy, or the whole row in a view
//! without a key. The key of an entry is the length of the identity, the identity, the side, and a
//! suffix that keeps the copies apart. Its value is the row, unless that is the identity.

use crate::both::view::encoding::COPY;
use crate::both::view::options::RecordFormat;
use crate::{Engine, StreamSpec};
use millstream_local_copy::Bytes;
use millstream_record::Columns;
use millstream_schema::{SchemaCache, wire};
use millstream_task::{
    Check, CheckPart, Difference, Error, RowDifference, SortedRows, TopicCopy, TopicView,
};
use millstream_types::{ErrorKind, Offset};
use serde_json::Value;
use serde_json::value::RawValue;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::{Peekable, repeat_n};
use std::sync::Arc;

const STORED: u8 = 0;
const COMPUTED: u8 = 1;
const LENGTH_BYTES: usize = size_of::<u32>();

/// The key of a view's records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyForm {
    None,
    Columns,
    /// All columns, and the number of the copy.
    Row(RecordFormat),
}

pub(crate) struct Pairs {
    form: KeyForm,
    copy: TopicCopy,
    /// Number of computed rows so far.
    computed: u64,
}

/// The entries that are not compared yet.
struct Walk {
    form: KeyForm,
    entries: Peekable<SortedRows>,
    schemas: SchemaCache,
    report: Option<CheckPart>,
    equal: u64,
    differs: bool,
}

impl Pairs {
    pub(crate) async fn open(
        check: &Check,
        spec: &StreamSpec,
        topic: TopicView,
    ) -> Result<Self, Error> {
        let form = match spec.view.as_ref().filter(|it| it.key_schema.is_some()) {
            None => KeyForm::None,
            Some(view) if view.key_columns.last().is_some_and(|it| it == COPY) => {
                KeyForm::Row(view.format)
            }
            Some(_) => KeyForm::Columns,
        };
        Ok(Self {
            form,
            copy: check.empty_copy(topic).await?,
            computed: 0,
        })
    }

    /// Adds the current rows below `ends`. Call it first, because it can empty the copy.
    pub(crate) async fn add_stored(&mut self, ends: &[Offset]) -> Result<(), Error> {
        let form = self.form;
        for partition in &mut self.copy.partitions {
            partition.apply_with(Arc::new(move |copy, records, offsets| {
                let count = records.offsets.partition_point(|at| *at < offsets.end.0);
                for at in 0..count {
                    let place = (form == KeyForm::None).then(|| records.offsets[at].unsigned_abs());
                    let (key, value) = form.entry(records, at, STORED, place);
                    copy.put(&key, value);
                }
                Ok(())
            }));
        }
        self.copy.catch_up(ends, |_| {}).await
    }

    pub(crate) async fn add_computed(&mut self, records: &Columns) -> Result<(), Error> {
        let mut entries = Vec::new();
        for at in 0..records.len() {
            self.computed += 1;
            let (key, value) = self.form.entry(records, at, COMPUTED, Some(self.computed));
            entries.push((key, value.map(<[u8]>::to_vec)));
        }
        self.copy.partitions[0].put(entries).await
    }

    /// Returns the number of rows if all are equal. Without `report`, it ends at the first difference.
    pub(crate) async fn compare(
        &mut self,
        engine: &Engine,
        report: Option<CheckPart>,
    ) -> Result<Option<u64>, Error> {
        let mut walk = Walk {
            form: self.form,
            entries: self.copy.rows(&[]).await?.peekable(),
            schemas: SchemaCache::new(engine.schemas()),
            report,
            equal: 0,
            differs: false,
        };
        loop {
            let step = engine
                .runtime()
                .compute
                .run(async move { (walk.step(), walk) });
            let (has_more, rest) = step
                .await
                .map_err(|lost| Error::new(ErrorKind::Internal, lost.to_string()))?;
            walk = rest;
            if !has_more? || (walk.differs && walk.report.is_none()) {
                return Ok((!walk.differs).then_some(walk.equal));
            }
        }
    }

    pub(crate) async fn remove(self) {
        self.copy.remove().await;
    }
}

impl KeyForm {
    /// Returns the entry of a record. Without a `place`, it replaces the entry with the same key.
    fn entry(
        self,
        records: &Columns,
        at: usize,
        side: u8,
        place: Option<u64>,
    ) -> (Vec<u8>, Option<&[u8]>) {
        let mut value = records.values.get(at);
        let mut key = records.keys.get(at).unwrap_or_default();
        if self == Self::None {
            key = value.replace(&[]).unwrap_or_default();
        }
        let end = match self {
            Self::None | Self::Columns => None,
            Self::Row(RecordFormat::Json) => key.iter().rposition(|byte| *byte == b':'),
            // Only the last byte of a number lacks the high bit.
            Self::Row(RecordFormat::Avro) => {
                (key.split_last()).and_then(|(_, rest)| rest.iter().rposition(|byte| *byte < 0x80))
            }
        };
        let (identity, number) = key.split_at(end.unwrap_or(key.len()));
        let length = (identity.len() as u32).to_be_bytes();
        let mut entry = [&length[..], identity, &[side], number].concat();
        entry.extend(place.into_iter().flat_map(u64::to_be_bytes));
        (entry, value)
    }
}

impl Walk {
    /// Compares the next rows. Returns whether there can be more.
    fn step(&mut self) -> Result<bool, Error> {
        for _ in 0..Check::CHUNK_ROWS {
            let Some((first, value)) = self.entries.next().transpose()? else {
                return Ok(false);
            };
            let length = first.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
            let shared = &first[..LENGTH_BYTES + length as usize];
            // The number of each row on each side.
            let mut counts: BTreeMap<Bytes, [usize; 2]> = BTreeMap::new();
            let mut next = Some((first.clone(), value));
            while let Some((key, value)) = next {
                counts.entry(value).or_default()[usize::from(key[shared.len()])] += 1;
                let is_same = |entry: &Result<(Bytes, Bytes), Error>| !matches!(entry, Ok((key, _)) if !key.starts_with(shared));
                next = self.entries.next_if(is_same).transpose()?;
            }
            self.judge(&shared[LENGTH_BYTES..], &counts);
        }
        Ok(true)
    }

    fn judge(&mut self, identity: &[u8], counts: &BTreeMap<Bytes, [usize; 2]>) {
        let common = counts.values().map(|[one, other]| *one.min(other) as u64);
        let equal: u64 = common.sum();
        self.equal += equal;
        self.differs |= counts.values().any(|[stored, computed]| stored != computed);
        let Some(report) = &self.report else {
            return;
        };
        report.equal(equal);
        let surplus = |side: usize| {
            let rows = counts.iter();
            rows.flat_map(move |(row, of)| repeat_n(row, of[side].saturating_sub(of[1 - side])))
        };
        let mut stored = surplus(usize::from(STORED));
        let mut computed = surplus(usize::from(COMPUTED));
        loop {
            let pair = (stored.next(), computed.next());
            let Some(row) = pair.1.or(pair.0) else {
                return;
            };
            let kind = match pair.0.is_some().cmp(&pair.1.is_some()) {
                Ordering::Less => Difference::Missing,
                Ordering::Equal => Difference::Changed,
                Ordering::Greater => Difference::Extra,
            };
            let key = match self.form {
                KeyForm::None => None,
                KeyForm::Columns => self.json(identity),
                KeyForm::Row(_) => self.json(row),
            };
            let mut difference = RowDifference::new(kind, key.unwrap_or(Value::Null));
            if let (Some(stored), Some(computed)) = pair {
                difference.columns = self.changed_columns(stored, computed);
            }
            report.differs(difference);
        }
    }

    fn changed_columns(&self, stored: &[u8], computed: &[u8]) -> Vec<String> {
        let columns =
            |row: &[u8]| -> BTreeMap<String, Box<RawValue>> { self.json(row).unwrap_or_default() };
        let stored = columns(stored);
        let mut computed = columns(computed);
        computed.retain(|name, value| stored.get(name).is_none_or(|it| it.get() != value.get()));
        computed.into_keys().collect()
    }

    /// Decodes a key or a row, which is JSON or Avro.
    fn json<T: serde::de::DeserializeOwned>(&self, bytes: &[u8]) -> Option<T> {
        let framed = wire::split(bytes);
        let Some(id) = framed.id else {
            return serde_json::from_slice(bytes).ok();
        };
        let form = self.schemas.by_id(id).ok()?;
        serde_json::from_slice(&form.decode(framed.payload).ok()?).ok()
    }
}
