"""Ibis lists, shows and queries a table and views."""
import os

import ibis

db = ibis.postgres.connect(host=os.environ["PGHOST"], port=os.environ["PGPORT"], database="millstream", schema="shop")
assert sorted(db.list_tables()) == ["large", "orders", "totals"], db.list_tables()
orders = db.table("orders")
assert orders.qty.type().is_int32()
assert orders.order_by("id").execute().details.tolist() == [{"gift": True}, {"gift": False}, None]
for totals in [db.table("totals"), orders.group_by("city").aggregate(qty=orders.qty.sum())]:
    assert totals.order_by("city").execute()[["city", "qty"]].values.tolist() == [["Oslo", 5], ["Rome", 2]]
assert orders.join(db.table("large"), "id").qty.sum().execute() == 6
ibis.options.interactive = True
assert "Rome" in repr(orders)
