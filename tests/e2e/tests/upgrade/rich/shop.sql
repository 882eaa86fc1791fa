-- The tables that `postgres-cdc` captures.

CREATE TABLE customers (id bigint PRIMARY KEY, name text, country text);
CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint, amount numeric(10, 2));
