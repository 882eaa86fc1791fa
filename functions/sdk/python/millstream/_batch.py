"""Input of a function: a packed batch. `transform.wit` describes the format."""

import struct
from functools import cached_property
from itertools import chain
from typing import Any

from ._host import context
from ._json import loads
from ._state import State

NO_STATE = 0xFFFFFFFF
_EVENT_TIME = 16
_DEADLINES = 64
_HEADER = struct.Struct("<8xI4xI4xi20x")
_SECTIONS = struct.Struct("<56I")


class Batch:
    """Records of one call."""

    def __init__(self, data):
        self._data = memoryview(data)
        self._sections = _SECTIONS.unpack_from(data, _HEADER.size)
        self.length, flags, self.partition = _HEADER.unpack_from(data)
        self.is_event_time = bool(flags & _EVENT_TIME)
        self.offsets = self._section(0, "q")
        self.timestamps = self._section(1, "q")
        self.values = self._column(5, 7, nulls=6)
        self.header_ends = self._section(8, "I")
        self.topic = str(self._section(14), "utf-8")
        self.source = str(self._section(15), "utf-8")
        self.kinds = self._section(16) or bytes(self.length)
        self.state_indexes = self._section(17, "I") or [NO_STATE] * self.length
        values = self._column(20, 22, nulls=21)
        #: Value, timer and expiry of each state.
        self.states = list(zip(values, self._section(23, "q"), self._section(24, "q")))
        self.times = self._section(25, "q")
        self.watermarks = self._section(26, "q")
        self.partitions = self._section(27, "i")
        #: Indexes of the changed states, each with the last record that has changed it.
        self.changed = {}
        #: Set once a state has a timer or an expiry.
        self.has_deadlines = bool(flags & _DEADLINES)
        #: Indexes of the states whose remaining records are left out.
        self._waiting = set()

    def must_wait(self, index):
        """Returns whether the host must first apply a timer or an expiry of the record's state.

        It then passes the record again.
        """
        state = self.state_indexes[index]
        if state == NO_STATE or self.kinds[index]:
            return False
        _, timer, expiry = self.states[state]
        if 0 <= timer <= self.times[index] or 0 <= expiry <= self.times[index]:
            self._waiting.add(state)
        return state in self._waiting

    @cached_property
    def keys(self):
        return self._column(2, 4, nulls=3)

    @cached_property
    def state_keys(self):
        return self._column(18, 19)

    @cached_property
    def headers(self):
        return list(zip(map(bytes.decode, self._column(9, 10)), self._column(11, 13, nulls=12)))

    def _section(self, index, item="B"):
        at, length = self._sections[2 * index : 2 * index + 2]
        return self._data[at : at + length].cast(item)

    def _column(self, ends, data, nulls=None):
        ends = self._section(ends, "I").tolist()
        data = bytes(self._section(data))
        items = [data[start:end] for start, end in zip(chain([0], ends), ends)]
        if nulls is not None and any(bits := self._section(nulls)):
            return [None if bits[at >> 3] >> (at & 7) & 1 else item for at, item in enumerate(items)]
        return items


class Record:
    """An input record. A due timer is a record with a key and its state, but no value."""

    __slots__ = ("_batch", "_index", "_state")

    def __init__(self, batch, index):
        self._batch = batch
        self._index = index
        self._state = None

    def json(self) -> Any:
        """Parses the value as JSON."""
        value = self._batch.values[self._index]
        if value is None:
            raise ValueError("the record has no value")
        return loads(value, "the value")

    def text(self) -> str:
        """Decodes the value as UTF-8."""
        if self.value is None:
            raise ValueError("the record has no value")
        return self.value.decode()

    @property
    def key(self) -> bytes | None:
        return self._batch.keys[self._index]

    @property
    def value(self) -> bytes | None:
        """The value, or None for a tombstone."""
        return self._batch.values[self._index]

    @property
    def headers(self) -> list[tuple[str, bytes | None]]:
        """The headers in order. Names may be repeated."""
        ends = self._batch.header_ends
        if not ends:
            return []
        start = ends[self._index - 1] if self._index else 0
        return self._batch.headers[start : ends[self._index]]

    @property
    def timestamp(self) -> int:
        """Milliseconds since the Unix epoch. For a timer, the time for which it was set."""
        return self._batch.timestamps[self._index]

    @property
    def topic(self) -> str:
        """The input topic. Empty for timers and rows of SQL."""
        return self._batch.topic

    @property
    def partition(self) -> int:
        partitions = self._batch.partitions
        return partitions[self._index] if partitions else self._batch.partition

    @property
    def offset(self) -> int:
        return self._batch.offsets[self._index]

    @property
    def watermark(self) -> int | None:
        """The watermark of event time in milliseconds."""
        watermarks = self._batch.watermarks
        return watermarks[self._index] if watermarks and watermarks[self._index] >= 0 else None

    @property
    def idempotency_key(self) -> str | None:
        """Text that is the same each time this record is processed, if it is from a topic."""
        partition = f"{self.partition}-" if self._batch.partitions else ""
        return f"{self._batch.source}-{partition}{self.offset}" if self._batch.source else None

    @property
    def state(self) -> State:
        """The state of the record's key."""
        if self._state is None:
            index = self._batch.state_indexes[self._index]
            if index == NO_STATE:
                raise LookupError(
                    "the record is a tombstone, which has no field for --key-by and so no state: check for a null value first"
                    if context.state
                    else "the function has no state here; deploy it with --state"
                )
            self._state = State(self._batch, self._index, index)
        return self._state
