//! Selects the replica from which a consumer with `client.rack` reads (KIP-392).

use crate::endpoints;
use crate::fetch::cold_reads::Source;
use crate::fetch::session::PartitionFetch;
use crate::service::{Broker, Call};
use millstream_partition::PartitionHandle;
use millstream_types::{BrokerId, LeaderEpoch};

impl Broker {
    /// Returns the source of a partition for a consumer in `rack`, which is empty if it has none.
    pub(crate) fn source_in_rack(
        &self,
        call: &Call<'_>,
        rack: &str,
        handle: &PartitionHandle,
        wanted: &PartitionFetch,
    ) -> Source {
        // Only the leader can check a reader's log for divergence.
        if rack.is_empty() || wanted.last_fetched_epoch != LeaderEpoch::NONE {
            return Source::Local;
        }
        let image = self.image();
        let Some(state) = image.partition(handle.id()) else {
            return Source::Local;
        };
        let is_near = |broker: &BrokerId| {
            let endpoint = endpoints::of(&image, call.listener, *broker);
            state.isr.contains(broker) && endpoint.is_some_and(|found| found.rack == Some(rack))
        };
        let local = self.quorum.node_id();
        match (state.leader == local, is_near(&local)) {
            (false, true) => Source::Follower,
            (true, false) if handle.check_leads(wanted.leader_epoch).is_ok() => {
                let mut followers = handle.followers_with(wanted.offset).into_iter();
                followers.find(is_near).map_or(Source::Local, Source::Other)
            }
            _ => Source::Local,
        }
    }
}
