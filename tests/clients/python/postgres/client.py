"""A psycopg connection with assertions. libpq's variables PGHOST and PGPORT name the node."""
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg

ENDLESS = "SELECT sum(value % 7) FROM generate_series(1, 1000000000000)"


def same(found, expected, what=""):
    assert found == expected, f"{what}\n   found {found!r}\nexpected {expected!r}"


def eventually(probe):
    deadline = time.monotonic() + 60
    while not (found := probe()):
        assert time.monotonic() < deadline, "waited in vain"
        time.sleep(0.02)
    return found


class Client:
    def __init__(self, **options):
        self.connection = psycopg.connect(autocommit=True, **options)
        self.run = self.connection.execute
        self.notices = []
        self.connection.add_notice_handler(lambda notice: self.notices.append(notice.message_primary))

    def rows(self, sql):
        return self.run(sql).fetchall()

    def gives(self, sql, rows, *parameters, **options):
        same(self.run(sql, parameters or None, **options).fetchall(), rows, sql)

    def lists(self, sql, first_column):
        same([row[0] for row in self.run(sql)], first_column, sql)

    def fails(self, sql, state, words="", parameters=None):
        try:
            self.run(sql, parameters)
        except psycopg.Error as error:
            assert error.sqlstate == state and words in str(error), f"{sql}: {error.sqlstate} {error}"
            return str(error)
        raise AssertionError(f"{sql} did not fail")

    def start_endless(self):
        """Starts a query. The returned future succeeds if it is cancelled."""
        return ThreadPoolExecutor().submit(self.fails, ENDLESS, "57014", "cancelled")

    def endless_ids(self):
        return [row[0] for row in self.run("SHOW QUERIES") if row[-1] == ENDLESS]
