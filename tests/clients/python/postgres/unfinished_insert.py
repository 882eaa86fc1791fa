"""Exits while the node writes the transaction of an INSERT, one record at a time."""
import os

from client import Client, eventually
from confluent_kafka import Consumer, TopicPartition

db = Client()
db.run("CREATE TABLE t (id int PRIMARY KEY, n int) WITH (max.message.bytes = 200); INSERT INTO t VALUES (0, 0)")
consumer = Consumer({"bootstrap.servers": os.environ["MILLSTREAM_KAFKA"], "group.id": "g", "isolation.level": "read_uncommitted"})
db.connection.pgconn.send_query(b"INSERT INTO t SELECT value, 0 FROM generate_series(1, 30000)")
eventually(lambda: consumer.get_watermark_offsets(TopicPartition("t", 0))[1] > 1)
os._exit(0)
