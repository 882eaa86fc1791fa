"""Cancels an INSERT and exits, while the node goes on writing its transaction, one record at a time."""
import os

from client import Client, eventually, same
from confluent_kafka import Consumer, TopicPartition
from psycopg.pq import DiagnosticField

db = Client()
db.run("CREATE TABLE t (id int PRIMARY KEY, n int) WITH (max.message.bytes = 200); INSERT INTO t VALUES (0, 0)")
consumer = Consumer({"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"], "group.id": "g", "isolation.level": "read_uncommitted"})
db.connection.pgconn.send_query(b"INSERT INTO t SELECT value, 0 FROM generate_series(1, 30000)")
eventually(lambda: consumer.get_watermark_offsets(TopicPartition("t", 0))[1] > 1)
db.connection.cancel_safe()
same(db.connection.pgconn.get_result().error_field(DiagnosticField.SQLSTATE), b"08007")
os._exit(0)
