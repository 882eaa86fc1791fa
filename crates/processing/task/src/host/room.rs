//! The room that new generations need. It is checked before they are validated or stored, because a
//! validation can create topics, and most outputs are created only when the tasks start.

use super::Host;
use crate::{Deployment, Error, is_pattern};
use std::collections::BTreeSet;

impl Host {
    /// Checks that the cluster has room for all of these generations together, with their topics.
    ///
    /// # Errors
    /// `Exhausted`, with the count and its limit.
    pub fn check_room(&self, generations: &[Deployment]) -> Result<(), Error> {
        let Some(first) = generations.first() else {
            return Ok(());
        };
        let mut bytes = 0;
        let mut partitions = Vec::new();
        for next in generations {
            let current = self.deployment(&next.key);
            let before = current.as_ref().map_or(0, Deployment::counted_bytes);
            bytes += next.counted_bytes().saturating_sub(before);
            partitions.extend(self.new_partitions(current.as_ref(), next)?);
        }
        let subject = format!("{} {:?}", first.key.kind.as_str(), first.key.name);
        self.inner.store.check_room(&subject, bytes, &partitions)
    }

    /// Returns the number of partitions that `next` adds to each of its topics.
    fn new_partitions(
        &self,
        current: Option<&Deployment>,
        next: &Deployment,
    ) -> Result<Vec<u32>, Error> {
        let kind = self.kind(next.key.kind)?;
        let topics = &self.inner.context.topics;
        let count = |name: &String| Some(topics.topic(name)?.partitions.unsigned_abs());
        let footprint = kind.footprint(next);
        let known = current.map(|one| kind.footprint(one)).unwrap_or_default();
        let stated = kind.output_partitions(next).map(i32::unsigned_abs);
        let inherited = footprint.inputs.iter().filter_map(count).max();
        let added = |name: &String| match count(name) {
            Some(now) if footprint.owned.contains(name) => Some(stated?.saturating_sub(now)),
            Some(_) => None,
            None if is_pattern(name) || known.writes().any(|one| one == name) => None,
            None => Some(stated.or(inherited).unwrap_or(1)),
        };
        let names = BTreeSet::from_iter(footprint.writes().chain(&footprint.owned));
        Ok(names.into_iter().filter_map(added).collect())
    }
}
