-- PostgreSQL computes the leaderboard from its own tables, and from market.csv on standard input.
CREATE TEMPORARY TABLE market (id bigint, customer_id bigint, cents bigint);
\copy market FROM pstdin (FORMAT csv, HEADER)
SELECT c.name, round(sum(s.amount), 2)
FROM (SELECT customer_id, amount FROM orders UNION ALL SELECT customer_id, cents / 100.0 FROM market) s
JOIN customers c ON c.id = s.customer_id
GROUP BY c.name ORDER BY c.name;
