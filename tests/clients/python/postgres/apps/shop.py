"""Creates the table and the views that the applications read."""
import psycopg

psycopg.connect(autocommit=True).execute("""
    CREATE TABLE shop.orders (id integer PRIMARY KEY, city text, qty integer, price numeric(8, 2), at timestamptz, details jsonb);
    INSERT INTO shop.orders VALUES (1, 'Oslo', 1, 2.50, '2026-01-01T10:00:00Z', '{"gift": true}'),
        (2, 'Oslo', 4, 9, '2026-01-02T10:00:00Z', '{"gift": false}'), (3, 'Rome', 2, 1, '2026-01-02T11:00:00Z', NULL);
    CREATE VIEW shop.large AS SELECT id, city FROM shop.orders WHERE qty > 1;
    CREATE MATERIALIZED VIEW shop.totals AS SELECT city, sum(qty) AS qty FROM shop.orders GROUP BY city""")
