"""Compact JSON that loses no digits.

The scanner and the encoder are created once, which `json.dumps` does per call.
"""

import dataclasses
import datetime
import json
import math
import re

_NEGATIVE_ZERO = re.compile(r"-0(?![\d.eE])")
_SCALARS = frozenset((type(None), bool, int, float, str))


class _Literal:
    """A number that Python would write differently, with its text. Arithmetic gives plain numbers."""

    #: Number of instances. While there is none, the native encoder can write everything.
    count = 0

    def __new__(cls, value):
        # `statistics` converts its results to the type of its data.
        return cls.__bases__[1](value)

    @classmethod
    def of(cls, text):
        number = super().__new__(cls, text)
        number.text = text
        _Literal.count += 1
        return number

    def __del__(self):
        _Literal.count -= 1

    def __reduce__(self):
        return type(self).of, (self.text,)


class _Float(_Literal, float):
    pass


class _Int(_Literal, int):
    pass


def _float(text):
    number = float(text)
    return number if repr(number) == text else _Float.of(text)


def _int(text):
    return _Int.of(text) if text == "-0" else int(text)


_decoder = json.JSONDecoder(parse_float=_float)
_decoder_with_zeros = json.JSONDecoder(parse_float=_float, parse_int=_int)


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
    return (_with_literals(value) if _Literal.count else "".join(_encode(value, 0))).encode()


def _with_literals(value):
    if isinstance(value, _Literal):
        return value.text
    if isinstance(value, dict):
        return "{" + ",".join([_name(key) + _with_literals(item) for key, item in value.items()]) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join([_with_literals(item) for item in value]) + "]"
    if dataclasses.is_dataclass(value):
        return _with_literals(_plain(value))
    return "".join(_encode(value, 0))


def _name(key):
    """Returns a key and its colon as the native encoder writes them."""
    return "".join(_encode({key: 0}, 0))[1:-2]


def check_storable(value, key=None):
    """Raises `TypeError` unless `loads` returns the value with the same types."""
    kind = type(value)
    if kind is dict:
        for name, item in value.items():
            if type(name) is not str:
                _refuse(f"the key {name!r}", key, "text: convert it with str(..)")
            check_storable(item, name)
    elif kind is list:
        for item in value:
            check_storable(item, key)
    elif kind is float and not math.isfinite(value):
        _refuse(value, key, "a finite number")
    elif kind not in _SCALARS and not isinstance(value, _Literal):
        expected = "dict, list, str, int, float, bool or None: convert it, for example with list(..)"
        _refuse(f"a {kind.__name__}", key, expected)


def _refuse(found, key, expected):
    place = "" if key is None else f' in "{key}"'
    raise TypeError(f"state.set got {found}{place}, which would not come back as it is; expected {expected}")


def from_json(data: bytes | str):
    """Parses JSON like `json.loads`, but its numbers keep their digits in outputs and states."""
    return loads(data.encode() if isinstance(data, str) else data, "the text")


def loads(data: bytes, name: str):
    """Parses JSON. `name` is the subject of the error message."""
    try:
        text = data.decode()
        decoder = _decoder_with_zeros if "-0" in text and _NEGATIVE_ZERO.search(text) else _decoder
        try:
            value, end = decoder.scan_once(text, 0)
            if end == len(text):
                return value
        except StopIteration:
            pass
        # The text is invalid, or has white space around it.
        return decoder.decode(text)
    except ValueError as error:
        raise ValueError(f"{name} is not JSON: {error}") from None
