CREATE MATERIALIZED VIEW miles AS
SELECT a.name AS airline, count(*) AS flights, sum(f.distance) AS miles
FROM "airport.public.flights" f
JOIN "airport.public.airlines" a ON a.carrier = f.carrier
GROUP BY a.name;
