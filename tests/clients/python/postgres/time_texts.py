"""Compares generated texts of times, and templates that read and write them, with PostgreSQL's.

Arguments: PostgreSQL's URL, and optionally a seed.
"""
import random
import re
import sys
from datetime import datetime, timedelta

import psycopg

COUNT = 120
DATES = ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%Y%m%d", "%-m/%-d/%Y", "%m-%d-%y", "%b %-d %Y", "%B %d, %Y", "%-d %B %Y",
         "%d-%b-%Y", "%d-%b-%y", "%Y-%b-%d", "%a, %d %b %Y", "%A, %B %-d, %y"]
BAD_TEXTS = ["%d/%m/%Y", "%Y-%m", "%b %Y", "%Y-%m-31", "n/a", "%Y-%m %H%M%S", "%F %H:61", "%F %H", "%F %H:%M %p", "%b %b %d %Y"]
CLOCKS = ["", " %H:%M", " %H:%M:%S", " %H:%M:%S.%f", " %-I:%M %p", " %I:%M:%S%p", " %H%M%S", " at %H:%M"]
ZONES = ["", "", " +02", " -0530", " +05:45", " Europe/Oslo", " america/new_york", " UTC+3", " Mars/Base", " nowhere"]
DATE_TEMPLATES = ["YYYY-MM-DD", "YYYYMMDD", "YYYY-MM", "YYYY", "DD Month YYYY", "FMMonth FMDD, YYYY", "Dy, DD Mon YY", "Day DDth MON YYYY",
                  "MM/DD/YYY", "IYYY-IW", 'IYYY-"W"IW-ID', "IYYYIW", "IYYY IDDD", "YYYY DDD", "YYYY-WW", "YYYY-IW", 'YYYY "Q"Q', "J",
                  "DD/Mon/YYYY", "DDMonYYYY", "TMMonth YYYY", "TMDay DD.MM.YYYY"]
CLOCK_TEMPLATES = ["", " HH24:MI", ":HH24:MI:SS TZHTZM", " HH12:MI AM", " HH12 p.m.", '"T"HH24:MI:SS.MS', " HH24:MI:SS.USTZH:TZM",
                   " HH24MISS", " SSSS", " HH:MI:SS", " HH24:MI TZH"]
INTERVAL_FIELDS = "YYYY YYY YY Y MM DD DDD HH24 HH12 HH MI SS MS US FF2 SSSS AM FMHH24 FMDD DDth Mon Day".split()
ABBREVIATIONS = "Z UTC GMT CET CEST MET EET WET BST IST JST KST HKT EST EDT CST MDT PST AKST HST NST AEST ACDT NZDT SAST BRT".split()
SESSION_ZONES = ["UTC", "Europe/Oslo", "America/St_Johns", "CET"]

rng = random.Random(int(sys.argv[2]) if len(sys.argv) > 2 else 1)
node, postgres = psycopg.connect(autocommit=True), psycopg.connect(sys.argv[1], autocommit=True)
differences = []


def answer(connection, sql, *parameters):
    """Returns the text of the one value of a query, or its SQLSTATE."""
    result = connection.pgconn.exec_params(sql.encode(), [one.encode() for one in parameters])
    state = result.error_field(psycopg.pq.DiagnosticField.SQLSTATE)
    return state or result.get_value(0, 0)


def compare(sql, *parameters):
    found, expected = (answer(one, sql, *parameters) for one in (node, postgres))
    # A damaged text can have no year, or one that we lack, or for which the tables of zones differ.
    is_far = expected.endswith(b"BC") or ((year := re.match(rb"(\d{4,})-\d\d-", expected)) and not 1970 <= int(year[1]) <= 9999)
    if found != expected and not is_far:
        differences.append(f"{zone}: {sql} {parameters}: {found}, expected {expected}")
    return expected.decode()


def moment():
    return datetime(1975, 1, 1) + timedelta(seconds=rng.randrange(60 * 365 * 86400), microseconds=rng.randrange(10**6))


def damaged(text):
    at = rng.randrange(len(text))
    return rng.choice([text[:at], text[:at] + text[at + 1:], text.replace(" ", "  "), text.replace("-", "/"), text.lower(), " " + text])


def spelling():
    clock = rng.choice(CLOCKS)
    written_zone = rng.choice(ZONES + [" " + rng.choice(ABBREVIATIONS)] * 5)
    text = moment().strftime(rng.choice(BAD_TEXTS) if rng.random() < 0.15 else rng.choice(DATES) + clock + written_zone)
    kind = rng.choice(["date", "timestamp", "timestamptz", "timestamptz"])
    if rng.random() < 0.5:
        compare(f"SELECT '{text}'::{kind}")
    else:
        compare(f"SELECT $1::{kind}", text)


def template():
    form = rng.choice(DATE_TEMPLATES) + rng.choice(CLOCK_TEMPLATES)
    text = compare(f"SELECT to_char('{moment()}'::timestamptz, '{form}')")
    text = damaged(text) if rng.random() < 0.3 else text
    compare(f"SELECT {rng.choice(['to_date', 'to_timestamp', 'to_timestamp'])}('{text}', '{form}')")


def interval():
    parts = (f"{rng.randint(-size, size * 3)} {unit}" for unit, size in [("months", 20), ("days", 40), ("hours", 30), ("ms", 10**7)])
    value = " ".join(part for part in parts if rng.random() < 0.7) or "0"
    compare(f"SELECT to_char('{value}'::interval, '{' '.join(rng.sample(INTERVAL_FIELDS, 4))}')")


for zone in SESSION_ZONES:
    for connection in node, postgres:
        connection.execute(f"SET TIME ZONE '{zone}'")
    for _ in range(COUNT // len(SESSION_ZONES)):
        spelling()
        spelling()
        template()
        interval()
        compare(f"SELECT '{moment()}'::{rng.choice(['timestamp', 'timestamptz'])} AT TIME ZONE '{rng.choice(ABBREVIATIONS)}'")
assert not differences, "\n".join(differences)
