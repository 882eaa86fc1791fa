"""Prints the objects below a folder whose decoded content has a text: lake_traces.py FOLDER TEXT."""
import io
import pathlib
import sys

import fastavro
import pyarrow.parquet

for path in pathlib.Path(sys.argv[1]).rglob("*.*"):
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        continue
    decoded = None
    if path.suffix == ".parquet":
        decoded = pyarrow.parquet.ParquetFile(io.BytesIO(content)).read(use_threads=False).to_pydict()
    elif path.suffix == ".avro":
        decoded = list(fastavro.reader(io.BytesIO(content)))
    if sys.argv[2] in repr((content, decoded)):
        print(path)
