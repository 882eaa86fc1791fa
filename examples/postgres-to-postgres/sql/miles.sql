CREATE MATERIALIZED VIEW miles AS
SELECT a.name AS airline, count(*) AS flights, sum(f.distance) AS miles
FROM latest("airport.public.flights") f
JOIN latest("airport.public.airlines") a ON a.carrier = f.carrier
GROUP BY a.name;
