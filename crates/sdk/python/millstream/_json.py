"""Compact JSON. The scanner and the encoder are created once, which `json.dumps` does per call."""

import dataclasses
import datetime
import json

_scan = json.JSONDecoder().scan_once


def _plain(value):
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    raise TypeError(f"a {type(value).__name__} has no JSON form; expected plain data or a dataclass")


# The flags are sort_keys, skipkeys and allow_nan.
_encode = json.encoder.c_make_encoder(
    None, _plain, json.encoder.encode_basestring, None, ":", ",", False, False, False
)


def dumps(value) -> bytes:
    return "".join(_encode(value, 0)).encode()


def loads(data: bytes, name: str):
    """Parses JSON. `name` is the subject of the error message."""
    try:
        text = data.decode()
        value, end = _scan(text, 0)
        if end == len(text):
            return value
    except (StopIteration, ValueError):
        pass
    # The text is invalid, or has white space around it.
    try:
        return json.loads(data.decode())
    except ValueError as error:
        raise ValueError(f"{name} is not JSON: {error}") from None
