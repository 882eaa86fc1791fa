"""Cancels an INSERT and exits, while the node goes on writing its transaction, one record at a time."""
import json
import os
from urllib.request import urlopen

from client import Client, eventually, same
from psycopg.pq import DiagnosticField

db = Client()
db.run("CREATE TABLE t (id int PRIMARY KEY, n int) WITH (max.message.bytes = 200); INSERT INTO t VALUES (0, 0)")
# ListOffsets would end before the open transaction.
TOPIC = f"http://{os.environ['MILLSTREAM_HTTP']}/v1/topics/t"
db.connection.pgconn.send_query(b"INSERT INTO t SELECT value, 0 FROM generate_series(1, 30000)")
eventually(lambda: json.load(urlopen(TOPIC))["partition_details"][0]["high_watermark"] > 1)
db.connection.cancel_safe()
same(db.connection.pgconn.get_result().error_field(DiagnosticField.SQLSTATE), b"08007")
os._exit(0)
