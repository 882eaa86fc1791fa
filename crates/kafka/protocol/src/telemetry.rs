//! Reads OpenTelemetry metrics from PushTelemetry requests: the values of gauges and sums, in
//! protobuf encoding.
//!
//! ```text
//! MetricsData     1 ResourceMetrics*            ResourceMetrics  2 ScopeMetrics*      ScopeMetrics  2 Metric*
//! Metric          1 name  5 Gauge  7 Sum        Gauge            1 NumberDataPoint*
//! Sum             1 NumberDataPoint*  2 aggregation temporality (1 delta, 2 cumulative)
//! NumberDataPoint 4 as_double  6 as_int  7 KeyValue*             KeyValue  1 key  2 AnyValue
//! AnyValue        1 string  2 bool  3 int  4 double
//! ```
//! (opentelemetry/proto/metrics/v1/metrics.proto; all other fields are skipped.)

/// Maximum number of values read from one push. A Kafka client sends a few hundred.
pub const POINTS_MAX: usize = 10_000;
/// Maximum length in bytes of a metric name with its attributes.
pub const NAME_BYTES_MAX: usize = 256;

/// Value of one metric.
#[derive(Debug, Clone, PartialEq)]
pub struct Point {
    /// Metric name with its attributes: `name{key=value,key=value}`.
    pub name: String,
    /// Always finite.
    pub value: f64,
    /// Set if the value is the change since the last push.
    pub is_delta: bool,
}

/// The bytes are not valid OpenTelemetry metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the push is not OpenTelemetry's MetricsData at byte {at} from its end")]
pub struct MalformedMetrics {
    at: usize,
}

/// Reads the values of a push, at most [`POINTS_MAX`].
///
/// # Errors
/// Returns an error if the bytes are truncated or not protobuf.
pub fn points(bytes: &[u8]) -> Result<Vec<Point>, MalformedMetrics> {
    let mut points = Vec::new();
    for_each_field(bytes, |field| {
        let (1, Value::Bytes(resource)) = field else {
            return Ok(());
        };
        for_each_field(resource, |field| {
            let (2, Value::Bytes(scope)) = field else {
                return Ok(());
            };
            for_each_field(scope, |field| match field {
                (2, Value::Bytes(bytes)) => metric(bytes, &mut points),
                _ => Ok(()),
            })
        })
    })?;
    Ok(points)
}

fn metric(bytes: &[u8], points: &mut Vec<Point>) -> Result<(), MalformedMetrics> {
    const DELTA: u64 = 1;
    let mut name = "";
    let mut data = &[][..];
    let mut is_delta = false;
    for_each_field(bytes, |field| {
        match field {
            (1, Value::Bytes(text)) => {
                name = std::str::from_utf8(text).map_err(|_| MalformedMetrics { at: text.len() })?
            }
            (5 | 7, Value::Bytes(numbers)) => data = numbers,
            _ => {}
        }
        Ok(())
    })?;
    for_each_field(data, |field| {
        if let (2, Value::Number(temporality)) = field {
            is_delta = temporality == DELTA;
        }
        Ok(())
    })?;
    for_each_field(data, |field| {
        let (1, Value::Bytes(point)) = field else {
            return Ok(());
        };
        if points.len() < POINTS_MAX {
            points.extend(number_point(name, point, is_delta)?);
        }
        Ok(())
    })
}

fn number_point(
    name: &str,
    bytes: &[u8],
    is_delta: bool,
) -> Result<Option<Point>, MalformedMetrics> {
    let mut value = None;
    let mut attributes = Vec::new();
    for_each_field(bytes, |field| {
        match field {
            (4, Value::Fixed64(bits)) => value = Some(f64::from_bits(bits)),
            #[expect(clippy::cast_precision_loss, reason = "metrics are told as doubles")]
            (6, Value::Fixed64(bits)) => value = Some(bits.cast_signed() as f64),
            (7, Value::Bytes(pair)) => attributes.extend(attribute(pair)?),
            _ => {}
        }
        Ok(())
    })?;
    let Some(value) = value.filter(|value| value.is_finite()) else {
        return Ok(None);
    };
    attributes.sort_unstable();
    let mut name = if attributes.is_empty() {
        name.to_owned()
    } else {
        format!("{name}{{{}}}", attributes.join(","))
    };
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    Ok(Some(Point {
        name,
        value,
        is_delta,
    }))
}

