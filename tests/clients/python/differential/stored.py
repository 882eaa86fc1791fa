"""Decodes fetched batches into records. This ignores batch fields that depend on the clock of a broker."""

from batch import CODECS
from wire import Reader

HEADER_BYTES, CONTROL = 61, 0x20


def batches(content):
    """Yields the next offset and the records of each batch."""
    reader = Reader(content)
    while len(reader.content) - reader.at >= HEADER_BYTES:
        base, length = reader.fixed("q"), reader.fixed("i")
        inner = Reader(reader.take(length))
        inner.take(9)
        attributes, last, first_time = inner.fixed("h"), inner.fixed("i"), inner.fixed("q")
        inner.take(22)
        count, records = inner.fixed("i"), inner.content[inner.at :]
        codec = CODECS.get(attributes & 7)
        inner = Reader(codec[1](records) if codec else records)
        yield base + last + 1, [one(inner, base, first_time, attributes & CONTROL) for _ in range(count)]


def one(reader, base, first_time, is_marker):
    """Decodes a record. The timestamp of a marker is omitted, since it depends on the broker."""
    signed(reader)
    reader.take(1)
    at, offset = first_time + signed(reader), base + signed(reader)
    key, value = sized(reader), sized(reader)
    # Markers have no headers.
    signed(reader)
    return (offset, "marker", key) if is_marker else (offset, at, key, value)


def signed(reader):
    number = reader.uvarint()
    return number >> 1 ^ -(number & 1)


def sized(reader):
    length = signed(reader)
    return None if length < 0 else bytes(reader.take(length))
