"""Writes values as text, and compares them with the answers of clients."""
import base64
import datetime
import decimal
import json
import struct

NUMBERS = ("integer", "real", "double", "decimal")
DOCUMENTS = ("json", "array", "struct")
# A literal with this offset equals no stored text, so only a real timestamp passes a comparison with it.
EAST = datetime.timezone(datetime.timedelta(hours=2))


def text_of(kind, value):
    if kind in (*DOCUMENTS, "boolean", "real", "double"):
        return json.dumps(value)
    if kind == "timestamptz":
        return value.astimezone(EAST).isoformat()
    if kind == "time" and value.microsecond:
        return str(value).rstrip("0")
    return f"{value:f}" if kind == "decimal" else str(value)


def quoted(text):
    return "'" + text.replace("'", "''") + "'"


def document(text):
    return json.loads(text, parse_float=decimal.Decimal)


PARSERS = {
    "boolean": {"True": True, "1": True, "False": False, "0": False}.__getitem__,
    "integer": decimal.Decimal,
    "decimal": decimal.Decimal,
    "real": lambda text: struct.unpack("f", struct.pack("f", float(text)))[0],
    "double": float,
    "uuid": str,
    "date": datetime.date.fromisoformat,
    "time": datetime.time.fromisoformat,
    "timestamp": datetime.datetime.fromisoformat,
    "timestamptz": datetime.datetime.fromisoformat,
}


def is_same(kind, found, expected):
    """A number never equals a time or a text, and a timestamp with a zone never equals one without."""
    if found is None or expected is None:
        return found is expected
    try:
        if kind in DOCUMENTS:
            return (document(found) if isinstance(found, str) else found) == expected
        if kind not in PARSERS:
            return found == expected
        if isinstance(found, int) and kind not in (*NUMBERS, "boolean"):
            return False
        found, expected = PARSERS[kind](str(found)), PARSERS[kind](str(expected))
        return found == expected or (found != found and expected != expected)
    except (ValueError, KeyError, ArithmeticError):
        return False


def from_document(kind, value):
    """Returns a field of a JSON document as a client of SQL would."""
    if kind == "bytes" and isinstance(value, str):
        try:
            return base64.b64decode(value, validate=True)
        except ValueError:
            return value
    return json.dumps(value, default=float) if kind in DOCUMENTS and value is not None else value
