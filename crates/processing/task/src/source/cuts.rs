//! Cuts: the offsets at which the topics of a database source hold whole transactions.
//!
//! The markers of a commit reach the partitions one by one, so their last stable offsets can show a
//! part of it. A source therefore stores the ends of its partitions with each position, before it
//! commits. A reader takes last stable offsets first, and then raises them to the newest cuts, which
//! cover every commit of which it can have seen a part.
//!
//! Tables of `CREATE TABLE` have no cuts. For them `whole_commits.rs` in the SQL crate waits for a
//! moment without an open transaction, which a busy source never has.

use crate::source::positions::Positions;
use crate::{Bounds, Error, Topics};
use futures::future::try_join_all;
use millstream_types::{ErrorKind, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Size of the records after which a source or a view commits a part of a transaction.
pub(crate) const WHOLE_BYTES_MAX: usize = 64 << 20;
/// Time of work after which it does.
pub(crate) const WHOLE_TIME_MAX: Duration = Duration::from_secs(20);

/// End of a source's records in each partition of its topics, by partition index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cut(BTreeMap<TopicId, Vec<Offset>>);

impl Cut {
    /// Returns the next cut of a source with these topics, after a commit that has written `ends`.
    pub fn advance(
        &self,
        topics: impl Iterator<Item = TopicId>,
        ends: &BTreeMap<TopicPartition, Offset>,
    ) -> Self {
        let known = |id| (id, self.0.get(&id).cloned().unwrap_or_default());
        let mut next: BTreeMap<TopicId, Vec<Offset>> = topics.map(known).collect();
        for (partition, end) in ends {
            if let Some(offsets) = next.get_mut(&partition.topic) {
                let at = index(*partition);
                offsets.resize(offsets.len().max(at + 1), Offset::ZERO);
                offsets[at] = *end;
            }
        }
        Self(next)
    }

    fn end(&self, partition: TopicPartition) -> Option<Offset> {
        let offsets = self.0.get(&partition.topic)?;
        Some(offsets.get(index(partition)).copied().unwrap_or_default())
    }
}

/// Reader of the cuts of all sources.
pub(crate) struct Cuts {
    topics: Arc<dyn Topics>,
    /// A cache of its own, so that readers never delay the commit of a source.
    positions: Positions,
}

impl Cuts {
    pub fn new(topics: Arc<dyn Topics>) -> Self {
        let positions = Positions::new(topics.clone());
        Self { topics, positions }
    }

    /// Returns the name of the source that writes each topic in whole transactions.
    pub async fn sources(&self) -> BTreeMap<TopicId, String> {
        let mut sources = BTreeMap::new();
        for (source, cut) in self.positions.known_cuts().await {
            sources.extend(cut.0.into_keys().map(|topic| (topic, source.clone())));
        }
        sources
    }

    /// Returns the partitions whose last stable offsets can disagree about a transaction. One
    /// partition alone cannot.
    pub async fn covered(&self, mut partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
        if partitions.len() > 1 {
            let sources = self.sources().await;
            partitions.retain(|partition| sources.contains_key(&partition.topic));
        }
        if partitions.len() == 1 {
            partitions.clear();
        }
        partitions
    }

    /// Raises last stable offsets, which were read before this call, to the newest cuts. It waits
    /// for the commits that have begun.
    pub async fn raise(&self, ends: &mut BTreeMap<TopicPartition, Offset>) -> Result<(), Error> {
        let cuts = self.positions.current_cuts().await?;
        for (partition, end) in ends {
            let highest = cuts.iter().filter_map(|(_, cut)| cut.end(*partition)).max();
            // After an accepted loss of records, a cut can be beyond the end of the log.
            if let Some(cut) = highest.filter(|cut| cut > end)
                && cut <= self.topics.log_end(*partition).await?
            {
                *end = cut;
            }
        }
        Ok(())
    }

    /// Returns readable ranges that end between the transactions of their sources.
    pub async fn bounds(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        let topics = self.topics.as_ref();
        let read = |partition: TopicPartition| async move {
            Ok::<_, Error>((partition, topics.bounds(partition).await?))
        };
        let mut all = try_join_all(partitions.iter().copied().map(read)).await?;
        let mut ends: BTreeMap<_, _> = all
            .iter()
            .map(|(partition, bounds)| (*partition, bounds.high_watermark))
            .collect();
        self.raise(&mut ends).await?;
        for (partition, bounds) in &mut all {
            let end = ends[partition];
            if end > bounds.high_watermark {
                topics.readable(*partition, Offset(end.0 - 1)).await?;
                bounds.high_watermark = end;
            }
        }
        Ok(all)
    }
}

impl crate::Host {
    /// Returns the readable ranges of those `partitions` that database sources write. Together they
    /// hold only whole transactions of each source.
    ///
    /// # Errors
    /// `Unavailable` if a commit does not end within five seconds.
    pub async fn whole_bounds(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<(TopicPartition, Bounds)>, Error> {
        const WAIT_MAX: Duration = Duration::from_secs(5);
        let context = self.context();
        let covered = context.cuts.covered(partitions).await;
        if covered.is_empty() {
            return Ok(Vec::new());
        }
        tokio::select! {
            biased;
            bounds = context.cuts.bounds(&covered) => bounds,
            () = context.runtime.clock.sleep(WAIT_MAX) => {
                let message = "a commit of a source or a transaction on its topics has not ended within 5 s, so the query could see a part of it; run the query again, and check `millstream cluster status`";
                Err(Error::new(ErrorKind::Unavailable, message))
            }
        }
    }

    /// Returns the name of the database source of each topic that has one.
    pub async fn database_sources(&self) -> BTreeMap<TopicId, String> {
        self.context().cuts.sources().await
    }
}

fn index(partition: TopicPartition) -> usize {
    usize::try_from(partition.partition.0).unwrap_or_default()
}
