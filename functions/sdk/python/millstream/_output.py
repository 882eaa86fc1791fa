"""Output of a function, and its packed form."""

import struct
from array import array
from collections.abc import Iterable, Mapping
from datetime import datetime
from itertools import accumulate
from operator import itemgetter
from typing import NamedTuple

from ._host import context
from ._json import dumps

_HEADER = struct.Struct("<4sHH6I")
# Bits for the parts that a row inherits from its input.
_KEY, _VALUE, _HEADERS, _TIMESTAMP = 1, 2, 4, 8
# The bit of a row whose first header is the name of its topic.
_NAMED = 16


class _Parts(NamedTuple):
    """A row without its value."""

    topic: int = 0
    inherits: int = _KEY | _HEADERS | _TIMESTAMP
    timestamp: int = 0
    key: bytes | None = b""
    headers: Iterable = ()


_NEW_VALUE = _Parts()
_KEPT = _Parts(inherits=_KEY | _VALUE | _HEADERS | _TIMESTAMP)


class Output:
    """Output of one record. Each call writes one record; without a call, the input is dropped.

    Each method takes the keyword arguments `topic` (a name; the first output by default), `key`,
    `headers` (a dict or pairs) and `timestamp`. The last three default to those of the input.
    """

    __slots__ = ("_rows", "_input")

    def __init__(self, rows, index):
        self._rows = rows
        self._input = index

    def keep(self, **parts) -> None:
        """Writes the input's value."""
        self._rows.append((self._input, b"", _with(_KEPT, **parts) if parts else _KEPT))

    def value(self, value: str | bytes | None, **parts) -> None:
        """Writes text, bytes or a tombstone."""
        parts = _with(_NEW_VALUE, **parts) if parts else _NEW_VALUE
        self._rows.append((self._input, content(value), parts))

    def json(self, value, **parts) -> None:
        """Writes plain data or a dataclass as JSON."""
        parts = _with(_NEW_VALUE, **parts) if parts else _NEW_VALUE
        self._rows.append((self._input, dumps(value), parts))


def content(value):
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if value is not None:
        raise TypeError(f"expected str, bytes or None, got {type(value).__name__}")
    return None


def milliseconds(time):
    if isinstance(time, datetime):
        time = round(time.timestamp() * 1000)
    if not isinstance(time, int) or not 0 <= time < 1 << 63:
        raise ValueError(f"the time is {time!r}; expected a datetime or milliseconds since 1970")
    return time


def pack(batch, rows, failures):
    """Returns the packed output. `failures` maps inputs to messages."""
    if failures:
        rows = [row for row in rows if row[0] not in failures]
    rows.sort(key=itemgetter(0))
    inputs, values, parts = zip(*rows) if rows else ((), (), ())
    kept = ()
    if parts.count(_KEPT) == len(parts) == len(set(inputs)):
        kept, inputs, values, parts = inputs, (), (), ()
    is_plain = parts.count(_NEW_VALUE) == len(parts)
    topics, inherits, timestamps, keys, header_lists = [()] * 5 if is_plain else zip(*parts)
    headers = [header for own in header_lists for header in own]
    failed = sorted(failures)
    changed = list(batch.changed)
    states, timers, expiries = zip(*[batch.states[at] for at in changed]) if changed else [()] * 3
    sections = [
        _bitmap(kept, batch.length),
        b"",
        _bitmap(failed, batch.length),
        *_column([failures[at].encode(errors="replace") for at in failed]),
        array("I", inputs),
        array("H", topics),
        array("B", inherits),
        array("q", timestamps),
        *_nullable_column(keys),
        *_nullable_column(values),
        array("I", accumulate(map(len, header_lists))),
        *_column([name for name, _ in headers]),
        *_nullable_column([value for _, value in headers]),
        array("I", [index for pair in batch.changed.items() for index in pair]),
        *_nullable_column(states),
        array("q", timers),
        array("q", expiries),
    ]
    counts = (batch.length, len(inputs), len(headers), len(failed), 0, len(changed))
    return _join(_HEADER.pack(b"MSOB", 2, len(sections), *counts), sections)


def _with(base, *, topic=..., key=..., headers=..., timestamp=...):
    own = {}
    inherits = base.inherits
    if key is not ...:
        own["key"] = content(key)
        inherits ^= _KEY
    if headers is not ...:
        pairs = headers.items() if isinstance(headers, Mapping) else headers
        own["headers"] = [(name.encode(), content(value)) for name, value in pairs]
        inherits ^= _HEADERS
    if timestamp is not ...:
        own["timestamp"] = milliseconds(timestamp)
        inherits ^= _TIMESTAMP
    if topic is not ...:
        own["topic"] = _output_of(topic)
        if context.outputs[own["topic"]] != topic:
            own["headers"] = [(topic.encode(), None), *own.get("headers", ())]
            inherits |= _NAMED
    return _Parts(inherits=inherits, **own)


def _output_of(topic):
    """Returns the index of the output with this name, or of the first that is a prefix of it."""
    if topic in context.outputs:
        return context.outputs.index(topic)
    for index, output in enumerate(context.outputs):
        if output.endswith("*") and isinstance(topic, str) and topic.startswith(output[:-1]):
            return index
    raise LookupError(
        f'the function has no output "{topic}", only {context.outputs}; deploy it with --to {topic},'
        " or with a prefix of that name, as in --to 'events.*'"
    )


def _bitmap(indexes, length):
    bits = bytearray((length + 7) // 8 if indexes else 0)
    for index in indexes:
        bits[index >> 3] |= 1 << (index & 7)
    return bits


def _column(items):
    return array("I", accumulate(map(len, items))), b"".join(items)


def _nullable_column(items):
    nulls = [at for at, item in enumerate(items) if item is None] if None in items else ()
    ends, data = _column([item or b"" for item in items] if nulls else items)
    return ends, _bitmap(nulls, len(items)), data


def _join(header, sections):
    table = array("I")
    pieces = [header, table]
    at = len(header) + 8 * len(sections)
    for section in sections:
        length = memoryview(section).nbytes
        padding = bytes(-length % 8)
        table.extend((at, length))
        pieces += (section, padding)
        at += length + len(padding)
    return b"".join(pieces)
