"""Commands of bank accounts whose only state is their events.

    account.py deposit|withdraw ACCOUNT AMOUNT
"""
import sys
import time
import uuid

import psycopg

DATABASE = "postgresql://127.0.0.1/millstream"
ATTEMPTS_MAX = 30


def run(sql, *parameters):
    """Repeats a statement after an outage, which is safe for all statements here."""
    for attempt in range(1, ATTEMPTS_MAX + 1):
        try:
            with psycopg.connect(DATABASE, autocommit=True) as connection:
                return connection.execute(sql, parameters).fetchall()
        except psycopg.OperationalError:
            if attempt == ATTEMPTS_MAX:
                raise
            time.sleep(1)


def append(stream, version, kind, amount):
    """Returns whether this event has got the version."""
    event_id = uuid.uuid4()
    if run("INSERT INTO events VALUES (%s, %s, %s, %s, %s) ON CONFLICT DO NOTHING RETURNING id",
           stream, version, event_id, kind, amount):
        return True
    # The row can be from an earlier attempt of `run` whose outcome was unknown.
    while not (owner := run("SELECT id FROM events WHERE stream = %s AND version = %s", stream, version)):
        time.sleep(1)
    return owner == [(event_id,)]


def handle(kind, account, amount):
    """Decides on the events so far, and again if another writer was faster."""
    while True:
        amounts = [row[0] for row in run("SELECT amount FROM events WHERE stream = %s", account)]
        if sum(amounts) + amount < 0:
            return f"refused: {account} has only {sum(amounts)}"
        version = len(amounts) + 1
        if append(account, version, kind, amount):
            return f"{account} is at version {version}"


command, account, amount = sys.argv[1:]
kind, sign = {"deposit": ("deposited", 1), "withdraw": ("withdrawn", -1)}[command]
print(handle(kind, account, sign * int(amount)))
