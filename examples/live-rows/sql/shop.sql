CREATE TABLE orders (id integer PRIMARY KEY, customer text, item text, total integer);

-- Every visitor may read this view.
CREATE MATERIALIZED VIEW leaderboard WITH (live = 'public') AS
SELECT customer, sum(total) AS total FROM orders GROUP BY customer;

-- A page gets the rows whose customer is the claim `sub` of its token.
CREATE MATERIALIZED VIEW my_orders WITH (key = 'customer, id', live = 'customer = sub') AS
SELECT customer, id, item, total FROM orders;
