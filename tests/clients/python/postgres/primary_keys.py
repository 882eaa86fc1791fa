"""The catalog shows primary keys, so that SQLAlchemy's automap finds a table and a view."""

import sqlalchemy
from client import Client, eventually, same
from sqlalchemy.ext.automap import automap_base
from sqlalchemy.orm import Session

db = Client()
db.run("""CREATE TABLE orders (amount bigint, id integer, "Shop, name" text, PRIMARY KEY ("Shop, name", id));
    CREATE TABLE clicks (page text);
    INSERT INTO orders VALUES (5, 1, 'a'), (7, 2, 'a');
    CREATE MATERIALIZED VIEW totals AS SELECT "Shop, name" AS shop, sum(amount) AS total FROM orders GROUP BY 1;
    CREATE MATERIALIZED VIEW amounts AS SELECT amount FROM orders""")
KEYS = {"orders": ["Shop, name", "id"], "totals": ["shop"], "clicks": [], "amounts": []}

engine = sqlalchemy.create_engine("postgresql+psycopg://")
inspector = sqlalchemy.inspect(engine)
for name, key in KEYS.items():
    same(inspector.get_pk_constraint(name)["constrained_columns"], key, name)
    others = [inspector.get_indexes, inspector.get_unique_constraints, inspector.get_foreign_keys]
    same([find(name) for find in others], [[], [], []], name)
    db.lists(
        f"""SELECT column_name FROM information_schema.table_constraints
        JOIN information_schema.key_column_usage u USING (constraint_schema, constraint_name)
        WHERE constraint_type = 'PRIMARY KEY' AND u.table_name = '{name}' ORDER BY ordinal_position""",
        key,
    )
    db.lists(
        f"""SELECT a.attname FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY(i.indkey)
        WHERE i.indrelid = '{name}'::regclass AND i.indisprimary ORDER BY 1""",
        key,
    )
db.lists(
    "SELECT pg_get_constraintdef(oid) FROM pg_constraint ORDER BY conname",
    ['PRIMARY KEY ("Shop, name", id)', "PRIMARY KEY (shop)"],
)

Base = automap_base()
Base.prepare(autoload_with=engine, reflection_options={"views": True})
same(sorted(Base.classes.keys()), ["orders", "totals"])
Order, Total = Base.classes.orders, Base.classes.totals
with Session(engine) as session:
    session.get_one(Order, ("a", 1)).amount = 6
    session.delete(session.get_one(Order, ("a", 2)))
    session.add_all(Order(**{"Shop, name": "b", "id": number, "amount": 1}) for number in (1, 2))
    session.commit()
    db.gives("SELECT * FROM orders ORDER BY 3, 2", [(6, 1, "a"), (1, 1, "b"), (1, 2, "b")])
    eventually(lambda: db.rows("SELECT total FROM totals ORDER BY shop") == [(6,), (2,)])
    same(session.get_one(Total, "b").total, 2)
