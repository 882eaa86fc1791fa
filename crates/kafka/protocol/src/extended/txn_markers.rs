//! WriteTxnMarkers version 2: each marker has the transaction version of its transaction
//! (KIP-1228).

use super::{
    get_array, get_bool, get_structs, put_bool, put_count, put_no_tags, put_structs, size_of,
    skip_tags, upstream, wrapper,
};
use anyhow::Result;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable};

/// First version with transaction versions.
const TRANSACTION_VERSION_SINCE: i16 = 2;
/// Codec version for the topics of a marker, which have not changed since.
const NESTED_VERSION: i16 = 1;

/// WriteTxnMarkers request with the fields of version 2.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct WriteTxnMarkersRequest {
    /// Fields of earlier versions.
    pub message: upstream::WriteTxnMarkersRequest,
    /// Transaction version of each marker, by index. Missing entries are 0.
    pub transaction_versions: Vec<i8>,
}

wrapper!(WriteTxnMarkersRequest, 2);

impl Decodable for WriteTxnMarkersRequest {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < TRANSACTION_VERSION_SINCE {
            return upstream::WriteTxnMarkersRequest::decode(buf, version).map(Self::from);
        }
        let markers = get_array(buf, |buf| {
            let marker = WritableTxnMarker::default()
                .with_producer_id(buf.try_get_i64()?.into())
                .with_producer_epoch(buf.try_get_i16()?)
                .with_transaction_result(get_bool(buf)?)
                .with_topics(get_structs(buf, NESTED_VERSION)?)
                .with_coordinator_epoch(buf.try_get_i32()?);
            let transaction_version = buf.try_get_i8()?;
            skip_tags(buf)?;
            Ok((marker, transaction_version))
        })?;
        skip_tags(buf)?;
        let (markers, transaction_versions) = markers.unwrap_or_default().into_iter().unzip();
        let message = upstream::WriteTxnMarkersRequest::default().with_markers(markers);
        Ok(Self {
            message,
            transaction_versions,
        })
    }
}

impl Encodable for WriteTxnMarkersRequest {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < TRANSACTION_VERSION_SINCE {
            return self.message.encode(buf, version);
        }
        put_count(buf, Some(self.markers.len()))?;
        let versions = self
            .transaction_versions
            .iter()
            .copied()
            .chain(std::iter::repeat(0));
        for (marker, transaction_version) in self.markers.iter().zip(versions) {
            buf.put_i64(marker.producer_id.0);
            buf.put_i16(marker.producer_epoch);
            put_bool(buf, marker.transaction_result);
            put_structs(buf, &marker.topics, NESTED_VERSION)?;
            buf.put_i32(marker.coordinator_epoch);
            buf.put_i8(transaction_version);
            put_no_tags(buf);
        }
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}
