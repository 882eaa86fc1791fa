//! Start position in a topic as users write it: `earliest`, `latest`, an offset or a time.

use millstream_task::{Error, ResetTo, Topics};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};

/// A position in every partition of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicPosition {
    /// First available record.
    Earliest,
    /// End of the partition.
    Latest,
    Offset(Offset),
    /// First record at or after this time.
    Time(TimestampMs),
}

impl TopicPosition {
    /// Parses user input.
    ///
    /// # Errors
    /// `Invalid`, with the accepted formats.
    pub fn parse(text: &str) -> Result<Self, Error> {
        match text {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            _ => {}
        }
        if let Ok(offset) = text.parse::<i64>() {
            return Ok(Self::Offset(Offset(offset)));
        }
        let time = chrono::DateTime::parse_from_rfc3339(text).map_err(|_| {
            let message = format!("{text:?} is not a position in a topic: expected earliest, latest, an offset, or a time such as 2026-01-31T12:00:00Z");
            Error::new(ErrorKind::Invalid, message)
        })?;
        Ok(Self::Time(TimestampMs(time.timestamp_millis())))
    }

    /// Finds the offset in each of the given partitions of `topic`. Offsets outside a partition
    /// move to its nearest end, because partitions differ in length.
    ///
    /// # Errors
    /// `Invalid` for an offset that is in none of the partitions, and errors of the log.
    pub async fn offsets(
        self,
        topics: &dyn Topics,
        topic: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Offset>, Error> {
        let mut bounds = Vec::with_capacity(partitions.len());
        for partition in partitions {
            bounds.push(topics.bounds(*partition).await?);
        }
        let start = bounds
            .iter()
            .map(|bounds| bounds.log_start)
            .min()
            .unwrap_or(Offset::ZERO);
        let end = bounds
            .iter()
            .map(|bounds| bounds.high_watermark)
            .max()
            .unwrap_or(Offset::ZERO);
        if let Self::Offset(offset) = self
            && !(start..=end).contains(&offset)
        {
            let message = format!(
                "offset {offset} is not in topic {topic:?}, which has {start} to {end}: choose one of these, earliest or latest"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let mut offsets = Vec::with_capacity(partitions.len());
        for (partition, bounds) in partitions.iter().zip(bounds) {
            offsets.push(match self {
                Self::Earliest => bounds.log_start,
                Self::Latest => bounds.high_watermark,
                Self::Offset(offset) => offset.clamp(bounds.log_start, bounds.high_watermark),
                Self::Time(time) => topics
                    .offset_for_time(*partition, time)
                    .await?
                    .unwrap_or(bounds.high_watermark),
            });
        }
        Ok(offsets)
    }

    /// Converts the position to the target of a task's offset reset.
    #[must_use]
    pub const fn to_reset_target(self) -> ResetTo {
        match self {
            Self::Earliest => ResetTo::Earliest,
            Self::Latest => ResetTo::Latest,
            Self::Offset(offset) => ResetTo::Offset(offset),
            Self::Time(time) => ResetTo::Time(time),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_parsed() {
        assert_eq!(
            TopicPosition::parse("earliest"),
            Ok(TopicPosition::Earliest)
        );
        assert_eq!(
            TopicPosition::parse("17"),
            Ok(TopicPosition::Offset(Offset(17)))
        );
        assert_eq!(
            TopicPosition::parse("1970-01-01T00:00:01Z"),
            Ok(TopicPosition::Time(TimestampMs(1000)))
        );
        let error = TopicPosition::parse("yesterday").unwrap_err();
        assert!(
            error
                .message
                .starts_with("\"yesterday\" is not a position in a topic"),
            "{error}"
        );
    }
}
