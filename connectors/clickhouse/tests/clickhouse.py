"""Serves ClickHouse's engine, the library chdb, over the part of its HTTP interface that the sink uses.

Usage: clickhouse.py FOLDER PORT. A request with a user needs the password "open sesame".
"""

import base64
import re
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from chdb import _chdb

# The statuses of the server's exceptionCodeToHTTPStatus. All other codes get 500.
STATUSES = {400: (6, 26, 27, 38, 41, 53, 62, 72, 117), 403: (497, 516), 404: (60, 81, 115)}
folder, port = sys.argv[1:]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        try:
            code, answer = None, self.run(body)
        except RuntimeError as error:
            code, answer = int(re.search(r"Code: (\d+)", str(error))[1]), str(error).encode()
        self.send_response(next((s for s in STATUSES if code in STATUSES[s]), 500) if code else 200)
        if code:
            self.send_header("X-ClickHouse-Exception-Code", code)
        self.send_header("Content-Length", len(answer))
        self.end_headers()
        self.wfile.write(answer)

    def run(self, body):
        login = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic "))
        if login and not login.endswith(b":open sesame"):
            raise RuntimeError("Code: 516. DB::Exception: Authentication failed. (AUTHENTICATION_FAILED)")
        settings = dict(parse_qsl(urlsplit(self.path).query))
        settings.pop("wait_end_of_query", None)
        query = settings.pop("query", "")
        session = _chdb.connect(folder)
        try:
            if settings:
                session.query("SET " + ", ".join(f"{k} = '{v}'" for k, v in settings.items()), "TSV")
            return session.query(f"{query}\n{body}", "TSV").bytes()
        finally:
            session.close()

    def log_message(self, *_):
        pass


# The engine runs as long as one session is open.
engine = _chdb.connect(folder)
ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
