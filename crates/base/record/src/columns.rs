//! Records as columns, the common format of tasks, connectors, guests and SQL. It avoids a struct
//! per record.
//!
//! ```text
//! BinaryColumn of 3 values "ab", null, "c":     ends [2, 2, 3]   data "abc"   nulls [false, true, false], or absent if none is null
//! HeaderColumn of 2 records:                    ends [2, 3]      names and values: one entry per header, in order, with duplicates
//! ```

/// Column of nullable byte strings: one buffer and the end of each value in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BinaryColumn {
    ends: Vec<u32>,
    nulls: Option<Vec<bool>>,
    data: Vec<u8>,
}

impl BinaryColumn {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty column with room for `values` values of `bytes` bytes in total.
    #[must_use]
    pub fn with_capacity(values: usize, bytes: usize) -> Self {
        Self {
            ends: Vec::with_capacity(values),
            nulls: None,
            data: Vec::with_capacity(bytes),
        }
    }

    /// Creates a column from its [`Self::ends`], [`Self::nulls`] and [`Self::data`]. Returns `None`
    /// if they do not fit together.
    #[must_use]
    pub fn from_parts(ends: Vec<u32>, nulls: Option<Vec<bool>>, data: Vec<u8>) -> Option<Self> {
        let fits = covers(&ends, data.len())
            && nulls.as_ref().is_none_or(|nulls| nulls.len() == ends.len());
        let nulls = nulls.filter(|nulls| nulls.contains(&true));
        fits.then_some(Self { ends, nulls, data })
    }

    /// Adds a value. A column holds at most 4 GiB. Callers limit their batches to far less.
    pub fn push(&mut self, value: Option<&[u8]>) {
        if value.is_none() && self.nulls.is_none() {
            self.nulls = Some(vec![false; self.ends.len()]);
        }
        if let Some(nulls) = &mut self.nulls {
            nulls.push(value.is_none());
        }
        self.data.extend_from_slice(value.unwrap_or_default());
        self.ends
            .push(u32::try_from(self.data.len()).unwrap_or(u32::MAX));
    }

    /// Returns the value at `index`, or `None` if it is null or out of range.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        if self
            .nulls
            .as_ref()
            .is_some_and(|nulls| nulls.get(index).copied().unwrap_or(true))
        {
            return None;
        }
        let end = *self.ends.get(index)? as usize;
        let start = index
            .checked_sub(1)
            .map_or(0, |before| self.ends[before] as usize);
        self.data.get(start..end)
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = Option<&[u8]>> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Returns the end of each value in [`Self::data`].
    #[must_use]
    pub fn ends(&self) -> &[u32] {
        &self.ends
    }

    /// Returns the null flag of each value, or `None` if no value is null.
    #[must_use]
    pub fn nulls(&self) -> Option<&[bool]> {
        self.nulls.as_deref()
    }

    /// Returns the concatenated values.
    #[must_use]
    pub fn data(&self) -> &[u8] {
        &self.data
    }
}

impl<'a> FromIterator<Option<&'a [u8]>> for BinaryColumn {
    fn from_iter<I: IntoIterator<Item = Option<&'a [u8]>>>(values: I) -> Self {
        let mut column = Self::new();
        values.into_iter().for_each(|value| column.push(value));
        column
    }
}

/// Headers of many records: all names and values, and the end of each record's headers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderColumn {
    ends: Vec<u32>,
    names: BinaryColumn,
    values: BinaryColumn,
}

impl HeaderColumn {
    /// Creates a column from its [`Self::ends`], [`Self::names`] and [`Self::values`]. Returns `None`
    /// if they do not fit together.
    #[must_use]
    pub fn from_parts(ends: Vec<u32>, names: BinaryColumn, values: BinaryColumn) -> Option<Self> {
        let fits = covers(&ends, names.len()) && names.len() == values.len();
        fits.then_some(Self {
            ends,
            names,
            values,
        })
    }

    /// Adds the headers of one record in order.
    pub fn push<'a>(&mut self, headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>) {
        for (name, value) in headers {
            self.names.push(Some(name.as_bytes()));
            self.values.push(value);
        }
        self.ends
            .push(u32::try_from(self.names.len()).unwrap_or(u32::MAX));
    }

    /// Adds the headers of one record from a batch. Invalid UTF-8 in names is replaced.
    pub(crate) fn push_raw<'a>(
        &mut self,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) {
        for (name, value) in headers {
            match std::str::from_utf8(name) {
                Ok(_) => self.names.push(Some(name)),
                Err(_) => self
                    .names
                    .push(Some(String::from_utf8_lossy(name).as_bytes())),
            }
            self.values.push(value);
        }
        self.ends
            .push(u32::try_from(self.names.len()).unwrap_or(u32::MAX));
    }

    /// Returns the headers of the record at `index` in order.
    pub fn get(&self, index: usize) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        self.slice(index)
    }

    pub(crate) fn slice(
        &self,
        index: usize,
    ) -> impl Iterator<Item = (&str, Option<&[u8]>)> + Clone {
        let end = self.ends.get(index).map_or(0, |end| *end as usize);
        let start = index
            .checked_sub(1)
            .and_then(|before| self.ends.get(before))
            .map_or(0, |end| *end as usize);
        (start.min(end)..end).map(|at| {
            (
                std::str::from_utf8(self.names.get(at).unwrap_or_default()).unwrap_or(""),
                self.values.get(at),
            )
        })
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the end of each record's headers in [`Self::names`] and [`Self::values`].
    #[must_use]
    pub fn ends(&self) -> &[u32] {
        &self.ends
    }

    /// Returns the names of all headers in record order.
    #[must_use]
    pub fn names(&self) -> &BinaryColumn {
        &self.names
    }

    /// Returns the values of all headers in record order.
    #[must_use]
    pub fn values(&self) -> &BinaryColumn {
        &self.values
    }

    /// Returns the total number of headers.
    #[must_use]
    pub fn header_count(&self) -> usize {
        self.names.len()
    }
}

/// Records of one partition in offset order, as columns of equal length.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Columns {
    /// Offset of each record. Records that are not appended yet have 0, 1, 2 and so on.
    pub offsets: Vec<i64>,
    /// Timestamp of each record in milliseconds since the Unix epoch.
    pub timestamps: Vec<i64>,
    pub keys: BinaryColumn,
    /// Values. A null value is a tombstone.
    pub values: BinaryColumn,
    pub headers: HeaderColumn,
}

impl Columns {
    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Adds a record with the next offset, starting from 0.
    pub fn push<'a>(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) {
        self.offsets
            .push(i64::try_from(self.offsets.len()).unwrap_or(i64::MAX));
        self.timestamps.push(timestamp);
        self.keys.push(key);
        self.values.push(value);
        self.headers.push(headers);
    }

    /// Copies the record at `index` of `other`, with its offset.
    pub fn push_from(&mut self, other: &Self, index: usize) {
        self.offsets.push(other.offsets[index]);
        self.timestamps.push(other.timestamps[index]);
        self.keys.push(other.keys.get(index));
        self.values.push(other.values.get(index));
        self.headers.push(other.headers.get(index));
    }

    /// Returns the size of keys, values and headers, which batch limits refer to.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        self.keys.data.len()
            + self.values.data.len()
            + self.headers.names.data.len()
            + self.headers.values.data.len()
    }
}

/// Returns whether `ends` divides `0..len` into ranges.
fn covers(ends: &[u32], len: usize) -> bool {
    ends.is_sorted() && ends.last().map_or(0, |end| *end as usize) == len
}