fn attribute(bytes: &[u8]) -> Result<Option<String>, MalformedMetrics> {
    let mut key = String::new();
    let mut value = None;
    for_each_field(bytes, |field| {
        match field {
            (1, Value::Bytes(text)) => key = String::from_utf8_lossy(text).into_owned(),
            (2, Value::Bytes(any)) => for_each_field(any, |field| {
                value = Some(match field {
                    (1, Value::Bytes(text)) => String::from_utf8_lossy(text).into_owned(),
                    (2, Value::Number(number)) => (number != 0).to_string(),
                    (3, Value::Number(number)) => number.cast_signed().to_string(),
                    (4, Value::Fixed64(bits)) => f64::from_bits(bits).to_string(),
                    _ => return Ok(()),
                });
                Ok(())
            })?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(value.map(|value| format!("{key}={value}")))
}

/// Value of a field on the wire.
enum Value<'a> {
    Number(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

/// Calls `visit` with the number and value of every field of a message.
fn for_each_field<'a>(
    bytes: &'a [u8],
    mut visit: impl FnMut((u64, Value<'a>)) -> Result<(), MalformedMetrics>,
) -> Result<(), MalformedMetrics> {
    let mut rest = bytes;
    while !rest.is_empty() {
        let tag = varint(&mut rest)?;
        let value = match tag & 7 {
            0 => Value::Number(varint(&mut rest)?),
            1 => Value::Fixed64(u64::from_le_bytes(fixed(&mut rest)?)),
            2 => {
                let len = usize::try_from(varint(&mut rest)?).unwrap_or(usize::MAX);
                Value::Bytes(split(&mut rest, len)?)
            }
            5 => {
                let _: [u8; 4] = fixed(&mut rest)?;
                Value::Fixed32
            }
            _ => return Err(MalformedMetrics { at: rest.len() }),
        };
        visit((tag >> 3, value))?;
    }
    Ok(())
}

fn split<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], MalformedMetrics> {
    let (taken, left) = rest
        .split_at_checked(len)
        .ok_or(MalformedMetrics { at: rest.len() })?;
    *rest = left;
    Ok(taken)
}

fn fixed<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], MalformedMetrics> {
    let at = rest.len();
    split(rest, N)?
        .try_into()
        .map_err(|_| MalformedMetrics { at })
}

fn varint(rest: &mut &[u8]) -> Result<u64, MalformedMetrics> {
    const BYTES_MAX: u32 = 10;
    let mut value = 0_u64;
    for index in 0..BYTES_MAX {
        let [byte] = fixed(rest)?;
        value |= u64::from(byte & 0x7f).checked_shl(7 * index).unwrap_or(0);
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(MalformedMetrics { at: rest.len() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut bytes = vec![number << 3 | 2];
        let mut len = content.len();
        while len > 127 {
            bytes.push((len & 127) as u8 | 128);
            len >>= 7;
        }
        bytes.push(len as u8);
        [&bytes, content].concat()
    }

    /// Encodes a push with a single value.
    fn push(name: &str, value: f64, is_delta: bool, attribute: Option<(&str, &str)>) -> Vec<u8> {
        let pair = attribute.map(|(key, value)| {
            field(
                7,
                &[
                    field(1, key.as_bytes()),
                    field(2, &field(1, value.as_bytes())),
                ]
                .concat(),
            )
        });
        let number = [
            &[4 << 3 | 1][..],
            &value.to_le_bytes(),
            &pair.unwrap_or_default(),
        ]
        .concat();
        let data = if is_delta {
            field(7, &[field(1, &number), vec![2 << 3, 1]].concat())
        } else {
            field(5, &field(1, &number))
        };
        let metric = [field(1, name.as_bytes()), data].concat();
        field(1, &field(2, &field(2, &metric)))
    }

    #[test]
    fn gauges_and_sums_are_read_with_their_attributes() {
        let bytes = [
            push("a.b", 1.5, false, Some(("node.id", "1"))),
            push("c", 3.0, true, None),
        ]
        .concat();
        let expected = [
            Point {
                name: "a.b{node.id=1}".into(),
                value: 1.5,
                is_delta: false,
            },
            Point {
                name: "c".into(),
                value: 3.0,
                is_delta: true,
            },
        ];
        assert_eq!(points(&bytes).unwrap(), expected);
    }

    #[test]
    fn an_empty_push_has_no_values_and_a_broken_one_is_refused() {
        assert_eq!(points(&[]), Ok(vec![]));
        let whole = push("a", 1.0, false, None);
        for len in 1..whole.len() {
            assert!(points(&whole[..len]).is_err(), "cut at {len}");
        }
        assert!(points(&[0xff; 20]).is_err());
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = points(&bytes);
        }
    }
}
