"""What the shop's listeners do alike: answer questions, and take events."""

import itertools
import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from os import environ
from urllib.parse import unquote

# Simulates a bug for a rollout to find: every fifth GET fails.
IS_BROKEN = environ.get("RELEASE") == f"broken-{environ.get('SYNOD_SERVICE')}"
REQUESTS = itertools.count(1)


def serve(answer=dict, take=None):
    """Answers a GET with `answer()`, and gives each event that Synod sends to `take`.

    An event whose `take` fails gets no answer, so Synod sends it again later.
    """

    class Handler(BaseHTTPRequestHandler):
        timeout = 5  # for a caller that says nothing

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            # Letters beyond ASCII are percent-encoded in headers.
            event = {name.lower(): unquote(value) for name, value in self.headers.items()}
            take(event, json.loads(body or "{}"))
            self.send_response(204)
            self.end_headers()

        def do_GET(self):
            fails = IS_BROKEN and next(REQUESTS) % 5 == 0
            body = json.dumps({"detail": "broken release"} if fails else answer()).encode()
            self.send_response(500 if fails else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    HTTPServer((environ.get("LISTEN_HOST", "127.0.0.1"), int(environ["PORT"])), Handler).serve_forever()
