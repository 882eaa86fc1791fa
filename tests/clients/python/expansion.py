"""Small inputs that claim, or decompress to, a lot of memory. The first argument is a function's name."""
import gzip
import hmac
import io
import json
import pathlib
import sys
import zlib

import requests
import zstandard

from command_line import URL, equal, eventually, parsed, run

http = requests.Session()
http.trust_env = False


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def long(n):
    """A number that is not negative, in Thrift and Avro."""
    return varint(2 * n)


def encodings():
    address = sys.argv[2]
    run("topic create in --partitions 1")
    run(f"connector create in --type http-source --topic in --set listen={address}")
    run("bus create shop")
    run("webhook create hook --bus shop --signature github", stdin="a-long-enough-secret")
    source, hook = f"http://{address}/in", f"{URL}/v1/webhooks/hook/events"

    def post(url, encoding, body, signed=None, kind="application/json"):
        signature = hmac.new(b"a-long-enough-secret", signed or body, "sha256").hexdigest()
        return http.post(url, body, headers={"content-type": kind, "content-encoding": encoding, "x-hub-signature-256": f"sha256={signature}"})

    event = {"schema": '"int"'}
    plain = json.dumps(event).encode()
    bomb = gzip.compress(b" " * (1 << 20)) * 200
    for url in [source, hook, f"{URL}/subjects/s/versions"]:
        for encoding, body in [("gzip", gzip.compress(plain)), ("ZSTD", zstandard.compress(plain)), ("identity", plain)]:
            answer = post(url, encoding, body)
            assert answer.ok, (url, encoding, answer.text)
        for encoding, body, status in [("gzip", bomb, 413), ("gzip", gzip.compress(plain)[:-5], 400), ("gzip, gzip", plain, 415), ("br", plain, 415)]:
            answer = post(url, encoding, body)
            equal((url, answer.status_code), (url, status))
        equal(answer.headers["accept-encoding"], "gzip, zstd")
    assert post(source, "gzip", gzip.compress(plain), kind="application/x-protobuf").ok
    equal(parsed(run("topic consume in")), [event] * 4)
    assert post(hook, "gzip", gzip.compress(plain), signed=plain).ok
    equal(post(hook, "gzip", gzip.compress(plain), signed=b"other").status_code, 401)
    equal([one["data"] for one in parsed(run("topic consume bus.shop"))], [event] * 4)


def component():
    start = b"\0asm\x0d\0\x01\0"
    section = lambda kind, content: bytes([kind]) + varint(len(content)) + content
    twice = section(5, b"\x02" + b"\0\0\0" * 2)
    nested = start
    aliased = start + section(4, start)
    for level in range(40):
        nested = start + section(4, nested) + twice
        aliased += section(4, start + section(6, bytes([1, 4, 2, 1, level])) + twice)
    for body in [nested, aliased + section(5, bytes([1, 0, 40, 0]))]:
        answer = http.put(f"{URL}/v1/components", body, headers={"content-type": "application/wasm"}, timeout=30)
        assert answer.status_code == 400 and "too many nested instances" in answer.text, answer.text


def struct(*fields):
    """A Thrift struct with the ids from 1 on. Bytes are a struct, and a list has structs."""
    out = b""
    for number, value in enumerate(fields, 1):
        match value:
            case None:
                continue
            case int():
                value = 5, long(value)
            case str():
                value = 8, varint(len(value)) + value.encode()
            case bytes():
                value = 12, value
            case list():
                value = 9, b"\xfc" + varint(len(value)) + b"".join(value)
        out += bytes([value[0]]) + long(number) + value[1]
    return out + b"\0"


def hostile_parquet():
    """Yields a name, a file, and a part of its error."""
    import pyarrow as pa

    most = 2**31 - 1
    group = lambda children: struct(None, None, 0, "g", children)
    leaf = lambda repetition=0: struct(1, None, repetition, "n")

    def file(schema, groups, pages=b""):
        footer = struct(1, schema, 1, groups)
        return b"PAR1" + pages + footer + len(footer).to_bytes(4, "little") + b"PAR1"

    def one_page(data, claimed, values=1, codec=0, repetition=0):
        page = struct(0, claimed, len(data), None, struct(values, 0, 3, 3)) + data
        column = struct(1, (9, b"\x15\0"), (9, b"\x18\x01n"), codec, values, len(page), len(page), None, 4)
        return file([group(1), leaf(repetition)], [struct([struct(None, 4, column)], 4, 1)], page)

    yield "groups", file([group(1), leaf()], (9, b"\xfc" + varint(most))), f"claims {most} list items"
    yield "hidden", file([group(1), leaf()], (5, b"\xfc" + varint(most))), "wrong type"
    yield "fields", file([group(most), leaf()], []), f"claims {most} fields"
    yield "deep", file([group(1)] * 50_000 + [leaf()], []), "levels of fields"
    yield "page", one_page(b"\0", most, codec=1), "can decode to more than"
    levels = [long(1) + b"\0" + long(most - 1) + b"\1", long(most) + b"\1"]
    data = b"".join(len(runs).to_bytes(4, "little") + runs for runs in levels)
    yield "list", one_page(data, len(data), most, repetition=2), "can decode to more than"
    for name, codec in [("gzip", 2), ("brotli", 4), ("lz4", 5)]:
        yield name, one_page(pa.compress(bytes(1 << 20), name, asbytes=True), 4, codec=codec), "more than the 4 bytes"


