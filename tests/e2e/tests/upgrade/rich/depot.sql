-- The table that `mysql-cdc` captures.

CREATE TABLE stores (id bigint PRIMARY KEY, country varchar(20), staff int);
