"""A service that appends a line to each file in $LEDGER per request; with an argument, its load."""

import os
import sys
import uuid
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import ProxyHandler, Request, build_opener


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        for path in os.path.expandvars(os.environ.get("LEDGER", "$SYNOD_DATA/ledger")).split():
            with open(path, "a") as ledger:
                ledger.write("order\n")
        self.respond(b"{}")

    def do_POST(self) -> None:
        """A saga step that ignores its idempotency key."""
        self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(f'{{"id": "{uuid.uuid4()}"}}'.encode())

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1:]:
    for _ in range(12):
        build_opener(ProxyHandler({})).open(Request(os.environ["DB_URL"], b"", method="PUT"))
else:
    HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
