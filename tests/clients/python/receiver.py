"""Target of an HTTP sink: `receiver.py HOST` prints its URL, and then the JSON body of each request."""
import http.server
import json
import sys
import threading

import lines

printing = threading.Lock()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        with printing:
            lines.write(body=body)
        self.send_response_only(204)
        self.end_headers()


server = http.server.ThreadingHTTPServer((sys.argv[1], 0), Handler)
lines.write(url=f"http://{sys.argv[1]}:{server.server_port}/")
threading.Thread(target=server.serve_forever, daemon=True).start()
sys.stdin.read()
