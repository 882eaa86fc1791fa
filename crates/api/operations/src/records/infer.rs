//! Infers the schema of a topic from a sample that is spread over its whole history.

use super::select::{Selection, Source};
use super::{READ_BYTES_MIN, Records};
use millstream_schema::{Inference, Inferred, value_subject};
use millstream_task::Error;
use millstream_types::{ErrorKind, Offset};
use std::ops::Range;

/// Number of places at which a partition is read.
const WINDOWS: i64 = 16;

impl Records {
    /// Infers a JSON Schema from about `count` records. If the topic has an inferred schema, the
    /// result extends it.
    ///
    /// # Errors
    /// The topic does not exist, has another schema or no JSON objects, or the log fails.
    pub async fn infer_schema(&self, name: &str, count: u32) -> Result<Inferred, Error> {
        let mut ranges = Vec::new();
        for partition in Vec::from_iter(self.topic(name)?.topic_partitions()) {
            let bounds = self.topics.bounds(partition).await?;
            ranges.push((partition, bounds.log_start.0..bounds.high_watermark.0));
        }
        let total: i64 = ranges.iter().map(|(_, all)| all.end - all.start).sum();
        let source = Source {
            topics: self.topics.clone(),
            name: name.to_owned(),
            selection: Selection::default(),
            read_bytes: READ_BYTES_MIN,
        };
        let mut inference = self.start_inference(name)?;
        for (partition, all) in ranges {
            for window in windows(all, f64::from(count) / total.max(1) as f64) {
                let mut next = Offset(window.start);
                while next.0 < window.end {
                    let chunk = source.read(partition, next, Offset(window.end)).await?;
                    next = chunk.next;
                    let add = async move {
                        let selected = chunk.selected.iter();
                        let values =
                            selected.filter_map(|at| chunk.records.values.get(*at as usize));
                        values.for_each(|value| inference.add(value));
                        inference
                    };
                    let added = self.runtime.compute.run(add).await;
                    inference = added
                        .map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))?;
                }
            }
        }
        inference.finish(name).ok_or_else(|| {
            let message = format!(
                "the sample of topic {name:?} has no JSON object with a field: produce such records first, or \
                 register a schema with `millstream schema register`"
            );
            Error::new(ErrorKind::Invalid, message)
        })
    }

    fn start_inference(&self, name: &str) -> Result<Inference, Error> {
        let subject = value_subject(name);
        let Some(registered) = self.lookup.latest(&subject) else {
            return Ok(Inference::default());
        };
        Inference::extending(&registered).ok_or_else(|| {
            let message = format!(
                "topic {name:?} has a schema that was not inferred: change it with `millstream schema register \
                 {subject} FILE`, or delete that subject first"
            );
            Error::new(ErrorKind::Invalid, message)
        })
    }
}

/// Returns disjoint ranges that cover at least `share` of `all`, including both of its ends.
fn windows(all: Range<i64>, share: f64) -> Vec<Range<i64>> {
    let length = all.end - all.start;
    let width = (length as f64 * share / WINDOWS as f64).ceil() as i64;
    if width >= length / WINDOWS {
        return vec![all];
    }
    let starts = (0..WINDOWS).map(|index| all.start + (length - width) * index / (WINDOWS - 1));
    starts.map(|start| start..start + width).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_both_ends_and_no_record_twice() {
        let sample = windows(100..1_000_100, 0.01);
        assert_eq!((sample[0].start, sample[15].end), (100, 1_000_100));
        assert!(sample.windows(2).all(|pair| pair[0].end <= pair[1].start));
        assert_eq!(sample.into_iter().flatten().count(), 10_000);
        assert_eq!(windows(5..50, 3.0).into_iter().flatten().count(), 45);
    }
}
