//! Requests to groups of the consumer protocol.

use crate::Error;
use crate::consumer::assignor::Assignor;
use crate::consumer::member::{
    JOIN_EPOCH, LEAVE_EPOCH, MemberMetadata, Partitions, STATIC_LEAVE_EPOCH,
};
use crate::{GroupState, TopicFilter};
use std::collections::BTreeSet;

/// ConsumerGroupHeartbeat. `None` means unchanged since the member's last request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerHeartbeatRequest {
    pub group: String,
    /// Member id. In version 0 a new member has none and gets one from `random`.
    pub member: String,
    /// Member epoch; 0 to join, -1 to leave, -2 when a static member leaves temporarily.
    pub epoch: i32,
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub rack: Option<String>,
    /// Maximum time to revoke partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// Topics subscribed to by name.
    pub topics: Option<BTreeSet<String>>,
    /// Topic pattern; an empty one removes it (version 1 and later).
    pub regex: Option<String>,
    /// Requested server-side assignor.
    pub assignor: Option<String>,
    /// Partitions that the member owns.
    pub owned: Option<Partitions>,
    /// Client id of the request header.
    pub client_id: String,
    /// Client address in Kafka's format (`/127.0.0.1`).
    pub client_host: String,
    /// Set if members generate their own ids (version 1 and later).
    pub client_generates_id: bool,
    /// 128 random bits for a new member id.
    pub random: u128,
    /// Topics that patterns may match.
    pub visible: TopicFilter,
}

impl ConsumerHeartbeatRequest {
    /// Returns whether the request has all fields. The response then includes the assignment.
    pub(crate) const fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some()
            && (self.topics.is_some() || self.regex.is_some())
            && self.owned.is_some()
    }

    pub(crate) const fn leaves(&self) -> bool {
        matches!(self.epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH)
    }

    /// Checks that the fields are consistent.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let empty = |text: &Option<String>| text.as_ref().is_some_and(String::is_empty);
        let wrong = if self.group.is_empty() {
            Some("the group id is empty")
        } else if self.member.is_empty() && (self.client_generates_id || self.epoch != JOIN_EPOCH) {
            Some("the member id is empty")
        } else if empty(&self.instance) || empty(&self.rack) {
            Some("the instance id or the rack is empty: omit it or set a value")
        } else {
            self.epoch_violation()
        };
        if let Some(why) = wrong {
            return Err(Error::InvalidRequest {
                group: self.group.clone(),
                why,
            });
        }
        match self.assignor.as_deref() {
            Some(name) if Assignor::of_name(name).is_none() => Err(Error::UnsupportedAssignor {
                group: self.group.clone(),
                assignor: name.to_owned(),
            }),
            _ => Ok(()),
        }
    }

    fn epoch_violation(&self) -> Option<&'static str> {
        match self.epoch {
            JOIN_EPOCH if self.rebalance_timeout_ms.is_none() => {
                Some("a joining member must set its rebalance timeout")
            }
            JOIN_EPOCH if self.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
                Some("a joining member must send an empty list of partitions")
            }
            JOIN_EPOCH if self.topics.is_none() && self.regex.is_none() => Some(
                "a joining member must subscribe to topics by a list of names, which may be empty, or by a pattern",
            ),
            STATIC_LEAVE_EPOCH if self.instance.is_none() => {
                Some("only a static member leaves with epoch -2")
            }
            epoch if epoch < STATIC_LEAVE_EPOCH => Some("the member epoch is below -2"),
            _ => None,
        }
    }

    /// Member data after this request.
    pub(crate) fn updated(&self, before: &MemberMetadata) -> MemberMetadata {
        let or = |new: &Option<String>, old: &Option<String>| new.clone().or_else(|| old.clone());
        MemberMetadata {
            instance: or(&self.instance, &before.instance),
            rack: or(&self.rack, &before.rack),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            topics: self.topics.clone().unwrap_or_else(|| before.topics.clone()),
            regex: or(&self.regex, &before.regex),
            rebalance_timeout_ms: self
                .rebalance_timeout_ms
                .unwrap_or(before.rebalance_timeout_ms),
            assignor: or(&self.assignor, &before.assignor),
            classic: None,
        }
    }
}

/// Response to a successful heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatResponse {
    pub member: String,
    pub epoch: i32,
    /// Interval until the next heartbeat.
    pub interval_ms: i32,
    /// Assigned partitions, if the response includes them.
    pub assignment: Option<Partitions>,
}

/// One member of a described group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumer {
    pub member: String,
    pub metadata: MemberMetadata,
    pub epoch: i32,
    /// Current assignment.
    pub assignment: Partitions,
    /// Target assignment.
    pub target: Partitions,
}

/// Response to ConsumerGroupDescribe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerDescription {
    pub group: String,
    pub state: GroupState,
    /// Group epoch.
    pub epoch: i32,
    /// Epoch of the target assignment.
    pub target_epoch: i32,
    pub assignor: &'static str,
    /// Members, sorted by id.
    pub members: Vec<DescribedConsumer>,
}
