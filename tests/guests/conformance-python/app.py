"""The Python guest of the conformance suite. It behaves like `tests/guests/conformance`."""

import asyncio
import json
import logging
import os
import random
import statistics
from collections import Counter
from datetime import date, timedelta
from http import HTTPStatus
from urllib.request import urlopen

from millstream import Response, Table, context, fetch

settings = {}


def configure(given):
    global process
    settings.update(given)
    name = settings.get("mode", "keep")
    if name not in MODES:
        raise ValueError(f'unknown mode "{name}"')
    if not settings.get("faults"):
        process = MODES[name]


async def process(record, out):
    """Runs the mode with faults."""
    value = record.value or b""
    if b"!drop" in value:
        return
    try:
        if pending := MODES[settings.get("mode", "keep")](record, out):
            await pending
    finally:
        if b"!reject" in value:
            raise ValueError("rejected on request")
        if b"!trap" in value:
            os.abort()
        while b"!loop" in value:
            pass
        blocks = []
        while b"!oom" in value:
            blocks.append(bytearray(1 << 20))
        if b"!big" in value:
            record.state.set("x" * (2 << 20))


def timer(due, out):
    if settings.get("mode") == "poll":
        poll(due, out)
    elif settings.get("mode") == "quiet":
        out.json({"key": due.state.key, "quiet": due.state.get()})
    else:
        out.json({"key": due.state.key, **due.state.get()})
        due.state.delete()


def echo_context(record, out):
    def text(data):
        return None if data is None else data.decode()

    logging.info("settings: %s", json.dumps(settings, separators=(",", ":")))
    echo = {"settings": settings, "key": text(record.key)}
    for name in ("function", "use", "inputs", "outputs", "tables"):
        echo[name] = getattr(context, name)
    for name in ("topic", "partition", "offset", "timestamp", "idempotency_key"):
        echo[name] = getattr(record, name)
    echo["headers"] = [(name, text(value)) for name, value in record.headers]
    out.json(echo)


def mask(record, out):
    field = settings.get("field", "email")
    value = None if record.value is None else record.json()
    if isinstance(value, dict) and field in value:
        out.json(value | {field: "***"})
    else:
        out.keep()


def split(record, out):
    for element in record.json():
        out.json(element)


def filter_large(record, out):
    event = record.json()
    if event["amount"] >= 500:
        amount = float(event["amount"])
        fee = amount * 0.029 + 0.3
        out.json({"id": event["id"], "user": event["user"], "kind": event["kind"], "amount": amount, "fee": fee})


def lookup(record, out):
    table = Table(settings.get("table") or context.tables[0])
    value = record.json()
    out.json(value | {"found": table.get(value.get(settings.get("field", "user")))})


def dedup(record, out):
    if record.state.get() is None:
        store(record.state, True)
        out.keep()


def window(record, out):
    state = record.state
    start = record.timestamp - record.timestamp % settings.get("size_ms", 60000)
    old = state.get()
    count = old["count"] + 1 if old and old["start"] == start else 1
    state.set({"start": start, "count": count})
    out.json({"key": state.key, "start": start, "count": count})


def quiet(record, out):
    if record.value is None:
        out.keep()
        return
    record.state.set_timer_in(timedelta(milliseconds=settings.get("gap_ms", 60000)))
    MODES["count"](record, out)


def sessions(record, out):
    state = record.state
    time = record.timestamp
    gap = settings.get("gap_ms", 60000)
    fresh = {"start": time, "end": time, "count": 0}
    old = state.get(fresh)
    if time >= old["end"] + gap:
        out.json({"key": state.key, **old})
        old = fresh
    end = max(old["end"], time)
    state.set({"start": min(old["start"], time), "end": end, "count": old["count"] + 1})
    state.set_timer(end + gap)


async def http(record, out):
    response = await post(record)
    if not settings.get("sink"):
        out.value(response.body)


def move(record, out):
    event = record.json()
    previous = record.state.get()
    record.state.set({"last": event["from"]})
    twice = statistics.mean([event["price"], event["price"] * 3])
    found = Table("rates").get("r")["rate"]
    out.json({"to": [event["from"]], "twice": twice, "count": 1, "previous": previous, "found": found})


def store_sample(record, out):
    storable = {"list": [0.1 + 0.2, 1e20, 1e300, 5e-324, -0.0, 1.0, 1, 2**64, None]}
    unstorable = [float("nan"), {"a": [1e999]}, [(1, 2)], {"a": {1}}, [{1: 2}], [date.min], Counter(), [HTTPStatus.OK]]
    command = record.text()
    if command == "get":
        out.json(repr(record.state.get()) == repr(storable))
    elif command == "out":
        out.json([None, [float("nan")]])
    else:
        record.state.set(storable if command == "set" else unstorable[int(command)])


async def http_json(record, out):
    out.json((await post(record)).json())


async def http_count(record, out):
    count = next_count(record.state)
    await asyncio.gather(post(record), asyncio.sleep(0))
    store_count(record.state, count, out)


def poll(due, out):
    with urlopen(f"{settings['url']}?after={due.state.get(0)}") as response:
        page = json.load(response)
    for item in page["items"]:
        out.json(item)
    due.state.set(page["next"])
    delay = 0 if page["items"] else settings.get("interval_ms", 100)
    due.state.set_timer_in(timedelta(milliseconds=delay))


async def post(record):
    token = settings.get("token")
    headers = {"Idempotency-Key": record.idempotency_key, "Authorization": token and f"Bearer {token}"}
    timeout = settings["timeout_ms"] / 1000 if "timeout_ms" in settings else None
    try:
        if record.value == b"silent":
            urlopen(settings["url"], record.value, timeout)
        response = await fetch(settings["url"], method="POST", headers=headers, body=record.value, timeout=timeout)
    except TimeoutError:
        return Response(200, {}, b"fallback")
    if response.status >= 400:
        response.raise_for_status()
    return response


def next_count(state):
    count = state.get(0)
    if type(count) is not int:
        raise TypeError("the state is not an integer")
    return count + 1


def store_count(state, count, out):
    store(state, count)
    out.json({"key": state.key, "count": count})


def store(state, value):
    state.set(value)
    if "expire_ms" in settings:
        state.expire_in(timedelta(milliseconds=settings["expire_ms"]))


MODES = {
    "keep": lambda _, out: out.keep(),
    "context": echo_context,
    "route": lambda record, out: out.keep(topic=record.json()["to"]),
    "row": lambda _, out: out.value(None, key="k", headers=[("h", "1"), ("h", None)], timestamp=5),
    "mask": mask,
    "json": lambda record, out: out.json(record.json() | settings.get("set", {})),
    "split": split,
    "upper": lambda record, out: out.value(record.value and record.text().upper()),
    "random": lambda _, out: out.json(random.getrandbits(53)),
    "filter": filter_large,
    "lookup": lookup,
    "dedup": dedup,
    "count": lambda record, out: store_count(record.state, next_count(record.state), out),
    "window": window,
    "sessions": sessions,
    "quiet": quiet,
    "http": http,
    "http-count": http_count,
    "poll": poll,
    "move": move,
    "store": store_sample,
    "http-json": http_json,
}
