//! Records as a guest gets them, and the way back to the records that were read.

use millstream_record::{BinaryColumn, Columns, Failure, Outcome};
use std::borrow::Cow;

/// Records that are ready for a guest.
pub struct Input<'a> {
    originals: &'a Columns,
    /// Values of the originals, with the prefixes that their headers stand for.
    prefixed: Cow<'a, BinaryColumn>,
    converted: Option<Converted>,
}

struct Converted {
    records: Columns,
    /// Index of each record's original.
    places: Vec<u32>,
    /// Originals that do not reach the guest.
    failures: Vec<Failure>,
}

impl<'a> Input<'a> {
    /// Passes records on as they are.
    #[must_use]
    pub fn raw(originals: &'a Columns) -> Self {
        Self {
            originals,
            prefixed: Cow::Borrowed(&originals.values),
            converted: None,
        }
    }

    /// Replaces each value by what `convert` writes, given its index and its prefixed form. An
    /// error fails the record.
    pub(crate) fn convert(
        originals: &'a Columns,
        prefixed: Cow<'a, BinaryColumn>,
        mut convert: impl FnMut(usize, &[u8], &mut Vec<u8>) -> Result<(), String>,
    ) -> Self {
        let mut records = Columns {
            values: BinaryColumn::with_capacity(originals.len(), originals.values.data().len() * 2),
            ..Columns::default()
        };
        let mut places = Vec::with_capacity(originals.len());
        let mut failures = Vec::new();
        let mut buffer = Vec::new();
        for (input, value) in (0_u32..).zip(prefixed.iter()) {
            let at = input as usize;
            buffer.clear();
            if let Some(Err(message)) = value.map(|value| convert(at, value, &mut buffer)) {
                failures.push(Failure { input, message });
                continue;
            }
            records.offsets.push(originals.offsets[at]);
            records.timestamps.push(originals.timestamps[at]);
            records.keys.push(originals.keys.get(at));
            records.values.push(value.map(|_| buffer.as_slice()));
            records.headers.push(originals.headers.get(at));
            places.push(input);
        }
        Self {
            originals,
            prefixed,
            converted: Some(Converted {
                records,
                places,
                failures,
            }),
        }
    }

    /// Returns the records for the guest: decoded, and without those that failed.
    #[must_use]
    pub fn records(&self) -> &Columns {
        self.converted
            .as_ref()
            .map_or(self.originals, |converted| &converted.records)
    }

    /// Returns the index of the original of one of [`Self::records`].
    #[must_use]
    pub fn place(&self, index: u32) -> u32 {
        self.converted
            .as_ref()
            .map_or(index, |converted| converted.places[index as usize])
    }

    /// Returns the value of one of [`Self::records`] as it was read, and as the guest gets it.
    #[must_use]
    pub fn values(&self, index: u32) -> Option<(&[u8], &[u8])> {
        let original = self.prefixed.get(self.place(index) as usize);
        original.zip(self.records().values.get(index as usize))
    }

    /// Changes the guest's outcome into that of the originals.
    pub(crate) fn restore(&self, outcome: &mut Outcome) {
        let Some(converted) = &self.converted else {
            return;
        };
        let written = outcome
            .outputs
            .iter_mut()
            .flat_map(|output| &mut output.inputs);
        let failed = outcome
            .failures
            .iter_mut()
            .map(|failure| &mut failure.input);
        for input in written.chain(failed) {
            *input = self.place(*input);
        }
        outcome.failures.extend_from_slice(&converted.failures);
        outcome.failures.sort_by_key(|failure| failure.input);
    }
}
