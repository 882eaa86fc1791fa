CREATE MATERIALIZED VIEW backlog AS
SELECT team, count(*) AS tickets
FROM latest("desk.tickets")
WHERE is_open
GROUP BY team;