def parquet():
    import pyarrow as pa
    import pyarrow.parquet as pq

    folder = pathlib.Path(sys.argv[2])
    errors = {}
    for name, content, error in hostile_parquet():
        (folder / f"{name}.parquet").write_bytes(content)
        errors[f"/{name}.parquet"] = error
    rows = [{"s": "x" * (n % 37) if n % 5 else None, "l": [[str(n)] * (n % 11), None][: n % 3], "b": n % 2 == 0, "z": None} for n in range(300)]
    table = pa.Table.from_pylist(rows, pa.schema({"s": pa.string(), "l": pa.list_(pa.list_(pa.string())), "b": pa.bool_(), "z": pa.string()}))
    forms = [{"compression": codec} for codec in ["none", "gzip", "brotli", "lz4"]]
    for encoding in ["PLAIN", "DELTA_BYTE_ARRAY", "DELTA_LENGTH_BYTE_ARRAY"]:
        forms.append({"use_dictionary": False, "column_encoding": dict.fromkeys(["s", "z", "l.list.element.list.element"], encoding)})
    for at, form in enumerate(forms):
        for version in ["1.0", "2.0"]:
            pq.write_table(table, folder / f"valid-{at}-{version}.parquet", data_page_version=version, data_page_size=100,
                           write_batch_size=200, write_page_index=True, write_page_checksum=True, **form)
    run("topic create in --partitions 1")
    run(f"connector create in --type object-store-source --topic in --set url=file://{folder} --on-error dead-letter")
    run("wait connector/in --timeout 120")
    letters = run("topic consume in-dead-letters -f", "%h %v\\n").splitlines()
    assert len(letters) == len(errors), letters
    for name, error in errors.items():
        assert any(name in letter and error in letter for letter in letters), (name, letters)
    equal(parsed(run("topic consume in")), rows * 2 * len(forms))


def manifest_list():
    """Replaces the manifest list of the sink `lists`. Arguments: the URLs of the store and the catalog."""
    import fastavro

    store, catalog = sys.argv[2:4]
    login = {"authorization": "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/s3/aws4_request"}

    def newest():
        run("wait connector/lists --timeout 120")
        get = lambda path: http.get(f"{catalog}/v1/{path}", headers={"authorization": "Bearer fixed-token"}).json()
        table = get(get("config")["overrides"]["prefix"] + "/namespaces/streams/tables/lists")["metadata"]
        name = max(table["snapshots"], key=lambda one: one["sequence-number"])["manifest-list"]
        return name, name.replace("s3:/", store)

    def file(schema, count, block, codec=b"null"):
        text = lambda content: long(len(content)) + content
        header = b"".join(map(text, [b"avro.schema", schema, b"avro.codec", codec]))
        return b"Obj\1" + long(2) + header + bytes(17) + long(count) + text(block) + bytes(16)

    produce = lambda: run("topic produce lists", stdin='{"n": 1}')
    produce()
    for count, codec in enumerate(["deflate", "snappy", "zstandard"], 1):
        _, url = newest()
        reader = fastavro.reader(io.BytesIO(http.get(url, headers=login).content))
        manifests, out = list(reader), io.BytesIO()
        equal(len(manifests), count)
        if codec == "zstandard":
            # fastavro would need another package for this codec.
            for manifest in manifests:
                fastavro.schemaless_writer(out, reader.writer_schema, manifest)
            out = io.BytesIO(file(reader.metadata["avro.schema"].encode(), count, zstandard.compress(out.getvalue()), b"zstandard"))
        else:
            fastavro.writer(out, reader.writer_schema, manifests, codec)
        assert http.put(url, out.getvalue(), headers=login).ok
        produce()

    name, url = newest()
    act = produce
    for content, error in [
        (file(b'{"type":"array","items":"long"}', 1, long(500_000_000)), "bytes are missing"),
        (file(b'"null"', 2**60, b""), "values or more"),
        (file(b'"long"', 1, zlib.compress(bytes(70 << 20), 1, -15), b"deflate"), "decompressed to at most"),
    ]:
        assert http.put(url, content, headers=login).ok
        act()
        described = lambda: run("connector describe lists -o json")
        eventually(lambda: name in (text := described()) and error in text)
        act = lambda: run("connector restart lists")


globals()[sys.argv[1]]()
