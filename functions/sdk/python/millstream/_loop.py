"""Runs async functions on an `asyncio` event loop whose only I/O is the host's HTTP."""

import asyncio
from collections import deque

from . import _http
from ._batch import NO_STATE

# Maximum number of records in progress, which bounds the memory of their responses.
_RECORDS_MAX = 256


class Loop(asyncio.BaseEventLoop):
    """Sends the queued requests whenever no task can continue."""

    def __init__(self):
        super().__init__()
        self._selector = self
        self._requests = []

    def run_batch(self, batch, run):
        """Awaits `run(index)` for each record. Those with one key run one after the other."""
        sequences = {}
        for index, state in enumerate(batch.state_indexes):
            key = batch.keys[index] if state == NO_STATE else state
            sequences.setdefault(-1 - index if key is None else key, []).append(index)
        waiting = deque(sequences.values())

        async def work():
            while waiting:
                for index in waiting.popleft():
                    await run(index)

        tasks = [self.create_task(work()) for _ in range(min(len(waiting), _RECORDS_MAX))]
        # Tasks that the function has created and not awaited must not outlive the batch.
        while tasks:
            self.run_until_complete(asyncio.wait(tasks))
            for task in tasks:
                if not task.cancelled():
                    task.result()
            tasks = asyncio.all_tasks(self)

    def request(self, packed):
        future = self.create_future()
        self._requests.append((packed, future))
        return future

    def select(self, timeout):
        """The base class calls this with the seconds until its next callback, or None."""
        if timeout == 0:
            return ()
        if self._requests:
            requests, futures = zip(*self._requests)
            self._requests = []
            return zip(futures, _http.send(requests))
        if timeout is None:
            raise RuntimeError("the function waits for something that never comes")
        return ()

    def _process_events(self, events):
        for future, response in events:
            if not future.cancelled():
                future.set_result(response)

    def _write_to_self(self):
        """Does nothing, because no other thread can wake the loop."""
