"""Encodes record batches by hand, so that both brokers get the same bytes."""

import struct
import time

from kafka import codec
from wire import uvarint

# Current time in milliseconds, for records that must be recent: brokers forget producers whose records are old.
NOW = int(time.time() * 1000)
POLYNOMIAL = 0x82F63B78
TABLE = []
for byte in range(256):
    for _ in range(8):
        byte = byte >> 1 ^ (POLYNOMIAL if byte & 1 else 0)
    TABLE.append(byte)
# Codecs by the last three bits of the batch attributes.
CODECS = {
    1: (codec.gzip_encode, codec.gzip_decode), 2: (codec.snappy_encode, codec.snappy_decode),
    3: (codec.lz4_encode, codec.lz4_decode), 4: (codec.zstd_encode, codec.zstd_decode),
}  # fmt: skip


def crc32c(content):
    crc = 0xFFFFFFFF
    for byte in content:
        crc = crc >> 8 ^ TABLE[(crc ^ byte) & 255]
    return crc ^ 0xFFFFFFFF


def varint(number):
    return uvarint((number << 1) ^ (number >> 63))


def sized(content):
    """Encodes bytes with their length, which is -1 for null."""
    return varint(-1) if content is None else varint(len(content)) + content


def record(place, time, value, key=None, headers=b"\0"):
    """Encodes a record with offset delta `place` and timestamp delta `time`. `headers` are encoded, with their count.
    """
    content = b"\0" + varint(time) + varint(place) + sized(key) + sized(value) + headers
    return varint(len(content)) + content


def batch(values, timestamp, step=10, key=None, headers=b"\0", **header):
    """Encodes a batch of these values, `step` milliseconds apart, all with the same key and headers."""
    records = b"".join(record(place, place * step, value, key, headers) for place, value in enumerate(values))
    return with_header(records, len(values), (timestamp, timestamp + max(len(values) - 1, 0) * step), **header)


def with_header(records, count, times, attributes=0, producer=(-1, -1, -1), magic=2, wrong_crc=False, last=None):
    """Adds a batch header to encoded records. `times` are the first and the maximum timestamp. `producer` is the
    producer id, epoch and base sequence. `last` overrides the last offset delta with a wrong value.
    """
    if attributes & 7 in CODECS:
        records = CODECS[attributes & 7][0](records)
    rest = struct.pack(">hiqqqhii", attributes, count - 1 if last is None else last, *times, *producer, count) + records
    crc = crc32c(rest) ^ (1 if wrong_crc else 0)
    return struct.pack(">qiibI", 0, len(rest) + 9, 0, magic, crc) + rest
