"""Tables with a primary key, DROP TABLE, and names with their schema."""
from concurrent.futures import ThreadPoolExecutor

from client import Client, eventually, same

db = Client()
db.run("CREATE TABLE public.stock (shop text, id int NOT NULL, n int, PRIMARY KEY (shop, id)) WITH (partitions = 3)")
assert "compact" in str(db.run("SELECT configs FROM system.topics WHERE name = 'stock'").fetchone())
db.run("INSERT INTO stock VALUES ('a', 1, 1), ('a', 2, 2), ('b', 1, 3); INSERT INTO stock (n, id, shop) VALUES (10, 1, 'a')")
db.run("""CREATE MATERIALIZED VIEW public.shops AS
    SELECT shop, jsonb_agg(jsonb_build_object('id', id, 'n', n) ORDER BY id) AS items FROM public.stock GROUP BY shop""")
same(db.run("UPDATE public.stock SET n = n + %s WHERE shop = %s AND id = 2", [5, "a"]).statusmessage, "UPDATE 1")
for count in [1, 0]:
    same(db.run("DELETE FROM stock s WHERE s.shop = 'b'").statusmessage, f"DELETE {count}")
list(ThreadPoolExecutor(2).map(lambda _: Client().run("UPDATE stock SET n = n + 1 WHERE id = 1"), range(6)))
for table in ["stock", "latest(public.stock)"]:
    db.gives(f"SELECT _key, n FROM {table} ORDER BY id", [('{"shop":"a","id":1}', 16), ('{"shop":"a","id":2}', 7)])
eventually(lambda: db.run("SELECT items FROM shops").fetchall() == [([{"id": 1, "n": 16}, {"id": 2, "n": 7}],)])
db.fails("INSERT INTO stock (id) VALUES (1)", "22000", "primary key is null")
db.fails("UPDATE stock SET id = 3", "22000", "primary key")
db.fails("CREATE TABLE other (a int, PRIMARY KEY (b))", "22000", "not a column")
db.fails("CREATE TABLE other (a int NOT NULL)", "0A000")

db.run("CREATE STREAM millstream.public.changes AS SELECT id, n FROM stock")
db.fails("DROP TABLE stock CASCADE", "22000", "changes")
db.run("DROP STREAM public.changes")
db.fails("DELETE FROM changes", "0A000", "no primary key")
for table in ["stock", "shops"]:
    db.fails(f"DROP TABLE {table}", "22000", "shops")
db.run("DROP TABLE public.stock CASCADE; DROP TABLE IF EXISTS stock")
db.lists("SHOW MATERIALIZED VIEWS", [])
db.fails("DROP TABLE stock", "42P01")
db.run("CREATE TABLE stock AS SELECT 'new' AS id")
db.lists("SELECT id FROM stock", ["new"])
