"""Tables with a primary key, DROP TABLE, and names with their schema."""
from concurrent.futures import ThreadPoolExecutor

import psycopg
from client import Client, eventually, same

db = Client()
db.run("CREATE TABLE public.stock (shop text, id int NOT NULL, n int, PRIMARY KEY (shop, id)) WITH (partitions = 3)")
assert "compact" in str(db.run("SELECT configs FROM system.topics WHERE name = 'stock'").fetchone())
db.run("INSERT INTO stock VALUES ('a', 1, 1), ('a', 2, 2), ('b', 1, 3); INSERT INTO stock (n, id, shop) VALUES (10, 1, 'a') ON CONFLICT (shop, id) DO UPDATE SET n = excluded.n")
db.run("""CREATE MATERIALIZED VIEW public.shops AS
    SELECT shop, jsonb_agg(jsonb_build_object('id', id, 'n', n) ORDER BY id) AS items FROM public.stock GROUP BY shop""")
same(db.run("UPDATE public.stock SET n = n + %s WHERE shop = %s AND id = 2", [5, "a"]).statusmessage, "UPDATE 1")
for count in [1, 0]:
    same(db.run("DELETE FROM stock s WHERE s.shop = 'b'").statusmessage, f"DELETE {count}")
list(ThreadPoolExecutor(2).map(lambda _: Client().run("UPDATE stock SET n = n + 1 WHERE id = 1"), range(6)))
for table in ["stock", "latest(public.stock)"]:
    db.gives(f"SELECT _key, n FROM {table} ORDER BY id", [('{"shop":"a","id":1}', 16), ('{"shop":"a","id":2}', 7)])
eventually(lambda: db.run("SELECT items FROM shops").fetchall() == [([{"id": 1, "n": 16}, {"id": 2, "n": 7}],)])
db.fails("INSERT INTO stock (id) VALUES (1)", "23502", "primary key is null")
db.fails("UPDATE stock SET id = 3", "23505", '{"shop":"a","id":3}')
db.fails("CREATE TABLE other (a int, PRIMARY KEY (b))", "22000", "not a column")
for column in ["a int UNIQUE", "_key text NOT NULL"]:
    db.fails(f"CREATE TABLE other ({column})", "0A000")

db.run("""CREATE TABLE people (id int NOT NULL PRIMARY KEY, name text NOT NULL, tags jsonb NOT NULL, age int);
    INSERT INTO people VALUES (1, 'Ada', '[]', NULL), (2, 'Bob', '[]', 3); DELETE FROM people WHERE id = 2""")
db.fails("INSERT INTO people VALUES (3, 'Cy', '[]', 1), (4, NULL, '[]', 1)", "23502", "name")
db.fails("INSERT INTO people (id, name) VALUES (3, 'Cy')", "23502", "tags")
db.fails("UPDATE people SET name = NULL", "23502", "name")
try:
    with db.connection.cursor().copy("COPY people FROM STDIN") as copy:
        copy.write_row((3, None, "[]", 1))
    raise AssertionError("COPY wrote a null")
except psycopg.IntegrityError as error:
    assert "name" in str(error), error
db.gives("SELECT * FROM people", [(1, "Ada", [], None)])

db.run("CREATE STREAM millstream.public.changes AS SELECT n FROM stock")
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

db.run("""CREATE TABLE a (id int PRIMARY KEY, p jsonb); INSERT INTO a VALUES (1, '{"n":1}');
    CREATE TABLE b (id int, y int); INSERT INTO b VALUES (1, 2), (1, 2);
    CREATE TABLE joined AS SELECT * FROM public.a JOIN public.b USING (id)""")
db.gives("SELECT DISTINCT * FROM joined", [(1, {"n": 1}, 2)])
db.gives("SELECT a.*, public.a.id FROM millstream.public.a", [(1, {"n": 1}, 1)])
db.gives("SELECT public.b.* FROM b WHERE _offset = 0", [(1, 2, 0)])
db.gives("WITH b AS (SELECT * FROM b LIMIT 1) SELECT * FROM b UNION ALL SELECT b.* FROM public.b", [(1, 2)] * 3)
db.lists("SELECT jsonb_build_object('p', p) FROM a", [{"p": {"n": 1}}])
db.fails("UPDATE a SET p = 'text'", "22P02", "not JSON")
same(*[db.run(f"EXPLAIN SELECT sum({b}.y) FROM {b}").fetchall() for b in ["b", "public.b"]])
