#!/usr/bin/env python3
"""A Singer tap with one stream, `orders`. Each run prints all rows of market.csv in this folder."""
import csv
import json
import sys
from pathlib import Path

COLUMNS = ["id", "customer_id", "cents"]
SCHEMA = {"type": "object", "properties": {name: {"type": "integer"} for name in COLUMNS}}
STREAM = {"stream": "orders", "schema": SCHEMA, "key_properties": ["id"]}

if "--discover" in sys.argv:
    print(json.dumps({"streams": [{"tap_stream_id": "orders", **STREAM}]}))
    sys.exit()

print(json.dumps({"type": "SCHEMA", **STREAM}))
with Path(__file__).with_name("market.csv").open() as file:
    for row in csv.DictReader(file):
        record = {name: int(row[name]) for name in COLUMNS}
        print(json.dumps({"type": "RECORD", "stream": "orders", "record": record}))
