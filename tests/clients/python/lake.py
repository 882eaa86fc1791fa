"""Reads Iceberg tables with DuckDB, pyiceberg and Spark. Each input line is a request, and gets one output line:
{"rows": [objects]} or {"error": text}.

    reader      "duckdb", "pyiceberg" or "spark" (which needs the environment of `spark/requirements.txt`)
    catalog     {"uri": of a REST catalog, "token": optional, "s3": optional endpoint}; for pyiceberg also its own options
    table       [namespace, name]: all its rows. In place of it:
    sql         a statement for DuckDB or Spark, in which the catalog is `lake`

All readers give a value the same form: times as ISO 8601 with microseconds, decimals as text, bytes as hex, and
structs and maps as objects.
"""
import datetime
import decimal
import functools
import glob
import importlib
import json
import math
import os
import sys
import time
import uuid

KEYS = {"s3.access-key-id": "test", "s3.secret-access-key": "test"}


def duckdb_connection():
    """Opens DuckDB with the extensions from pip, because `INSTALL` needs the internet."""
    import duckdb

    database = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    for name in ("avro", "httpfs", "iceberg"):
        folder = importlib.import_module(f"duckdb_extension_{name}").__path__[0]
        database.execute(f"LOAD '{folder}/extensions/v{duckdb.__version__}/{name}.duckdb_extension'")
    database.execute("SET GLOBAL TimeZone = 'UTC'")
    return database


shared_duckdb = functools.cache(duckdb_connection)


def with_duckdb(catalog, table=None, sql=None):
    # A connection can reuse the HTTP client of a detached catalog, which sends the requests to that catalog's
    # host. So each catalog gets a new connection to the shared database.
    database = shared_duckdb().cursor()
    if catalog.get("s3"):
        host = catalog["s3"].removeprefix("http://")
        database.execute(f"CREATE OR REPLACE SECRET (TYPE s3, KEY_ID 'test', SECRET 'test', ENDPOINT '{host}', URL_STYLE 'path', USE_SSL false)")
    login = f"TOKEN '{catalog['token']}'" if catalog.get("token") else "AUTHORIZATION_TYPE 'none'"
    database.execute("DETACH DATABASE IF EXISTS lake")
    database.execute(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT '{catalog['uri']}', {login})")
    result = database.execute(sql or 'SELECT * FROM lake."{}"."{}"'.format(*table))
    names = [column[0] for column in result.description]
    return [dict(zip(names, row)) for row in result.fetchall()]


def with_pyiceberg(catalog, table):
    from pyiceberg.catalog import load_catalog

    options = {name: value for name, value in catalog.items() if value and name != "s3"}
    if catalog.get("s3"):
        options |= KEYS | {"s3.endpoint": catalog["s3"], "s3.region": "us-east-1"}
    rows = load_catalog("lake", **options).load_table(tuple(table)).scan().to_arrow()
    return rows.to_pylist(maps_as_pydicts="strict")


@functools.cache
def spark_session(uri, token, s3):
    from pyspark.sql import SparkSession

    libraries = os.path.join(os.environ["MILLSTREAM_E2E_CLIENTS"], "java/iceberg/libs")
    jars = glob.glob(f"{libraries}/iceberg-spark-runtime-*") + glob.glob(f"{libraries}/iceberg-aws-bundle-*")
    builder = SparkSession.builder.master("local[1]").config(map={
        "spark.driver.extraClassPath": ":".join(jars),
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.driver.host": "127.0.0.1",
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
        "spark.log.level": "OFF",
        "spark.sql.shuffle.partitions": "1",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
    })
    session = builder.getOrCreate().newSession()
    options = {"type": "rest", "uri": uri, "cache-enabled": "false"} | ({"token": token} if token else {})
    if s3:
        options |= KEYS | {"s3.endpoint": s3, "s3.path-style-access": "true", "client.region": "us-east-1"}
    session.conf.set("spark.sql.catalog.lake", "org.apache.iceberg.spark.SparkCatalog")
    for name, value in options.items():
        session.conf.set(f"spark.sql.catalog.lake.{name}", value)
    return session


def with_spark(catalog, table=None, sql=None):
    from pyspark.sql import types

    def typed(value, kind):
        """Restores the time zone, which Spark leaves out."""
        if value is None:
            return None
        if isinstance(kind, types.StructType):
            return {field.name: typed(item, field.dataType) for field, item in zip(kind.fields, value)}
        if isinstance(kind, types.ArrayType):
            return [typed(item, kind.elementType) for item in value]
        if isinstance(kind, types.MapType):
            return {key: typed(item, kind.valueType) for key, item in value.items()}
        return value.replace(tzinfo=datetime.UTC) if isinstance(kind, types.TimestampType) else value

    session = spark_session(catalog["uri"], catalog.get("token"), catalog.get("s3"))
    frame = session.sql(sql or "SELECT * FROM lake.`{}`.`{}`".format(*table))
    return [typed(row, frame.schema) for row in frame.collect()]


def plain(value):
    if isinstance(value, dict):
        return {str(key): plain(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(item) for item in value]
    if isinstance(value, (datetime.datetime, datetime.time)):
        return value.isoformat(timespec="microseconds").replace("+00:00", "Z")
    if isinstance(value, (bytes, bytearray)):
        return value.hex()
    if isinstance(value, decimal.Decimal):
        return f"{value:f}"
    if isinstance(value, (datetime.date, uuid.UUID)):
        return str(value)
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return value


if __name__ == "__main__":
    os.environ |= {"TZ": "UTC", "SPARK_LOCAL_IP": "127.0.0.1", "AWS_EC2_METADATA_DISABLED": "true"}
    time.tzset()
    for line in sys.stdin:
        request = json.loads(line)
        read = {"duckdb": with_duckdb, "pyiceberg": with_pyiceberg, "spark": with_spark}[request.pop("reader")]
        try:
            answer = {"rows": plain(read(**request))}
        except Exception as error:
            answer = {"error": f"{type(error).__name__}: {error}"[:3000]}
        print(json.dumps(answer), flush=True)
