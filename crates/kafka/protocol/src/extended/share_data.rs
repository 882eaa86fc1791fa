//! ShareFetch and ShareAcknowledge version 2: acquire mode (KIP-1206) and lock renewal (KIP-1222).

use super::{
    get_bool, get_nullable_string, get_structs, put_bool, put_no_tags, put_string, put_structs,
    size_of, skip_tags, upstream, wrapper,
};
use anyhow::Result;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable};

/// First version with the new fields.
const RENEWAL_SINCE: i16 = 2;
/// Codec version for the nested structs, which are the same in later versions.
const NESTED_VERSION: i16 = 1;

/// ShareFetch request with the fields of version 2.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ShareFetchRequest {
    /// Fields of earlier versions.
    pub message: upstream::ShareFetchRequest,
    /// Acquire mode: 0 acquires whole batches, 1 acquires at most the requested number of records.
    pub share_acquire_mode: i8,
    /// Set if the request renews acquisition locks.
    pub is_renew_ack: bool,
}

wrapper!(ShareFetchRequest, 2);

impl Decodable for ShareFetchRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWAL_SINCE {
            return upstream::ShareFetchRequest::decode(buf, version).map(Self::from);
        }
        let message = upstream::ShareFetchRequest::default()
            .with_group_id(get_nullable_string(buf)?.map(Into::into))
            .with_member_id(get_nullable_string(buf)?)
            .with_share_session_epoch(buf.try_get_i32()?)
            .with_max_wait_ms(buf.try_get_i32()?)
            .with_min_bytes(buf.try_get_i32()?)
            .with_max_bytes(buf.try_get_i32()?)
            .with_max_records(buf.try_get_i32()?)
            .with_batch_size(buf.try_get_i32()?);
        let share_acquire_mode = buf.try_get_i8()?;
        let is_renew_ack = get_bool(buf)?;
        let message = message
            .with_topics(get_structs(buf, NESTED_VERSION)?)
            .with_forgotten_topics_data(get_structs(buf, NESTED_VERSION)?);
        skip_tags(buf)?;
        Ok(Self {
            message,
            share_acquire_mode,
            is_renew_ack,
        })
    }
}

impl Encodable for ShareFetchRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < RENEWAL_SINCE {
            return self.message.encode(buf, version);
        }
        put_string(buf, self.group_id.as_ref().map(|group| &group.0))?;
        put_string(buf, self.member_id.as_ref())?;
        buf.put_i32(self.share_session_epoch);
        buf.put_i32(self.max_wait_ms);
        buf.put_i32(self.min_bytes);
        buf.put_i32(self.max_bytes);
        buf.put_i32(self.max_records);
        buf.put_i32(self.batch_size);
        buf.put_i8(self.share_acquire_mode);
        put_bool(buf, self.is_renew_ack);
        put_structs(buf, &self.topics, NESTED_VERSION)?;
        put_structs(buf, &self.forgotten_topics_data, NESTED_VERSION)?;
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}

/// ShareAcknowledge request with the fields of version 2.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ShareAcknowledgeRequest {
    /// Fields of earlier versions.
    pub message: upstream::ShareAcknowledgeRequest,
    /// Set if the request renews acquisition locks.
    pub is_renew_ack: bool,
}

wrapper!(ShareAcknowledgeRequest, 2);

impl Decodable for ShareAcknowledgeRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWAL_SINCE {
            return upstream::ShareAcknowledgeRequest::decode(buf, version).map(Self::from);
        }
        let message = upstream::ShareAcknowledgeRequest::default()
            .with_group_id(get_nullable_string(buf)?.map(Into::into))
            .with_member_id(get_nullable_string(buf)?)
            .with_share_session_epoch(buf.try_get_i32()?);
        let is_renew_ack = get_bool(buf)?;
        let message = message.with_topics(get_structs(buf, NESTED_VERSION)?);
        skip_tags(buf)?;
        Ok(Self {
            message,
            is_renew_ack,
        })
    }
}

impl Encodable for ShareAcknowledgeRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < RENEWAL_SINCE {
            return self.message.encode(buf, version);
        }
        put_string(buf, self.group_id.as_ref().map(|group| &group.0))?;
        put_string(buf, self.member_id.as_ref())?;
        buf.put_i32(self.share_session_epoch);
        put_bool(buf, self.is_renew_ack);
        put_structs(buf, &self.topics, NESTED_VERSION)?;
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}

/// ShareAcknowledge response with the fields of version 2.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ShareAcknowledgeResponse {
    /// Fields of earlier versions.
    pub message: upstream::ShareAcknowledgeResponse,
    /// Duration of an acquisition lock.
    pub acquisition_lock_timeout_ms: i32,
}

wrapper!(ShareAcknowledgeResponse, 2);

impl Decodable for ShareAcknowledgeResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < RENEWAL_SINCE {
            return upstream::ShareAcknowledgeResponse::decode(buf, version).map(Self::from);
        }
        let message = upstream::ShareAcknowledgeResponse::default()
            .with_throttle_time_ms(buf.try_get_i32()?)
            .with_error_code(buf.try_get_i16()?)
            .with_error_message(get_nullable_string(buf)?);
        let acquisition_lock_timeout_ms = buf.try_get_i32()?;
        let message = message
            .with_responses(get_structs(buf, NESTED_VERSION)?)
            .with_node_endpoints(get_structs(buf, NESTED_VERSION)?);
        skip_tags(buf)?;
        Ok(Self {
            message,
            acquisition_lock_timeout_ms,
        })
    }
}

impl Encodable for ShareAcknowledgeResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < RENEWAL_SINCE {
            return self.message.encode(buf, version);
        }
        buf.put_i32(self.throttle_time_ms);
        buf.put_i16(self.error_code);
        put_string(buf, self.error_message.as_ref())?;
        buf.put_i32(self.acquisition_lock_timeout_ms);
        put_structs(buf, &self.responses, NESTED_VERSION)?;
        put_structs(buf, &self.node_endpoints, NESTED_VERSION)?;
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}
