"""Random values of every BSON type, and the JSON that the guide promises for them."""
import base64
import datetime
import decimal
import json
import math
import struct
import uuid

import bson
from bson import Binary, Code, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.raw_bson import RawBSONDocument

OID = ObjectId("0102030405060708090a0b0c")
# pymongo reads these types, but cannot write them. Each text is replaced by the bytes of its type.
DEPRECATED = {
    "symbol!": b"\x0e%b\x08\0\0\0symbol!\0",
    "pointer!!!!!!!": b"\x0c%b\x03\0\0\0ab\0" + OID.binary,
    "undef": b"\x06%b" + b"\x10next\0\1\0\0\0",
}
# Many of these ids are equal for MongoDB, and many others differ only in their type.
IDS = [
    MinKey(), None, 1, 1.0, Int64(1), Decimal128("1.00"), "1", True, False, "true", "null", "", "ä\"\\\n\0😀", "symbol!",
    0, -0.0, Decimal128("0E+3"), 0.1, Decimal128("0.1"), Decimal128("0.1000000000000000055511151231257827"), 0.5, Decimal128("0.50"),
    2**53, float(2**53), 2**53 + 1, -2**63, 1e23, Decimal128("1E+23"), 1e300, 5e-324, Decimal128("1E-6000"),
    math.nan, Decimal128("NaN"), math.inf, Decimal128("Infinity"), -math.inf, "NaN",
    OID, str(OID), DatetimeMS(1), DatetimeMS(-2**63), DatetimeMS(2**63 - 1), "1970-01-01T00:00:00.001Z", Timestamp(0, 1),
    b"", b"a", "YQ==", Binary(b"a", 2), Binary(b"a", 128), Binary(bytes(16), 3), Binary(bytes(16), 4), str(uuid.UUID(int=0)),
    {}, "{}", {"a": 1, "b": 2}, {"a": 1.0, "b": Int64(2)}, {"b": 2, "a": 1}, {"a": [1, {"b": 0.1}]}, {"a": [1.0, {"b": Decimal128("0.1")}]},
    {"a": OID}, {"a": str(OID)}, {"a": Regex("a", "i")}, {"a": None}, {"a": "undef"}, DBRef("c", 1),
    Code("f"), "f", Code("f", {"a": 1}), Code("f", {"a": 1.0}), "pointer!!!!!!!", MaxKey(),
]


def value(random, depth=0):
    double = lambda: struct.unpack("d", random.randbytes(8))[0]
    makers = [
        lambda: random.choice(IDS),
        lambda: random.randrange(-2**31, 2**31),
        lambda: Int64(random.randrange(-2**63, 2**63)),
        double,
        lambda: Decimal128(f"{random.randrange(-10**34 + 1, 10**34)}E{random.randrange(-50, 50)}"),
        lambda: "".join(chr(random.randrange(random.choice([128, 0xD000]))) for _ in range(8)),
        lambda: ObjectId(random.randbytes(12)),
        lambda: DatetimeMS(random.randrange(-2**48, 2**48)),
        lambda: Binary(random.randbytes(16), random.choice([0, 2, 3, 4, 5, 200])),
        lambda: Timestamp(random.randrange(1, 2**32), random.randrange(2**32)),
        lambda: Regex('^"\\d', "im"),
    ]
    if depth < 2:
        makers.append(lambda: [value(random, depth + 1) for _ in range(random.randrange(4))])
        makers.append(lambda: {name: value(random, depth + 1) for name in random.sample(["a", "", "a.b", '"ü'], 2)})
    return random.choice(makers)()


def raw(document):
    """Encodes a document, with the deprecated types in its fields `_id`, `a` and `v`."""
    data = bson.encode(document)
    for text, replacement in DEPRECATED.items():
        for name in (b"_id\0", b"a\0", b"v\0"):
            if (text, name) != ("undef", b"_id\0"):
                data = data.replace(b"\x02" + name + struct.pack("<i", len(text) + 1) + text.encode() + b"\0", replacement % name)
    return RawBSONDocument(data, bson.CodecOptions(RawBSONDocument, datetime_conversion=bson.DatetimeConversion.DATETIME_MS))


def plain(found):
    """Returns a value as `parse` reads its JSON."""
    match found:
        case bool() | None:
            return found
        case Code():
            return {"$code": str(found)} | ({} if found.scope is None else {"$scope": plain(found.scope)})
        case str():
            return found
        case int() | float() | Decimal128():
            number = decimal.Decimal(repr(found) if isinstance(found, float) else str(found if isinstance(found, Decimal128) else int(found)))
            return number if number.is_finite() else str(number)
        case ObjectId():
            return str(found)
        case DatetimeMS():
            try:
                time = datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=int(found))
                return time.isoformat(timespec="milliseconds") + "Z"
            except OverflowError:
                return plain(int(found))
        case Binary(subtype=4) if len(found) == 16:
            return str(found.as_uuid())
        case bytes():
            return base64.b64encode(found).decode()
        case Timestamp():
            return {"$timestamp": plain({"t": found.time, "i": found.inc})}
        case Regex():
            options = "".join(letter for letter, bit in (("i", 2), ("m", 8)) if found.flags & bit)
            return {"$regularExpression": {"pattern": found.pattern, "options": options}}
        case MinKey() | MaxKey():
            return plain({"$minKey" if found == MinKey() else "$maxKey": 1})
        case DBRef(collection="ab"):
            return {"$dbPointer": {"$ref": "ab", "$id": {"$oid": str(found.id)}}}
        case DBRef():
            return plain(found.as_doc())
        case list():
            return [plain(item) for item in found]
        case _:
            return {name: plain(item) for name, item in found.items()}


def parse(text):
    return json.loads(text, parse_int=decimal.Decimal, parse_float=decimal.Decimal)


def comparable(document):
    """Returns a text that keeps the order of fields, and the exact value of each number."""
    def text(number):
        number = decimal.Context(prec=100).normalize(number)
        _, digits, exponent = number.as_tuple()
        # A double can lie in the middle of two shortest texts, of which Rust and Python take different ones.
        return ["number", str(float(number) if len(digits) in (16, 17) and exponent < 0 else number)]

    return json.dumps(document, default=text)
