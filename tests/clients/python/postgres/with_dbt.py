"""dbt builds, rebuilds and tests a project with a seed, a view, a table and a materialized view."""
import json
import os
import tempfile
from pathlib import Path

from client import Client, eventually, same
from dbt.cli.main import dbtRunner

TOTALS = """{{ config(materialized='materialized_view', meta={'with': {'partitions': 2}}) }}
    select who, sum(amount) as total %s from {{ ref('paid') }} join {{ ref('members') }} using (who) group by who"""
LARGEST = "{{ config(materialized='table') }} select max(amount) / %d as amount from {{ ref('paid') }}"
FILES = {
    "dbt_project.yml": "{name: shop, profile: shop, flags: {send_anonymous_usage_stats: false}}",
    "profiles.yml": """shop: {target: dev, outputs: {dev: {type: postgres, host: %(PGHOST)s, port: %(PGPORT)s,
        user: ada, password: '', dbname: millstream, schema: public},
        own: {type: postgres, host: %(PGHOST)s, port: %(PGPORT)s, user: ada, password: '', dbname: millstream, schema: dbt_ada}}}""" % os.environ,
    "macros/millstream.sql": (Path(__file__).resolve().parents[4] / "packaging/dbt/millstream.sql").read_text(),
    "seeds/members.csv": "who\nada\nbob\n",
    "models/paid.sql": "select who, amount from {{ source('public', 'orders') }} where amount > 0",
    "models/largest.sql": LARGEST % 1,
    "models/totals.sql": TOTALS % "",
    "models/schema.yml": """
sources: [{name: public, tables: [{name: orders}]}]
models:
- {name: largest, columns: [{name: amount, data_tests: [not_null]}]}
- {name: paid, columns: [{name: who, data_tests: [{accepted_values: {arguments: {values: [ada, bob]}}}]}]}
- {name: totals, columns: [{name: who, data_tests: [unique, {relationships: {arguments: {to: ref('paid'), field: who}}}]}]}
""",
}


def failures(*words):
    outcome = dbtRunner().invoke(list(words))
    assert outcome.result, outcome.exception
    return [one.node.name for one in outcome.result if one.status not in ("success", "pass")]


folder = tempfile.TemporaryDirectory()
os.chdir(folder.name)
for name, text in FILES.items():
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_text(text)
db = Client()
db.run("CREATE TABLE orders (who text, amount bigint); INSERT INTO orders VALUES ('ada', 5), ('bob', 7), ('eve', 0)")
same(failures("build"), [])
db.run("INSERT INTO orders VALUES ('ada', 10)")
eventually(lambda: db.run("SELECT total FROM totals ORDER BY who").fetchall() == [(15,), (7,)])
db.lists("SELECT amount FROM largest", [7])

Path("models/totals.sql").write_text(TOTALS % ", count(*) as n")
for words in [["run"], ["build"], ["run", "--full-refresh"]]:
    same(failures(*words), [])
    db.gives("SELECT total, n, amount FROM totals, largest ORDER BY who", [(15, 2, 10), (7, 1, 10)])

# dbt does not know this view, so it survives only if the unchanged seed and table stay.
db.run("CREATE MATERIALIZED VIEW above AS SELECT sum(total) AS total FROM totals JOIN largest ON total > amount AND n * 5 = amount")
same(failures("build"), [])
db.lists("SELECT total FROM above", [15])
Path("models/totals.sql").write_text(TOTALS % "")
same(failures("run", "-s", "totals"), ["totals"])
same(failures("run", "-s", "totals", "--full-refresh"), [])
Path("seeds/members.csv").write_text("who\nada\n")
same(failures("build"), [])
db.lists("SELECT who FROM totals", ["ada"])

Path("models/largest.sql").write_text(LARGEST % 0)
same(failures("run"), ["largest"])
db.lists("SELECT amount FROM largest", [10])
db.run("INSERT INTO orders VALUES ('eve', 1)")
same(failures("test"), ["accepted_values_paid_who__ada__bob"])

# A model does not replace a topic of producers, or drop the views above it.
db.run("CREATE STREAM events AS SELECT who FROM orders; DROP STREAM events; CREATE MATERIALIZED VIEW seen AS SELECT count(*) AS n FROM events")
for kind in ["table", "view", "materialized_view"]:
    Path("models/events.sql").write_text("{{ config(materialized='%s') }} select who from orders where false" % kind)
    same(failures("run", "-s", "events", "--full-refresh"), ["events"], kind)
db.gives("SELECT count(*), max(n) FROM events, seen", [(5, 5)])
Path("models/events.sql").unlink()

Path("models/largest.sql").write_text(LARGEST % 2)
for members in ["ada", "bob"]:
    Path("seeds/members.csv").write_text(f"who\n{members}\n")
    same(failures("build", "--target", "own", "--exclude-resource-type", "test"), [])
    db.lists("SELECT who FROM dbt_ada.totals", [members])
db.gives("SELECT own.amount, largest.amount FROM dbt_ada.largest AS own, largest", [(5, 10)])
assert dbtRunner().invoke(["docs", "generate", "--target", "own"]).success
catalog = json.loads(Path("target/catalog.json").read_text())
same(sorted(catalog["nodes"]), ["model.shop.largest", "model.shop.paid", "model.shop.totals", "seed.shop.members"])
same(catalog["sources"]["source.shop.public.orders"]["columns"]["amount"]["type"], "bigint")
