-- The tables of docs/guides/databases.md.
CREATE TABLE customers (id bigint PRIMARY KEY, name text NOT NULL, country text NOT NULL);
CREATE TABLE orders (
    id bigint PRIMARY KEY,
    customer_id bigint NOT NULL REFERENCES customers,
    amount numeric(10, 2) NOT NULL
);
INSERT INTO customers VALUES (1, 'Ada', 'GB'), (2, 'Blaise', 'FR'), (3, 'Sophie', 'FR');
INSERT INTO orders VALUES (1, 1, 120.00), (2, 2, 80.50), (3, 3, 19.90), (4, 1, 30.00);
