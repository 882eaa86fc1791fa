//! The `range` assignor: for each topic, the sorted members get ranges of partitions. Static
//! members come first, sorted by instance id, so that they keep their partitions over restarts.
//! Topics with the same subscribers and size are split alike, so that they can be joined.

use super::{GroupSpec, assign_partition};
use crate::consumer::member::Partitions;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) fn assign(spec: &GroupSpec<'_>, assigned: &mut BTreeMap<Arc<str>, Partitions>) {
    for (topic, partitions) in spec.topics {
        let mut members: Vec<_> = spec
            .members
            .iter()
            .filter(|(_, member)| member.topics.contains(topic))
            .collect();
        members.sort_by_key(|(id, member)| {
            (
                member.instance.is_none(),
                member.instance.as_deref(),
                (*id).clone(),
            )
        });
        let Ok(count) = i32::try_from(members.len()) else {
            continue;
        };
        if count == 0 {
            continue;
        }
        let each = partitions / count;
        let more = partitions % count;
        let mut next = 0;
        for (index, (member, _)) in (0..count).zip(members) {
            let size = each + i32::from(index < more);
            (next..next + size)
                .for_each(|partition| assign_partition(assigned, member, (*topic, partition)));
            next += size;
        }
    }
}
