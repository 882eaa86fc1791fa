-- The tables of README.md in this folder. database.sh fills them.
CREATE TABLE airlines (carrier text PRIMARY KEY, name text NOT NULL);
CREATE TABLE flights (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    carrier text NOT NULL REFERENCES airlines,
    flight integer NOT NULL,
    tailnum text,
    origin text NOT NULL,
    dest text NOT NULL,
    time_hour timestamptz NOT NULL,
    dep_delay integer,
    arr_delay integer,
    distance integer NOT NULL
);
