"""Keyed state. Each record works on a copy, which replaces that of the batch if it succeeds."""

from datetime import datetime, timedelta
from typing import Any

from ._json import check_storable, dumps, loads
from ._output import milliseconds

_NONE = -1
_MILLISECOND = timedelta(milliseconds=1)


class State:
    """State of one key: a JSON value, a timer and an expiry.

    A time is a `datetime`, or milliseconds since the Unix epoch. A duration counts from the
    record's timestamp with event time, and otherwise from the wall clock.
    """

    __slots__ = ("_batch", "_input", "_index", "_value", "_timer", "_expiry")

    def __init__(self, batch, record_index, index):
        self._batch = batch
        self._input = record_index
        self._index = index
        self._value, self._timer, self._expiry = batch.states[index]

    @property
    def key(self) -> str:
        return self._batch.state_keys[self._index].decode()

    @property
    def timer(self) -> int | None:
        """The time at which the timer is due."""
        return None if self._timer < 0 else self._timer

    def get(self, default=None) -> Any:
        """Returns a copy of the value, or `default` if the key has none."""
        return default if self._value is None else loads(self._value, "the state")

    def set(self, value) -> None:
        """Stores the value as JSON. Raises an error for anything that `get` could not return as it is."""
        check_storable(value)
        self._value = dumps(value)

    def delete(self) -> None:
        """Deletes the value, the timer and the expiry."""
        self._value = None
        self._timer = self._expiry = _NONE

    def set_timer(self, time: int | datetime) -> None:
        """Sets the key's timer, which replaces an earlier one."""
        self._timer = milliseconds(time)

    def set_timer_in(self, duration: timedelta) -> None:
        self.set_timer(self._after(duration))

    def clear_timer(self) -> None:
        self._timer = _NONE

    def expire_at(self, time: int | datetime) -> None:
        """Sets the time at which the node deletes the state."""
        self._expiry = milliseconds(time)

    def expire_in(self, duration: timedelta) -> None:
        self.expire_at(self._after(duration))

    def _after(self, duration):
        if not isinstance(duration, timedelta):
            raise TypeError(f"the duration is {duration!r}; expected a datetime.timedelta")
        batch = self._batch
        start = (batch.timestamps if batch.is_event_time else batch.times)[self._input]
        return start + duration // _MILLISECOND

    def _commit(self):
        state = (self._value, self._timer, self._expiry)
        if state != self._batch.states[self._index]:
            self._batch.states[self._index] = state
            self._batch.changed[self._index] = self._input
            if self._timer >= 0 or self._expiry >= 0:
                self._batch.has_deadlines = True
