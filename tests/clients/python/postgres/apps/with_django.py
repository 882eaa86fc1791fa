"""Django inspects and reads a table and a view, and changes rows."""
import io
from decimal import Decimal

import django
from django.conf import settings
from django.core.management import call_command
from django.db import models

settings.configure(TIME_ZONE="UTC", DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "NAME": "millstream", "TIME_ZONE": "Europe/Oslo", "OPTIONS": {"options": "-c search_path=shop"}}})
django.setup()


class Order(models.Model):
    id = models.AutoField(primary_key=True)
    city = models.TextField()
    qty = models.IntegerField()
    price = models.DecimalField(max_digits=8, decimal_places=2)
    at = models.DateTimeField()
    details = models.JSONField()

    class Meta:
        app_label, db_table, managed = "shop", "orders", False


class Total(models.Model):
    city = models.TextField(primary_key=True)
    qty = models.BigIntegerField()

    class Meta:
        app_label, db_table, managed = "shop", "totals", False


order = Order.objects.get(details__gift=True)
assert (order.qty, order.price, order.at.hour, order.details) == (1, Decimal("2.50"), 11, {"gift": True}), vars(order)
assert Order.objects.filter(city__icontains="os", at__date="2026-01-02").count() == 1
for totals in [Total.objects.values_list(), Order.objects.values_list("city").annotate(models.Sum("qty"))]:
    assert list(totals.order_by("city")) == [("Oslo", 5), ("Rome", 2)]

new = Order.objects.create(id=4, city="Bern", qty=1, price=1, at=order.at, details={"tags": []})
new.details["tags"].append("new")
new.save()
assert Order.objects.get(id=4).details == {"tags": ["new"]}
assert new.delete()[0] == 1

call_command("inspectdb", "--include-views", stdout=(source := io.StringIO()))
for line in ["details = models.JSONField(", "city = models.TextField(primary_key=True", "qty = models.IntegerField(", "class Totals(", "class Large("]:
    assert line in source.getvalue(), source.getvalue()
