//! OffsetCommit and OffsetFetch version 10: topics are identified by id (KIP-848).

use super::{
    get_array, get_bool, get_nullable_string, get_string, get_structs, get_uuid, put_bool,
    put_count, put_no_tags, put_string, put_structs, put_uuid, size_of, skip_tags, upstream,
    wrapper,
};
use anyhow::Result;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable};
use uuid::Uuid;

/// First version with topic ids.
const TOPIC_IDS_SINCE: i16 = 10;
/// Codec version for the partitions of a commit, which have not changed since.
const NESTED_VERSION: i16 = 9;

/// OffsetCommit request with the topic ids of version 10.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OffsetCommitRequest {
    /// Fields of earlier versions. Since version 10 the topics have no names.
    pub message: upstream::OffsetCommitRequest,
    /// Topic ids by topic index, empty before version 10.
    pub topic_ids: Vec<Uuid>,
}

wrapper!(OffsetCommitRequest, 10);

impl Decodable for OffsetCommitRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < TOPIC_IDS_SINCE {
            return upstream::OffsetCommitRequest::decode(buf, version).map(Self::from);
        }
        let message = upstream::OffsetCommitRequest::default()
            .with_group_id(get_string(buf)?.into())
            .with_generation_id_or_member_epoch(buf.try_get_i32()?)
            .with_member_id(get_string(buf)?)
            .with_group_instance_id(get_nullable_string(buf)?);
        let topics = get_array(buf, |buf| {
            let id = get_uuid(buf)?;
            let partitions = get_structs(buf, NESTED_VERSION)?;
            skip_tags(buf)?;
            Ok((
                OffsetCommitRequestTopic::default().with_partitions(partitions),
                id,
            ))
        })?;
        skip_tags(buf)?;
        let (topics, topic_ids) = topics.unwrap_or_default().into_iter().unzip();
        Ok(Self {
            message: message.with_topics(topics),
            topic_ids,
        })
    }
}

impl Encodable for OffsetCommitRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < TOPIC_IDS_SINCE {
            return self.message.encode(buf, version);
        }
        put_string(buf, Some(&self.group_id))?;
        buf.put_i32(self.generation_id_or_member_epoch);
        put_string(buf, Some(&self.member_id))?;
        put_string(buf, self.group_instance_id.as_ref())?;
        put_count(buf, Some(self.topics.len()))?;
        let ids = self
            .topic_ids
            .iter()
            .copied()
            .chain(std::iter::repeat(Uuid::nil()));
        for (topic, id) in self.topics.iter().zip(ids) {
            put_uuid(buf, id);
            put_structs(buf, &topic.partitions, NESTED_VERSION)?;
            put_no_tags(buf);
        }
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}

/// OffsetFetch request with the topic ids of version 10.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OffsetFetchRequest {
    /// Fields of earlier versions. Since version 10 the topics have no names.
    pub message: upstream::OffsetFetchRequest,
    /// Topic ids by group and topic index, empty before version 10.
    pub topic_ids: Vec<Vec<Uuid>>,
}

wrapper!(OffsetFetchRequest, 10);

/// Reads a group and the ids of its topics.
fn get_group<B: ByteBuf>(buf: &mut B) -> Result<(OffsetFetchRequestGroup, Vec<Uuid>)> {
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(get_string(buf)?.into())
        .with_member_id(get_nullable_string(buf)?)
        .with_member_epoch(buf.try_get_i32()?);
    let topics = get_array(buf, |buf| {
        let id = get_uuid(buf)?;
        let partitions = get_array(buf, |buf| Ok(buf.try_get_i32()?))?.unwrap_or_default();
        skip_tags(buf)?;
        Ok((
            OffsetFetchRequestTopics::default().with_partition_indexes(partitions),
            id,
        ))
    })?;
    skip_tags(buf)?;
    let Some(topics) = topics else {
        return Ok((group.with_topics(None), Vec::new()));
    };
    let (topics, ids) = topics.into_iter().unzip();
    Ok((group.with_topics(Some(topics)), ids))
}

fn put_group<B: ByteBufMut>(
    buf: &mut B,
    group: &OffsetFetchRequestGroup,
    ids: &[Uuid],
) -> Result<()> {
    put_string(buf, Some(&group.group_id))?;
    put_string(buf, group.member_id.as_ref())?;
    buf.put_i32(group.member_epoch);
    put_count(buf, group.topics.as_ref().map(Vec::len))?;
    let ids = ids.iter().copied().chain(std::iter::repeat(Uuid::nil()));
    for (topic, id) in group.topics.iter().flatten().zip(ids) {
        put_uuid(buf, id);
        put_count(buf, Some(topic.partition_indexes.len()))?;
        topic
            .partition_indexes
            .iter()
            .for_each(|index| buf.put_i32(*index));
        put_no_tags(buf);
    }
    put_no_tags(buf);
    Ok(())
}

impl Decodable for OffsetFetchRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < TOPIC_IDS_SINCE {
            return upstream::OffsetFetchRequest::decode(buf, version).map(Self::from);
        }
        let groups = get_array(buf, get_group)?;
        let require_stable = get_bool(buf)?;
        skip_tags(buf)?;
        let (groups, topic_ids) = groups.unwrap_or_default().into_iter().unzip();
        let message = upstream::OffsetFetchRequest::default()
            .with_groups(groups)
            .with_require_stable(require_stable);
        Ok(Self { message, topic_ids })
    }
}

impl Encodable for OffsetFetchRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < TOPIC_IDS_SINCE {
            return self.message.encode(buf, version);
        }
        put_count(buf, Some(self.groups.len()))?;
        for (index, group) in self.groups.iter().enumerate() {
            put_group(
                buf,
                group,
                self.topic_ids.get(index).map_or(&[], Vec::as_slice),
            )?;
        }
        put_bool(buf, self.require_stable);
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}
