"""A help desk's API with 1,000 tickets on 127.0.0.1:8070. It needs the token `demo-token`.

GET /tickets?since=VERSION&page=N lists the tickets that changed at or after a version, 100 on each page.
POST /tickets/ID/close closes a ticket.
"""
import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlparse

TEAMS = ["billing", "shipping", "shipping", "support", "support"]
TICKETS = [{"id": n, "team": TEAMS[n % 5], "is_open": n % 3 == 0, "version": n} for n in range(1, 1001)]


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        query = dict(parse_qsl(urlparse(self.path).query))
        page = int(query.get("page", 1))
        changed = [ticket for ticket in TICKETS if ticket["version"] >= int(query.get("since", 0))]
        rest = sorted(changed, key=lambda ticket: ticket["version"])[(page - 1) * 100:]
        self.answer(lambda: {"tickets": rest[:100], "next_page": page + 1 if rest[100:] else None})

    def do_POST(self):
        def close():
            ticket = TICKETS[int(self.path.split("/")[2]) - 1]
            ticket.update(is_open=False, version=max(one["version"] for one in TICKETS) + 1)
            return ticket

        self.answer(close)

    def answer(self, body):
        is_allowed = self.headers["Authorization"] == "Bearer demo-token"
        self.send_response(200 if is_allowed else 401)
        self.end_headers()
        self.wfile.write(json.dumps(body() if is_allowed else "wrong token").encode() + b"\n")


server = HTTPServer(("127.0.0.1", 8070), Api)
print("The API runs at http://localhost:8070", flush=True)
server.serve_forever()
