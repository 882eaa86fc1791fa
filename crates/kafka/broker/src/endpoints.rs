//! Broker addresses as a client of one listener sees them.

use crate::service::Broker;
use millstream_metadata::{Broker as Registered, Image, Partition};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of a Metadata request while all brokers are fenced, as after a restart of all
/// nodes.
const UNFENCING_WAIT: Duration = Duration::from_secs(3);

/// A broker's address on one listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Endpoint<'a> {
    pub(crate) broker: BrokerId,
    pub(crate) host: &'a str,
    pub(crate) port: u16,
    pub(crate) rack: Option<&'a str>,
    pub(crate) fenced: bool,
}

/// Returns the address of every unfenced broker that has the listener.
pub(crate) fn of_all<'a>(
    image: &'a Image,
    listener: &'a str,
) -> impl Iterator<Item = Endpoint<'a>> {
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .filter_map(move |broker| on(broker, listener))
}

/// Returns the broker's address, or `None` if it is fenced or does not have the listener.
pub(crate) fn of<'a>(image: &'a Image, listener: &str, broker: BrokerId) -> Option<Endpoint<'a>> {
    image
        .broker(broker)
        .filter(|broker| !broker.fenced)
        .and_then(|broker| on(broker, listener))
}

/// Leader and offline replicas of a partition, as returned to a client of one listener.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PartitionLeadership {
    /// Leader, or `NONE` if the client cannot reach it.
    pub(crate) leader: BrokerId,
    /// Reason why the client cannot reach the leader.
    pub(crate) error: Option<ResponseError>,
    pub(crate) offline: Vec<BrokerId>,
}

impl Broker {
    /// Waits until the image can tell a client where to go. After an error, the client has to ask
    /// another node.
    pub(crate) async fn until_routable(&self) -> Result<(), &'static str> {
        if self.quorum.has_withdrawn() {
            // The image may still name this node as the leader.
            return Err("this node can't store metadata");
        }
        // After an empty list of brokers, librdkafka drops its bootstrap addresses too, and never
        // connects again.
        let mut images = self.quorum.watch();
        let has_broker = |image: &Arc<Image>| image.brokers().any(|broker| !broker.fenced);
        tokio::select! {
            biased;
            true = async { images.wait_for(has_broker).await.is_ok() } => Ok(()),
            () = async { self.runtime.clock.sleep(UNFENCING_WAIT).await } => Err("all brokers are fenced"),
        }
    }

    /// Returns the leader and offline replicas of a partition. A replica on this node is offline if
    /// its data directory is.
    pub(crate) fn leadership(
        &self,
        image: &Image,
        listener: &str,
        replica: TopicPartition,
        state: &Partition,
    ) -> PartitionLeadership {
        let is_offline = |id: BrokerId| {
            !image.is_alive(id) || (id == self.settings.node && self.partitions.is_offline(replica))
        };
        let error = match () {
            () if is_offline(state.leader) => Some(ResponseError::LeaderNotAvailable),
            () if of(image, listener, state.leader).is_none() => {
                Some(ResponseError::ListenerNotFound)
            }
            () => None,
        };
        let leader = if error.is_some() {
            BrokerId::NONE
        } else {
            state.leader
        };
        // A leader on a full disk still serves reads.
        let is_listed =
            |id: &BrokerId| is_offline(*id) || state.offline.contains(id) && *id != state.leader;
        PartitionLeadership {
            leader,
            error,
            offline: state.replicas.iter().copied().filter(is_listed).collect(),
        }
    }
}

/// Returns the current leader of a partition if one of `codes` means that the client used an
/// outdated one.
pub(crate) fn new_leader(
    image: &Image,
    topic: TopicId,
    index: i32,
    codes: &[i16],
) -> Option<(BrokerId, LeaderEpoch)> {
    let stale = [
        ResponseError::NotLeaderOrFollower.code(),
        ResponseError::FencedLeaderEpoch.code(),
    ];
    let state = image.topic(topic)?.partition(PartitionIndex(index))?;
    codes
        .iter()
        .any(|code| stale.contains(code))
        .then_some((state.leader, state.leader_epoch))
}

/// Returns the broker's address on that listener, even if the broker is fenced.
pub(crate) fn on<'a>(broker: &'a Registered, listener: &str) -> Option<Endpoint<'a>> {
    let found = broker
        .listeners
        .iter()
        .find(|known| known.name == listener)?;
    Some(Endpoint {
        broker: broker.id,
        host: &found.host,
        port: found.port,
        rack: broker.rack.as_deref(),
        fenced: broker.fenced,
    })
}
