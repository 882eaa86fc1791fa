//! DescribeLogDirs version 5: reports whether a log directory is cordoned (KIP-1066).

use super::{
    get_array, get_bool, get_string, get_structs, put_bool, put_count, put_no_tags, put_string,
    put_structs, size_of, skip_tags, upstream, wrapper,
};
use anyhow::Result;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable};

/// First version with the cordoned flag.
const CORDONED_SINCE: i16 = 5;
/// Codec version for the topics of a log directory, which have not changed since.
const NESTED_VERSION: i16 = 4;

/// DescribeLogDirs response with the fields of version 5.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct DescribeLogDirsResponse {
    /// Fields of earlier versions.
    pub message: upstream::DescribeLogDirsResponse,
    /// Cordoned flag of each log directory, by index. Missing entries are not cordoned.
    pub cordoned: Vec<bool>,
}

wrapper!(DescribeLogDirsResponse, 5);

impl Decodable for DescribeLogDirsResponse {
    fn decode<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self> {
        if version < CORDONED_SINCE {
            return upstream::DescribeLogDirsResponse::decode(buf, version).map(Self::from);
        }
        let message = upstream::DescribeLogDirsResponse::default()
            .with_throttle_time_ms(buf.try_get_i32()?)
            .with_error_code(buf.try_get_i16()?);
        let results = get_array(buf, |buf| {
            let result = DescribeLogDirsResult::default()
                .with_error_code(buf.try_get_i16()?)
                .with_log_dir(get_string(buf)?)
                .with_topics(get_structs(buf, NESTED_VERSION)?)
                .with_total_bytes(buf.try_get_i64()?)
                .with_usable_bytes(buf.try_get_i64()?);
            let is_cordoned = get_bool(buf)?;
            skip_tags(buf)?;
            Ok((result, is_cordoned))
        })?;
        skip_tags(buf)?;
        let (results, cordoned) = results.unwrap_or_default().into_iter().unzip();
        Ok(Self {
            message: message.with_results(results),
            cordoned,
        })
    }
}

impl Encodable for DescribeLogDirsResponse {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, version: i16) -> Result<()> {
        if version < CORDONED_SINCE {
            return self.message.encode(buf, version);
        }
        buf.put_i32(self.throttle_time_ms);
        buf.put_i16(self.error_code);
        put_count(buf, Some(self.results.len()))?;
        let cordoned = self
            .cordoned
            .iter()
            .copied()
            .chain(std::iter::repeat(false));
        for (result, is_cordoned) in self.results.iter().zip(cordoned) {
            buf.put_i16(result.error_code);
            put_string(buf, Some(&result.log_dir))?;
            put_structs(buf, &result.topics, NESTED_VERSION)?;
            buf.put_i64(result.total_bytes);
            buf.put_i64(result.usable_bytes);
            put_bool(buf, is_cordoned);
            put_no_tags(buf);
        }
        put_no_tags(buf);
        Ok(())
    }

    fn compute_size(&self, version: i16) -> Result<usize> {
        size_of(|buf| self.encode(buf, version))
    }
}
