"""Writes objects for the source's tests with other programs' encoders. Arguments: the URL of a bucket, and a function's name."""

import datetime
import decimal
import gzip
import io
import json
import sys
import urllib.request
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import zstandard


def put(name, content):
    request = urllib.request.Request(f"{sys.argv[1]}/{name}", content, {"content-type": "application/octet-stream"}, method="PUT")
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()


def parquet(columns, **options):
    out = io.BytesIO()
    pq.write_table(pa.table(columns), out, **options)
    return out.getvalue()


def csv(numbers):
    return "".join(f"{n}\n" for n in ["n", *numbers]).encode()


def lines(numbers):
    return "".join(f'{{"n":{n}}}\n' for n in numbers).encode()


def formats():
    """The numbers from 0 to 19, among objects that must be left out or refused."""
    put("in/a.csv", csv([0, 1]))
    put("in/b%20%C3%A9%2B.csv.gz", gzip.compress(csv([2])) + gzip.compress(b"3\n"))
    put("in/c/d.jsonl.zst", zstandard.compress(lines([4])) + zstandard.compress(lines([5])))
    put("in/e.ndjson", lines([6]) + b"{oops\n" + lines([7]))
    for at, codec in enumerate(["none", "snappy", "zstd", "gzip"]):
        put(f"in/f-{codec}.parquet", parquet({"n": range(8 + 3 * at, 11 + 3 * at)}, compression=codec, row_group_size=2))
    for name in ["in/_SUCCESS", "in/_temporary/0/a.csv", "in/.a.csv.crc", "in/a.csv.tmp", "input/a.csv"]:
        put(name, csv([-1]))
    put("in/c/", b"")
    put("in/empty.parquet", b"")
    put("in/header-only.csv", csv([]))
    put("in/no-rows.parquet", parquet({"n": pa.array([], pa.int64())}))
    whole = parquet({"n": [-1] * 100})
    put("in/bad-1.csv.gz", gzip.compress(csv([-1]))[:-3])
    put("in/bad-2.parquet", whole[:-20])
    put("in/bad-3.parquet", whole[:4] + b"\xff" * 30 + whole[34:])
    put("in/bad-4.txt", csv([-1]))
    # The footer's codec follows the column's name. 3 is LZO.
    lzo = whole.replace(b"\x01n\x15\x02", b"\x01n\x15\x06")
    assert lzo != whole
    put("in/bad-5.parquet", lzo)

    put("types/a.parquet", parquet({
        "int": pa.array([-2**63], pa.int64()),
        "unsigned": pa.array([2**64 - 1], pa.uint64()),
        "decimal": pa.array([decimal.Decimal("-0.00000000000000000000000000000000000001")], pa.decimal128(38, 38)),
        "wide": pa.array([decimal.Decimal("9" * 50 + ".10")], pa.decimal256(60, 2)),
        "floats": [[0.1, float("nan"), float("-inf"), None]],
        "binary": [b"\x00\xff"],
        "uuid": pa.array([uuid.UUID(int=1).bytes], pa.uuid()),
        "zoned": pa.array([1_000_000_001], pa.timestamp("ns", "Europe/Paris")),
        "date": [datetime.date(1, 1, 1)],
        "nested": pa.array([{"m": [(1, "a\n")], "z": None}], pa.struct([("m", pa.map_(pa.int8(), pa.string())), ("z", pa.null())])),
        "json": pa.array(['{"a":[1]}'], pa.json_()),
        "coded": pa.array(["x"]).dictionary_encode(),
    }))
    put("types/b.parquet", parquet({"far": [datetime.datetime(9999, 12, 31)], "fine": pa.array([1], pa.timestamp("ns"))},
                                   use_deprecated_int96_timestamps=True))
    put("types/c.parquet", parquet({"n": [1, 2, 3], "at": pa.array([0, 2**63 - 1, None], pa.timestamp("us"))}))

    put("hive/country=DE/_SUCCESS", b"{}")
    put("hive/country=DE/a.parquet", parquet({"n": pa.array([1], pa.int16()), "s": [{"a": 1}], "late": [None], "zip": [35004]}))
    put("hive/country=FR/a.parquet", parquet({"n": [2**40], "s": [{"a": 1.5, "b": "x"}], "late": [True], "zip": ["01001"]}))
    put("hive/country=IT/a.parquet", parquet({"n": [2], "s": [{"a": 2**53 + 1}]}))
    put("hive/country=US/a.parquet", parquet({"n": ["many"], "zip": [1]}))


def load():
    """Four objects with `count` numbers each, from `first` on."""
    first, count = map(int, sys.argv[3:])
    parts = [range(first + at * count, first + (at + 1) * count) for at in range(4)]
    # The text makes each object need several batches.
    text = "x" * 200
    table = lambda numbers: ("n,text\n" + "".join(f"{n},{text}\n" for n in numbers)).encode()
    put(f"in/{first}.csv", table(parts[0]))
    put(f"in/{first}.csv.gz", gzip.compress(table(parts[1]), 1))
    put(f"in/{first}.jsonl.zst", zstandard.compress("".join(json.dumps({"n": n, "text": text}) + "\n" for n in parts[2]).encode()))
    put(f"in/{first}.parquet", parquet({"n": parts[3], "text": [text] * count}, row_group_size=count // 3))


globals()[sys.argv[2]]()
