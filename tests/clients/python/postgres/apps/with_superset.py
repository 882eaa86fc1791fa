"""Superset's own code lists, describes and queries a table and views, without its web server."""
import os
import secrets
import tempfile

home = tempfile.TemporaryDirectory()
os.environ.update(SUPERSET_HOME=home.name, SUPERSET_SECRET_KEY=secrets.token_hex())

from superset.app import create_app

with create_app().app_context():
    from superset.extensions import db as metadata
    from superset.models.core import Database, Log
    from superset.sql.parse import Table

    Log.__table__.create(metadata.engine)
    db = Database(database_name="node", sqlalchemy_uri="postgresql://ada@{PGHOST}:{PGPORT}/millstream".format(**os.environ), extra="{}")
    assert "shop" in db.get_all_schema_names()
    assert {name for name, *_ in db.get_all_table_names_in_schema(catalog=None, schema="shop")} == {"orders"}
    assert {name for name, *_ in db.get_all_view_names_in_schema(catalog=None, schema="shop")} == {"large", "totals"}
    orders = Table("orders", "shop")
    types = {column["column_name"]: str(column["type"]) for column in db.get_columns(orders)}
    assert (types["qty"], types["details"]) == ("INTEGER", "JSONB"), types
    assert (db.get_indexes(orders), db.get_foreign_keys(orders), db.get_table_comment(orders)) == ([], [], None)
    assert len(db.get_df(db.select_star(orders, show_cols=True), schema="shop")) == 3
    assert db.get_df("SELECT city, qty FROM totals ORDER BY city", schema="shop").values.tolist() == [["Oslo", 5], ["Rome", 2]]
    day = db.db_engine_spec.get_time_grain_expressions()["P1D"].format(col="at")
    assert db.get_df(f"SELECT {day} AS at, sum(qty) AS qty FROM orders GROUP BY {day} ORDER BY 1", schema="shop").qty.tolist() == [1, 6]
