"""The parameters of the startup message, and the forms of SET that drivers send after it."""
import psycopg
from client import Client

for options, name, value in [
    (r"-c search_path=a,\ b", "search_path", "a, b"), ("--statement-timeout=5min", "statement_timeout", "5min"),
    ("-cTimeZone=GMT-02:00", "TimeZone", "Etc/GMT-2"), ("-c transaction_read_only=on", "transaction_read_only", "on"),
    ("-c default_transaction_isolation=SERIALIZABLE", "transaction_isolation", "serializable"),
    ("-c work_mem=1GB -c app.tenant=7 -c client_encoding=SQL_ASCII", "client_encoding", "UTF8"),
]:
    Client(options=options).lists(f"SHOW {name}", [value])

for option in ["TimeZone=Asia/Nowhere", "client_encoding=LATIN1", "DateStyle=German", "standard_conforming_strings=off", "role=reader",
               "default_transaction_isolation=snapshot", "default_transaction_read_only=maybe", "transform_null_equals=on", "search_path"]:
    try:
        Client(options=f"-c {option}")
    except psycopg.OperationalError as error:
        assert option.split("=")[0] in str(error), error
    else:
        raise AssertionError(f"{option} was dropped")

db = Client()
for zone, hour in [("INTERVAL '+00:00' HOUR TO MINUTE", 12), ("INTERVAL '+02:00' HOUR TO MINUTE", 14), ("-7", 5), ("'+02:00'", 10), ("'UTC-3'", 15)]:
    db.run(f"SET TIME ZONE {zone}")
    db.lists("SELECT extract(hour FROM '2026-01-01T12:00:00Z'::timestamptz)", [hour])
db.fails("SET TIME ZONE INTERVAL '+05:30' HOUR TO MINUTE", "22023", "Europe/Oslo")
db.gives("SELECT set_config('TimeZone', %s, %s)", [("Asia/Tokyo",)], "Asia/Tokyo", False)
db.lists("SELECT pg_catalog.set_config('TimeZone', 'UTC', true)", ["UTC"])
db.lists("SHOW TimeZone", ["Asia/Tokyo"])
