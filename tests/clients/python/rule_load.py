"""Both ends of a rule: `rule_load.py SECRET NODE...`.

It prints the URL of a target that fails at random, and then each event that the target accepts, with
the verdict of `standardwebhooks`. Once the rule "all" exists, it sends numbered events to the bus
"shop" until its input ends, and prints their count.
"""
import http.client
import http.server
import json
import random
import sys
import threading
import time
import urllib.request

from standardwebhooks import Webhook, WebhookVerificationError

import lines

SUBJECTS = 10
webhook, nodes = Webhook(sys.argv[1]), sys.argv[2:]
printing = threading.Lock()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        size = int(self.headers["content-length"])
        body = self.rfile.read(size)
        if len(body) < size:
            return
        status = random.choice([401, 429, 503]) if random.random() < 0.1 else 204
        try:
            line = {"event": webhook.verify(body, dict(self.headers)), "id": self.headers["webhook-id"]}
        except WebhookVerificationError as error:
            line = {"unverified": str(error)}
        if status == 204:
            with printing:
                lines.write(**line)
        self.send_response_only(status)
        self.end_headers()


def call(path, body=None):
    """Repeats a request on any node until it succeeds."""
    while True:
        request = urllib.request.Request(f"http://{random.choice(nodes)}/v1/{path}", body,
                                         {"content-type": "application/cloudevents-batch+json"})
        try:
            return urllib.request.urlopen(request, timeout=60).read()
        except (OSError, http.client.HTTPException):
            time.sleep(0.1)


http.server.ThreadingHTTPServer.request_queue_size = 128
server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
lines.write(url=f"http://127.0.0.1:{server.server_port}/")
threading.Thread(target=server.serve_forever, daemon=True).start()
reader = threading.Thread(target=sys.stdin.read, daemon=True)
reader.start()
call("rules/all")
sent = 0
while reader.is_alive():
    events = [{"specversion": "1.0", "id": str(n), "source": "/shop", "type": "order", "subject": str(n % SUBJECTS),
               "data": {"n": n}, "fault": "" if n % 2 else "!drop"} for n in range(sent, sent + 5)]
    call("buses/shop/events", json.dumps(events).encode())
    sent += len(events)
    time.sleep(0.1)
with printing:
    lines.write(sent=sent)
time.sleep(600)
