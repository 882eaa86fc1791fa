"""The database of one seed: the captured tables with a log of their writes, and the tables of the sinks."""
import itertools
import urllib.parse

import psycopg
from psycopg.types.json import Jsonb

from project import definitions

TABLES = """
CREATE TABLE customers (id bigint PRIMARY KEY, region bigint, version bigint);
CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint, amount bigint, note text, version bigint, secret bigint DEFAULT 7);
CREATE TABLE writes (name text, id bigint, version bigint, document jsonb);
CREATE FUNCTION log() RETURNS trigger LANGUAGE plpgsql AS
  'BEGIN INSERT INTO writes VALUES (TG_TABLE_NAME, NEW.id, NEW.version, to_jsonb(NEW)); RETURN NULL; END';
CREATE TRIGGER log AFTER INSERT OR UPDATE ON customers FOR EACH ROW EXECUTE FUNCTION log();
CREATE TRIGGER log AFTER INSERT OR UPDATE ON orders FOR EACH ROW EXECUTE FUNCTION log();
"""


class Database:
    def __init__(self, server, name):
        with psycopg.connect(server, autocommit=True) as administrator:
            administrator.execute(f"CREATE DATABASE {name}")
        parts = urllib.parse.urlparse(server)
        self.url = f"postgres://{parts.username}@{parts.hostname}:{parts.port}/{name}"
        self.password = parts.password
        self.connection = psycopg.connect(self.url, password=self.password, autocommit=True, prepare_threshold=None)
        self.execute = self.connection.execute
        self.execute(TABLES)
        # Each write takes the next version, so versions are in the order of the commits.
        self.versions = itertools.count(1)

    def values(self, query, *parameters):
        return [row[0] for row in self.execute(query, parameters or None)]

    def rows(self, table):
        return self.values(f"SELECT to_jsonb(t) FROM {table} t") if self.values("SELECT to_regclass(%s)", table)[0] else []

    def run_step(self, step, rows):
        relation = f"SELECT * FROM jsonb_array_elements(%s) AS a(document), jsonb_to_record(document) AS r({definitions(step.input.columns)})"
        return self.values(f"WITH input AS ({relation}) {step.query()}", Jsonb(rows))

    def write(self, random):
        """Writes or deletes an order, often right after a write of its customer."""
        customer = random.randrange(12)
        if random.random() < 0.4 or not self.values("SELECT id FROM customers WHERE id = %s", customer):
            self.execute("INSERT INTO customers VALUES (%s, %s, %s) ON CONFLICT (id) DO UPDATE SET region = excluded.region, version = excluded.version",
                         [customer, random.randrange(4), next(self.versions)])
        order = random.randrange(40)
        if random.random() < 0.15:
            self.execute("DELETE FROM orders WHERE id = %s", [order])
        else:
            self.execute("""INSERT INTO orders VALUES (%s, %s, %s, 'order', %s) ON CONFLICT (id)
                            DO UPDATE SET customer = excluded.customer, amount = excluded.amount, version = excluded.version""",
                         [order, customer, random.randrange(1, 100), next(self.versions)])

    def take_orders(self):
        """Returns the versions of orders that were written since the last call."""
        return self.values("DELETE FROM writes WHERE name = 'orders' RETURNING document")

    def forget_replaced_orders(self):
        """Keeps only the writes that a snapshot can see."""
        self.execute("DELETE FROM writes WHERE name = 'orders' AND version NOT IN (SELECT version FROM orders)")

    def customer_version_at(self, order):
        return self.values("SELECT max(version) FROM writes WHERE name = 'customers' AND id = %s AND version < %s", order["customer"], order["version"])[0]

    def drop_slot(self):
        """Returns whether the slot is gone. It stays while a connection uses it."""
        slots = "FROM pg_replication_slots WHERE database = current_database()"
        self.execute(f"SELECT pg_drop_replication_slot(slot_name) {slots} AND NOT active")
        return not self.values(f"SELECT slot_name {slots}")
