-- Inputs of views.sql. PostgreSQL runs these statements too, without their options.

CREATE TABLE products (id bigint PRIMARY KEY, name text, category text, price numeric(10, 2), weight float8, stock int, tags text[]) WITH (partitions = 2);
CREATE TABLE sales (id bigint, product bigint, region text, units int, total numeric(10, 2), score float8, paid boolean, day date, took interval, code text) WITH (partitions = 2);
CREATE TABLE coupons (id bigint PRIMARY KEY, due timestamptz);

-- Inputs with an event time.
CREATE TABLE clicks (id bigint, who text, product bigint, t timestamptz);
CREATE TABLE buys (id bigint, who text, amount bigint, t timestamptz);
CREATE TABLE rates (who text, rate bigint, t timestamptz);

-- Inputs of functions.
CREATE TABLE visits (who text);
CREATE TABLE pings (who text);
