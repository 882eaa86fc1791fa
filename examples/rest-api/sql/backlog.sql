CREATE MATERIALIZED VIEW backlog AS
SELECT team, count(*) AS tickets
FROM "desk.tickets"
WHERE is_open
GROUP BY team;
